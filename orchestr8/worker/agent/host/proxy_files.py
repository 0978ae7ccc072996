"""Exchanges the files about held requests and used Services with a proxy, in its pod's directory. Blocking.

The pod can write there too, so links and special files are ignored, and reads are bounded.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import stat
import time
from collections.abc import Mapping
from pathlib import Path

import msgspec

from orchestr8.util.atomic_files import replace_file
from orchestr8.util.descriptors import closing_fd

PROXY_VOLUME = "run"
HELD, USED = "held", "used"  # the two kinds of report
_REPORT_NAME = re.compile(r"(held|used)-(\d+)")
_REPORT_LINE = re.compile(r"^(\S+) (\d{1,9})$", re.MULTILINE)
_ENTRIES_MAX = 1000
_FILE_BYTES_MAX = 256 * 1024
_LEFTOVER_SECONDS = 60


class ProxyReport(msgspec.Struct, frozen=True, kw_only=True):
    """One process's number of unfinished requests, by the cluster IP of a Service that is held, or was used.

    ``is_current`` is set for the process that accepts new connections, and ``is_alone`` if no older one is left.
    ``written_at`` is a Unix time.
    """

    is_current: bool
    written_at: float
    in_flight: Mapping[str, int]
    is_alone: bool = False


def write_holds(directory: Path, text: str) -> bool:
    """Return False if the file cannot be written."""
    try:
        replace_file(directory / "holds", text.encode(), is_durable=False)
    except OSError:
        return False
    return True


def wake_supervisor(directory: Path) -> None:
    """Have the proxy's supervisor look at its configuration now. Without this, it does so a little later."""
    with contextlib.suppress(OSError), closing_fd(os.open(directory / "wake", os.O_PATH | os.O_NOFOLLOW)) as found:
        if stat.S_ISFIFO(os.fstat(found).st_mode):  # checked first, because even opening a device can have an effect
            with closing_fd(os.open(f"/proc/self/fd/{found}", os.O_WRONLY | os.O_NONBLOCK)) as pipe:
                os.write(pipe, b"\n")


def read_reports(directory: Path, kind: str = HELD) -> list[ProxyReport]:
    """Return the reports, and remove those that exited processes have left behind."""
    reports = []
    with contextlib.suppress(OSError), os.scandir(directory) as entries:
        current, alone = _read(directory / "pid")[0].strip(), ""
        with contextlib.suppress(OSError):
            alone = _read(directory / "alone")[0].strip()
        for entry in itertools.islice(entries, _ENTRIES_MAX):
            if (match := _REPORT_NAME.fullmatch(entry.name)) and match[1] == kind:
                with contextlib.suppress(OSError):
                    text, written_at = _read(Path(entry.path))
                    if written_at < time.time() - _LEFTOVER_SECONDS:
                        Path(entry.path).unlink()
                    counts = {address: int(count) for address, count in _REPORT_LINE.findall(text)}
                    role = {"is_current": match[2] == current, "is_alone": match[2] == current == alone}
                    reports.append(ProxyReport(written_at=written_at, in_flight=counts, **role))
    return reports


def _read(path: Path) -> tuple[str, float]:
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK)) as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode):
            raise OSError(f"{path} is not a regular file")
        return file.read(_FILE_BYTES_MAX).decode("ascii", "replace"), status.st_mtime
