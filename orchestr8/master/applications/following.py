"""Create or change the source through which an application follows a branch (master/sources/branches.py)."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import ComposeOptions
from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.api.operation import FAILED
from orchestr8.applications.git_release import (
    FollowRequest,
    GitLocation,
    check_project_options,
    names_project,
    with_earlier_options,
    with_earlier_values,
    with_project_options,
)
from orchestr8.applications.objects import ApplicationOrigin, normalize_host
from orchestr8.applications.origin import check_same_origin, dockerfile_name, repository_name
from orchestr8.applications.unshown_options import with_secret_variables
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.copy_permissions import check_may_clone
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.applications.master_versions import require_masters
from orchestr8.master.builds.permission import check_may_build
from orchestr8.master.clones.calls import check_calls
from orchestr8.master.sources.followed import check_same_kind, is_deployed, is_project, served_hosts
from orchestr8.master.sources.record import FollowedApplication, Source
from orchestr8.master.sources.release_history import with_outcomes
from orchestr8.master.sources.route import store_source
from orchestr8.master.sources.spec import SourceSpec, check_branch_pattern, checked_spec, without_user_name
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.view import View

_PREVIEWS_MAX_WITHOUT_SLEEP = 20
_OPTIONS_BYTES = 256 * 1024  # they share a ConfigMap with the history


async def follow_branch(deps: FeatureDeps, user: Identity, request: FollowRequest) -> dict[str, Any]:
    """Store the source, and return it as the route for sources does."""
    request = replace(request, location=replace(request.location, url=without_user_name(request.location.url)))
    app, given = request.release.application, request.release
    request = replace(request, release=replace(given, again=False))  # it applies once, so it is not stored
    check_may_build(user, deps.store.view(), app.namespace)
    if app.image or given.build or given.details or given.project or given.database:
        raise BadRequest("release: must not have an image, a project or a database, because each commit is built")
    if (request.max_previews or 0) > _PREVIEWS_MAX_WITHOUT_SLEEP:  # an older leader could not read the options
        await require_masters(deps, Feature.SLEEP)

    def describe(before: Source | None) -> tuple[SourceSpec, FollowedApplication]:
        view, options = deps.store.view(), request
        followed = with_outcomes(view, before).application if before is not None else None
        if before is not None and followed is None:
            raise Conflict(f'source "{app.name}" already applies manifests: choose another name with --name')
        if before is not None and app.is_name_implied and not _is_same_directory(request.location, before.spec):
            raise Conflict(
                f"{app.name} already follows {repository_name(before.spec.url, before.spec.path)}. "
                f"Choose another name with --name, or pass --name {app.name} if it is the same application"
            )
        of_project = is_project(view, app.namespace, app.name)
        has_new_build = False
        if before is not None and (own := _inheritable(view, with_outcomes(view, before), user, request)):
            earlier = reveal(view, own.options, FollowRequest)
            options = _with_earlier(view, request, earlier, own)
            _check_same_application(view, request, options, earlier)
            has_new_build = own.has_new_build or options.no_cache or _build_inputs(options) != _build_inputs(earlier)
            if of_project:
                kept = with_project_options(options.release, earlier.release, request.release)
                options = replace(options, release=kept)
        if names_project(options.compose) or options.build.dockerfile:
            check_same_kind(view, app.namespace, app.name, to_project=names_project(options.compose))
        if of_project or names_project(options.compose):
            check_project_options(app, options.build)
        for pattern in request.preview_patterns:
            check_branch_pattern(pattern)
        check_calls(view, app.namespace, app.calls or ())  # a preview may be copied before the release checks them
        if options.previews:
            check_may_clone(view, user, app.namespace, action="--previews")
        spec = checked_spec(app.name, _spec_of(options.location))
        origin = _origin(options)
        release = replace(options.release, application=replace(options.release.application, origin=origin))
        concealed = conceal(view, replace(options, release=release), deps.names.uid())
        if len(concealed) > _OPTIONS_BYTES:
            raise BadRequest("the variables are too large: put them in a Secret, and name it with --env-from")
        followed = followed or FollowedApplication(options="")
        number = followed.generation + 1
        stays_paused = followed.is_paused and not given.again and is_deployed(view, app.namespace, app.name)
        return spec, replace(
            followed,
            options=concealed,
            has_new_options=True,
            has_new_build=has_new_build,
            released_options=followed.released_options if followed.has_new_options else followed.options,
            options_generation=number,
            generation=number + given.again,  # as by `source sync`
            paused_generation=number if stays_paused else None,
        )

    return await store_source(deps, user, app.namespace, app.name, describe)


def has_foreign_options(view: View, source: Source, user: str) -> bool:
    """Return whether another user has set options with which no release has succeeded."""
    return bool(source.application and source.application.has_new_options) and not source.owner.is_same_user(user, view)


def _inheritable(view: View, source: Source, user: Identity, request: FollowRequest) -> FollowedApplication | None:
    """Return the state with the options that the user's command keeps, or None if it keeps none."""
    if (followed := source.application) is None or not has_foreign_options(view, source, user.user):
        return followed
    if followed.released_options:
        return replace(followed, options=followed.released_options, has_new_options=False)
    if followed.released and request.location.branch is None:  # an earlier release has written the record
        raise Conflict(
            f"the options that {source.owner.user} has set for {source.name} were never released, so they are not "
            "kept: repeat the command with --branch and all other options for the repository and the build"
        )
    return None


