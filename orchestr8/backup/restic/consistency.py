"""Backs up or clones a directory without snapshots as it was at one instant.

A pass counts only if no file changed while it ran. If one did, the next pass runs while the writers are paused. restic
then reads only what has changed since. Its passes that do not count get no receipt, and are pruned.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NamedTuple, TypeVar

import trio

from orchestr8.backup.restic.output import ResticFailed
from orchestr8.util import syscalls
from orchestr8.util.confinement import ConfinedDirectory, WalkEntry
from orchestr8.util.processor_time import run_metered

T = TypeVar("T")
Guard = Callable[[], AbstractAsyncContextManager[None]]  # surrounds the program that reads the files

RUNNING_PASSES_MAX = 3
PAUSE_BELOW_SECONDS = 15.0  # after a longer pass, the next would probably outlast the pause
_UTIME_NOW, _UTIME_OMIT = (1 << 30) - 1, (1 << 30) - 2


class _FilesChanged(ResticFailed):
    pass


class _TreeState(NamedTuple):
    digest: int
    newest_ns: int


async def at_one_instant(root: str, save: Callable[[Guard], Awaitable[T]], pause: Guard) -> T | None:
    """Return the result of the first pass that counts, or None if the files change faster than they can be read."""
    passes = DirectoryPasses(root)
    for _ in range(RUNNING_PASSES_MAX):
        with contextlib.suppress(_FilesChanged):
            return await save(lambda: passes.guard(None))
        if passes.last_seconds < PAUSE_BELOW_SECONDS:
            with contextlib.suppress(_FilesChanged):
                return await save(lambda: passes.guard(pause))
            break
    return None


async def fingerprint(root: str | Path, ignored: Collection[str] = ()) -> int:
    """Return a number that changes with any file outside the top-level directories ``ignored``."""
    return (await run_metered(_read_state, str(root), ignored)).digest


class DirectoryPasses:
    """Successive attempts to read a directory."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._last: _TreeState | None = None
        self.last_seconds = 0.0

    @contextlib.asynccontextmanager
    async def guard(self, pause: Guard | None) -> AsyncIterator[None]:
        async with pause() if pause else contextlib.nullcontext():
            started = trio.current_time()
            before = await self.begin(is_running=pause is None, repeats=True)
            yield
            after = await fingerprint(self._root)
            self.last_seconds = trio.current_time() - started
        if after != before:
            raise _FilesChanged("the files changed during the backup")

    async def begin(self, *, is_running: bool, repeats: bool) -> int:
        """Prepare for a pass, which ``repeats`` one during which files changed, and return the ``fingerprint``."""
        self._last = await run_metered(self._prepare, is_running, repeats)
        return self._last.digest

    def _prepare(self, is_running: bool, repeats: bool) -> _TreeState:
        """A write through mmap updates a file's timestamps only if it is the first since a writeback."""
        if self._last is not None and repeats:
            _mark_for_reading(self._root, self._last.newest_ns)
        state = _read_state(self._root)
        if is_running:  # it can take long, and in a pause the marked files are the only ones with such writes
            with ConfinedDirectory(self._root) as directory:
                syscalls.libc.syncfs(directory.descriptor)
        return state


def _entries(root: str) -> Iterator[tuple[WalkEntry, os.stat_result]]:
    with ConfinedDirectory(root) as directory:
        for entry in directory.walk(one_file_system=False, skip_unreadable=True):  # restic reports unreadable files
            trio.from_thread.check_cancelled()
            try:
                status = entry.status()
            except OSError:  # it was removed, which has changed its directory
                continue
            if stat.S_ISREG(status.st_mode) or entry.is_directory:  # the use of a pipe or socket changes no data
                yield entry, status


def _read_state(root: str, ignored: Collection[str] = ()) -> _TreeState:
    digest = newest_ns = 0
    for entry, status in _entries(root):
        if (entry.parents[0] if entry.parents else entry.name) in ignored:
            continue
        digest += hash((status.st_ino, status.st_ctime_ns, status.st_size))
        newest_ns = max(newest_ns, status.st_ctime_ns)
    return _TreeState(digest + os.stat(root).st_ctime_ns, newest_ns)  # noqa: PTH116


def _mark_for_reading(root: str, since_ns: int) -> None:
    """Advance the change time of the files that the last pass may have read before their last write.

    restic skips a file whose timestamps are the same, which they can be after such a write.
    """
    times = (ctypes.c_long * 4)(0, _UTIME_NOW, 0, _UTIME_OMIT)
    for entry, status in _entries(root):
        if not entry.is_directory and status.st_ctime_ns >= since_ns:
            with contextlib.suppress(OSError), entry.open_file() as file:
                os.fdatasync(file)
                syscalls.libc.futimens(file, times)
