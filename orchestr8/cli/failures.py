"""Turn errors into what the user sees: a line, a hint what to do next, and an exit code."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import IO, Any

import click

from orchestr8 import errors
from orchestr8.cli import advice
from orchestr8.errors import Invalid, NotFound, Orchestr8Error
from orchestr8.terminal_text import styled

FAILED = 1
NOT_FOUND = 3
DENIED = 5
UNREACHABLE = 6
TIMED_OUT = 7
INVALID_MANIFEST = 9
CHECK_FAILED = 11

# The manual page and docs/reference/command-line.md show this table.
EXIT_CODES = {
    0: "success",
    FAILED: "failed; also a warning of `doctor`, a difference of `diff`, a no of `auth can-i`",
    2: "wrong usage or settings",
    NOT_FOUND: "not found",
    4: "conflict, or exists already",
    DENIED: "denied",
    UNREACHABLE: "unreachable, busy, or without a quorum: nothing was done",
    TIMED_OUT: "timed out waiting",
    8: "outcome unknown: look before you repeat it",
    INVALID_MANIFEST: "invalid manifest, object or release file",
    CHECK_FAILED: "a check failed",
    130: "interrupted",
    141: "the reader of the output has gone, as with `| head`",
}

# code in errors.py -> (exit code, what to do next)
_TABLE: dict[str, tuple[int, str]] = {
    errors.NotFound.code: (NOT_FOUND, ""),  # _list_hint has the hint
    errors.AlreadyExists.code: (4, "change what is there with `orchestr8 apply`, or choose another name"),
    errors.Conflict.code: (4, ""),
    errors.Expired.code: (4, "try again"),
    errors.Unauthenticated.code: (DENIED, "fetch a fresh kubeconfig with `orchestr8 kubeconfig` on a master"),
    errors.Forbidden.code: (DENIED, "ask somebody with the right, or choose another --context"),
    errors.Unavailable.code: (UNREACHABLE, "see which masters are up with `orchestr8 status`"),
    errors.OlderMasters.code: (UNREACHABLE, ""),
    errors.TooManyRequests.code: (UNREACHABLE, "the cluster is busy: try again in a moment"),
    errors.DeadlineExceeded.code: (TIMED_OUT, "it may still be under way: look with `orchestr8 get`"),
    errors.OutcomeUnknown.code: (8, "it may or may not have been done: look with `orchestr8 get` before you repeat it"),
    errors.BadRequest.code: (FAILED, ""),
    errors.Invalid.code: (INVALID_MANIFEST, ""),
    "InvalidManifest": (INVALID_MANIFEST, ""),  # api/manifest_text.py
    errors.LimitExceeded.code: (FAILED, ""),
    errors.StorageFull.code: (FAILED, ""),
    errors.ConfigError.code: (2, ""),
}


class Failure(click.ClickException):
    """End a command with a message. ``hint`` is what to do next, "" if the message says it."""

    def __init__(self, message: str, hint: str = "", exit_code: int = FAILED) -> None:
        super().__init__(message)
        self.hint = hint
        self.exit_code = exit_code  # type: ignore[misc]

    def show(self, file: IO[Any] | None = None) -> None:
        click.echo(styled("error: ", "red", "bold") + self.message, err=True, file=file)
        if self.hint:
            click.echo(styled("next:  ", "cyan") + self.hint, err=True, file=file)


def failure(error: Orchestr8Error, *, where: str = "", of_api: bool = True) -> Failure:
    """Return the Failure for an error. ``where`` says what was being done and is put before the message.

    The hints of the table are for users of the API. A verb that works on this host sets ``of_api`` to False, and its
    messages say what to do.
    """
    codes = [each.code for each in type(error).__mro__ if issubclass(each, Orchestr8Error)]
    exit_code, hint = next((_TABLE[code] for code in (error.code, *codes) if code in _TABLE), (FAILED, ""))
    hint = (hint or _list_hint(error)) if of_api else ""
    message = f"{where}: {error.message}" if where else error.message
    if isinstance(error, Invalid):
        missing = [cause for cause in error.causes if cause.message not in error.message]
        message += "".join(f"\n  {cause.field}: {cause.message}" for cause in missing)
    return Failure(message, hint, exit_code)


def _list_hint(error: Orchestr8Error) -> str:
    """Return the command that lists what exists, for an answer such as ``pods "web" not found``."""
    if error.message == "the server could not find the requested resource":
        return "the master may be older than this program: orchestr8 version"
    kind, quote, _ = error.message.partition(' "')
    is_kind = isinstance(error, NotFound) and quote and kind.replace(".", "").isalnum()
    return f"see which there are: orchestr8 get {kind} -A" if is_kind else ""


def failure_of_file(error: OSError) -> Failure:
    """Return the Failure for a file or folder of this host that cannot be used."""
    message = f"{error.filename}: {error.strerror}"
    if not isinstance(error, PermissionError):
        return Failure(message)
    return Failure(message, root_hint(), DENIED)


def root_hint() -> str:
    """Return the hint for a denied operation, or "" if the user is root already."""
    return f"run it as root: {advice.repeat_with_sudo()}" if os.geteuid() else ""


def needs_root(verb: str) -> None:
    """Raise Failure unless the user is root, before anything is done."""
    if os.geteuid():
        raise Failure(
            f"`orchestr8 {verb}` needs root: it works with mounts, networks and Podman's pods",
            advice.repeat_with_sudo(verb),
            DENIED,
        )


def must_be_writable(*folders: Path) -> None:
    """Raise PermissionError for a folder that this user can neither write nor create."""
    for folder in folders:
        existing = next(path for path in (folder, *folder.parents) if path.exists())
        if not os.access(existing, os.W_OK | os.X_OK, effective_ids=True):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(folder))
