"""A bounded view of a project's files, with the names of the variables that its deploy has."""

from __future__ import annotations

import posixpath
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from orchestr8.errors import BadRequest

FILE_BYTES = 8 << 20
_READ_CHARACTERS = 256 << 20
_LISTED_NAMES = 200_000
_WALKED_DIRECTORIES = 2000
_NOT_SOURCE = ("node_modules/", "venv/", "__pycache__/", "site-packages/")


class SourceFiles(Protocol):
    """Paths are relative and normalized. The root directory is ""."""

    def names(self, directory: str) -> Iterable[str]:
        """Return the entries of a directory that exists. The name of a subdirectory ends in a slash."""
        ...

    def text(self, path: str) -> str:
        """Return up to FILE_BYTES of a file that exists, or "" if it is not text."""
        ...


class FilesInMemory:
    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = texts

    def names(self, directory: str) -> Iterable[str]:
        prefix = directory and f"{directory}/"
        return {"".join(each[len(prefix) :].partition("/")[:2]) for each in self._texts if each.startswith(prefix)}

    def text(self, path: str) -> str:
        return self._texts[path]


class SourceTree:
    """Any text may be used as a path: one that leaves the project does not exist. Raises BadRequest at the limits.

    ``build_args`` are the names from --build-arg. ``variables`` are those from -e, --env-file and --database, whose
    values may be secret. The code that composes a Dockerfile adds ``warnings`` for the user, and ``ignore_rules`` for
    the end of .dockerignore.
    """

    def __init__(self, files: SourceFiles, build_args: Iterable[str] = (), variables: Iterable[str] = ()) -> None:
        self.build_args, self.variables = sorted(build_args), sorted(variables)
        self.warnings: list[str] = []
        self.ignore_rules: list[str] = []
        self._files = files
        self._listings: dict[str, frozenset[str]] = {}
        self._texts: dict[str, str] = {}
        self._listed_names = self._read_characters = 0

    def has(self, path: str) -> bool:
        """Return whether a file exists, or a directory if the path ends in a slash."""
        directory, name = posixpath.split(posixpath.normpath(path))
        return name + "/" * path.endswith("/") in self._listing(directory)

    def first(self, *paths: str) -> str:
        """Return the first of the paths that exists, or ""."""
        return next(filter(self.has, paths), "")

    def read(self, path: str) -> str:
        """Return "" for a missing file."""
        if not self.has(path) or path.endswith("/"):
            return ""
        if (path := posixpath.normpath(path)) not in self._texts:
            self._texts[path] = self._files.text(path)
            self._read_characters += len(self._texts[path])
            if self._read_characters > _READ_CHARACTERS:
                raise BadRequest("its files are too large to inspect, so write a Dockerfile")
        return self._texts[path]

    def names(self, directory: str = "") -> list[str]:
        """Return the sorted entries of a directory. The name of a subdirectory ends in a slash."""
        directory = posixpath.normpath(directory)
        return sorted(self._listing("" if directory == "." else directory))

    def walk(self, directory: str = "", depth: int = 4) -> Iterator[str]:
        """Yield the paths of the files down to ``depth`` subdirectories, the shallow ones first.

        Hidden directories and installed dependencies are skipped, as is the rest of a very large tree.
        """
        directory = posixpath.normpath(directory)
        unvisited = deque([("" if directory == "." else f"{directory}/", 0)])
        for _ in range(_WALKED_DIRECTORIES):
            if not unvisited:
                return
            prefix, level = unvisited.popleft()
            if "pyvenv.cfg" in (names := self.names(prefix)):
                continue
            for name in names:
                if not name.endswith("/"):
                    yield prefix + name
                elif level < depth and not name.startswith(".") and name not in _NOT_SOURCE:
                    unvisited.append((prefix + name, level + 1))

    def _listing(self, directory: str) -> frozenset[str]:
        """Each step must be in its parent's listing, which rules out `..` and absolute paths."""
        listing, visited = self._list(""), ""
        for name in directory.split("/") if directory else ():
            if f"{name}/" not in listing:
                return frozenset()
            visited = posixpath.join(visited, name)
            listing = self._list(visited)
        return listing

    def _list(self, directory: str) -> frozenset[str]:
        if directory not in self._listings:
            self._listings[directory] = frozenset(self._files.names(directory))
            self._listed_names += len(self._listings[directory])
            if self._listed_names > _LISTED_NAMES:
                raise BadRequest("it has too many files to inspect, so write a Dockerfile")
        return self._listings[directory]
