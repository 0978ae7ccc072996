"""The storage interface of the log, and its implementation on a real disk.

tests/simulation has a second implementation that injects faults. Each method states what it guarantees across a power
loss. The data of ``append`` is durable when it returns. ``replace`` leaves either the old file or the complete new one.
A file whose name ends in ``.new`` is unfinished and may be deleted.

Two dedicated threads do the I/O: ``append`` must not wait behind a snapshot that is being written, and for a single
writer, getting a thread from a pool for each write would cost more than the fdatasync.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import NamedTuple, Protocol

import trio

from orchestr8.raft import faultpoints
from orchestr8.raft.files.worker_thread import WorkerThread
from orchestr8.util.descriptors import closing_fd

IDENTITY = "node-id"  # the file with the name of the master that a directory belongs to

UNFINISHED = ".new"


class DiskSpace(NamedTuple):
    """The size of the file system as an ordinary user sees it, without the blocks reserved for root."""

    total_bytes: int
    free_bytes: int


class Disk(Protocol):
    """A directory of files. Every method raises OSError, or SyncFailed if fsync itself failed."""

    async def names(self) -> list[str]:
        """Return the sorted names of the files in the directory."""
        ...

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """Return at most ``size`` bytes from ``offset``, or everything from there without ``size``."""
        ...

    async def append(self, name: str, offset: int, data: bytes) -> None:
        """Write ``data`` at ``offset`` and make it durable.

        After an OSError other than SyncFailed, such as a full disk, the caller may retry at the same offset with the
        same or additional bytes.
        """
        ...

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        """Start an ``append`` immediately. Return a function, to be called once, that waits for it to finish."""
        ...

    async def truncate(self, name: str, size: int) -> None:
        """Truncate the file to ``size`` bytes, durably."""
        ...

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        """Replace a file atomically: write a temporary file, sync it and rename it.

        ``chunks`` is iterated in a thread.
        """
        ...

    async def write(self, name: str, offset: int, data: bytes) -> None:
        """Write part of an unfinished file. It becomes durable with ``rename``."""
        ...

    async def rename(self, old: str, new: str) -> None:
        """Make ``old`` durable and rename it to ``new``."""
        ...

    async def remove(self, name: str) -> None:
        """Delete the file if it exists."""
        ...

    async def space(self) -> DiskSpace:
        """Return the size of the file system and how much of it is free."""
        ...

    async def allocate(self, name: str, size: int) -> None:
        """Create a file of ``size`` bytes with its blocks allocated. After an OSError the file does not exist."""
        ...


class SyncFailed(OSError):
    """An fsync failed.

    The kernel may have dropped the dirty pages, so a retry could report success although the data is lost. The error
    must be treated as fatal.
    """


class DirectoryDisk:
    """A ``Disk`` backed by a real directory, which is created with mode 0700. Files have mode 0600.

    Use it as an async context manager.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._open: tuple[str, int] | None = None  # the file that append writes to
        self._threads = {"append": WorkerThread("raft-journal"), "bulk": WorkerThread("raft-files")}

    async def __aenter__(self) -> DirectoryDisk:
        for thread in self._threads.values():
            thread.start()
        await self._threads["bulk"].run(lambda: self._directory.mkdir(mode=0o700, parents=True, exist_ok=True))
        return self

    async def __aexit__(self, *_: object) -> None:
        # A write in flight finishes in milliseconds, whereas an abandoned thread would never exit.
        with trio.CancelScope(shield=True):
            await self._threads["append"].run(self._close)
            for thread in self._threads.values():
                thread.stop()

    async def names(self) -> list[str]:
        return await self._threads["bulk"].run(lambda: sorted(path.name for path in self._directory.iterdir()))

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        def work() -> bytes:
            with (self._directory / name).open("rb") as file:
                file.seek(offset)
                return file.read(-1 if size is None else size)

        return await self._threads["bulk"].run(work)

    async def append(self, name: str, offset: int, data: bytes) -> None:
        await self.begin_append(name, offset, data)()

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        return self._threads["append"].begin(lambda: self._append(name, offset, data))

    async def truncate(self, name: str, size: int) -> None:
        def work() -> None:
            with (self._directory / name).open("r+b") as file:
                file.truncate(size)
                _sync(os.fsync, file.fileno())

        await self._threads["bulk"].run(work)

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        def work() -> None:
            new = self._directory / (name + UNFINISHED)
            descriptor = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            try:
                with os.fdopen(descriptor, "wb", buffering=0) as file:
                    for chunk in chunks:
                        _write_all(file.fileno(), chunk)
                    _sync(os.fsync, file.fileno())
            except OSError:
                new.unlink(missing_ok=True)  # an unfinished snapshot would keep the disk full
                raise
            faultpoints.reach_in_thread("before_rename")
            new.rename(self._directory / name)
            self._sync_directory()

        # A list is already in memory (a new segment) and must not wait behind a snapshot that is being written.
        await self._threads["append" if isinstance(chunks, list) else "bulk"].run(work)

    async def write(self, name: str, offset: int, data: bytes) -> None:
        def work() -> None:
            with closing_fd(os.open(self._directory / name, os.O_WRONLY | os.O_CREAT, 0o600)) as descriptor:
                _write(descriptor, offset, data)

        await self._threads["bulk"].run(work)

    async def rename(self, old: str, new: str) -> None:
        def work() -> None:
            with (self._directory / old).open("rb") as file:
                _sync(os.fsync, file.fileno())
            faultpoints.reach_in_thread("before_rename")
            (self._directory / old).rename(self._directory / new)
            self._sync_directory()

        await self._threads["bulk"].run(work)

    async def remove(self, name: str) -> None:
        await self._threads["bulk"].run(lambda: (self._directory / name).unlink(missing_ok=True))

    async def space(self) -> DiskSpace:
        def work() -> DiskSpace:
            file_system = os.statvfs(self._directory)
            return DiskSpace(file_system.f_blocks * file_system.f_frsize, file_system.f_bavail * file_system.f_frsize)

        return await self._threads["bulk"].run(work)

    async def allocate(self, name: str, size: int) -> None:
        def work() -> None:
            path = self._directory / name
            with closing_fd(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)) as descriptor:
                try:
                    os.posix_fallocate(descriptor, 0, size)
                except OSError:
                    path.unlink(missing_ok=True)
                    raise

        await self._threads["bulk"].run(work)

    # -- in the threads ----------------------------------------------------------------------------------
    def _append(self, name: str, offset: int, data: bytes) -> None:
        if self._open is None or self._open[0] != name:
            self._close()
            self._open = (name, os.open(self._directory / name, os.O_WRONLY | os.O_CREAT, 0o600))
        descriptor = self._open[1]
        _write(descriptor, offset, data)
        _sync(os.fdatasync, descriptor)

    def _close(self) -> None:
        if self._open is not None:
            os.close(self._open[1])
            self._open = None

    def _sync_directory(self) -> None:
        with closing_fd(os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)) as descriptor:
            _sync(os.fsync, descriptor)


def _write(descriptor: int, offset: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        written = os.pwrite(descriptor, remaining, offset)
        offset, remaining = offset + written, remaining[written:]


def _write_all(descriptor: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        remaining = remaining[os.write(descriptor, remaining) :]


def _sync(sync_function: Callable[[int], None], descriptor: int) -> None:
    try:
        sync_function(descriptor)
    except OSError as error:
        raise SyncFailed(
            error.errno, f"{sync_function.__name__} failed: {error.strerror}; the disk can no longer be trusted"
        ) from error
