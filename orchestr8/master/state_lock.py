"""Keep a second process off a master's state: two would each acknowledge what the other has not.

The kernel releases the lock when the process ends, however it ends. The file stays and means nothing.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from orchestr8.errors import ConfigError

_FILE = "lock"


@contextmanager
def exclusive_state(folder: Path) -> Iterator[None]:
    """Hold the lock of ``folder`` for the length of the block. Raises ConfigError while another process has it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(folder / _FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise ConfigError(f"a master runs on {folder} already: systemctl stop orchestr8-master first") from error
        yield
    finally:
        os.close(descriptor)


def is_held(folder: Path) -> bool:
    """Return whether a master runs on ``folder``."""
    try:
        with (folder / _FILE).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    return False
