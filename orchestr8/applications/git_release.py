"""The requests to follow a branch, and to release one of its commits. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from shlex import quote
from typing import Annotated, TypeVar

import msgspec
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.application import ComposeOptions
from orchestr8.api.images.builds import SECRET_ID
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.errors import BadRequest

T = TypeVar("T", bound=msgspec.Struct)
DEFAULT_PREVIEWS, PREVIEWS_MAX = 5, 500  # the source's record lists them all, and must fit in one object
_PATTERNS_MAX = 20
_Text = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00]*\Z", max_length=4_096)]
_SecretId = Annotated[str, msgspec.Meta(pattern=SECRET_ID)]
_Pattern = Annotated[str, msgspec.Meta(max_length=200)]
_FEW = msgspec.Meta(max_length=100)


class SecretKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    secret: Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9.-]{0,252}\Z")]
    key: _Text


class GitBuild(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """The options of each build. ``dockerfile`` is relative to the context. None keeps the earlier value."""

    dockerfile: _Text | None = None
    target: _Text | None = None
    args: Annotated[dict[_Text, _Text], _FEW] | None = None
    secrets: Annotated[dict[_SecretId, SecretKey], _FEW] | None = None


class GitLocation(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A directory of a branch. ``secret`` names the Secret with git's credentials. None keeps the earlier value."""

    url: _Text
    branch: _Text | None = None
    path: _Text | None = None
    secret: _Text | None = None
    every_seconds: Annotated[int, msgspec.Meta(ge=limits.SOURCE_EVERY_SECONDS_MIN, le=limits.SECONDS_MAX)] | None = None


class FollowRequest(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """A request to release each new commit. ``release`` has no image. ``no_cache`` applies to the next release.

    ``previews`` and ``other_previews`` are patterns for the branches that get a preview. None keeps the earlier ones.
    Defaults are omitted because a 0.3.0 master rejects the fields that it does not know.
    """

    location: GitLocation
    release: ReleaseRequest
    build: GitBuild = GitBuild()
    compose: ComposeOptions | None = None
    no_cache: bool = False
    previews: _Pattern | None = None
    other_previews: Annotated[tuple[_Pattern, ...], msgspec.Meta(max_length=_PATTERNS_MAX)] = ()
    max_previews: Annotated[int, msgspec.Meta(ge=1, le=PREVIEWS_MAX)] | None = None

    @property
    def preview_patterns(self) -> tuple[str, ...]:
        return (self.previews, *self.other_previews) if self.previews else ()


def with_earlier_values(new: T, earlier: T) -> T:
    """Return ``new`` with the earlier value of each field that has its default."""
    omitted = (
        field.name
        for field in msgspec.structs.fields(new)
        if getattr(new, field.name)
        == (field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory())
    )
    return replace(new, **{name: getattr(earlier, name) for name in omitted})


def with_earlier_options(new: ReleaseRequest, earlier: ReleaseRequest) -> ReleaseRequest:
    """Combine the options of two commands, of which the first has not taken effect yet."""
    app, before = new.application, earlier.application
    change, pending = HostChange.of(app), HostChange.of(before)
    named = {*change.served, *change.removed}

    def unless_named(hosts: Iterable[str]) -> tuple[str, ...]:
        return tuple(each for each in hosts if each not in named)

    combined = replace(
        with_earlier_values(app, before),
        host=app.host or ("" if pending.main in named else before.host),
        other_hosts=(*unless_named(pending.added), *change.added),
        redirected_hosts=(*unless_named(pending.redirected), *change.redirected),
        removed_hosts=(*unless_named(pending.removed), *change.removed),
        env=before.env | app.env,
        secret_env=before.secret_env | app.secret_env,
        is_name_implied=app.is_name_implied,
    )
    kept = with_earlier_values(new, earlier)
    return replace(kept, application=combined, deleted_data=new.deleted_data, ignore_rehearsal=new.ignore_rehearsal)


def with_project_options(plain: ReleaseRequest, *commands: ReleaseRequest) -> ReleaseRequest:
    """Add the variables and the release command of successive commands, which no object of a project remembers."""
    env, env_file, command = dict[str, str](), dict[str, str](), None
    for each in commands:
        app = each.application
        env = {key: text for key, text in env.items() if key not in app.secret_env} | app.env
        env_file = (env_file if app.env_file is None else app.env_file) | app.secret_env
        for name in app.unset_env:
            env.pop(name, None)
            env_file.pop(name, None)
        command = command if each.release_command is None else each.release_command or None
    app = replace(plain.application, env=env, env_file=env_file or None, secret_env={}, unset_env=())
    return replace(plain, application=app, release_command=command)


def without_options(release: ReleaseRequest, *, is_project: bool) -> ReleaseRequest:
    """Return the request for a later commit. The objects remember the options, with any changes since."""
    app = release.application
    plain = DeployOptions(name=app.name, namespace=app.namespace, image="", origin=app.origin)
    # A commit can add a claim, and the user's answer about deleted data was not meant for that claim.
    request = ReleaseRequest(application=plain, deleted_data="refuse", timeout_seconds=release.timeout_seconds)
    return with_project_options(request, release) if is_project else request


def check_project_options(app: DeployOptions, build: GitBuild) -> None:
    """Raise BadRequest for an option that applies only to a single container."""
    options = {
        "--env-from": app.env_secrets,
        "--database": app.databases,
        "--volume": app.volume,
        "--ephemeral-path": app.ephemeral_paths,
        "--replicas": app.replicas is not None,
        "--memory": app.memory,
        "--cpu": app.cpu,
        "--health-path": app.health_path,
    }
    for flag in filter(options.get, options):
        raise BadRequest(
            f"{flag} does not apply to a Compose file: set it in that file. If a failed first release has kept the "
            f"option, discard it with `orchestr8 source remove {quote(app.name)} -n {app.namespace}`"
        )
    kept = {"--dockerfile": build.dockerfile, "--target": build.target, "--build-arg": build.args}
    for flag in filter(kept.get, kept):
        raise BadRequest(f"{flag} does not apply to a Compose file: set it in that file, and pass {flag} ''")


def names_project(options: ComposeOptions | None) -> bool:
    return options is not None and any((*options.files, *options.profiles, *options.allow, options.service))
