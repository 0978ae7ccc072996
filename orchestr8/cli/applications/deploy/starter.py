"""Write a Dockerfile for a directory that has none."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import click

from orchestr8.api.images.builds import DOCKERFILE_NAMES
from orchestr8.applications.starter.project import FILE_BYTES, SourceTree
from orchestr8.cli.applications.builds.context import read_text
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import BadRequest
from orchestr8.util import text_files


class FilesOnDisk:
    """A link to a directory is left out, because the build does not follow it."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def names(self, directory: str) -> Iterator[str]:
        with suppress(PermissionError), os.scandir(self._root / directory) as entries:
            for each in entries:
                if each.is_dir(follow_symlinks=False):
                    yield f"{each.name}/"
                elif Path(each).is_file():
                    yield each.name

    def text(self, path: str) -> str:
        if path == "Procfile":  # ignoring it would give the Dockerfile another command
            return read_text(self._root / path)
        with suppress(ValueError, PermissionError), (self._root / path).open("rb") as file:
            return text_files.decode(file.read(FILE_BYTES))
        return ""


def ensure_dockerfile(
    directory: Path, *, is_confirmed: bool, dry_run: bool, build_args: Iterable[str] = (), variables: Iterable[str] = ()
) -> None:
    """Raises Failure unless the directory has a Dockerfile afterwards. No file is overwritten."""
    if any(os.path.lexists(directory / each) for each in DOCKERFILE_NAMES):
        return
    from orchestr8.applications.starter.dockerfile import compose_starter

    missing = f"cannot build {directory}: {directory / 'Dockerfile'} does not exist"
    try:
        starter = compose_starter(SourceTree(FilesOnDisk(directory), build_args, variables))
    except BadRequest as error:
        raise Failure(
            f"{missing}, and {error.message}", "see 'Without a Dockerfile' in docs/guide/builds.md"
        ) from error
    click.echo(starter.dockerfile, err=True)
    printing.print_warnings(starter.warnings)
    question = "There is no Dockerfile. Write this one?"
    if dry_run or not (is_confirmed or (sys.stdin.isatty() and click.confirm(question, default=True, err=True))):
        raise Failure(
            missing, "to write the one above, deploy with --write-dockerfile" + (" but no --dry-run" * dry_run)
        )
    for name, text in ((".dockerignore", starter.dockerignore), ("Dockerfile", starter.dockerfile)):
        if not os.path.lexists(directory / name):
            (directory / name).write_text(text, encoding="utf-8")
            echo(f"Wrote {directory / name}. It is yours to edit and commit.", err=True)
