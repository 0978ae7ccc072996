"""Commands to suggest to the user, with the program's real path and with sudo where needed."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from orchestr8.distributions.host import own_system
from orchestr8.release import tree

_NAME = "orchestr8"
_HEAD_BYTES = 8192  # the header of a release binary contains the checksum of the rest
_SECRET_OPTION = "--recovery-key"


def program() -> str:
    """Return the command that runs this program from the current directory, with or without sudo."""
    installed = shutil.which(_NAME, path=own_system().distribution.sudo_path)
    if release := tree.running_file():
        if installed and _is_same_release(Path(installed).resolve().parent.parent / tree.FILE, release):
            return _NAME
        # The binary runs an unpacked copy of itself, so sys.argv does not show how the user invoked it.
        called = (os.environ.get("_", ""), os.environ.get("SUDO_COMMAND", "").partition(" ")[0], f"./{_NAME}")
        paths = (path for path in called if "/" in path and _is_same_release(Path(path), release))
        return shlex.quote(next(paths, str(release)))
    script = Path(sys.argv[0])
    if script.name == _NAME:
        return _NAME if installed and script.resolve() == Path(installed).resolve() else shlex.quote(str(script))
    return shlex.join([sys.executable, "-m", _NAME]) if _is_own_process() else _NAME


def repeat_with_sudo(verb: str = "") -> str:
    """Return the current command line with sudo. When embedded in another program, only ``verb`` is known."""
    arguments = shlex.join(_without_recovery_key(sys.argv[1:])) if _is_own_process() else verb
    return f"sudo {program()} {arguments}".rstrip()


def as_root(command: str) -> str:
    """Prefix a command with sudo unless the user is logged in as root."""
    return f"sudo {command}" if os.geteuid() or os.environ.get("SUDO_UID", "0") != "0" else command


def _is_own_process() -> bool:
    script = Path(sys.argv[0])
    return script.name == _NAME or script.parts[-2:] == (_NAME, "__main__.py")


def _is_same_release(path: Path, release: Path) -> bool:
    try:
        if not path.is_file():
            return False
        with path.open("rb") as candidate, release.open("rb") as running:
            return candidate.read(_HEAD_BYTES) == running.read(_HEAD_BYTES)
    except OSError:
        return False


def _without_recovery_key(arguments: Sequence[str]) -> list[str]:
    """Drop the recovery key, which must not reach a log. The repeated command prompts for it."""
    pairs = zip(["", *arguments], arguments, strict=False)
    return [word for before, word in pairs if _SECRET_OPTION not in (before, word.partition("=")[0])]
