"""Simulated disk that loses unsynced data and tears writes in progress on a power loss.

It can also be full (``full``: an append is only partly written), fail a sync (``fail_next_sync``: an unknown part of
the write persists), be slow, or lose all its contents (``lose``).
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from random import Random

import trio

from orchestr8.raft.files.disk import UNFINISHED, DiskSpace, SyncFailed


class SimDisk:
    """In-memory implementation of raft.files.disk.Disk.

    ``crash`` simulates a power loss. The restarted master then uses the same object.
    """

    size_bytes: int | None = None  # capacity; set it to let writes fill the disk

    def __init__(self, random: Random, sync_seconds: tuple[float, float] = (0.0005, 0.004)) -> None:
        self.random = random
        self.sync_seconds = sync_seconds
        self.files: dict[str, bytes] = {}
        self.full = False
        self.other_bytes = 0  # space used by other programs
        self.fail_next_sync = False
        self.slow_until = 0.0
        self.appends = 0
        self._unsafe: dict[str, bytes] = {}  # written but not yet synced
        self._appending: tuple[str, int, bytes] | None = None
        self._replacing: dict[str, bytes] = {}  # atomic replacements in progress, by destination name

    def crash(self, *, tear: bool = True) -> None:
        """Drop writes in progress or, with ``tear``, keep a random prefix that may end in zeros."""
        self._unsafe.clear()
        replacing, self._replacing = self._replacing, {}
        if tear:
            self.crash_append()
        self._appending = None
        self.fail_next_sync = False
        if not tear:
            return
        for name, content in replacing.items():
            match self.random.choice(("nothing", "beside", "in place")):
                case "beside":
                    self.files[name + UNFINISHED] = self._torn(content)
                case "in place":
                    self.files[name] = content

    def crash_append(self) -> None:
        """Keep a random part of the append in progress."""
        if self._appending is not None:
            name, offset, data = self._appending
            self._appending = None
            self.files[name] = self.files.get(name, b"")[:offset] + self._torn(data)

    def write_back(self) -> None:
        """Make all written data durable, like the kernel's periodic writeback."""
        self.files |= self._unsafe
        self._unsafe.clear()

    def lose(self) -> None:
        """Replace the disk with an empty one."""
        self.files.clear()

    def heal(self) -> None:
        self.full = self.fail_next_sync = False
        self.slow_until = 0.0

    async def names(self) -> list[str]:
        await trio.lowlevel.checkpoint()
        return sorted(self.files.keys() | self._unsafe.keys())

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        await trio.lowlevel.checkpoint()
        content = self._unsafe.get(name, self.files.get(name))
        if content is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return content[offset:] if size is None else content[offset : offset + size]

    async def space(self) -> DiskSpace:
        await trio.lowlevel.checkpoint()
        if self.size_bytes is None:
            return DiskSpace(1 << 40, 0 if self.full else 1 << 39)
        return DiskSpace(self.size_bytes, self._free())

    async def allocate(self, name: str, size: int) -> None:
        await self._check_room(size)
        self.files[name] = bytes(size) if self.size_bytes is not None else b""

    def _free(self) -> int:
        used = sum(map(len, (*self.files.values(), *self._unsafe.values())))
        return max(0, (self.size_bytes or 1 << 40) - self.other_bytes - used)

    def _lacks(self, size: int) -> bool:
        return self.full or size > self._free()

    async def append(self, name: str, offset: int, data: bytes) -> None:
        if self._lacks(offset + len(data) - len(self.files.get(name, b""))):
            self.files[name] = self.files.get(name, b"")[:offset] + data[: self.random.randrange(len(data))]
            await trio.lowlevel.checkpoint()
            raise _no_space()
        self._appending = (name, offset, data)
        try:
            await self._sync()
        except SyncFailed:
            self.crash_append()
            raise
        self._appending = None
        self.appends += 1
        self.files[name] = self.files.get(name, b"")[:offset] + data

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        return partial(self.append, name, offset, data)

    async def truncate(self, name: str, size: int) -> None:
        await self._sync()
        self.files[name] = self.files[name][:size]

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        content = b"".join(chunks)
        await self._check_room(len(content))
        self._replacing[name] = content
        await self._sync()
        del self._replacing[name]
        self.files[name] = content

    async def write(self, name: str, offset: int, data: bytes) -> None:
        await self._check_room(len(data))
        await trio.lowlevel.checkpoint()
        self._unsafe[name] = self._unsafe.get(name, b"")[:offset] + data

    async def rename(self, old: str, new: str) -> None:
        content = self._replacing[new] = self._unsafe[old] if old in self._unsafe else self.files[old]
        await self._sync()
        del self._replacing[new]
        self._unsafe.pop(old, None)
        self.files.pop(old, None)
        self.files[new] = content

    async def remove(self, name: str) -> None:
        await trio.lowlevel.checkpoint()
        self.files.pop(name, None)
        self._unsafe.pop(name, None)

    async def _sync(self) -> None:
        seconds = self.random.uniform(*self.sync_seconds)
        await trio.sleep(max(seconds, self.slow_until - trio.current_time()))
        if self.fail_next_sync:
            self.fail_next_sync = False
            raise SyncFailed(errno.EIO, "fdatasync failed: input/output error; the disk can no longer be trusted")

    async def _check_room(self, size: int = 0) -> None:
        if self._lacks(size):
            await trio.lowlevel.checkpoint()
            raise _no_space()

    def _torn(self, data: bytes) -> bytes:
        kept = data[: self.random.randint(0, len(data))]
        if kept and self.random.random() < 0.3:
            hole = self.random.randrange(len(kept))
            kept = kept[:hole] + b"\0" * (len(kept) - hole)
        return kept


def _no_space() -> OSError:
    return OSError(errno.ENOSPC, "no space left on device")
