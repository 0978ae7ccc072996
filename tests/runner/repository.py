"""Queries of the git repository."""

from __future__ import annotations

import contextlib
import os
import stat
import subprocess
from typing import NamedTuple

from tests import ROOT


class Tree(NamedTuple):
    """The files of the working tree at one moment."""

    contents: dict[str, bytes]
    executables: set[str]
    modified: dict[str, int]


def list_files() -> list[str]:
    """Return the files of the working tree, including new ones that git does not ignore."""
    listed = _git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    return sorted({name for name in listed if (ROOT / name).is_file()})


def list_changes(since: str) -> list[str]:
    """Return the files that differ from the commit, whether or not the change is committed."""
    changed = _git("diff", "-z", "--name-only", "--no-renames", since, "--")
    return sorted(filter(None, (changed + _git("ls-files", "-z", "--others", "--exclude-standard")).split("\0")))


def find_base(since: str) -> str:
    """Return the commit at which this branch left ``since``, which is by default the upstream branch or else HEAD."""
    for name in [since] if since else ["@{upstream}", "origin/main", "HEAD"]:
        if base := _git("merge-base", "--end-of-options", name, "HEAD", check=name == "HEAD"):
            return base[:8]
    raise SystemExit(f"SINCE: {since!r} is not a commit of this repository; give a commit, a tag or a branch")


def read_tree() -> Tree:
    tree = Tree({}, set(), {})
    for name in list_files():
        with contextlib.suppress(FileNotFoundError), (ROOT / name).open("rb") as file:  # an editor may remove it
            tree.contents[name] = file.read()
            status = os.fstat(file.fileno())
            tree.modified[name] = status.st_mtime_ns
            if status.st_mode & stat.S_IXUSR:
                tree.executables.add(name)
    return tree


def _git(*arguments: str, check: bool = True) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    if check and done.returncode != 0:
        raise SystemExit(f"`git {arguments[0]}` failed: {done.stderr.strip()}")
    return done.stdout
