"""The tags of our restic snapshots, which snapshots count as backups, and which of them expire. Pure.

restic saves a snapshot even if it could not read every file, and the snapshot does not record that. A backup is
therefore two snapshots with the same ``run`` tag: the files, and a tiny *receipt* that is saved only after the files
were saved completely. Files without a receipt never count, wherever the run was interrupted. Tagging the snapshot
afterwards would need an exclusive lock, which the abandoned lock of a dead node blocks for 30 minutes.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

import msgspec

from orchestr8.backup.restic.messages import BackupRecord, Retention

FILES_HOST, RECEIPT_HOST = "orchestr8", "orchestr8-receipt"
RUN, VOLUME, ROOT = "run", "volume", "root"  # tags with a value; ROOT is UID:GID:MODE of the top directory
LIVE_COPY, MANUAL, EMPTY = "live-copy", "manual", "empty"
SHORT_ID_CHARS = 8
_PERIODS = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m", "yearly": "%Y"}


class Summary(msgspec.Struct, frozen=True):
    total_bytes_processed: int = 0


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """An item of `restic snapshots --json`."""

    id: str
    time: dt.datetime
    hostname: str = ""
    tags: tuple[str, ...] = ()
    summary: Summary = Summary()

    def tag(self, name: str) -> str:
        """Return the value of the tag NAME=VALUE, or an empty string."""
        return next((tag.partition("=")[2] for tag in self.tags if tag.startswith(f"{name}=")), "")

    def to_record(self) -> BackupRecord:
        return BackupRecord(
            id=self.id[:SHORT_ID_CHARS],
            at=self.time.astimezone(dt.UTC).replace(microsecond=0),
            volume_uid=self.tag(VOLUME),
            size_bytes=self.summary.total_bytes_processed,
            is_live_copy=LIVE_COPY in self.tags,
            is_manual=MANUAL in self.tags,
        )


def complete_backups(snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Return the snapshots of files that have a receipt, oldest first."""
    # A receipt is empty if its input was closed without confirmation, for example because the worker was killed.
    runs = {each.tag(RUN) for each in snapshots if each.hostname == RECEIPT_HOST and each.summary.total_bytes_processed}
    complete = [each for each in snapshots if each.hostname == FILES_HOST and each.tag(RUN) in runs]
    return sorted(complete, key=lambda each: each.time)


def expired_snapshots(snapshots: Sequence[Snapshot], volume_uid: str, keep: Retention) -> list[Snapshot]:
    """Return the snapshots of one volume to forget. The newest backup, and any run that began after it, always stay."""
    own = [each for each in snapshots if each.tag(RUN) and each.tag(VOLUME) == volume_uid]
    newest_first = complete_backups(own)[::-1]
    if not newest_first:
        return []
    kept = newest_first[: max(keep.last, 1)]
    for name, period in _PERIODS.items():
        newest_of_period: dict[str, Snapshot] = {}
        for each in newest_first:
            newest_of_period.setdefault(each.time.astimezone(dt.UTC).strftime(period), each)
        # As in restic, the oldest backup also stays while there are fewer periods than the policy asks for.
        kept += [*newest_of_period.values(), newest_first[-1]][: max(getattr(keep, name), 0)]
    runs = {each.tag(RUN) for each in kept}
    return [each for each in own if each.tag(RUN) not in runs and each.time < newest_first[0].time]
