"""Inject faults inside one process: a slow, failing or no-op fsync, a full disk or a skewed clock.

`faults.c` is compiled once per machine and preloaded into the program. A control file switches faults at run time. A
log records each fault that took effect, so that a test can distinguish "survived the fault" from "no fault occurred".
"""

from __future__ import annotations

import errno
import hashlib
import itertools
import os
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.cluster.api import until

_SOURCE = Path(__file__).with_name("faults.c")
_serials = itertools.count(1)


@cache
def library() -> Path:
    """Return the compiled shim. Its name contains the hash of its source, so an existing file is up to date."""
    text = _SOURCE.read_bytes()
    target = Path(tempfile.gettempdir()) / f"o8faults-{hashlib.sha256(text).hexdigest()[:16]}.so"
    if not target.exists():
        unfinished = target.with_suffix(f".{os.getpid()}")
        command = ["gcc", "-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o", str(unfinished), str(_SOURCE), "-ldl"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"faults.c does not compile: {done.stderr}"
        unfinished.replace(target)
    return target


class Shim:
    """The fault controls of one process, whose command line starts with ``prefix``.

    Each fault stays active until the next call. Occurrences are counted from the last call to ``calm``.
    """

    def __init__(self, directory: Path, name: str) -> None:
        self._control = directory / f"{name}.faults"
        self._log = directory / f"{name}.faults.happened"
        self.calm()

    @property
    def prefix(self) -> list[str]:
        return ["env", *(f"{name}={value}" for name, value in self.environment.items())]

    @property
    def environment(self) -> dict[str, str]:
        return {
            "LD_PRELOAD": str(library()),
            "FAULTS_CONTROL": str(self._control),
            "FAULTS_LOG": str(self._log),
        }

    def calm(self) -> None:
        self._calm_since = self._set()

    def slow_fsync(self, delay_ms: int) -> None:
        self._set(delay_ms=delay_ms)

    def failing_fsync(self, times: int = 1) -> None:
        """Fail fsync with EIO this many times. Later calls succeed, as they do on Linux."""
        self._set(sync_errno=errno.EIO, sync_times=times)

    def lying_fsync(self) -> None:
        """Make fsync succeed without flushing, like an unreliable disk."""
        self._set(lies=1)

    def full_disk(self) -> None:
        self._set(write_errno=errno.ENOSPC)

    def wrong_clock(self, offset_seconds: int) -> None:
        self._set(offset_seconds=offset_seconds)

    def seen(self, fault: str) -> int:
        """Return how often a fault occurred: ``delay``, ``fsync`` (an errno), ``lie``, ``pwrite`` or ``clock``.

        Raise AssertionError if it never occurred, because the test would then prove nothing.
        """
        count = self._count(fault)
        assert count, f"the fault {fault!r} was asked for and never happened"
        return count

    def wait_for(self, fault: str) -> None:
        until(f"the fault {fault!r} happens", lambda: self._count(fault), holds=bool)

    def _count(self, fault: str) -> int:
        text = self._log.read_text() if self._log.exists() else ""
        happened = (line.split() for line in text.splitlines())
        return sum(what == fault and int(serial) > self._calm_since for what, _, serial in happened)

    def _set(
        self,
        delay_ms: int = 0,
        sync_errno: int = 0,
        sync_times: int = 0,
        lies: int = 0,
        write_errno: int = 0,
        offset_seconds: int = 0,
    ) -> int:
        """Write the control file, and return its serial number."""
        numbers = (next(_serials), delay_ms, sync_errno, sync_times, lies, write_errno, offset_seconds)
        unfinished = self._control.with_suffix(".faults.new")
        unfinished.write_text(" ".join(map(str, numbers)))
        unfinished.replace(self._control)
        return numbers[0]
