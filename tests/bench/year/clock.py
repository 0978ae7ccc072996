"""The clock of one lab host, which moves without affecting the machine.

The host's private /etc/ld.so.preload loads `clock.c`, because the daemons give their children a clean environment.
Go programs and containers do not use the host's C library, and keep the machine's time.
"""

from __future__ import annotations

import struct
import subprocess
import time
from pathlib import Path

from tests.cluster.lab import Host

_COUNT, _CHANGE = struct.Struct("q"), struct.Struct("3q")
_CHANGES_MAX = 10_000
_LIBRARY, _CHANGES = "/etc/clock.so", "/etc/clock.changes"


class HostClock:
    """Create this while the host is off. The monotonic clock never moves, so timeouts keep their real length."""

    def __init__(self, host: Host) -> None:
        self._count = self._wall_seconds = self.skipped_seconds = 0
        self._changes = host.path_on_disk(_CHANGES)
        self._changes.write_bytes(bytes(_COUNT.size + _CHANGES_MAX * _CHANGE.size))
        options = ["-shared", "-fPIC", "-O2", "-Wall", "-Werror", f'-DCHANGES="{_CHANGES}"']
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["gcc", *options, "-o", host.path_on_disk(_LIBRARY), source], check=True)
        host.write("/etc/ld.so.preload", f"{_LIBRARY}\n")

    def now(self) -> int:
        return int(time.time()) + self._wall_seconds

    def skip(self, seconds: int, *, until_multiple_of: int) -> None:
        """Let more than ``seconds`` pass. As after a suspend, the time since boot advances with the wall clock."""
        seconds += until_multiple_of - (self.now() + seconds) % until_multiple_of
        self.skipped_seconds += seconds
        self.step(seconds)

    def step(self, seconds: int) -> None:
        """Move only the wall clock, as a wrong time server does."""
        self._wall_seconds += seconds
        with self._changes.open("r+b", buffering=0) as file:
            file.seek(_COUNT.size + self._count * _CHANGE.size)
            file.write(_CHANGE.pack(time.time_ns(), self._wall_seconds, self.skipped_seconds))
            self._count += 1
            file.seek(0)
            file.write(_COUNT.pack(self._count))
