"""Conversion of errors to what the user sees: a message, a hint and an exit code."""

from __future__ import annotations

import errno
import io
import os
import re
from pathlib import Path
from shlex import quote
from typing import IO, Any

import click

from orchestr8 import errors
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import Invalid, NotFound, Orchestr8Error
from orchestr8.util.linux import require_linux
from orchestr8.util.terminal_text import styled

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
    FAILED: "failure; also `doctor` warnings, `diff` differences and a no from `auth can-i`",
    2: "invalid usage or settings",
    NOT_FOUND: "not found",
    4: "conflict, or already exists",
    DENIED: "denied",
    UNREACHABLE: "unreachable, busy or no quorum; nothing was changed",
    TIMED_OUT: "timed out",
    8: "outcome unknown; check before retrying",
    INVALID_MANIFEST: "invalid manifest, object or orchestr8 binary",
    CHECK_FAILED: "a check failed",
    130: "interrupted",
    141: "output pipe closed, as with `| head`",
}

# error code -> (exit code, hint)
_EXIT_CODES_AND_HINTS: dict[str, tuple[int, str]] = {
    errors.NotFound.code: (NOT_FOUND, ""),  # _list_hint supplies the hint
    errors.AlreadyExists.code: (4, "update the existing object with `orchestr8 apply -f FILE`, or choose another name"),
    errors.Conflict.code: (4, ""),
    errors.Expired.code: (4, "try again"),
    errors.Unauthenticated.code: (DENIED, "get a new kubeconfig or token: see `orchestr8 kubeconfig --help`"),
    errors.Forbidden.code: (DENIED, "ask an administrator for permission, or use another --context"),
    errors.Unavailable.code: (UNREACHABLE, "check which masters are up with `orchestr8 status`"),
    errors.OlderMasters.code: (UNREACHABLE, ""),
    errors.TooManyRequests.code: (UNREACHABLE, "the cluster is busy: try again in a moment"),
    errors.DeadlineExceeded.code: (TIMED_OUT, "the operation may still be running: check with `orchestr8 get KIND`"),
    errors.OutcomeUnknown.code: (8, "the change may have been applied: run `orchestr8 get KIND` before retrying"),
    errors.BadRequest.code: (FAILED, ""),
    errors.Invalid.code: (INVALID_MANIFEST, ""),
    "InvalidManifest": (INVALID_MANIFEST, ""),  # manifests/manifest_text.py
    errors.LimitExceeded.code: (FAILED, ""),
    errors.StorageFull.code: (FAILED, ""),
    errors.ConfigError.code: (2, ""),
}
# By the reasons in api/operation.py. Any other reason is a conflict.
_OPERATION_EXIT_CODES = {
    "WorkFailed": FAILED,
    "TimedOut": TIMED_OUT,
    "BadOption": 2,
    "EarlierData": 2,
    "NotFound": NOT_FOUND,
}


class Failure(click.ClickException):
    """An error that ends a command. ``hint`` is the next step, or "" if the message already gives it."""

    def __init__(self, message: str, hint: str = "", exit_code: int = FAILED) -> None:
        super().__init__(message)
        self.hint = hint
        self.exit_code = exit_code  # type: ignore[misc]

    def show(self, file: IO[Any] | None = None) -> None:
        echo(self.message, err=True, label=styled("error: ", "red", "bold"))
        if self.hint:
            echo(self.hint, err=True, label=styled("next:  ", "cyan"))


class OperationError(Failure):
    """The failure of an operation or of its preview, with the ``reason`` that the leader gave."""

    def __init__(self, message: str, hint: str, reason: str) -> None:
        super().__init__(message, hint, _OPERATION_EXIT_CODES.get(reason, 4))
        self.reason = reason


def show_error(error: click.ClickException) -> None:
    """Print the error that ended a command. click does not wrap its own errors."""
    if isinstance(error, Failure):
        error.show()
        return
    if isinstance(error, click.exceptions.NoSuchCommand) and error.possibilities:
        error.possibilities[:] = _likely_commands(error.command_name, error.possibilities)
    error.show(text := io.StringIO())
    echo(text.getvalue().removesuffix("\n"), err=True)


def _likely_commands(typed: str, similar: list[str]) -> list[str]:
    """Keep only typos and longer names. click's looser rule would suggest `node remove` for `node promote`."""
    import difflib

    typos = difflib.get_close_matches(typed, similar, cutoff=0.75)
    return [each for each in similar if typed in each or each in typos]


