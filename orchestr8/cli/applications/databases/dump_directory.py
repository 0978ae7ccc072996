"""Convert a dump in pg_dump's directory format into its tar format, which has the same files.

pg_restore gets a stream instead of the directory, because it would open any path that the table of contents names.
"""

from __future__ import annotations

import re
import tarfile
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from orchestr8.applications.databases.dumps.messages import DataEntry
from orchestr8.errors import BadRequest
from orchestr8.util.compression import open_decompressed

CONTENTS = "toc.dat"
_CHUNK_BYTES, _HEADER_BYTES = 256 * 1024, 20


def data_files(directory: Path, entries: Iterable[DataEntry]) -> Iterator[str]:
    """Yield the names of the files in the order in which pg_restore reads them, given the entries that it lists."""
    for number, has_large_objects in entries:
        if not has_large_objects:
            yield f"{number}.dat"
            continue
        index = "blobs.toc" if (directory / "blobs.toc").exists() else f"blobs_{number}.toc"
        with _find(directory, index).open("rb") as file:
            yield from (f"blob_{found[0].decode()}.dat" for line in file if (found := re.match(rb"\d+", line)))
        yield index


def as_tar(directory: Path, names: Iterable[str]) -> Iterator[bytes]:
    for name in names:
        path, member = _find(directory, name), tarfile.TarInfo(name)
        member.size = sum(map(len, _read(path)))
        yield member.tobuf(tarfile.USTAR_FORMAT if member.size < 8**11 else tarfile.GNU_FORMAT)
        chunks = _read(path)
        if name == CONTENTS:
            yield _without_compression(next(chunks, b""))
        yield from chunks
        yield bytes(-member.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _without_compression(start: bytes) -> bytes:
    """Clear the header's field for the compression. It is one byte since version 1.15, and a signed number before."""
    if len(start) < _HEADER_BYTES or not start.startswith(b"PGDMP"):
        raise BadRequest(f"its {CONTENTS} is not from pg_dump")
    size = 1 if start[5:7] >= bytes([1, 15]) else 1 + min(start[8], 8)
    return start[:11] + bytes(size) + start[11 + size :]


def _find(directory: Path, name: str) -> Path:
    for path in (directory / name, directory / f"{name}.gz"):
        if path.is_file() and not path.is_symlink():
            return path
    if any((directory / f"{name}.{suffix}").exists() for suffix in ("lz4", "zst")):
        raise BadRequest("its files are compressed with zstd or lz4: decompress them first")
    raise BadRequest(f"it is not a complete dump from `pg_dump --format=directory`, because it lacks the file {name}")


def _read(path: Path) -> Iterator[bytes]:
    """A large object can itself be a compressed file, so only the name shows whether pg_dump has compressed it."""
    with open_decompressed(path) if path.suffix == ".gz" else path.open("rb") as file:
        yield from iter(partial(file.read, _CHUNK_BYTES), b"")
