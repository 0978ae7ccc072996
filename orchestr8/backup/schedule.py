"""Decides when a backup is due, which backups to keep, and which copies are missing. Pure.

Each master creates one backup a day, at the configured hour plus an offset of up to an hour derived from its name, so
that the masters do not all write at once. A master that was off at that time catches up when it starts.
"""

from __future__ import annotations

import datetime as dt
import zlib
from collections.abc import Iterable

from orchestr8.util.clock import past_time

DAILY = "daily"
FIRST = "first"
NEW_CA = "new CA"  # restoring an older backup on an empty host would give a cluster that its workers do not trust
UPGRADE = "upgrade"
VERIFY_AFTER = dt.timedelta(days=7)
OLD_AFTER = dt.timedelta(hours=26)  # a day, plus two hours for retries
_DAY = dt.timedelta(days=1)
_JITTER_SECONDS = 3_600


def last_slot(now: dt.datetime, hour: int, name: str) -> dt.datetime:
    """Return the most recent scheduled backup time of master ``name``, up to ``now`` (UTC)."""
    jitter = dt.timedelta(seconds=zlib.crc32(name.encode()) % _JITTER_SECONDS)
    today = now.replace(hour=hour, minute=0, second=0, microsecond=0) + jitter
    return today if today <= now else today - _DAY


def due(now: dt.datetime, newest: dt.datetime, hour: int, name: str) -> bool:
    """Return whether a daily backup is due, given that the last one was created at ``newest``."""
    return newest < last_slot(now, hour, name)


def reason(now: dt.datetime, newest: tuple[dt.datetime, str] | None, hour: int, name: str, build: str) -> str:
    """Return why a backup is due, or "". ``newest`` is the time and the build of the last backup."""
    if newest is None:
        return FIRST
    made_at, made_by = newest
    if made_by != build:
        return UPGRADE
    return DAILY if due(now, made_at, hour, name) else ""


def verify_due(now: dt.datetime, newest: dt.datetime | None, verified: dt.datetime | None) -> bool:
    """Return whether a verification is due. ``verified`` is the time of the last one."""
    return newest is not None and now - past_time(verified, now) >= VERIFY_AFTER


def backups_to_prune(names: Iterable[str], keep: int) -> list[str]:
    """Return all but the newest ``keep`` names. Names contain their time, so they sort chronologically."""
    return sorted(names)[:-keep]


def to_copy(local: Iterable[str], copied: Iterable[str], keep: int) -> tuple[list[str], list[str]]:
    """Return the names to upload (newest first) and to delete, so that the target has the newest ``keep``."""
    local, copied = set(local), set(copied)
    newest = sorted(local | copied)[-keep:]
    return sorted(local.intersection(newest) - copied, reverse=True), sorted(copied.difference(newest))
