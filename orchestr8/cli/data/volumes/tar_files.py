"""Read a local file as an archive for `volume restore`.

An ordinary tar file gets the trailer of our archives while it is sent, so masters and nodes treat both alike.
"""

from __future__ import annotations

import gzip
import hashlib
import lzma
import tarfile
import zlib
from collections.abc import Iterator
from pathlib import Path

from orchestr8.cli.output.failures import Failure
from orchestr8.util import heap
from orchestr8.util.compression import open_decompressed
from orchestr8.worker.agent.host.volumes.archive import END_BYTES, ArchiveCheck, archive_end

_CHUNK_BYTES = 256 * 1024
_END_OF_TAR = 2 * tarfile.BLOCKSIZE  # of zeros
_ADVICE = "use a file from `orchestr8 volume backup -o`, or from `tar -C DIRECTORY -cf FILE .`"


class LocalArchive:
    """A file that has been checked to be complete. Raises Failure.

    ``size_bytes`` is the length of ``chunks``, and ``sha256`` the digest of the decompressed file.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        heap.keep_large_buffers()
        check, self.size_bytes = ArchiveCheck(), 0
        try:
            for chunk in self._read():
                check.feed(chunk)
                self.size_bytes += len(chunk)
            self._has_trailer, self.sha256 = check.has_trailer, check.file_sha256()
            problem = check.problem() if check.has_trailer else ""
            if not check.has_trailer:
                self.size_bytes = self._measure_tar() + END_BYTES
        except (tarfile.TarError, EOFError, gzip.BadGzipFile, lzma.LZMAError, zlib.error) as error:
            problem = f"it is not a complete volume backup or tar file: {error}"
        if problem:
            raise Failure(f"{path}: {problem}", _ADVICE, 4)

    def chunks(self) -> Iterator[bytes]:
        if self._has_trailer:
            yield from self._read()
            return
        digest = hashlib.sha256()
        length_bytes = remaining = self.size_bytes - END_BYTES
        with open_decompressed(self._path) as source:
            while remaining and (chunk := source.read(min(remaining, _CHUNK_BYTES))):
                digest.update(chunk)
                remaining -= len(chunk)
                yield chunk
        yield archive_end(digest.hexdigest(), length_bytes)

    def _measure_tar(self) -> int:
        """Return the length up to the end marker. tar itself would accept a file that is cut off between members."""
        with open_decompressed(self._path) as source:
            with tarfile.open(fileobj=source, mode="r:") as tar:
                while tar.next() is not None:
                    tar.members.clear()  # type: ignore[attr-defined]  # there may be millions
                end = tar.offset
            source.seek(end)
            padding = 0
            while chunk := source.read(_CHUNK_BYTES):
                if any(chunk):
                    raise tarfile.ReadError("it has a damaged header, or data after its end")
                padding += len(chunk)
        if padding < _END_OF_TAR or padding % tarfile.BLOCKSIZE:
            raise tarfile.ReadError("its end is missing")
        if not end:
            raise tarfile.ReadError("it has no files")
        return end + _END_OF_TAR

    def _read(self) -> Iterator[bytes]:
        with open_decompressed(self._path) as source:
            while chunk := source.read(_CHUNK_BYTES):
                yield chunk
