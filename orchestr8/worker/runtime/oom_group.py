"""Notices the OOM kill of any process in a container under cgroup v1, which has no ``memory.oom.group``.

Source: Linux, Documentation/admin-guide/cgroup-v1/memory.rst, "OOM Control".
"""

from __future__ import annotations

import os
from pathlib import Path

import trio

V1_COUNTER = "memory.oom_control"
_KILL_SECONDS, _POLL_SECONDS = 2.0, 0.05


def read_oom_kills(counter: Path | None) -> int | None:
    try:
        text = counter.read_text() if counter is not None else ""
    except OSError:
        return None
    counts = dict(line.split(maxsplit=1) for line in text.splitlines() if " " in line)
    return int(counts["oom_kill"]) if "oom_kill" in counts else None


async def wait_for_oom_kill(counter: Path, known_kills: int) -> bool:
    """Wait until the count exceeds ``known_kills``. Return False if the cgroup is gone, or cannot be watched."""
    event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    try:
        if not _subscribe(event, counter):
            return False
        polls_until = 0.0
        while (kills := read_oom_kills(counter)) is not None and kills <= known_kills:
            if trio.current_time() < polls_until:
                await trio.sleep(_POLL_SECONDS)
                continue
            await trio.lowlevel.wait_readable(event)
            os.eventfd_read(event)
            # The event precedes the kill. If a parent cgroup is full, the victim may also be in another container.
            polls_until = trio.current_time() + _KILL_SECONDS
        return kills is not None
    finally:
        os.close(event)


def _subscribe(event: int, counter: Path) -> bool:
    try:
        with counter.open() as control:
            counter.with_name("cgroup.event_control").write_text(f"{event} {control.fileno()}")
    except OSError:
        return False
    return True
