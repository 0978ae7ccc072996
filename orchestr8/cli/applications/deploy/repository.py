"""Deploy the URL of a git repository, whose branch the cluster then follows and builds."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.application import ComposeOptions
from orchestr8.applications.git_release import FollowRequest, GitBuild
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.deploy.application import container_release, deploy_application
from orchestr8.cli.applications.deploy.branch import check_not_duplicate, follow_branch
from orchestr8.cli.applications.deploy.request import ComposeFlags, DeployRequest
from orchestr8.cli.applications.source_requests import default_source_name
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.transport.cluster import Cluster


def deploy_repository(cluster: Cluster, sender: ChangeSender, request: DeployRequest) -> None:
    url = request.git.location.url
    if not _identifies_application(request):
        check_not_duplicate(cluster, url, default_source_name(url))
    release = container_release(cluster, request, default_source_name(url), None)
    # No later release can read this computer's files again.
    release = replace(release, application=replace(release.application, env_file_paths=()))

    def follow(cluster: Cluster, release: ReleaseRequest) -> None:
        follow_branch(cluster, follow_request(request, release))

    deploy_application(cluster, sender, release, None, request.deleted_data, follow)


def follow_request(request: DeployRequest, release: ReleaseRequest) -> FollowRequest:
    """Return the request for the master, which keeps the earlier value of each omitted option. Pure."""
    build, patterns = request.build, _with_removal(request.git.previews)
    return FollowRequest(
        location=request.git.location,
        release=release,
        build=GitBuild(dockerfile=build.dockerfile, target=build.target, args=build.args, secrets=build.secret_keys),
        compose=_compose_options(request.compose),
        no_cache=build.no_cache,
        previews=patterns[0] if patterns else None,
        other_previews=patterns[1:],
        max_previews=request.git.max_previews,
    )


def _compose_options(flags: ComposeFlags) -> ComposeOptions | None:
    options = ComposeOptions(
        files=_with_removal(flags.files),
        profiles=_with_removal(flags.profiles),
        service=flags.service or "",
        allow=_with_removal(flags.allow),
    )
    return None if options == ComposeOptions() else options


def _with_removal(values: tuple[str, ...] | None) -> tuple[str, ...]:
    """The master reads an empty list as omitted, and a list with one empty value as removed."""
    return () if values is None else values or ("",)


def _identifies_application(request: DeployRequest) -> bool:
    """Return whether an option could distinguish this application from another one of the same repository."""
    app, location, build = request.application, request.git.location, request.build
    has_files = request.compose.files is not None
    return any((app.host, app.name, location.branch, location.path, build.dockerfile, build.target, has_files))
