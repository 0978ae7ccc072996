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
from typing import Any

from orchestr8.api.application import ApplicationSource, BuildOptions, ComposeOptions, UploadSource
from orchestr8.applications.objects import APPLICATION_LABEL, ApplicationOrigin, Document
from orchestr8.cli.applications.builds.secrets import parse_secret_option
from orchestr8.cli.applications.deploy.env_files import is_in_directory
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.objects.writing import read_objects, reference
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Conflict, Forbidden, Invalid
from orchestr8.util.terminal_text import sanitized


def remembered_options(
    cluster: Cluster, app: LiveApplication, directory: Path, given: dict[str, Any]
) -> dict[str, Any]:
    """Return the options that the user has omitted. Raises Failure if one must be repeated."""

    def inside(flag: str, path: str, shown: str = "") -> str:
        if not is_in_directory(directory, file := str(directory.absolute() / path), Path.is_file):
            raise _must_repeat(flag, shown or path, "which is not a file in the deployed directory")
        return file

    def secret(option: str) -> str:
        name, path, _ = parse_secret_option(option)
        if "," in (file := inside("--build-secret", path, option)):
            raise _must_repeat("--build-secret", option, "whose full path has a comma")
        return f"id={name},src={file}"

    build, compose = app.spec.source.build or BuildOptions(), app.spec.source.compose
    if compose:
        readers: dict[str, Any] = {
            "file": lambda: tuple(inside("-f", each) for each in compose.files),
            "env_file": lambda: tuple(
                each if each == os.devnull else inside("--env-file", each) for each in compose.env_files
            ),
            "profile": lambda: compose.profiles,
            "service": lambda: compose.service if app.spec.hosts or given["host"].main else "",
        }
    else:
        readers = {
            "dockerfile": lambda: build.dockerfile and inside("--dockerfile", build.dockerfile) and build.dockerfile,
            "target": lambda: build.target,
            "build_secret": lambda: tuple(map(secret, build.secrets)),
            "build_arg": lambda: _read_arguments(cluster, app.name) if build.args_secret else (),
        }
    readers["local"] = lambda: build.local
    return {name: read() for name, read in readers.items() if given[name] in (None, ())}


def upload_source(
    directory: Path, origin: ApplicationOrigin, options: dict[str, Any], name: str | None
) -> ApplicationSource:
    """Return the source of the container ``name``, or else of a Compose project."""
    secrets = (
        f"id={key},env={variable}" if variable else f"id={key},src={recorded_path(directory, Path(path).expanduser())}"
        for key, path, variable in map(parse_secret_option, options["build_secret"])
    )
    build = BuildOptions(
        dockerfile=recorded_path(directory, directory / options["dockerfile"]) if options["dockerfile"] else "",
        target=options["target"] or "",
        args_secret=_secret_name(name) if name and options["build_arg"] else "",
        secrets=tuple(secrets),
        local=bool(options["local"]),
    )
    compose = ComposeOptions(
        files=tuple(recorded_path(directory, compose_path(directory, each)) for each in options["file"]),
        profiles=options["profile"],
        env_files=tuple(recorded_path(directory, Path(each)) for each in options["env_file"]),
        service=options["service"] or "",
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


def _read_arguments(cluster: Cluster, name: str) -> tuple[str, ...]:
    with contextlib.suppress(Conflict, Forbidden):
        if secret := _find_secret(cluster, name):
            return tuple(f"{key}={os.fsdecode(base64.b64decode(each))}" for key, each in secret.get("data", {}).items())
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
