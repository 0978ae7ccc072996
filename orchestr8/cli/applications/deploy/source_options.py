"""Record the build options of `deploy` in the Application's source, and fill in the omitted ones from there.

Other users can edit the Application. It therefore never selects a shell variable, or a file outside the directory.
"""

from __future__ import annotations

import base64
import contextlib
import os
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource, ApplicationSpec, BuildOptions, ComposeOptions, UploadSource
from orchestr8.applications.objects import APPLICATION_LABEL, ApplicationOrigin, Document
from orchestr8.cli.applications.builds.secrets import BuildSecret, parse_build_secret
from orchestr8.cli.applications.deploy.env_files import is_in_directory
from orchestr8.cli.applications.deploy.request import DeployRequest
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.objects.writing import read_objects, reference
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Conflict, Forbidden, Invalid
from orchestr8.util.terminal_text import sanitized


class RememberedFile(NamedTuple):
    """A file that the Application names in the ``value`` of ``flag``."""

    flag: str
    value: str
    path: Path


def restore_options(cluster: Cluster, request: DeployRequest, app: LiveApplication, directory: Path) -> DeployRequest:
    """Return the request with the options that the user has omitted. Raises Failure if one must be repeated."""
    request, files = with_remembered_options(request, app.spec, directory.absolute())
    for file in files:
        if not is_in_directory(directory, str(file.path), Path.is_file):
            raise _must_repeat(file.flag, file.value, "which is not a file in the deployed directory")
    source = app.spec.source
    if request.build.args is None and not source.compose and source.build and source.build.args_secret:
        return replace(request, build=replace(request.build, args=_read_arguments(cluster, app.name)))
    return request


def with_remembered_options(
    request: DeployRequest, spec: ApplicationSpec, directory: Path
) -> tuple[DeployRequest, list[RememberedFile]]:
    """Fill in the omitted options, except for the build arguments, which are in a Secret. Pure.

    Also return the files that this has added. The caller must check that they are in ``directory``, which is absolute.
    """
    files: list[RememberedFile] = []

    def add_file(flag: str, path: str, value: str = "") -> str:
        files.append(RememberedFile(flag, value or path, directory / path))
        return str(directory / path)

    def add_secret(value: str) -> BuildSecret:
        secret = parse_build_secret(value, environment={})  # one with a variable has no path, and fails the check
        return BuildSecret(secret.id, path=add_file("--build-secret", secret.path, value))

    build, compose, env_files = request.build, request.compose, request.env_files
    last_build = spec.source.build or BuildOptions()
    if build.local is None:
        build = replace(build, local=last_build.local)
    if last := spec.source.compose:
        if compose.files is None:
            compose = replace(compose, files=tuple(add_file("-f", each) for each in last.files))
        if env_files is None and last.env_files:
            env_files = tuple(each if each == os.devnull else add_file("--env-file", each) for each in last.env_files)
        if compose.profiles is None:
            compose = replace(compose, profiles=last.profiles)
        if compose.service is None and (spec.hosts or request.application.host):
            compose = replace(compose, service=last.service)
    else:
        if build.dockerfile is None and last_build.dockerfile:
            add_file("--dockerfile", last_build.dockerfile)
            build = replace(build, dockerfile=last_build.dockerfile)
        if build.target is None:
            build = replace(build, target=last_build.target)
        if build.secrets is None:
            build = replace(build, secrets=tuple(map(add_secret, last_build.secrets)))
    return replace(request, build=build, compose=compose, env_files=env_files), files


def upload_source(
    directory: Path, origin: ApplicationOrigin, request: DeployRequest, name: str | None
) -> ApplicationSource:
    """Return the source of the container ``name``, or else of a Compose project."""
    flags = request.build
    build = BuildOptions(
        dockerfile=recorded_path(directory, directory / flags.dockerfile) if flags.dockerfile else "",
        target=flags.target or "",
        args_secret=_secret_name(name) if name and flags.args else "",
        secrets=tuple(_recorded_secret(directory, each) for each in flags.secrets or ()),
        local=bool(flags.local),
    )
    compose = ComposeOptions(
        files=tuple(recorded_path(directory, compose_path(directory, each)) for each in request.compose.files or ()),
        profiles=request.compose.profiles or (),
        env_files=tuple(recorded_path(directory, Path(each)) for each in request.env_files or ()),
        service=request.compose.service or "",
    )
    return ApplicationSource(
        upload=UploadSource(directory=origin.directory, repository=origin.repository),
        build=None if build == BuildOptions() else build,
        compose=None if name else compose,
    )


def compose_path(directory: Path, option: str) -> Path:
    """The path of -f starts at the directory, unless only the working directory has the file."""
    return directory / option if (directory / option).exists() else Path(option)


def recorded_path(directory: Path, path: Path) -> str:
    """Return a relative path for a file in the directory, so that it is valid in every checkout."""
    base, file = (Path(os.path.normpath(each.absolute())) for each in (directory, path))
    return str(file.relative_to(base) if file.is_relative_to(base) else file).encode(errors="replace").decode()


def store_arguments(cluster: Cluster, name: str, arguments: Mapping[str, str]) -> None:
    """Keep the build arguments in a Secret, because they may hold tokens and viewers can read the Application."""
    data = {key: base64.b64encode(os.fsencode(value)).decode() for key, value in arguments.items()}
    try:
        if (live := _find_secret(cluster, name)) is None:
            metadata = {"name": _secret_name(name), "labels": {APPLICATION_LABEL: name}}
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
            cluster.api.request("POST", cluster.path(reference(cluster, "Secret", "")), secret)
        elif live.get("data") != data:
            cluster.api.request(
                "PUT", cluster.path(reference(cluster, "Secret", _secret_name(name))), live | {"data": data}
            )
    except (Conflict, Forbidden, Invalid) as error:
        printing.print_warnings([f"repeat --build-arg next time, because its values were not stored: {error.message}"])


def _recorded_secret(directory: Path, secret: BuildSecret) -> str:
    if secret.variable:
        return f"id={secret.id},env={secret.variable}"
    return f"id={secret.id},src={recorded_path(directory, Path(secret.path).expanduser())}"


def _read_arguments(cluster: Cluster, name: str) -> dict[str, str]:
    with contextlib.suppress(Conflict, Forbidden):
        if secret := _find_secret(cluster, name):
            return {key: os.fsdecode(base64.b64decode(each)) for key, each in secret.get("data", {}).items()}
    raise _must_repeat("--build-arg", "NAME=VALUE", f"but the Secret {_secret_name(name)} cannot be read")


def _find_secret(cluster: Cluster, name: str) -> Document | None:
    secret = read_objects(cluster, {"Secret": _secret_name(name)}).get("Secret")
    if secret and secret["metadata"].get("labels", {}).get(APPLICATION_LABEL) != name:
        raise Conflict(f"the Secret {_secret_name(name)} was not created by deploy")
    return secret


def _secret_name(name: str) -> str:
    return f"{name}-build-args"


def _must_repeat(flag: str, value: str, reason: str) -> Failure:
    message = sanitized(f"nothing was deployed: the application uses {flag} {shlex.quote(value)}, {reason}")
    return Failure(message, f"pass {flag} again, or remove it with {flag} ''", exit_code=2)
