"""A directory of expendable agent files. Writes are not synced to disk."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Protocol, TypeVar

import trio

from orchestr8.worker.agent.host.volumes.base import volume_failures

T = TypeVar("T")


class FileStore(Protocol):
    """A directory of files that only root can read. All methods raise VolumeFailed."""

    async def sizes(self) -> dict[str, int]:
        """Return the size of each file in bytes."""
        ...

    async def read(self, name: str, offset: int, count: int) -> bytes: ...
    async def write(self, name: str, data: bytes) -> None: ...

    async def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        ...


class DiskFileStore:
    """The on-disk implementation. The directory is created on the first write."""

    def __init__(self, path: Path) -> None:
        self._path = path

    async def sizes(self) -> dict[str, int]:
        return await _in_thread(lambda: {file.name: file.stat().st_size for file in self._path.glob("*")})

    async def read(self, name: str, offset: int, count: int) -> bytes:
        def read() -> bytes:
            with (self._path / name).open("rb") as file:
                return os.pread(file.fileno(), count, offset)

        return await _in_thread(read)

    async def write(self, name: str, data: bytes) -> None:
        def write() -> None:
            self._path.mkdir(mode=0o700, exist_ok=True)
            try:
                (self._path / name).write_bytes(data)
            except OSError:
                (self._path / name).unlink(missing_ok=True)
                raise

        await _in_thread(write)

    async def remove(self, name: str) -> None:
        await _in_thread(lambda: (self._path / name).unlink(missing_ok=True))


async def _in_thread(function: Callable[[], T]) -> T:
    with volume_failures():
        return await trio.to_thread.run_sync(function)
