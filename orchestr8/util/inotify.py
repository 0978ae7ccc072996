"""Wait for files that are renamed into a directory, without polling. Source: inotify(7)."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from orchestr8.util.syscalls import checked, libc

_MOVED_TO, _ONLY_DIRECTORY, _DONT_FOLLOW = 0x80, 0x1000000, 0x2000000
_EVENTS_BYTES = 64 * 1024


@contextmanager
def watching_renames(directory: Path) -> Iterator[Callable[[], Awaitable[None]]]:
    """Yield a function that returns once a file has arrived since its last return. Raises OSError."""

    async def wait() -> None:
        await trio.lowlevel.wait_readable(descriptor)
        os.read(descriptor, _EVENTS_BYTES)

    descriptor = checked(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), str(directory))
    try:
        events = _MOVED_TO | _ONLY_DIRECTORY | _DONT_FOLLOW
        checked(libc.inotify_add_watch(descriptor, os.fsencode(directory), events), str(directory))
        yield wait
    finally:
        os.close(descriptor)
