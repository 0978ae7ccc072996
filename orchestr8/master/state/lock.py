"""Lock a master's data directory. Two processes sharing it would each acknowledge writes that the other lacks.

The kernel releases the lock when the process exits, for any reason. The lock file remains, and its existence means
nothing.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from orchestr8.errors import ConfigError
from orchestr8.util.descriptors import closing_fd, try_lock

_FILE = "lock"


@contextmanager
def exclusive_state(directory: Path) -> Iterator[None]:
    """Hold the lock on ``directory`` for the duration of the block. Raises ConfigError if another process has it."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with closing_fd(os.open(directory / _FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)) as lock:
        if not try_lock(lock):
            raise ConfigError(
                f"a master is already running on {directory}: run `systemctl stop orchestr8-master` first"
            )
        yield


def is_held(directory: Path) -> bool:
    """Return whether a master is running on ``directory``."""
    try:
        with (directory / _FILE).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    return False
