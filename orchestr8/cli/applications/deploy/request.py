"""The options of `deploy` as one typed request, and the checks of how they may be combined. Pure.

An option that the application remembers is None if it was omitted, and empty if the user removes it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

import click
import msgspec
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.applications.git_release import GitLocation, SecretKey
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.builds.secrets import BuildSecret

_ALLOWANCE = re.compile(
    r"(?:secret|configmap|pvc|database)/[a-z0-9-]{1,63}|(?:node)?port/[1-9][0-9]{0,4}(?:/udp|/sctp)?"
)


class BuildFlags(msgspec.Struct, frozen=True, kw_only=True):
    """How to build the image. --build-secret gives ``secrets`` for a directory, and ``secret_keys`` for a branch."""

    dockerfile: str | None = None
    target: str | None = None
    args: dict[str, str] | None = None
    secrets: tuple[BuildSecret, ...] | None = None
    secret_keys: dict[str, SecretKey] | None = None
    local: bool | None = None
    no_cache: bool = False
    write_dockerfile: bool = False


class ComposeFlags(msgspec.Struct, frozen=True, kw_only=True):
    """The Compose files to read, and the ``service`` that receives the requests for the host names."""

    files: tuple[str, ...] | None = None
    profiles: tuple[str, ...] | None = None
    service: str | None = None
    allow: tuple[str, ...] | None = None


class GitFlags(msgspec.Struct, frozen=True, kw_only=True):
    """The branch to follow, and the patterns of the branches that get a preview. The URL is "" if there is none."""

    location: GitLocation = GitLocation(url="")
    previews: tuple[str, ...] | None = None
    max_previews: int | None = None


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One `deploy` command.

    ``release`` has the options that reach the leader unchanged. Its application has a name only if the user gave one.
    The other fields are for the command line, which needs files or the cluster to resolve them.
    """

    release: ReleaseRequest
    directory: Path | None = None
    build: BuildFlags = BuildFlags()
    compose: ComposeFlags = ComposeFlags()
    git: GitFlags = GitFlags()
    env_files: tuple[str, ...] | None = None
    databases: tuple[str, ...] = ()
    storage_class: str = ""
    deleted_data: str | None = None

    @property
    def application(self) -> DeployOptions:
        return self.release.application

    def named(self, name: str) -> DeployRequest:
        return replace(self, release=replace(self.release, application=replace(self.application, name=name)))


def check_source(request: DeployRequest, *, is_dry_run: bool) -> None:
    """Raise UsageError unless the request has one source, and only options that apply to it.

    Whether a directory is a Compose project can depend on remembered options, so ``check_project`` or
    ``check_container`` completes the check of a directory.
    """
    git, image = request.git, request.application.image
    if git.location.url:
        _check_branch(request, is_dry_run=is_dry_run)
        return
    branch_options = {"--branch": git.location.branch, "--path": git.location.path, "--secret": git.location.secret}
    for flag, value in branch_options.items():
        if value == "":
            raise click.UsageError(f"{flag} must not be empty")
    _refuse(
        "a directory or an image: specify the URL of a git repository",
        {
            **branch_options,
            "--previews": git.previews is not None,
            "--max-previews": git.max_previews,
            "--allow": request.compose.allow is not None,
        },
    )
    if request.compose.files:
        _refuse("a Compose file", {"--image": image, "--dockerfile": request.build.dockerfile})
    elif (request.directory is None) == (not image):
        raise click.UsageError("specify either a directory, such as `.`, a git URL or --image")
    if image:
        _check_image(request)


def check_project(request: DeployRequest) -> None:
    """Raise UsageError for an option that applies only to a single container."""
    app, build = request.application, request.build
    _refuse(
        "a Compose file: set it in that file, or add --dockerfile Dockerfile",
        {
            "--env": app.env,
            "--env-from": app.env_secrets,
            "--database": request.databases,
            "--volume": app.volume,
            "--storage-class": request.storage_class,
            "--ephemeral-path": app.ephemeral_paths is not None,
            "--replicas": app.replicas,
            "--memory": app.memory is not None,
            "--cpu": app.cpu is not None,
            "--health-path": app.health_path,
            "--release-command": request.release.release_command,
            "--build-arg": build.args,
            "--build-secret": build.secrets,
            "--target": build.target,
            "--write-dockerfile": build.write_dockerfile,
        },
    )


def check_container(request: DeployRequest) -> None:
    """Raise UsageError for an option that applies only to a Compose file, or that requires another one."""
    _refuse("a single container", {"--service": request.compose.service, "--profile": request.compose.profiles})
    _check_volume(request)


def _check_image(request: DeployRequest) -> None:
    build, compose = request.build, request.compose
    _refuse("a single container", {"--service": compose.service, "--profile": compose.profiles is not None})
    _refuse(
        "--image",
        {
            "--dockerfile": build.dockerfile,
            "--build-arg": build.args is not None,
            "--build-secret": build.secrets is not None,
            "--target": build.target,
            "--write-dockerfile": build.write_dockerfile,
            "--no-cache": build.no_cache,
            "--local": build.local,
        },
    )
    if "@" in request.application.image and request.release.updates.every_seconds:
        raise click.UsageError("--every follows a tag: remove the digest from --image")
    _check_volume(request)


def _check_branch(request: DeployRequest, *, is_dry_run: bool) -> None:
    _refuse(
        "a git URL, which the cluster builds",
        {
            "--image": request.application.image,
            "--local": request.build.local,
            "--min-age": request.release.updates.min_age_seconds is not None,
            "--write-dockerfile": request.build.write_dockerfile,
        },
    )
    if is_dry_run:
        raise click.UsageError("--dry-run does not apply to a git URL: preview a checkout with `orchestr8 deploy DIR`")
    for each in (each for each in request.compose.allow or () if not _ALLOWANCE.fullmatch(each)):
        raise click.UsageError(
            f"--allow {each!r}: write secret/NAME, configmap/NAME, pvc/NAME, database/NAME, port/NUMBER or "
            "nodeport/NUMBER, with /udp after a UDP port"
        )
    every_seconds = request.git.location.every_seconds
    if every_seconds is not None and every_seconds < limits.SOURCE_EVERY_SECONDS_MIN:
        raise click.UsageError(
            f"--every must be at least {limits.SOURCE_EVERY_SECONDS_MIN}s. To stop following the branch: "
            "orchestr8 source remove NAME"
        )
    _check_volume(request)


def _check_volume(request: DeployRequest) -> None:
    if request.storage_class and request.application.volume is None:
        raise click.UsageError("--storage-class requires --volume")


def _refuse(target: str, is_given: Mapping[str, object]) -> None:
    for flag, value in is_given.items():
        if value:
            raise click.UsageError(f"{flag} does not apply to {target}")
