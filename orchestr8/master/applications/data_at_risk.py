"""Says how much of an application's data would be lost with its nodes right now. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import NamedTuple

from orchestr8.api.storage.unprotected_data import (
    EXCLUDED,
    FILES_CHANGED,
    TARGET_UNREACHABLE,
    TEMPORARY,
    UnprotectedData,
)
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.volume_rules.volume_backups import protected_until
from orchestr8.store.view import View

_MINUTE, _DAY = dt.timedelta(minutes=1), dt.timedelta(days=1)
_BOUNDS = [each * _MINUTE for each in (1, 5, 10, 15, 30, 60, 120, 240, 480, 720, 1_440)]


class DataAtRisk(NamedTuple):
    """``text`` is an upper bound, so that it is rarely rewritten. Without a backup, it holds until ``expires_at``."""

    text: str = ""
    expires_at: dt.datetime | None = None


def data_at_risk(
    view: View, protected: Sequence[PersistentVolume], unprotected: Sequence[UnprotectedData], now: dt.datetime
) -> DataAtRisk:
    reasons = {each.reason for each in unprotected} - {TEMPORARY} - ({EXCLUDED} if protected else set())
    if reasons - {TARGET_UNREACHABLE, FILES_CHANGED}:
        return DataAtRisk("whole volumes" if protected else "everything")
    if reasons:
        return DataAtRisk("unknown")
    until = _protected_until(view, protected, now)
    if until is None:
        return DataAtRisk()
    bound = next((each for each in _BOUNDS if now - until <= each), ((now - until).days + 1) * _DAY)
    # An idle volume stays protected as time passes, so only the others make the bound expire.
    later = _protected_until(view, protected, now + bound + _DAY) or until
    return DataAtRisk(_describe(bound), later + bound + dt.timedelta(seconds=1) if later <= now else None)


def _protected_until(view: View, volumes: Sequence[PersistentVolume], now: dt.datetime) -> dt.datetime | None:
    return min(filter(None, (protected_until(view, each, now) for each in volumes)), default=None)


def _describe(bound: dt.timedelta) -> str:
    minutes = bound // _MINUTE
    return f"<{minutes}m" if minutes < 60 else f"<{minutes // 60}h" if bound.days < 2 else f"<{bound.days}d"
