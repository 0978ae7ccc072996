"""Write a Dockerfile for a directory that has none, and deploy the Procfile that belongs to it."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from orchestr8.api.application import WorkerSpec
from orchestr8.api.images.builds import DOCKERFILE_NAMES
from orchestr8.applications.names import object_name
from orchestr8.applications.procfile import PROCFILE_LABEL
from orchestr8.applications.procfile_options import procfile_options
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.starter_dockerfile import DOCKERIGNORE, INSPECTED, compose_dockerfile
from orchestr8.cli.applications.builds.context import read_text
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import BadRequest
from orchestr8.util import text_files

_INSPECTED_BYTES = 8 << 20


def ensure_dockerfile(directory: Path, *, is_confirmed: bool, dry_run: bool) -> None:
    """Raises Failure unless the directory has a Dockerfile afterwards. No file is overwritten."""
    if any(os.path.lexists(directory / each) for each in DOCKERFILE_NAMES):
        return
    missing = f"cannot build {directory}: {directory / 'Dockerfile'} does not exist"
    paths = (path for pattern in INSPECTED for path in directory.glob(pattern) if path.is_file())
    try:
        dockerfile = compose_dockerfile({str(each.relative_to(directory)): _read_if_text(each) for each in paths})
    except BadRequest as error:
        raise Failure(
            f"{missing}, and {error.message}", "see 'Without a Dockerfile' in docs/guide/builds.md"
        ) from error
    click.echo(dockerfile, err=True)
    question = "There is no Dockerfile. Write this one?"
    if dry_run or not (is_confirmed or (sys.stdin.isatty() and click.confirm(question, default=True, err=True))):
        raise Failure(
            missing, "to write the one above, deploy with --write-dockerfile" + (" but no --dry-run" * dry_run)
        )
    for name, text in ((".dockerignore", DOCKERIGNORE), ("Dockerfile", dockerfile)):
        if not os.path.lexists(directory / name):
            (directory / name).write_text(text, encoding="utf-8")
            echo(f"Wrote {directory / name}. It is yours to edit and commit.", err=True)


def with_procfile(request: ReleaseRequest, directory: Path, running: Iterable[WorkerSpec]) -> ReleaseRequest:
    """Add the release command and the new workers."""
    procfile = directory / "Procfile"
    dockerfile = directory / "Dockerfile"
    app = request.application
    if not (procfile.is_file() and dockerfile.is_file() and PROCFILE_LABEL in read_text(dockerfile).splitlines()):
        return request
    return procfile_options(read_text(procfile), partial(object_name, app.name), running).add_to(request)


def _read_if_text(path: Path) -> str:
    if path.name == "Procfile":  # ignoring it would give the Dockerfile another command
        return read_text(path)
    with path.open("rb") as file, suppress(ValueError):
        return text_files.decode(file.read(_INSPECTED_BYTES))
    return ""
