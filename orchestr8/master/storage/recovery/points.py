"""Decide to which times a database can be restored, from what, and which uploads have expired. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestr8.backup.restic.messages import SEGMENT_BYTES, BackupRecord, WalReplay, WalUpload, segment_of
from orchestr8.errors import Conflict

KEEP_WAL_FOR = dt.timedelta(days=7)
_KEEP_REPLACED_FOR = dt.timedelta(hours=1)  # a running restore may have chosen it


class RecoveryPoint(msgspec.Struct, frozen=True, rename="camel"):
    """Restoring ``backup`` gives the claim's data as of ``at``, which is the requested time if it ``is_exact``."""

    claim: str
    backup: BackupRecord
    at: dt.datetime
    is_exact: bool = False


class ClaimArchive:
    """The backups and uploads of one claim, oldest first. The volume has just confirmed that ``head`` is its newest."""

    def __init__(
        self, claim: str, backups: Sequence[BackupRecord], uploads: Sequence[WalUpload] = (), head: str = ""
    ) -> None:
        self.claim = claim
        self.backups = backups
        self.uploads = uploads
        self.head = head
        self._by_id: dict[str, WalUpload] = {}
        self._oldest_segment: dict[str, int] = {}
        for each in uploads:
            parent = self._by_id.get(each.parent)
            is_linked = parent is not None and parent.first < each.first <= segment_of(parent.position) + 1
            self._oldest_segment[each.id] = self._oldest_segment[each.parent] if is_linked else each.first
            self._by_id[each.id] = each

    def reaches_beyond(self, at: dt.datetime) -> bool:
        """Return whether a time can be restored, and a later upload cannot change the data as of then.

        For a time in a gap, only a later upload may show where that gap ends.
        """
        first = int(at.timestamp()) + 1
        if not any(start <= at < end + dt.timedelta(seconds=1) for start, end in DataHistory([self], at).ranges()):
            return False
        runs = ((run, int(each.at.timestamp())) for each in self.uploads for run in each.runs)
        return any(max(first, run.start) <= min(run.end, uploaded) for run, uploaded in runs)

    def bases_for(self, upload: WalUpload, run: int) -> Iterator[BackupRecord]:
        """Yield the backups from which an unbroken WAL leads to this run of the upload.

        A rollback cuts a run off, and that run's later backups belong to the abandoned branch.
        """
        ends = {each.start: each.end for each in upload.runs}
        oldest = self._oldest_segment[upload.id] * SEGMENT_BYTES
        for backup in self.backups:
            is_reached = (base := backup.base) is not None and oldest < base.position <= upload.position
            if base and is_reached and (base.run == run or backup.at.timestamp() < ends.get(base.run, 0)):
                yield backup

    def with_replay(self, backup: BackupRecord, upload: WalUpload, until: dt.datetime | None) -> BackupRecord:
        assert backup.base is not None
        chain = [upload]
        while chain[-1].first > segment_of(backup.base.position):
            chain.append(self._by_id[chain[-1].parent])
        replay = WalReplay(tuple(each.id for each in reversed(chain)), upload.position, until)
        wal_bytes = (segment_of(upload.position) + 1 - chain[-1].first) * SEGMENT_BYTES
        return replace(backup, replay=replay, size_bytes=backup.size_bytes + 2 * wal_bytes)  # replaying adds data too

    def newest_point(self, backup: BackupRecord) -> RecoveryPoint:
        """Return the newest archived state of a volume, given its last backup. Later backups are of its successors."""
        later = self.backups[self.backups.index(backup) + 1 :]
        uploads = [each for each in self.uploads if not later or each.at < later[0].at]
        for upload in (each for each in reversed(uploads) if each.at >= backup.at or each.id == self.head):
            if bases := [each for each in self.bases_for(upload, upload.runs[-1].start) if each not in later]:
                at = max(bases[-1].at, min(upload.at, _time(upload.runs[-1].end)))
                return RecoveryPoint(self.claim, self.with_replay(bases[-1], upload, None), at)
        return RecoveryPoint(self.claim, backup, backup.at)

    def expired_uploads(self, now: dt.datetime) -> list[str]:
        """No setting shortens the retention, because an editor could change it."""
        bases = [each.at for each in self.backups if each.base is not None]
        cutoff = max((each for each in bases if each <= now - KEEP_WAL_FOR), default=min(bases, default=now))
        replaced = {each.replaces for each in self.uploads if each.at < now - _KEEP_REPLACED_FOR}
        cutoff = min(cutoff, now - KEEP_WAL_FOR) - _KEEP_REPLACED_FOR
        return [each.id for each in self.uploads[:-1] if each.at < cutoff or each.id in replaced]


