"""Define how the files of the log are touched, and do so on the real disk; tests/simulation has a disk with faults.

The promise of each method is about a power cut. When ``append`` has returned, the bytes are there. ``replace`` leaves
the old file or the whole new one, never a part. A file whose name ends in ``.new`` is unfinished and may be deleted.

Two threads of our own do the work: ``append`` must not wait behind the writing of a snapshot, and taking a thread from
a pool for each write would cost a single writer more than its fdatasync.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import NamedTuple, Protocol

import trio

from orchestr8.raft import faultpoints
from orchestr8.raft.files.worker_thread import WorkerThread

UNFINISHED = ".new"


class DiskSpace(NamedTuple):
    """Describe the file system as an ordinary user sees it, without the blocks reserved for root."""

    total_bytes: int
    free_bytes: int


class Disk(Protocol):
    """Describe one folder. Every method raises OSError as the system does, and SyncFailed when fsync itself failed."""

    async def names(self) -> list[str]:
        """Return the names of the files in the folder, sorted."""
        ...

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """Return at most ``size`` bytes from ``offset``, or everything from there without ``size``."""
        ...

    async def append(self, name: str, offset: int, data: bytes) -> None:
        """Write at ``offset`` and make it durable.

        After an OSError other than SyncFailed (no space), the same bytes and more may be written at the same offset
        again.
        """
        ...

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        """Start an ``append`` at once, and return a function that waits for its end; call that once."""
        ...

    async def truncate(self, name: str, size: int) -> None:
        """Cut the file to ``size`` bytes and make that durable."""
        ...

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        """Write a whole file beside the old one, make it durable, then put it in place.

        ``chunks`` is read in a thread.
        """
        ...

    async def write(self, name: str, offset: int, data: bytes) -> None:
        """Write a piece of an unfinished file; ``rename`` makes it durable."""
        ...

    async def rename(self, old: str, new: str) -> None:
        """Make ``old`` durable and put it in place as ``new``."""
        ...

    async def remove(self, name: str) -> None:
        """Delete the file if it exists."""
        ...

    async def space(self) -> DiskSpace:
        """Return the size of the file system and how much of it is free."""
        ...

    async def allocate(self, name: str, size: int) -> None:
        """Create a file of ``size`` bytes whose blocks are really taken. After an OSError there is no such file."""
        ...


class SyncFailed(OSError):
    """Report that fsync failed.

    The kernel may have dropped the pages, so trying again would lie: the process must end.
    """


class FolderDisk:
    """Store the files in ``folder``, which is created with mode 0700; files get 0600.

    Use it as an async context manager.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._open: tuple[str, int] | None = None  # the file that append writes to
        self._threads = {"append": WorkerThread("raft-journal"), "bulk": WorkerThread("raft-files")}

    async def __aenter__(self) -> FolderDisk:
        for thread in self._threads.values():
            thread.start()
        await self._threads["bulk"].run(lambda: self._folder.mkdir(mode=0o700, parents=True, exist_ok=True))
        return self

    async def __aexit__(self, *_: object) -> None:
        with trio.CancelScope(
            shield=True
        ):  # a write in flight ends in milliseconds; an abandoned thread would never end
            await self._threads["append"].run(self._close)
            for thread in self._threads.values():
                thread.stop()

    async def names(self) -> list[str]:
        return await self._threads["bulk"].run(lambda: sorted(path.name for path in self._folder.iterdir()))

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        def work() -> bytes:
            with (self._folder / name).open("rb") as file:
                file.seek(offset)
                return file.read(-1 if size is None else size)

        return await self._threads["bulk"].run(work)

    async def append(self, name: str, offset: int, data: bytes) -> None:
        await self.begin_append(name, offset, data)()

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        return self._threads["append"].begin(lambda: self._append(name, offset, data))

    async def truncate(self, name: str, size: int) -> None:
        def work() -> None:
            with (self._folder / name).open("r+b") as file:
                file.truncate(size)
                _sync(os.fsync, file.fileno())

        await self._threads["bulk"].run(work)

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        def work() -> None:
            new = self._folder / (name + UNFINISHED)
            descriptor = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            try:
                with os.fdopen(descriptor, "wb", buffering=0) as file:
                    for chunk in chunks:
                        _write_on(file.fileno(), chunk)
                    _sync(os.fsync, file.fileno())
            except OSError:
                new.unlink(missing_ok=True)  # an unfinished snapshot would keep a full disk full
                raise
            faultpoints.reach_in_thread("before_rename")
            new.rename(self._folder / name)
            self._sync_folder()

        # A list is ready at once (a new segment) and must not wait behind the writing of a snapshot.
        await self._threads["append" if isinstance(chunks, list) else "bulk"].run(work)

    async def write(self, name: str, offset: int, data: bytes) -> None:
        def work() -> None:
            descriptor = os.open(self._folder / name, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                _write(descriptor, offset, data)
            finally:
                os.close(descriptor)

        await self._threads["bulk"].run(work)

    async def rename(self, old: str, new: str) -> None:
        def work() -> None:
            with (self._folder / old).open("rb") as file:
                _sync(os.fsync, file.fileno())
            faultpoints.reach_in_thread("before_rename")
            (self._folder / old).rename(self._folder / new)
            self._sync_folder()

        await self._threads["bulk"].run(work)

    async def remove(self, name: str) -> None:
        await self._threads["bulk"].run(lambda: (self._folder / name).unlink(missing_ok=True))

    async def space(self) -> DiskSpace:
        def work() -> DiskSpace:
            file_system = os.statvfs(self._folder)
            return DiskSpace(file_system.f_blocks * file_system.f_frsize, file_system.f_bavail * file_system.f_frsize)

        return await self._threads["bulk"].run(work)

    async def allocate(self, name: str, size: int) -> None:
        def work() -> None:
            path = self._folder / name
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                os.posix_fallocate(descriptor, 0, size)
            except OSError:
                path.unlink(missing_ok=True)
                raise
            finally:
                os.close(descriptor)

        await self._threads["bulk"].run(work)

    # -- in the threads ----------------------------------------------------------------------------------
    def _append(self, name: str, offset: int, data: bytes) -> None:
        if self._open is None or self._open[0] != name:
            self._close()
            self._open = (name, os.open(self._folder / name, os.O_WRONLY | os.O_CREAT, 0o600))
        descriptor = self._open[1]
        _write(descriptor, offset, data)
        _sync(os.fdatasync, descriptor)

    def _close(self) -> None:
        if self._open is not None:
            os.close(self._open[1])
            self._open = None

    def _sync_folder(self) -> None:
        descriptor = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            _sync(os.fsync, descriptor)
        finally:
            os.close(descriptor)


def _write(descriptor: int, offset: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        written = os.pwrite(descriptor, remaining, offset)
        offset, remaining = offset + written, remaining[written:]


def _write_on(descriptor: int, data: bytes) -> None:
    remaining = memoryview(data)
    while remaining:
        remaining = remaining[os.write(descriptor, remaining) :]


def _sync(verb: Callable[[int], None], descriptor: int) -> None:
    try:
        verb(descriptor)
    except OSError as error:
        raise SyncFailed(
            error.errno, f"{verb.__name__} failed: {error.strerror}; the disk can no longer be trusted"
        ) from error