def _build_inputs(request: FollowRequest) -> list[object]:
    """Return the options that decide what a commit builds. An empty value means the same as none."""
    compose = request.compose or ComposeOptions()
    values = (request.location.path, *msgspec.structs.astuple(request.build), compose.files, compose.profiles)
    return [each or None for each in values]


def _origin(request: FollowRequest) -> ApplicationOrigin:
    repository = repository_name(request.location.url, (request.location.path or "").strip("/"))
    return ApplicationOrigin(repository=repository, dockerfile=dockerfile_name(request.build.dockerfile))


def _check_same_application(view: View, request: FollowRequest, options: FollowRequest, earlier: FollowRequest) -> None:
    """Refuse a second application of the repository before it takes over the source."""
    app = request.release.application
    if not app.is_name_implied or not (hosts := served_hosts(view, app.namespace, app.name)):
        return
    check_same_origin(app.name, _origin(options), app.host, _origin(earlier), hosts)
    files, earlier_files = ((each.compose or ComposeOptions()).files for each in (options, earlier))
    if files != earlier_files and app.host and normalize_host(app.host) not in hosts:
        raise Conflict(
            f"{app.name} serves {hosts[0]} from other Compose files. "
            f"Choose another name with --name, or pass --name {app.name} if it is the same application"
        )


def _is_same_directory(location: GitLocation, spec: SourceSpec) -> bool:
    path = spec.path if location.path is None else location.path.strip("/")
    return repository_name(location.url, path) == repository_name(spec.url, spec.path)


def _with_earlier(
    view: View, request: FollowRequest, earlier: FollowRequest, followed: FollowedApplication
) -> FollowRequest:
    """Keep omitted settings. Another repository gets none of them, because they include credentials."""
    if request.location.url != earlier.location.url:
        return request
    if request.release.application.edit:  # an Application has every setting, except arguments from the command line
        app, release = request.release.application, request.release
        if followed.has_new_options and not is_deployed(view, app.namespace, app.name):  # no Secret has them yet
            release = with_secret_variables(release, earlier.release)
        return replace(request, release=release, build=with_earlier_values(request.build, earlier.build))
    has_failed = any(
        each.phase == FAILED and each.generation >= followed.options_generation for each in followed.releases
    )
    # After a failure, an option may have been the cause. Without workloads, however, nothing else has the options.
    app = request.release.application
    is_pending = followed.has_new_options and not (has_failed and is_deployed(view, app.namespace, app.name))
    kept = None if request.build.dockerfile else earlier.compose
    compose = with_earlier_values(request.compose or ComposeOptions(), kept or ComposeOptions())
    return replace(
        request,
        location=with_earlier_values(request.location, earlier.location),
        previews=earlier.previews if request.previews is None else request.previews,
        other_previews=earlier.other_previews if request.previews is None else request.other_previews,
        max_previews=request.max_previews or earlier.max_previews,
        build=with_earlier_values(request.build, earlier.build),
        compose=compose if names_project(compose) else None,
        release=with_earlier_options(request.release, earlier.release) if is_pending else request.release,
    )


def _spec_of(location: GitLocation) -> SourceSpec:
    given = {name: value for name, value in msgspec.to_builtins(location).items() if value is not None}
    try:
        return msgspec.convert(given, SourceSpec)
    except msgspec.ValidationError as error:
        raise BadRequest(f"location: {error}") from error
