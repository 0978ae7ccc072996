"""Build hooks that give every build a unique version, and add the project's address to the package metadata.

    0.2.0                                            from the unchanged commit that has the tag v0.2.0
    0.2.0+20261223025252.g443078d8                   from any other commit, or without tags: its time (UTC) and hash
    0.2.0+20261223025252.g443078d8.changed.5f1c09ab  with uncommitted changes: also a hash of the files
    0.2.0+20261223031503.files.5f1c09ab              without git: the newest file's time, and a hash of the files

The number is the one in orchestr8/version.py. Later untagged builds sort after earlier ones, even in a clone without
history. The format is valid for PEP 440 (pip), for Semantic Versioning (clients that parse a node's or a server's
version), and for the upgrade code of every release. An sdist keeps the version that it was built with.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

ROOT = Path(__file__).resolve().parent
STAMP = "orchestr8/version.py"
_BUILT_FROM = ("orchestr8", "systemd", "bundle", "hatch_build.py", "pyproject.toml", "requirements.lock")
_PAGES = {"Source": "", "Documentation": "/tree/HEAD/docs", "Changelog": "/blob/HEAD/CHANGELOG.md", "Issues": "/issues"}


def stamp(root: Path = ROOT) -> dict[str, str]:
    """Return the VERSION, COMMIT and DATE of a build of this tree. Without git, the commit is ""."""
    found: dict[str, str] = {}
    exec((root / STAMP).read_text(), {}, found)
    number, _, local = found["VERSION"].partition("+")
    if local != "source":
        return {name: value for name, value in found.items() if name.isupper()}
    head = _git(root, "log", "-1", "--format=%ct %H").split() if (root / ".git").exists() else []
    moment = time.gmtime(int(head[0]) if head else max(file.stat().st_mtime for file in _files(root)))
    untagged = f"{number}+{time.strftime('%Y%m%d%H%M%S', moment)}"
    if not head:
        name = f"{untagged}.files.{_digest(root)}"
    elif _git(root, "status", "--porcelain", "--untracked-files=all", "--", *_BUILT_FROM):
        name = f"{untagged}.g{head[1][:8]}.changed.{_digest(root)}"
    elif f"v{number}" in _git(root, "tag", "--points-at", "HEAD").split():
        name = number
    else:
        name = f"{untagged}.g{head[1][:8]}"
    return {"VERSION": name, "COMMIT": head[1] if head else "", "DATE": time.strftime("%Y-%m-%dT%H:%M:%SZ", moment)}


class CustomBuildHook(BuildHookInterface):  # type: ignore[type-arg]
    """Stamps the version into the built package, without modifying the source tree."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        self._directory = tempfile.TemporaryDirectory()
        values = stamp() | {"VERSION": self.metadata.version}
        lines = "".join(f'{name} = "{value}"\n' for name, value in values.items())
        file = Path(self._directory.name, "version.py")
        file.write_text(f'"""Name this build."""\n\n{lines}')
        build_data["force_include"][str(file)] = STAMP


class CustomMetadataHook(MetadataHookInterface):
    """Adds the repository's address, which the release workflow passes in ORCHESTR8_PROJECT_URL."""

    def update(self, metadata: dict[str, Any]) -> None:
        url = os.environ.get("ORCHESTR8_PROJECT_URL")
        metadata["urls"] = {title: url + path for title, path in _PAGES.items()} if url else {}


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
