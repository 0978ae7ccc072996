"""Choose the data that a claim had at an earlier moment. Pure.

Rewinds, `database restore`, `volume restore --at` and `clone --at` all use this choice:

1. A restore point that the moment names.
2. PostgreSQL's archive, which has every second.
3. The newest snapshot from before the moment, if no backup can be newer.
4. The newest snapshot or backup from before the moment.
5. The volume of that time, as it was when it later went to the trash.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashEntry
from orchestr8.applications.databases.objects import postgres_version_of
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import Conflict
from orchestr8.limits import PERIODIC_SNAPSHOT_SECONDS
from orchestr8.master.storage.recovery.instants import DataSpan, span_of
from orchestr8.master.storage.recovery.points import DataHistory, RecoveryPoint, show_time
from orchestr8.master.storage.transfer.sources import LATEST
from orchestr8.rpc.methods.volumes import SnapshotInfo


class DataMoment(NamedTuple):
    """A time, and the restore ``point`` of that time if there is one. ``is_undo`` marks the point of a rewind.

    A time that ``may_be_of_backup`` gets that backup even if a recent snapshot precedes it.
    """

    at: dt.datetime
    point: str = ""
    is_undo: bool = False
    may_be_of_backup: bool = False


class EarlierClaimData(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The data of ``claim`` as of ``at``: a ``snapshot``, a trash ``entry``, a snapshot in an entry, or a ``backup``.

    ``node`` has the snapshot or entry, unless that is on a NAS, and ``volume`` is the name under which it was taken.
    ``record`` describes the backup, with the WAL to replay on it.
    """

    claim: str
    at: dt.datetime
    snapshot: str = ""
    entry: TrashEntry | None = None
    node: str = ""
    volume: str = ""
    backup: str = ""
    replays_wal: bool = False
    record: BackupRecord | None = None

    @classmethod
    def of_backup(cls, point: RecoveryPoint) -> EarlierClaimData:
        backup = point.backup
        source = LATEST if point.is_exact else backup.id
        return cls(claim=point.claim, at=point.at, backup=source, replays_wal=point.is_exact, record=backup)

    @property
    def origin(self) -> str:
        if self.replays_wal or (self.record is not None and self.record.replay is not None):
            return "PostgreSQL's archive"
        return "a snapshot" if self.snapshot else "the trash" if self.entry else "a backup"


class StoredVersion(NamedTuple):
    """A snapshot or a trash entry on a node. A snapshot that went to the trash with its volume has both."""

    node: str
    snapshot: SnapshotInfo | None = None
    entry: TrashEntry | None = None

    @property
    def at(self) -> dt.datetime:
        """Prefer the master's time, which the history has too."""
        if self.snapshot is None:
            assert self.entry is not None
            return self.entry.trashed_at
        noted = self.snapshot.note.get("time")
        return dt.datetime.fromisoformat(noted) if noted else self.snapshot.created_at


