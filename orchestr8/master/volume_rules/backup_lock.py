"""The lock on the backups in the target, and whether it holds. Pure."""

from __future__ import annotations

import datetime as dt

import msgspec

DEFAULT_DAYS, DAYS_MAX = 14, 365
RENEWAL_INTERVAL = dt.timedelta(days=1)
_MARGIN_DAYS = 2  # a file may be needed until the next renewal, and that one may be a day late
_CLOCK_SKEW = dt.timedelta(minutes=15)  # locks follow the server's clock, and S3 refuses requests beyond this
_FAILING_GRACE, _SILENT_GRACE = dt.timedelta(hours=1), dt.timedelta(hours=12)


class BackupLock(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Every time in the last ``days`` stays restorable. With 0 days, the lock is off, or impossible for ``obstacle``.

    ``set_at`` is the time of the last `backup target set`, and ``since`` when this period was chosen. A restore with
    --at resets both, and ``is_reverted``. ``renewed_at`` is the start of the last complete renewal. ``error`` is that
    of the last attempt, and ``leak`` says why it did not remove the expired versions.
    """

    days: int
    set_at: dt.datetime
    since: dt.datetime
    is_reverted: bool = False
    obstacle: str = ""
    renewed_at: dt.datetime | None = None
    weakened_at: dt.datetime | None = None
    error: str = ""
    leak: str = ""

    @property
    def kept_days(self) -> int:
        """Return for how long a version is kept after its deletion, which is also the bucket's default retention."""
        return (self.days or DEFAULT_DAYS) + _MARGIN_DAYS

    @property
    def due_at(self) -> dt.datetime:
        return self.renewed_at + RENEWAL_INTERVAL if self.renewed_at else self.since

    @property
    def locked_until(self) -> dt.datetime | None:
        """Return the time before which no file of a present backup can be deleted."""
        period = dt.timedelta(days=self.kept_days) - _CLOCK_SKEW
        return self.renewed_at + period if self.days and self.renewed_at else None

    def is_due(self, now: dt.datetime) -> bool:
        """Setting the target brings one renewal forward, and so does a default that left new files unlocked."""
        return self.renewed_at is None or now >= self.due_at or self.renewed_at < (self.weakened_at or self.set_at)

    def is_overdue(self, now: dt.datetime) -> bool:
        return bool(self.days) and now > self.due_at + (_FAILING_GRACE if self.error else _SILENT_GRACE)