class _Span(NamedTuple):
    """The seconds from ``start`` to ``end``, inclusive, whose commits are all in ``upload`` and its ancestors."""

    start: int
    end: int
    archive: ClaimArchive
    upload: WalUpload
    run: int


class DataHistory:
    """The archives of a claim, or of the claims that a database has had in its major versions."""

    def __init__(self, archives: Sequence[ClaimArchive], now: dt.datetime) -> None:
        self.archives = archives
        self._spans = []
        for span in _archived_spans(archives, int(now.timestamp())):
            base = next(span.archive.bases_for(span.upload, span.run), None)
            if base is not None and (start := max(span.start, int(base.at.timestamp()) + 1)) <= span.end:
                self._spans.append(span._replace(start=start))

    def points(self) -> list[RecoveryPoint]:
        """Return the backups, oldest first."""
        points = (RecoveryPoint(each.claim, backup, backup.at) for each in self.archives for backup in each.backups)
        return sorted(points, key=lambda each: each.at)

    def ranges(self) -> list[tuple[dt.datetime, dt.datetime]]:
        """Return the periods in which every second can be restored."""
        merged: list[tuple[int, int]] = []
        for span in self._spans:
            merged.append((merged.pop()[0] if merged and merged[-1][1] + 1 == span.start else span.start, span.end))
        return [(_time(start), _time(end)) for start, end in merged]

    def replay_until(self, at: dt.datetime) -> RecoveryPoint | None:
        """Return the data as of a second, or None if the database was not archiving then.

        Raises Conflict, in the zone of ``at``, for a time in a gap of the archive.
        """
        second, at = int(at.timestamp()), at.replace(microsecond=0)
        for span in (each for each in self._spans if each.start <= second <= each.end):
            *_, base = (each for each in span.archive.bases_for(span.upload, span.run) if each.at < at)
            return RecoveryPoint(span.archive.claim, span.archive.with_replay(base, span.upload, at), at, is_exact=True)
        # A backup's time is rounded down, so it stands for the next second.
        backups = {int(each.at.timestamp()) + 1: each.backup for each in self.points() if each.at < at}
        if not (self._spans and self._spans[0].start < second and backups) or second in backups:
            return None
        if backups[max(backups)].base is None:
            return None
        possible = {*backups, *(edge for each in self._spans for edge in (each.start, each.end))}
        before = max(each for each in possible if each <= second)
        after = min((each for each in possible if each > second), default=None)
        nearest = " or ".join(f"--at {show_time(_time(each), at)}" for each in (before, after) if each)
        raise Conflict(
            f"{show_time(at, at)} is in a gap of the database's archive. Use the nearest possible time: {nearest}"
        )

    def claim_at(self, at: dt.datetime) -> str:
        """Return the claim, and so the major version, that the database had at a time. The present one is first."""
        exact, earlier = self.replay_until(at), [each for each in self.points() if each.at < at]
        return exact.claim if exact else earlier[-1].claim if earlier else self.archives[0].claim


def show_time(time: dt.datetime, like: dt.datetime) -> str:
    """Quote a time as the option --at takes it, in the zone in which the user has given another one."""
    return f"'{time.astimezone(like.tzinfo).isoformat(' ', 'seconds')}'"


def count_needed_backups(backups: Sequence[BackupRecord], now: dt.datetime) -> int:
    """Return how many of the newest backups the archive needs. Any base may be the only one after a gap."""
    needed = backups[max((index for index, each in enumerate(backups) if now - each.at >= KEEP_WAL_FOR), default=0) :]
    return next((len(needed) - index for index, each in enumerate(needed) if each.base is not None), 0)


def _archived_spans(archives: Sequence[ClaimArchive], now: int) -> list[_Span]:
    """Give each second to the first upload that covers it, so that a pod cannot rewrite the past with a later one."""
    replaced = {upload.replaces for each in archives for upload in each.uploads}
    uploads = [(upload, each) for each in archives for upload in each.uploads if upload.id not in replaced]
    uploads.sort(key=lambda each: each[0].at)
    spans, horizon, is_stopped = list[_Span](), 0, False
    for upload, archive in uploads:
        for run in upload.runs:
            is_present = upload is uploads[-1][0] and upload.id == archive.head and run is upload.runs[-1]
            end = now if is_present else min(run.end, int(upload.at.timestamp()) + run.has_stopped)
            if end <= horizon or end < run.start:
                continue
            if is_stopped and run.start > horizon:  # the data did not change until the next start
                spans[-1] = spans[-1]._replace(end=run.start - 1)
            spans.append(_Span(max(run.start, horizon + 1), end, archive, upload, run.start))
            horizon, is_stopped = end, run.has_stopped
    return spans


def _time(seconds: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(seconds, dt.UTC)
