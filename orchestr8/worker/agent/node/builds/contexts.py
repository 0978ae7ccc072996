"""The uploaded contexts of builds. Each namespace has a bounded store of its own, so none can reach another's."""

from __future__ import annotations

import contextlib
import gzip
import os
import shutil
import tarfile
import time
import zlib
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import trio

from orchestr8 import limits
from orchestr8.api.validation import syntax
from orchestr8.errors import BadRequest
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.file_systems import fit_to_disk
from orchestr8.worker.agent.host.blobs import Blob, DirectoryBlobStore

_DISK_PERCENT = 10
_HEADER_BYTES = 64 * limits.KIB  # of one entry


class ContextStore(DirectoryBlobStore):
    """The contexts of one namespace."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._writing = trio.Lock()

    async def append(self, digest: str, offset: int, data: bytes, size_bytes: int) -> Blob:
        async with self._writing:
            stored = await self.list_blobs()
            others = sum(each.digest != digest for each in stored)
            total_bytes = sum(each.here_bytes for each in stored) + max(len(data), size_bytes - offset)
            max_bytes = fit_to_disk(limits.BUILD_UPLOAD_BYTES, _DISK_PERCENT, self._directory)
            if total_bytes > max_bytes or others >= limits.BUILD_UPLOADS:
                raise BadRequest(
                    f"a node keeps at most {limits.BUILD_UPLOADS} build contexts and "
                    f"{max_bytes >> 20} MiB for a namespace: wait for its builds, or exclude files. "
                    "Abandoned uploads expire after an hour"
                )
            return await super().append(digest, offset, data, size_bytes)


class BuildContexts:
    """The stores of all namespaces."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._stores: dict[str, ContextStore] = {}

    def of(self, namespace: str) -> ContextStore:
        if problem := syntax.label(namespace):
            raise BadRequest(f"namespace: {problem}")
        return self._stores.setdefault(namespace, ContextStore(self._directory / namespace))

    def remove_abandoned(self, in_use: list[str]) -> None:
        """Remove old contexts, except for those with the given digests. Blocking."""
        for path in self._directory.glob("*/*"):
            with contextlib.suppress(FileNotFoundError):
                if time.time() - path.stat().st_mtime > limits.BUILD_SECONDS and f"sha256:{path.name}" not in in_use:
                    path.unlink()


class _MeteredArchive(gzip.GzipFile):
    """Limits what tarfile reads, because it loads an extended header of any size into memory."""

    allowed_bytes = _HEADER_BYTES

    def read(self, size: int | None = -1) -> bytes:
        if size is None or not 0 <= size <= self.allowed_bytes:
            raise ValueError("an entry's header is too large")
        self.allowed_bytes -= size
        return super().read(size)


def unpack_context(archive: Path, directory: Path) -> None:
    """Extract files, directories and symbolic links into a new directory. Blocking. Raises BadRequest and OSError.

    A link may point anywhere, because it is resolved inside the image. No link is followed here: every entry must be
    new, and its parent must be a directory from the same archive.
    """
    directory.mkdir()
    try:
        with (
            _MeteredArchive(archive) as stream,
            tarfile.open(fileobj=stream, mode="r:") as tar,
            ConfinedDirectory(directory) as context,
        ):
            directories = {"."}
            for member in _members(tar, stream):
                name = PurePosixPath(member.name)
                if len(name.parts) > limits.BUILD_CONTEXT_DEPTH:
                    raise ValueError(f"it has more than {limits.BUILD_CONTEXT_DEPTH} levels of directories")
                if str(name.parent) not in directories or os.path.lexists(directory / name):
                    raise ValueError(f"{member.name!r} is outside the context or appears twice")
                with closing_fd(context.open(str(name.parent))) as parent:
                    _extract_member(tar, member, Path(f"/proc/self/fd/{parent}", name.name))
                if member.isdir():
                    directories.add(str(name))
    except (
        *(tarfile.TarError, gzip.BadGzipFile, zlib.error),
        *(EOFError, ValueError, OverflowError, RecursionError),
    ) as error:
        raise BadRequest(f"cannot unpack the build context: {error}") from error


def _members(tar: tarfile.TarFile, stream: _MeteredArchive) -> Iterator[tarfile.TarInfo]:
    count = total_bytes = name_bytes = 0
    while (member := tar.next()) is not None:
        count, total_bytes = count + 1, total_bytes + member.size
        name_bytes += len(member.name) + len(member.linkname)
        if member.size < 0 or total_bytes > limits.BUILD_CONTEXT_BYTES or count > limits.BUILD_CONTEXT_FILES:
            raise ValueError("it is too large")
        if name_bytes > limits.BUILD_CONTEXT_NAME_BYTES:
            raise ValueError("the names of its files are too long")
        stream.allowed_bytes = member.size + _HEADER_BYTES
        yield member
        stream.allowed_bytes = _HEADER_BYTES
        vars(tar).update(members=[], pax_headers={})  # tarfile would keep every header


def _extract_member(tar: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    if member.issym():
        path.symlink_to(member.linkname)
        return
    if member.isdir():
        path.mkdir()
    elif member.isreg() and (source := tar.extractfile(member)):
        with path.open("xb") as file:
            shutil.copyfileobj(source, file)
        os.utime(path, (member.mtime, member.mtime))
    else:
        raise ValueError(f"{member.name!r} is not a file, directory or symbolic link")
    path.chmod(member.mode & 0o1777)