def failure(error: Orchestr8Error, *, where: str = "", api_hints: bool = True) -> Failure:
    """Convert an error to a Failure. ``where`` is the context to put before the message.

    The default hints are meant for API errors. Commands that work on the local host pass ``api_hints=False``, because
    their messages include the fix.
    """
    if isinstance(error, errors.Conflict) and [each.field for each in error.causes] == ["hint"]:
        return OperationError(error.message, error.causes[0].message, error.causes[0].reason)
    codes = [each.code for each in type(error).__mro__ if issubclass(each, Orchestr8Error)]
    exit_code, hint = next(
        (_EXIT_CODES_AND_HINTS[code] for code in (error.code, *codes) if code in _EXIT_CODES_AND_HINTS), (FAILED, "")
    )
    hint = (_namespace_hint(error) or hint or _list_hint(error)) if api_hints else ""
    if re.search("already exists.*: ", error.message):  # the message has its own advice, and `apply` would not help
        hint = ""
    message = f"{where}: {error.message}" if where else error.message
    if isinstance(error, Invalid):
        missing = [cause for cause in error.causes if cause.message not in error.message]
        message += "".join(f"\n  {cause.field}: {cause.message}" for cause in missing)
    return Failure(message, hint, exit_code)


def _namespace_hint(error: Orchestr8Error) -> str:
    """Return a hint for a denial by a terminating namespace or its quota, or one that suggests a namespace."""
    if found := re.search(r"new content in namespace ([a-z0-9-]+) because it is being terminated", error.message):
        return (
            f"wait until the namespace is gone, then try again: orchestr8 wait --for=delete namespace/{quote(found[1])}"
        )
    if "exceeded quota: " in error.message or "failed quota: " in error.message:
        return "see the limits with `orchestr8 describe quota -n NAMESPACE`, and free some or have them raised"
    found = re.search(r'; the user can (\S+) (\S+) in the namespace "([a-z0-9-]+)"$', error.message)
    if not found or not isinstance(error, errors.Forbidden):
        return ""
    verb, resource, namespace = found.groups()
    if verb == "list":
        return f"try a namespace that you can read: orchestr8 get {quote(resource)} -n {namespace}"
    return f"if you meant that namespace, use `-n {namespace}`; otherwise ask an administrator for permission"


def _list_hint(error: Orchestr8Error) -> str:
    """Return a hint on listing the existing objects, for an error such as ``pods "web" not found``."""
    if error.message == "the server could not find the requested resource":
        return "the master may be older than this client: orchestr8 version"
    kind, separator, _ = error.message.partition(' "')
    is_kind = isinstance(error, NotFound) and separator and kind.replace(".", "").isalnum()
    plural = kind.removesuffix(".ops.orchestr8.io")  # another group's plural may be ambiguous
    return f"list the existing objects: orchestr8 get {quote(plural)} -A" if is_kind else ""


def file_failure(error: OSError) -> Failure:
    """Convert an error on a local file or directory to a Failure."""
    message = f"{error.filename}: {error.strerror}"
    if not isinstance(error, PermissionError):
        return Failure(message)
    return Failure(message, root_hint(), DENIED)


def root_hint() -> str:
    """Return the hint for a denied operation, or "" if the user is already root."""
    return f"run it as root: {suggested_commands.repeat_with_sudo()}" if os.geteuid() else ""


def require_root(verb: str) -> None:
    """Raise Failure unless the user is root on Linux."""
    with reporting_errors(api_hints=False):
        require_linux()
    if os.geteuid():
        raise Failure(
            f"`orchestr8 {verb}` needs root to manage mounts, networks and Podman pods",
            suggested_commands.repeat_with_sudo(verb),
            DENIED,
        )


def require_writable(*directories: Path) -> None:
    """Raise PermissionError for any directory that the user can neither write to nor create."""
    for directory in directories:
        existing = next(path for path in (directory, *directory.parents) if path.exists())
        if not os.access(existing, os.W_OK | os.X_OK, effective_ids=True):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(directory))


class reporting_errors:
    """A context manager that converts orchestr8 and file errors to a Failure, which click prints.

    See ``failure`` for ``api_hints``.
    """

    def __init__(self, *, api_hints: bool = True) -> None:
        self._of_api = api_hints

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: Any) -> None:
        if isinstance(error, Orchestr8Error):
            raise failure(error, api_hints=self._of_api) from error
        if isinstance(error, OSError) and error.filename is not None:
            raise file_failure(error) from error
