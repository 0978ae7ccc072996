"""Files that a daemon keeps locked, and in which it records its PID. Blocking.

A killed process keeps its locks while any of its threads waits in the kernel. If the thread waits for a frozen volume,
only the next worker can release it, so the lock of a zombie does not count.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util.descriptors import closing_fd, try_lock

_WRITING = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK  # a pod may have put a symlink or a pipe there


@contextlib.contextmanager
def holding(path: Path, if_taken: Exception) -> Iterator[None]:
    """Lock the file for the duration of the block. Raises ``if_taken`` if a live process has locked it."""
    with contextlib.ExitStack() as stack:
        with closing_fd(os.open(path.parent, os.O_RDONLY)) as directory:
            fcntl.flock(directory, fcntl.LOCK_EX)  # otherwise two processes could each replace the file
            if _names_a_zombie(path):
                path.unlink()
            file = stack.enter_context(os.fdopen(os.open(path, _WRITING, 0o600), "w"))
            if not try_lock(file.fileno()):
                raise if_taken
            file.truncate(0)
            print(os.getpid(), file=file, flush=True)
        yield


def holder(path: Path) -> int:
    """Return the PID of the live process that has locked the file, or 0 if there is none."""
    with contextlib.suppress(FileNotFoundError), path.open() as file:
        return 0 if try_lock(file.fileno()) or _names_a_zombie(path) else int(file.read() or 0)
    return 0


def _names_a_zombie(path: Path) -> bool:
    try:
        with closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)) as file:
            pid = int(os.read(file, 32))
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] == b"Z"
    except (OSError, ValueError):
        return False
