"""Read the files of a commit from git's object store. The repository's hooks, filters and submodules have no effect."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.master.sources.render.messages import RenderError
from orchestr8.util.programs import run_program
from orchestr8.util.trees import list_tree

LINK, SUBMODULE, EXECUTABLE = "120000", "160000", "100755"
LINK_BYTES, LINKS_MAX = 4_096, 8
LFS_POINTER = b"version https://git-lfs.github.com/spec/"
_CHECKOUT_FILES, _CHECKOUT_BYTES = 20_000, 128 * limits.MIB
_CHECKOUT_DEPTH = 100  # directories above a file
_SEPARATE_REPOSITORY = "keep the manifests in a separate repository or branch"


class GitEntry(NamedTuple):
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
        self.entries: dict[str, GitEntry] = {}
        for line in filter(None, self._git("ls-tree", "-r", "-z", "--long", commit).split(b"\0")):
            facts, _, path = line.decode(errors="replace").partition("\t")
            mode, _, blob, size = facts.split()
            self.entries[path] = GitEntry(mode, blob, int(size) if size.isdigit() else 0)

    def read(self, paths: Sequence[str]) -> dict[str, bytes]:
        wanted = "".join(f"{self.entries[path].blob}\n" for path in paths)
        contents, files, offset = self._git("cat-file", "--batch=", stdin=wanted.encode()), {}, 0
        for path in paths:  # each blob is surrounded by newlines
            size = self.entries[path].size
            files[path], offset = contents[offset + 1 : offset + 1 + size], offset + size + 2
        return files

    def check_out(self, directory: Path) -> None:
        """Write the whole commit to a new directory, without the symlinks that lead out of it or nowhere."""
        if len(self.entries) > _CHECKOUT_FILES or sum(each.size for each in self.entries.values()) > _CHECKOUT_BYTES:
            limit = f"{_CHECKOUT_FILES} files and {_CHECKOUT_BYTES // limits.MIB} MiB"
            raise RenderError(
                f"the commit is too large for Kustomize and Helm: the limit is {limit}", _SEPARATE_REPOSITORY
            )
        if deep := next((path for path in self.entries if path.count("/") > _CHECKOUT_DEPTH), None):
            limit = f"the limit for Kustomize and Helm is {_CHECKOUT_DEPTH} levels"
            raise RenderError(f"the directories in {deep[:80]}... are nested too deeply: {limit}", _SEPARATE_REPOSITORY)
        directory.mkdir(parents=True)
        self._git(f"--work-tree={directory}", "read-tree", "--reset", "-u", self._commit)
        root = directory.resolve()
        for path in [each for each in list_tree(directory) if each.is_symlink() and not _leads_inside(each, root)]:
            path.unlink()

    def _git(self, *arguments: str, stdin: bytes = b"") -> bytes:
        done = run_program((*self._command, *arguments), seconds=limits.SOURCE_RENDER_SECONDS, stdin=stdin)
        if done.returncode:
            raise RenderError(f"git: {done.error_text[:300]}")
        return done.stdout


def _leads_inside(link: Path, root: Path) -> bool:
    """``ConfinedDirectory.open`` is not available: RestrictSUIDSGID= in the master's unit disables openat2."""
    # realpath recurses for each link of a chain, so the kernel must first confirm that the chain is short.
    return os.path.exists(link) and Path(os.path.realpath(link)).is_relative_to(root)  # noqa: PTH110 - never raises
