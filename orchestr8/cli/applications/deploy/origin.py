"""Identify the directory that is being deployed."""

from __future__ import annotations

import contextlib
from pathlib import Path

from orchestr8.applications.objects import ApplicationOrigin
from orchestr8.applications.origin import repository_name
from orchestr8.util.programs import run_program

_GIT_SECONDS = 10.0


def directory_origin(directory: Path) -> ApplicationOrigin:
    """Return the directory's path and, in a git checkout, a name that other checkouts share."""
    repository = ""
    with contextlib.suppress(OSError):  # git is missing, or this is not a clone
        remote, path = (
            run_program(["git", "-C", str(directory), *arguments], seconds=_GIT_SECONDS).check().text.strip()
            for arguments in (("config", "--local", "remote.origin.url"), ("rev-parse", "--show-prefix"))
        )
        repository = repository_name(remote, path)
    printable = str(directory.resolve()).encode(errors="replace").decode()
    return ApplicationOrigin(directory=printable, repository=repository)


def commit_id(directory: Path) -> str:
    """Return the ID of the commit that is checked out, or ""."""
    with contextlib.suppress(OSError):
        command = ["git", "-C", str(directory), "rev-parse", "--verify", "HEAD"]
        return run_program(command, seconds=_GIT_SECONDS).check().text.strip()
    return ""
