"""Build hook that gives every build a unique version, both in the package metadata and in the program.

    0.1.20261223025252+g443078d8                     from a clone: the commit's time (UTC) and hash
    0.1.20261223025252+g443078d8.changed.5f1c09ab    with uncommitted changes: also a hash of the files
    0.1.20261223031503+files.5f1c09ab                without git: the newest file's time, and a hash of the files

Later builds sort after earlier ones, even in a clone without history or tags. The format is valid both for PEP 440
(pip) and for Semantic Versioning (clients that parse a node's or a server's version). An sdist keeps the version that
it was built with.
"""

from __future__ import annotations

import hashlib
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).resolve().parent
STAMP = "orchestr8/version.py"
SERIES = "0.1"
_BUILT_FROM = ("orchestr8", "systemd", "distribution", "hatch_build.py", "pyproject.toml", "requirements.lock")


def version(root: Path = ROOT) -> str:
    stamped: dict[str, str] = {}
    exec((root / STAMP).read_text(), stamped)
    if not stamped["VERSION"].endswith("+source"):
        return stamped["VERSION"]
    head = _git(root, "log", "-1", "--format=%ct %H").split() if (root / ".git").exists() else []
    if not head:
        newest = max(file.stat().st_mtime for file in _files(root))
        return f"{SERIES}.{_digits(newest)}+files.{_digest(root)}"
    name = f"{SERIES}.{_digits(int(head[0]))}+g{head[1][:8]}"
    changed = _git(root, "status", "--porcelain", "--untracked-files=all", "--", *_BUILT_FROM)
    return f"{name}.changed.{_digest(root)}" if changed else name


def commit(root: Path = ROOT) -> str:
    """Return the full hash of the commit being built, or "" without git."""
    stamped: dict[str, str] = {}
    exec((root / STAMP).read_text(), stamped)
    if not stamped["VERSION"].endswith("+source") or not (root / ".git").exists():
        return stamped.get("COMMIT", "")
    return _git(root, "rev-parse", "HEAD").strip()


class CustomBuildHook(BuildHookInterface):  # type: ignore[type-arg]
    """Stamps the version into the built package, without modifying the source tree."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        self._directory = tempfile.TemporaryDirectory()
        stamp = Path(self._directory.name, "version.py")
        stamp.write_text(f'"""Name this build."""\n\nVERSION = "{self.metadata.version}"\nCOMMIT = "{commit()}"\n')
        build_data["force_include"][str(stamp)] = STAMP


def _git(root: Path, *arguments: str) -> str:
    """Return git's output, or "" if git is missing or fails, as it does in another user's clone."""
    try:
        return subprocess.run(["git", "-C", root, *arguments], check=True, capture_output=True, text=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return ""


def _files(root: Path) -> list[Path]:
    found = [root / name for name in _BUILT_FROM]
    found += [file for directory in found for file in directory.rglob("*")]
    return sorted(file for file in found if file.is_file() and "__pycache__" not in file.parts)


def _digest(root: Path) -> str:
    whole = hashlib.sha256()
    for file in _files(root):
        content = file.read_bytes()
        whole.update(f"{file.relative_to(root)} {len(content)}\n".encode() + content)
    return whole.hexdigest()[:8]


def _digits(seconds: float) -> str:
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(seconds))
