"""Interprets restic's messages and exit codes. Pure."""

from __future__ import annotations

import collections
import re
from collections.abc import Iterable

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.address import ACCESS_KEY, CA_CERTIFICATE, SECRET_KEY
from orchestr8.errors import BadRequest, says_disk_is_full

_LINES_KEPT = 4
_LINE_CHARS_MAX = 300
_EXIT_INCOMPLETE, _EXIT_NO_REPOSITORY, _EXIT_LOCKED, _EXIT_WRONG_PASSWORD = 3, 10, 11, 12
# The errors that cost a restore only a device file or attributes. A pod chooses the path, so both ends are anchored.
_REJECTED_KEYS = re.compile("Access Denied|Access Key Id|[Ii]nvalid signature|signature we calculated|No such key: ")
_REFUSED = "operation not permitted|permission denied|operation not supported|invalid argument"
_OMISSIONS = {
    "device or special file": re.compile(rf"mknod .*: ({_REFUSED})", re.DOTALL),
    "extended attributes": re.compile(
        rf"xattr\.L(Set|Remove) .*: ({_REFUSED}|argument list too long|numerical result out of range)", re.DOTALL
    ),
}


class ResticFailed(BadRequest):
    """restic cannot run or has failed. The message is one line and contains no credentials."""


class RepositoryMissing(ResticFailed):
    """The target is reachable, but the repository does not exist."""


class RepositoryLocked(ResticFailed):
    """Another restic process holds a lock, or was killed while it held one."""


class RepositoryFileMissing(ResticFailed):
    """A pack or index could not be loaded, because it is lost or a prune has replaced it."""


class _ItemError(msgspec.Struct, frozen=True):
    message: str = ""


class ResticMessage(msgspec.Struct, frozen=True):
    """The fields that we use from the lines of `restic --json`."""

    message_type: str = ""
    message: str = ""
    error: _ItemError = _ItemError()
    during: str = ""
    item: str = ""
    total_bytes: int = 0
    bytes_done: int = 0
    files_done: int = 0
    bytes_restored: int = 0
    total_bytes_processed: int = 0
    snapshot_id: str = ""


def parse_message(line: bytes) -> ResticMessage:
    """Parse one line. Warnings and the output of ssh are plain text even with --json."""
    try:
        return msgspec.json.decode(line, type=ResticMessage)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return ResticMessage(message=line.decode(errors="replace"))


class Diagnostics:
    """Collects the standard error of one run."""

    def __init__(self, secrets: Iterable[str], *, is_live_copy: bool = False) -> None:
        self._secrets = tuple(secrets)
        self._is_live_copy = is_live_copy
        self._lines: collections.deque[str] = collections.deque(maxlen=_LINES_KEPT)
        self._has_vanished_files = self._lacks_repository_file = False
        self._exit_message = ""
        self.left_out = FileNotes()
        self.has_unreadable_files = False
        self.has_unreadable_snapshots = False
        self.is_retrying = False
        self._has_invalid_certificate = self._lacks_bucket = False

    def add(self, line: bytes) -> None:
        message = parse_message(line)
        text = message.message
        if message.message_type == "exit_error":
            self._exit_message = text.strip()
        if message.message_type == "error":
            if message.during == "scan":
                return  # the scan only estimates the total size
            text = message.error.message
            if message.during == "archival":
                # A file that the application deletes during the run is no more missing than one deleted just before.
                if self._is_live_copy and text.endswith("no such file or directory"):
                    self._has_vanished_files = True
                    return
                self.has_unreadable_files = True
            elif reason := next((name for name, error in _OMISSIONS.items() if error.fullmatch(text)), ""):
                self.left_out = self.left_out.adding(message.item.removeprefix("/"), reason)
                return
            text = text if message.item in text else f"{message.item}: {text}"
        elif "returned error, retrying after" in text:
            self.is_retrying = True
            self._has_invalid_certificate |= "tls: failed to verify certificate" in text
            self._lacks_bucket |= "The specified bucket does not exist" in text
        elif "operation successful after" in text:
            self.is_retrying = False
            return
        elif text.startswith(("Ignoring ", "could not load snapshots")):
            self.has_unreadable_snapshots = True
        self._lacks_repository_file |= "<data/" in text or "<index/" in text
        for secret in self._secrets:
            text = text.replace(secret, "***")
        text = " ".join("".join(each if each.isprintable() else " " for each in text).split())[:_LINE_CHARS_MAX]
        if text and text not in self._lines and not text.startswith("signal "):
            self._lines.append(text)

    @property
    def is_hopeless(self) -> bool:
        """Return whether the run can no longer succeed, although restic would continue or retry."""
        return self.has_unreadable_files or self._has_invalid_certificate or self._lacks_bucket

    @property
    def details(self) -> str:
        return "; ".join(self._lines) or "restic printed no reason"

    def failure(self, command: str, exit_code: int) -> ResticFailed | None:
        """Return the error of a finished run, or None if it succeeded."""
        if self.has_unreadable_files or (exit_code == _EXIT_INCOMPLETE and not self._has_vanished_files):
            return ResticFailed(f"restic {command} is incomplete and does not count: {self.details}")
        if self._has_invalid_certificate:
            return ResticFailed(
                f"the backup target's certificate is not valid: {self.details}. Check the endpoint's name, and add the "
                f"certificate of a private CA to the Secret as {CA_CERTIFICATE}"
            )
        if self._lacks_bucket:
            return ResticFailed("the bucket does not exist, so check its name in the backup target's address")
        if exit_code in (0, _EXIT_INCOMPLETE):
            return None
        # restic prints this count only after it has restored everything else.
        if exit_code == 1 and self._exit_message == f"Fatal: There were {self.left_out.count} errors":
            return None
        if exit_code == _EXIT_NO_REPOSITORY:
            return RepositoryMissing("the backup target has no such repository: check the target's address")
        if exit_code == _EXIT_LOCKED:
            return RepositoryLocked(
                f"restic {command} failed: {self.details}. Try again later; an abandoned lock expires after 30 minutes"
            )
        if exit_code == _EXIT_WRONG_PASSWORD:
            return ResticFailed(
                "the repository was created with another recovery key: use that key, or a target with another path"
            )
        if exit_code < 0:
            return ResticFailed(
                f"restic {command} was killed by signal {-exit_code}: check whether the host ran out of memory"
            )
        if (refusal := self.details.partition("client.MakeBucket: ")[2]) and not _REJECTED_KEYS.search(refusal):
            return ResticFailed(f"the bucket does not exist, so check its name. It cannot be created: {refusal}")
        advice = ". Free some space and try again" if says_disk_is_full(self.details) else ""
        if "repository contains errors" in self.details:
            advice = (
                ". The claim's repository is damaged. To start a new one, rename its directory volumes/NAMESPACE/CLAIM "
                "in the target, and run `orchestr8 volume backup CLAIM -n NAMESPACE`"
            )
        if "unable to start the sftp session" in self.details:  # restic often exits before it passes on ssh's reason
            advice = ". Check that the server is up, accepts the Secret's ssh-privatekey and matches its known_hosts"
        if _REJECTED_KEYS.search(self.details):
            advice = f". Check {ACCESS_KEY} and {SECRET_KEY}, and that this key may use the bucket"
        error = RepositoryFileMissing if self._lacks_repository_file and not self.is_retrying else ResticFailed
        return error(f"restic {command} failed: {self.details}{advice}")
