"""Interprets the standard error of GNU tar and cp, to tell a file that was left out from a failed copy.

The worker's unit cannot create device files, and a file system may not hold every attribute. Neither must make the
other files of a volume impossible to move or restore.
"""

from __future__ import annotations

import codecs
import os
import re

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.util.programs import Command, ProgramOutput

_LINE_BYTES_MAX = 64 << 10
_DEVICE = "device file"
# Both programs escape the control characters of a name, so a pod cannot forge a line or its end.
_OMISSIONS = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (rb"tar: (.*): socket ignored", "socket"),
        (rb"tar: (.*): Cannot mknod: Operation not permitted", _DEVICE),
        (rb"cp: cannot create special file (.*): Operation not permitted", _DEVICE),
        (rb"tar: \w+: Cannot set '(?>.*?' extended attribute for file ')(.*)': [\w ]+", "extended attribute"),
        (rb"tar: \w+: Cannot set POSIX ACLs for file '(.*)': [\w ]+", "ACL"),
        (rb"cp: setting attributes? (?>.*?for )(.*): [\w ]+", "extended attribute"),
    )
)
# If the link's target is missing for another reason than being a device, that reason fails the copy.
_BROKEN_LINK = re.compile(
    rb"(?>(?:tar: (.*): Cannot hard link|cp: cannot create hard link (.*)) to ).*: No such file or directory"
)
_ESCAPE = re.compile(rb"\\([0-3][0-7]{2}|[abfnrtv:\\])")
_SHELL_PART = re.compile(rb"""\$'([^']*)'|'([^']*)'|"([^"]*)"|\\(')""")
_NO_SPACE = re.compile(rb": (No space left on device|Wrote only \d+ of \d+ bytes)$")
_TAR_FINISHED = b"tar: Exiting with failure status due to previous errors"


def c_locale() -> dict[str, str]:
    """Return the environment in which the programs print the messages that this module expects."""
    return {"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C"}


class CopyMessages:
    """Collects the standard error of one run in the C locale. ``prefix`` precedes the volume's paths in it."""

    def __init__(self, command: Command, prefix: str = "./") -> None:
        self.left_out, self.lacks_space = FileNotes(), False
        self._prefix = prefix
        self._others = ProgramOutput(command)
        self._pending = b""
        self._has_devices = self._has_others = self._has_tar_finished = False
        self._is_tar = command[0] == "tar"

    def add(self, chunk: bytes) -> None:
        *lines, rest = (self._pending + chunk).split(b"\n")
        self._pending = rest[-_LINE_BYTES_MAX:]
        for line in lines:
            self._add_line(line)

    def check(self, exit_code: int, also_ok: int = 0) -> None:
        """Raise ProgramFailed unless the program succeeded, apart from the files in ``left_out``."""
        has_finished = self._has_tar_finished if self._is_tar else exit_code == 1
        if not (has_finished and self.left_out and not self._has_others):
            self._others.finish(exit_code).check(also_ok)

    def _add_line(self, line: bytes) -> None:
        for pattern, reason in (*_OMISSIONS, *([(_BROKEN_LINK, _DEVICE)] if self._has_devices else [])):
            if found := pattern.fullmatch(line):
                self._has_devices |= reason == _DEVICE
                self.left_out = self.left_out.adding(self._path(found[found.lastindex or 0]), reason)
                return
        if line == _TAR_FINISHED:
            self._has_tar_finished = True
        else:
            self._has_others = True
            self.lacks_space |= bool(_NO_SPACE.search(line))
            self._others.add_stderr(line + b"\n")

    def _path(self, quoted: bytes) -> str:
        """Undo the C escapes of tar or the shell quotes of cp."""
        plain = _unescape(quoted) if self._is_tar else _SHELL_PART.sub(_unquote, quoted)
        return plain.decode(errors="replace").removeprefix(self._prefix).removeprefix("./")


def _unescape(text: bytes) -> bytes:
    return _ESCAPE.sub(lambda found: b":" if found[1] == b":" else codecs.escape_decode(found[0])[0], text)


def _unquote(part: re.Match[bytes]) -> bytes:
    return _unescape(part[1]) if part[1] is not None else part[part.lastindex or 0]
