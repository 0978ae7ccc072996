"""Fault injection points at which a test can cause a crash, a delay or an error.

Each point marks a narrow window that a crash at a random time would rarely hit, and in which an operation is half
complete on the disk or on another master. In production no action is armed, and reaching a point costs one function
call. tests/simulation/faultpoints.py arms them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Literal

Point = Literal[
    "before_journal_sync",
    "after_sync_before_ack",
    "before_segment_switch",
    "after_segment_switch",
    "before_snapshot_write",
    "after_snapshot_write",
    "while_forgetting",
    "mid_install",
    "before_install_rename",
    "after_install_rename",
    "before_claim",
    "after_claim",
    "before_forwarded_answer",
    "before_rename",  # of any file that was written and synced; reached in the disk's thread
]

_armed: Callable[[Point, str], Awaitable[None]] | None = None
_armed_in_thread: Callable[[Point], None] | None = None


def arm(
    action: Callable[[Point, str], Awaitable[None]] | None, in_thread: Callable[[Point], None] | None = None
) -> None:
    """Call ``action(point, master)`` at each point, or ``in_thread(point)`` at points outside trio.

    Pass None to disarm.
    """
    global _armed, _armed_in_thread
    _armed, _armed_in_thread = action, in_thread


async def reach(point: Point, me: str) -> None:
    if _armed is not None:
        await _armed(point, me)


def reach_in_thread(point: Point) -> None:
    if _armed_in_thread is not None:
        _armed_in_thread(point)
