"""Selects, hashes and packs the files of a build context. Symbolic links are kept as links and never followed."""

from __future__ import annotations

import collections
import gzip
import hashlib
import os
import posixpath
import re
import shutil
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO

from orchestr8 import limits
from orchestr8.api.images.builds import DOCKERFILE_NAMES, IGNORE_FILE_NAMES
from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.api.images.dockerfile.workspace import describe_file
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import BadRequest
from orchestr8.util import text_files

_SENSITIVE = re.compile(r"(?:^|/)(?:\.git|\.env(?:\.(?!example$|sample$|template$|dist$)[^/]+)?)(?:/|$)")
_NAMES_SHOWN = 5
_MEMORY_BYTES = 16 << 20
_VANISHED = (FileNotFoundError, NotADirectoryError, IsADirectoryError)  # such as the temporary file of another program


class BuildContext:
    """A directory without its ignored files. Raises BadRequest, Failure and OSError.

    `COPY . .` would publish secrets, so the ``secret_files`` are never included. Neither are .git, .env files and
    the ``former_secret_files``, unless an exception in the ignore file names them.
    """

    def __init__(
        self,
        directory: Path,
        dockerfile: Path | None,
        secret_files: Iterable[Path] = (),
        former_secret_files: Iterable[Path] = (),
    ) -> None:
        self.directory = directory
        candidates = [directory / each for each in ([dockerfile] if dockerfile else DOCKERFILE_NAMES)]
        if (found := next(filter(Path.is_file, candidates), None)) is None:
            raise Failure(f"cannot build {directory}: {candidates[0]} does not exist", "create it, or correct the path")
        self.dockerfile = read_text(found)
        ignore_files = [
            *(Path(f"{found}{each}") for each in IGNORE_FILE_NAMES),
            *(directory / each for each in IGNORE_FILE_NAMES),
        ]
        ignore_file = next(filter(Path.is_file, ignore_files), None)
        self._ignore_name = ignore_file.name if ignore_file else ".dockerignore"
        patterns = read_text(ignore_file) if ignore_file else ""
        self._rules = IgnoreRules(patterns, self._ignore_name)
        exceptions = [each for each in map(str.strip, patterns.split("\n")) if each.startswith("!")]
        named = (each for each in exceptions if ".env" in each or ".git" in each)
        self._sensitive_rules = IgnoreRules("\n".join(["**", *named]))
        root = os.path.realpath(directory)
        self._secret_names = {os.path.relpath(os.path.realpath(each), root) for each in secret_files}
        former = {os.path.relpath(os.path.realpath(each), root) for each in former_secret_files}
        self._former_names = former - {posixpath.normpath(each[1:].strip().lstrip("/")) for each in exceptions}
        self._left_out: list[str] = []
        self.entries: list[tarfile.TarInfo] = []
        self._digest, total_bytes = "", 0
        for entry in self._walk():
            self.entries.append(entry)
            total_bytes += entry.size
            if total_bytes > limits.BUILD_CONTEXT_BYTES or len(self.entries) > limits.BUILD_CONTEXT_FILES:
                raise self._size_failure(by_bytes=total_bytes > limits.BUILD_CONTEXT_BYTES)

    def describe_left_out(self) -> str:
        """Return a sentence about the files that Docker would have sent, and that the user can admit, or ""."""
        if not (names := self._left_out):
            return ""
        shown = ", ".join(names[:_NAMES_SHOWN]) + (", ..." if len(names) > _NAMES_SHOWN else "")
        admit = f"add a line such as !{names[0]} to {self._ignore_name}"
        return f"Leaving out {shown}, which may hold secrets. If the build needs such a file, {admit}"

    def digest(self) -> str:
        """Hash the names, modes and contents. Times and owners are omitted, so a fresh checkout has the same digest.

        Files may change at any time, so after ``pack`` or ``copy_to`` this is the digest of what they wrote.
        """
        if not self._digest:
            self._read_entries(lambda _entry, _content: None)
        return self._digest

    def pack(self, target: IO[bytes], name: str) -> None:
        """Write a gzipped tar. Files keep their times, from which web servers derive their cache validators.

        A node deletes an archive after its build. ``name`` keeps the builds of one directory from sharing an archive.
        """
        with gzip.GzipFile(name, "wb", 1, target, mtime=0) as zipped, tarfile.open(fileobj=zipped, mode="w") as tar:
            self._read_entries(tar.addfile)

    def copy_to(self, target: Path) -> None:
        """Copy the entries into a new directory."""

        def copy_entry(entry: tarfile.TarInfo, content: IO[bytes] | None) -> None:
            path = target / entry.name
            if content:
                with path.open("xb") as file:
                    shutil.copyfileobj(content, file)
                path.chmod(entry.mode)
                os.utime(path, (entry.mtime, entry.mtime))
            elif entry.isdir():
                path.mkdir()
            else:
                path.symlink_to(entry.linkname)

        target.mkdir()
        self._read_entries(copy_entry)
        for entry in reversed(self.entries):  # last, because a directory may be read-only
            if entry.isdir():
                (target / entry.name).chmod(entry.mode)

    def _read_entries(self, consume: Callable[[tarfile.TarInfo, IO[bytes] | None], None]) -> None:
        """Pass on each entry that still exists, with a copy of its content that cannot change, and set the digest."""
        digest = hashlib.sha256()
        for entry in self.entries:
            with tempfile.SpooledTemporaryFile(_MEMORY_BYTES) as content:
                content_digest = _copy_file(self.directory / entry.name, entry, content) if entry.isreg() else b""
                if content_digest is not None:
                    digest.update(ascii((entry.name, entry.type, entry.mode, entry.linkname)).encode() + content_digest)
                    consume(entry, content if entry.isreg() else None)
        self._digest = digest.hexdigest()

    def _walk(self) -> Iterator[tarfile.TarInfo]:
        """Yield the entries in sorted order. An ignored directory is included only if something in it is."""
        unvisited = self._list_reversed("")
        ignored_parents: list[tarfile.TarInfo] = []
        while unvisited:
            name = unvisited.pop()
            is_excluded = self._rules.excludes(name)
            if name in self._secret_names or (is_excluded and not self._rules.may_restore_below(name)):
                continue
            if name in self._former_names and not (self.directory / name).is_dir():
                self._left_out += [] if is_excluded else [name]
                continue
            if _SENSITIVE.search(name) and self._sensitive_rules.excludes(name):
                if not is_excluded and not _SENSITIVE.search(posixpath.dirname(name)):
                    self._left_out.append(name)
                if not self._sensitive_rules.may_restore_below(name):
                    continue
                is_excluded = True
            if not (entry := describe_file(self.directory / name, name)):
                continue
            if name.count("/") >= limits.BUILD_CONTEXT_DEPTH:
                raise Failure(
                    f"cannot build {self.directory}: it has over {limits.BUILD_CONTEXT_DEPTH} levels of directories",
                    f"add {name.partition('/')[0]} to {self._ignore_name}",
                )
            ignored_parents = [each for each in ignored_parents if name.startswith(f"{each.name}/")]
            if not is_excluded:
                yield from (*ignored_parents, entry)
                ignored_parents = []
            elif entry.isdir():
                ignored_parents.append(entry)
            if entry.isdir():
                unvisited += self._list_reversed(f"{name}/")

    def _list_reversed(self, prefix: str) -> list[str]:
        try:
            return sorted((prefix + path.name for path in (self.directory / prefix).iterdir()), reverse=True)
        except _VANISHED:
            if not prefix:
                raise
            return []

    def _size_failure(self, *, by_bytes: bool) -> Failure:
        sizes: collections.Counter[str] = collections.Counter()
        for entry in self.entries:
            sizes[entry.name.partition("/")[0]] += entry.size if by_bytes else 1
        limit = f"{limits.BUILD_CONTEXT_BYTES >> 20} MiB" if by_bytes else f"{limits.BUILD_CONTEXT_FILES} files"
        return Failure(
            f"cannot build {self.directory}: it exceeds the limit of {limit}",
            f"add what the build does not need to {self._ignore_name}; the largest is {sizes.most_common(1)[0][0]}",
        )


def _copy_file(path: Path, entry: tarfile.TarInfo, target: IO[bytes]) -> bytes | None:
    """Copy a file and update its header. Return the digest of the copy, or None if the file has vanished."""
    try:
        file = path.open("rb")
    except _VANISHED:
        return None
    with file:
        status, digest = os.fstat(file.fileno()), hashlib.sha256()
        while chunk := file.read(min(status.st_size - target.tell(), _MEMORY_BYTES)):  # a log may grow without end
            digest.update(chunk)
            target.write(chunk)
    entry.size, entry.mtime = target.tell(), status.st_mtime
    target.seek(0)
    return digest.digest()


def read_text(path: Path) -> str:
    if path.stat().st_size > limits.DOCKERFILE_BYTES:
        raise BadRequest(f"{path} is larger than {limits.DOCKERFILE_BYTES >> 10} KiB")
    try:
        return text_files.decode(path.read_bytes())
    except ValueError as error:
        raise BadRequest(f"{path}: {error}") from error
