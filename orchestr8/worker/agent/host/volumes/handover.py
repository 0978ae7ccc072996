"""Takes a file that a container appends to, without trusting it. Blocking."""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from orchestr8.util.descriptors import closing_fd


def take_file(directory: Path, name: str, limit_bytes: int) -> bytes:
    """Set the file aside, and return the start of the one that the previous call set aside.

    The delay lets a writer that has just opened the file finish. The container controls everything in ``directory``,
    but not its path.
    """
    taken, data = directory / f"{name}.taken", b""
    with contextlib.suppress(OSError):
        # O_PATH opens no device or FIFO, and pins the inode that is checked.
        with closing_fd(os.open(taken, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)) as pinned:
            taken.unlink()
            if stat.S_ISREG(os.fstat(pinned).st_mode):
                # O_NONBLOCK keeps a lease on the file from blocking the call.
                with os.fdopen(os.open(f"/proc/self/fd/{pinned}", os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
                    data = file.read(limit_bytes)
    with contextlib.suppress(OSError):
        (directory / name).rename(taken)
    return data
