"""Decide when a backup is due, which ones are kept, and which copies are missing. Everything here is pure.

Each master makes one backup a day, at the configured hour plus a part of an hour that depends on its name, so that they
do not all write at once. A master that was off at that time makes it when it is back.
"""

from __future__ import annotations

import datetime as dt
import zlib
from collections.abc import Iterable

DAILY = "daily"
FIRST = "first"
NEW_CA = "new CA"  # on an empty host an older backup gives a cluster that its workers do not recognise
UPGRADE = "upgrade"
VERIFY_AFTER = dt.timedelta(days=7)
OLD_AFTER = dt.timedelta(hours=26)  # a day, and two hours to notice and try again
_DAY = dt.timedelta(days=1)
_JITTER_SECONDS = 3_600


def last_slot(now: dt.datetime, hour: int, name: str) -> dt.datetime:
    """Return the latest time up to ``now`` (UTC) at which master ``name`` should make a backup."""
    jitter = dt.timedelta(seconds=zlib.crc32(name.encode()) % _JITTER_SECONDS)
    today = now.replace(hour=hour, minute=0, second=0, microsecond=0) + jitter
    return today if today <= now else today - _DAY


def is_of_future(made_at: dt.datetime, now: dt.datetime) -> bool:
    """Tell whether a backup seems to be from the future, because the clock has been set back since.

    Such a backup may be older than all others, so it does not count.
    """
    return made_at > now + _DAY


def due(now: dt.datetime, newest: dt.datetime, hour: int, name: str) -> bool:
    """Tell whether a daily backup is due, if the last one was made at ``newest``."""
    return newest < last_slot(now, hour, name)


def reason(now: dt.datetime, newest: tuple[dt.datetime, str] | None, hour: int, name: str, build: str) -> str:
    """Return why a backup is due, or "". ``newest`` is the time of the last one and the build that made it."""
    if newest is None:
        return FIRST
    made_at, made_by = newest
    if made_by != build:
        return UPGRADE
    return DAILY if due(now, made_at, hour, name) else ""


def verify_due(now: dt.datetime, newest: dt.datetime | None, verified: dt.datetime | None) -> bool:
    """Tell whether a backup should be verified; ``verified`` is when one was last found good."""
    return newest is not None and (verified is None or now - verified >= VERIFY_AFTER)


def superfluous(names: Iterable[str], keep: int) -> list[str]:
    """Return all but the newest ``keep`` names, which begin with their time and therefore sort by it."""
    return sorted(names)[:-keep]


def to_copy(local: Iterable[str], copied: Iterable[str], keep: int) -> tuple[list[str], list[str]]:
    """Return what to upload, newest first, and what to delete there, so that the newest ``keep`` of all are there."""
    local, copied = set(local), set(copied)
    newest = sorted(local | copied)[-keep:]
    return sorted(local.intersection(newest) - copied, reverse=True), sorted(copied.difference(newest))
