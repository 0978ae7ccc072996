"""Read the files of a commit from git's object store. The repository's hooks, filters and submodules have no effect."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.master.sources.render.messages import RenderError

_CHECKOUT_FILES, _CHECKOUT_BYTES = 20_000, 128 * limits.MIB


class TreeEntry(NamedTuple):
    """A file, a symlink or a submodule."""

    mode: str
    blob: str
    size: int

    @property
    def is_file(self) -> bool:
        return self.mode.startswith("100")


class Tree:
    """The ``entries`` of one commit, by path."""

    def __init__(self, git: str, repository: str, commit: str) -> None:
        self._command = (git, f"--git-dir={repository}")
        self._commit = commit
        self.entries: dict[str, TreeEntry] = {}
        for line in filter(None, self._git("ls-tree", "-r", "-z", "--long", commit).split(b"\0")):
            facts, _, path = line.decode(errors="replace").partition("\t")
            mode, _, blob, size = facts.split()
            self.entries[path] = TreeEntry(mode, blob, int(size) if size.isdigit() else 0)

    def read(self, paths: Sequence[str]) -> dict[str, bytes]:
        wanted = "".join(f"{self.entries[path].blob}\n" for path in paths)
        contents, files, offset = self._git("cat-file", "--batch=", stdin=wanted.encode()), {}, 0
        for path in paths:  # each blob is surrounded by newlines
            size = self.entries[path].size
            files[path], offset = contents[offset + 1 : offset + 1 + size], offset + size + 2
        return files

    def check_out(self, directory: Path) -> None:
        """Write the whole commit to a new directory, without the symlinks that lead out of it."""
        if len(self.entries) > _CHECKOUT_FILES or sum(each.size for each in self.entries.values()) > _CHECKOUT_BYTES:
            limit = f"{_CHECKOUT_FILES} files and {_CHECKOUT_BYTES // limits.MIB} MiB"
            raise RenderError(
                f"the commit is too large for Kustomize and Helm: the limit is {limit}",
                "keep the manifests in a separate repository or branch",
            )
        directory.mkdir(parents=True)
        self._git(f"--work-tree={directory}", "read-tree", "--reset", "-u", self._commit)
        root = directory.resolve()
        for path in directory.rglob("*"):
            if path.is_symlink() and not Path(os.path.realpath(path)).is_relative_to(root):
                path.unlink()

    def _git(self, *arguments: str, stdin: bytes = b"") -> bytes:
        done = subprocess.run((*self._command, *arguments), input=stdin, capture_output=True, check=False)
        if done.returncode:
            raise RenderError(f"git: {done.stderr.decode(errors='replace').strip()[:300]}")
        return done.stdout
