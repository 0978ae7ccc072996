"""Looks up the sources of COPY in a listing of the build context, so that no link leads out of it. Pure."""

from __future__ import annotations

import bisect
import hashlib
import posixpath
import re
import tarfile
from collections.abc import Callable, Iterable

from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules

_LINKS_MAX = 40


def normalize_source(path: str) -> str:
    """Return a path relative to the root, which is the empty string."""
    return posixpath.normpath(f"/{path}").lstrip("/")


def has_wildcard(path: str) -> bool:
    return bool(re.search(r"[*?\[]", path))


class ContextFiles:
    """The entries of a context. ``hash_file`` returns the digest of a regular file."""

    def __init__(self, entries: Iterable[tarfile.TarInfo], hash_file: Callable[[str], bytes] = lambda _: b"") -> None:
        self.entries = {each.name: each for each in entries}
        self._names = sorted(self.entries)
        self._hash_file = hash_file

    def is_directory(self, name: str) -> bool:
        return not name or self.entries[name].isdir()

    def resolve(self, path: str) -> str | None:
        """Follow links as if the context were the root directory. Return None if the result does not exist."""
        waiting, name, links = path.split("/")[::-1], "", 0
        while waiting:
            name = normalize_source(f"{name}/{waiting.pop()}")
            if name and (name not in self.entries or links > _LINKS_MAX):
                return None
            if name and (target := self.entries[name].linkname):
                name, links = "" if target.startswith("/") else posixpath.dirname(name), links + 1
                waiting += target.split("/")[::-1]
        return name

    def find(self, source: str) -> list[str]:
        """Return the paths that a source names. Only a pattern may match nothing. Raises ValueError."""
        if not has_wildcard(source):
            if self.resolve(source) is None:
                raise ValueError(f"{source} is not in the build context: correct the path, or check .dockerignore")
            return [source]
        paths = [""]
        for part in source.split("/"):
            pattern = IgnoreRules(re.sub(r"\*+", "*", f"/{part}"))
            children = ((path, name) for path in paths for name in self.below(self.resolve(path)) if "/" not in name)
            paths = [posixpath.join(path, name) for path, name in children if pattern.excludes(name)]
        return paths

    def below(self, directory: str | None) -> list[str]:
        """Return the relative paths of everything in a directory. Parents come before their children."""
        if not directory:
            return [] if directory is None else self._names
        start, end = (bisect.bisect_left(self._names, directory + each) for each in "/0")  # "0" follows "/"
        return [each[len(directory) + 1 :] for each in self._names[start:end]]

    def digest(self, path: str) -> str:
        """Hash the names, modes and contents at and below a path."""
        digest, root = hashlib.sha256(), self.resolve(path)
        for name in filter(None, (root, *(posixpath.join(root or "", each) for each in self.below(root)))):
            entry = self.entries[name]
            digest.update(ascii((name, entry.type, entry.mode, entry.linkname)).encode())
            digest.update(self._hash_file(name) if entry.isreg() else b"")
        return digest.hexdigest()
