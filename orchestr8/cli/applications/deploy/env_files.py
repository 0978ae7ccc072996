"""Give a deployment the variables of its env files, including those that only an earlier deployment has named."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from orchestr8.applications.objects import DeployOptions, Document
from orchestr8.applications.variables import (
    all_env_files,
    env_file_options,
    remembered_env_files,
    remembered_secret_files,
)
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.objects.env_files import read_env_files
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.util.terminal_text import sanitized


def with_env_files(app: DeployOptions, paths: Sequence[str]) -> DeployOptions:
    """Return the application with the variables of these files. `--env-file /dev/null` leaves nothing to remember."""
    absolute = (str(Path(each).absolute()).encode(errors="replace").decode() for each in paths if each != os.devnull)
    return replace(app, env_file=read_env_files(paths), env_file_paths=tuple(absolute))


def with_remembered_env_files(app: DeployOptions, deployment: Document | None, directory: Path | None) -> DeployOptions:
    """Read the files of the last `--env-file` again if they are in the deployed directory, and warn otherwise.

    The cluster supplies the paths, so it must not be able to name any other file. The paths are absolute, so the
    development settings in a colleague's checkout never replace those of the site.
    """
    if app.env_file is not None or not (paths := remembered_env_files(deployment)):
        return app
    if directory is not None and all(is_in_directory(directory, each, Path.is_file) for each in paths):
        echo(sanitized(f"Reading {', '.join(Path(each).name for each in paths)} again"), err=True)
        return replace(with_env_files(app, paths), is_env_file_implied=True)
    warning = (
        "the variables of the env file keep their earlier values, because only a file in the deployed directory is "
        f"read again. To update them: {env_file_options(paths)}"
    )
    if gone := [each for each in paths if directory is not None and is_in_directory(directory, each, _is_missing)]:
        warning = (
            f"the variables of the env file keep their earlier values, because {gone[0]} no longer exists. "
            f"Restore the file, name another with --env-file, or remove the variables with --env-file {os.devnull}"
        )
    printing.print_warnings([sanitized(warning)])
    return app


def without_env_files(source: BuildRequest, app: DeployOptions, *records: Document | None) -> BuildRequest:
    """Keep the env files out of the image. A colleague's checkout has the remembered ones under another path."""
    remembered = [Path(each) for record in records for each in all_env_files(record) if "\0" not in each]
    files = (*map(Path, app.env_file_paths), *remembered, *(source.directory / each.name for each in remembered))
    return dataclasses.replace(source, secret_files=(*source.secret_files, *files))


def without_former_secrets(source: BuildRequest, application: Document | None, directory: Path) -> BuildRequest:
    """Keep the secret files of the Application's earlier deployments of ``directory`` out of the image."""
    if application is None:
        return source
    remembered = remembered_secret_files(application, LiveApplication.parse(application).spec.source)
    files = (directory / each for each in remembered if "\0" not in each)
    return dataclasses.replace(
        source, former_secret_files=tuple(each for each in files if each not in source.secret_files)
    )


def is_in_directory(directory: Path, path: str, condition: Callable[[Path], bool]) -> bool:
    try:
        file = Path(path)
        return file.is_absolute() and file.resolve().is_relative_to(directory.resolve()) and condition(file)
    except (OSError, RuntimeError, ValueError):  # as for a loop of symlinks or a NUL character
        return False


def _is_missing(file: Path) -> bool:
    return not file.exists()