class ClaimVersions(NamedTuple):
    """The versions of every volume that a claim of this name has had. ``target`` is None until it has been read.

    ``unread`` describes the places that did not answer. With ``is_unreachable``, the present volume's node is one.
    """

    claim: str
    stored: Sequence[StoredVersion] = ()
    target: DataHistory | None = None
    unread: str = ""
    is_unreachable: bool = False
    protected_until: dt.datetime | None = None  # of the present volume

    @property
    def snapshots(self) -> list[SnapshotInfo]:
        return [each.snapshot for each in self.stored if each.snapshot is not None]

    def needs_target(self, moment: DataMoment) -> bool:
        """Return whether the backup target may have better data than the nodes."""
        if moment.is_undo or self.at_point(moment.point) is not None:
            return False
        return moment.may_be_of_backup or bool(postgres_version_of(self.claim)) or self._recent(moment.at) is None

    def choose(self, moment: DataMoment) -> EarlierClaimData | None:
        """Raises Conflict for a time in a gap of the archive, and for an undo whose snapshot is gone."""
        at = moment.at
        if (named := self.at_point(moment.point)) is not None:
            return named
        if moment.is_undo:  # a volume without snapshots has gone to the trash whole
            if any(each.snapshot and each.at < at for each in self.stored):
                raise Conflict(
                    f"claim {self.claim} has no restore point {moment.point}: use --at with a time before that rewind"
                )
            return self.first_trashed_after(at)
        if self.target is not None and (exact := self.target.replay_until(at)) and exact.claim == self.claim:
            return EarlierClaimData.of_backup(exact)
        if not moment.may_be_of_backup and (recent := self._recent(at)) is not None:
            return self._data(recent)
        found = [self._data(each) for each in self.stored if each.snapshot and each.at <= at]
        found += (EarlierClaimData.of_backup(each) for each in self._backups() if each.at < at)
        return max(found, key=lambda each: each.at, default=self.first_trashed_after(at))

    def at_point(self, point: str) -> EarlierClaimData | None:
        return next((self._data(each) for each in self.stored if each.snapshot and each.snapshot.id == point), None)

    def span_of(self, data: EarlierClaimData, at: dt.datetime, now: dt.datetime) -> DataSpan:
        """Return for how long the claim is known to have kept the data that was chosen for a time.

        That is known only of the newest version, because retention may have removed the one that followed another.
        """
        until = None
        if data.record is not None and data.record.base is None:
            until = self.protected_until if all(each.at <= data.at for each in self._backups()) else None
        elif data.snapshot and data.entry is None and not self.unread and data.at >= max(self.times()):
            until = now - dt.timedelta(seconds=PERIODIC_SNAPSHOT_SECONDS)  # a change would have caused another by then
        return span_of(self.claim, data.at, until and min(at, until))

    def first_trashed_after(self, at: dt.datetime) -> EarlierClaimData | None:
        whole = (each for each in self.stored if each.snapshot is None and each.at > at)
        left = (each for each in whole if each.entry and each.entry.origin.reason in (DELETED, REPLACED))
        return next(map(self._data, left), None)

    def stored_before(self, at: dt.datetime) -> bool:
        return any(each.snapshot is not None and each.at <= at for each in self.stored)

    def times(self) -> list[dt.datetime]:
        """Return the times of the snapshots and backups, oldest first."""
        return sorted([*(each.at for each in self.stored if each.snapshot), *(each.at for each in self._backups())])

    def describe_earliest(self, like: dt.datetime) -> str:
        """Name the first time that can be restored, in the zone of another time."""
        if not (times := self.times()):
            return "there are no snapshots or backups"
        return f"the earliest possible time is {show_time(times[0] + dt.timedelta(seconds=1), like)}"

    def _backups(self) -> list[RecoveryPoint]:
        points = self.target.points() if self.target is not None else ()
        return [each for each in points if each.claim == self.claim and not each.backup.corrupt]

    def _recent(self, at: dt.datetime) -> StoredVersion | None:
        """A change after a periodic snapshot would have caused another one."""
        earlier = (each for each in self.stored if each.snapshot and each.at <= at)
        best = max(earlier, key=lambda each: each.at, default=None)
        if best is None or best.snapshot is None:
            return None
        return (
            best if best.snapshot.is_periodic or (at - best.at).total_seconds() <= PERIODIC_SNAPSHOT_SECONDS else None
        )

    def _data(self, version: StoredVersion) -> EarlierClaimData:
        snapshot, entry = version.snapshot, version.entry
        return EarlierClaimData(
            claim=self.claim,
            at=version.at,
            snapshot=snapshot.id if snapshot else "",
            entry=entry,
            node=version.node,
            volume=snapshot.volume if snapshot else entry.origin.volume if entry else "",
        )


def describe_choice(data: EarlierClaimData) -> str:
    if data.record is not None and data.record.replay is not None:
        return f"the archived WAL is replayed on backup {data.record.id}"
    cause = "no WAL is archived for that time, so " if postgres_version_of(data.claim) else ""
    return f"{cause}the nearest earlier {'snapshot' if data.snapshot else 'backup'} is used"
