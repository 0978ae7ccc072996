"""Deploy a directory, as a Compose project or as a single container, with the options of its last deployment."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from orchestr8.applications.objects import ApplicationOrigin
from orchestr8.applications.origin import dockerfile_name
from orchestr8.cli.applications.app_releases import describe_commit
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.applications.builds.secrets import build_secret_files, read_build_secrets
from orchestr8.cli.applications.deploy.application import container_release, deploy_application
from orchestr8.cli.applications.deploy.lookup import ApplicationLookup, directory_name, is_project
from orchestr8.cli.applications.deploy.origin import commit_id, directory_origin
from orchestr8.cli.applications.deploy.procfile import with_procfile
from orchestr8.cli.applications.deploy.request import BuildFlags, DeployRequest, check_container, check_project
from orchestr8.cli.applications.deploy.source_options import restore_options, upload_source
from orchestr8.cli.applications.deploy.starter import ensure_dockerfile
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.transport.cluster import Cluster


def deploy_directory(cluster: Cluster, sender: ChangeSender, request: DeployRequest) -> None:
    """Deploy the request's directory, or else that of its first Compose file."""
    directory = request.directory or Path(next(iter(request.compose.files or ()))).parent
    origin = directory_origin(directory)
    lookup = ApplicationLookup(cluster, directory, origin, request)
    if live := lookup.find():
        cluster.namespace = live.namespace
        request = restore_options(cluster, request, live, directory)
        if lookup.is_decided(live):
            cluster.explicit_namespace = live.namespace
            request = request.named(live.given_name)
    if has_project := is_project(directory, request):
        check_project(request)
    else:
        check_container(request)
    if not sender.is_dry and (live is None or lookup.is_default(live)):
        lookup.record()
    if has_project:
        from orchestr8.cli.applications.deploy.compose import deploy_project

        deploy_project(cluster, sender, request, upload_source(directory, origin, request, None))
    else:
        _deploy_container(cluster, sender, request, directory, origin, live)


def _deploy_container(
    cluster: Cluster,
    sender: ChangeSender,
    request: DeployRequest,
    directory: Path,
    origin: ApplicationOrigin,
    live: LiveApplication | None,
) -> None:
    origin = replace(origin, dockerfile=dockerfile_name(request.build.dockerfile))
    release = container_release(cluster, request, directory_name(directory), origin)
    build = _build_request(release.application.name, directory, request.build)
    if request.build.dockerfile in (None, "", "Dockerfile"):
        app = release.application
        ensure_dockerfile(
            directory,
            is_confirmed=request.build.write_dockerfile,
            dry_run=sender.is_dry,
            build_args=build.args,
            variables={*app.env, *(app.env_file or ()), *app.secret_env, *app.databases},
        )
        workers, command = (live.spec.workers, live.spec.release_command) if live else ((), "")
        release = with_procfile(release, directory, workers, command)
    source = upload_source(directory, origin, request, build.name)
    release = replace(release, source=source, change_cause=describe_commit(directory))
    deploy_application(cluster, sender, release, build, request.deleted_data)


def _build_request(name: str, directory: Path, flags: BuildFlags) -> BuildRequest:
    return BuildRequest(
        name=name,
        directory=directory,
        dockerfile=Path(flags.dockerfile) if flags.dockerfile else None,
        args=flags.args or {},
        secrets=read_build_secrets(flags.secrets or ()),
        secret_files=tuple(build_secret_files(flags.secrets or ())),
        target=flags.target or "",
        local=bool(flags.local),
        no_cache=flags.no_cache,
        commit=commit_id(directory),
    )
