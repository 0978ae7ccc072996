"""The tags of our restic snapshots, which snapshots count as backups, and which of them expire. Pure.

restic saves a snapshot even if it could not read every file, and the snapshot does not record that. A backup is
therefore two snapshots with the same ``run`` tag: the files, and a tiny *receipt* that is saved only after the files
were saved completely. Files without a receipt never count, wherever the run was interrupted. Tagging the snapshot
afterwards would need an exclusive lock, which the abandoned lock of a dead node blocks for 30 minutes.

For the same reason, what is learned after the files were saved goes in the tags of further tiny snapshots, the *notes*.
"""

from __future__ import annotations

import base64
import datetime as dt
from collections.abc import Collection, Iterator, Sequence

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import DATABASE_CHANGED, BackupRecord, Retention, WalBase
from orchestr8.util.digits import is_whole_number

FILES_HOST, RECEIPT_HOST, NOTE_HOST = "orchestr8", "orchestr8-receipt", "orchestr8-note"
RUN, VOLUME, ROOT = "run", "volume", "root"  # tags with a value; ROOT is UID:GID:MODE of the top directory
LIVE_COPY, MANUAL, EMPTY = "live-copy", "manual", "empty"
CONTINUOUS = "continuous"  # it was made after a change, and not on a schedule or a request
DATABASE = "database"  # every write during the copy counted as a change
HOLES = "holes"  # its value is the number of bytes that sparse files do not need
ORDER = "order"  # its value replaces the time for sorting, if an earlier backup has a later date
ATTRIBUTES = "attributes"  # some files have extended attributes or ACLs
SOUND = "sound"  # a trial restore found every database intact
CHANGED, CORRUPT, LEFT_OUT = "changed", "corrupt", "left-out"  # tags whose value is a FileNotes
BASE = "base"  # its value is RUN:POSITION of a WalBase
SHORT_ID_CHARS = 8
_EXAMPLES_STORED = 5  # every listing reads all tags
_KEEP_CONTINUOUS_FOR = dt.timedelta(hours=1)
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

    @property
    def order(self) -> dt.datetime:
        try:
            return dt.datetime.fromisoformat(self.tag(ORDER)).astimezone(dt.UTC)
        except ValueError:
            return self.time

    def files(self, name: str) -> FileNotes:
        """Return the value of a tag from ``files_tags``."""
        try:
            return msgspec.json.decode(base64.b64decode(self.tag(name)), type=FileNotes)
        except (ValueError, msgspec.DecodeError):
            return FileNotes()

    def to_record(self) -> BackupRecord:
        run, _, position = self.tag(BASE).partition(":")
        return BackupRecord(
            id=self.id[:SHORT_ID_CHARS],
            at=self.time.astimezone(dt.UTC).replace(microsecond=0),
            volume_uid=self.tag(VOLUME),
            size_bytes=self.summary.total_bytes_processed,
            hole_bytes=int(self.tag(HOLES)) if is_whole_number(self.tag(HOLES)) else 0,
            is_live_copy=LIVE_COPY in self.tags,
            is_manual=MANUAL in self.tags,
            is_continuous=CONTINUOUS in self.tags,
            is_database=DATABASE in self.tags,
            changed=self.files(CHANGED),
            corrupt=self.files(CORRUPT),
            left_out=self.files(LEFT_OUT),
            base=WalBase(int(run), int(position)) if is_whole_number(run) and is_whole_number(position) else None,
        )


def files_tags(name: str, files: FileNotes) -> list[str]:
    """Return a tag that names the first files, or no tag if there are none. restic would split plain JSON at commas."""
    return [f"{name}={base64.b64encode(msgspec.json.encode(files.first(_EXAMPLES_STORED))).decode()}"] if files else []


def complete_backups(snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Return the snapshots of files that have a receipt, oldest first, with the tags of their notes added."""
    # A receipt is empty if its input was closed without confirmation, for example because the worker was killed.
    runs = {each.tag(RUN) for each in snapshots if each.hostname == RECEIPT_HOST and each.summary.total_bytes_processed}
    notes: dict[str, list[str]] = {}
    for each in snapshots:
        if each.hostname == NOTE_HOST:
            notes.setdefault(each.tag(RUN), []).extend(each.tags)
    complete = [
        msgspec.structs.replace(each, tags=(*each.tags, *notes.get(each.tag(RUN), ())))
        for each in snapshots
        if each.hostname == FILES_HOST and each.tag(RUN) in runs
    ]
    return sorted(complete, key=lambda each: each.order)


def expired_snapshots(
    snapshots: Sequence[Snapshot], volume_uid: str, keep: Retention, newest: str = ""
) -> list[Snapshot]:
    """Return the snapshots of one volume to forget. The newest backup, and any run that began after it, always stay.

    Newer backups may hold corrupt databases, so two more stay: the newest whose databases passed a trial restore, and
    the newest that there is no reason to doubt. Backups after the one with the ID ``newest`` are kept in addition.

    Continuous backups all stay for an hour, and then only if they are the last of a period.
    """
    own = [each for each in snapshots if each.tag(RUN) and each.tag(VOLUME) == volume_uid]
    newest_first = complete_backups(own)[::-1]
    if not newest_first:
        return []
    later_count = next((index for index, each in enumerate(newest_first) if each.id.startswith(newest)), 0)
    keep = msgspec.structs.replace(keep, hourly=keep.hourly + later_count)
    now = newest_first[0].time
    kept = newest_first[: 1 + later_count]
    kept += [each for each in newest_first[: keep.last + later_count] if CONTINUOUS not in each.tags]
    kept += [each for each in newest_first if CONTINUOUS in each.tags and abs(now - each.time) < _KEEP_CONTINUOUS_FOR]
    kept += [each for each in newest_first if SOUND in each.tags][:1]
    kept += [each for each in newest_first if not _is_doubtful(each)][:1]
    # After a step back, either the old or the new time may be the wrong one, so each side gets the whole policy.
    kept += _kept_for_periods([each for each in newest_first if each.time <= now], keep)
    kept += _kept_for_periods([each for each in newest_first if each.time > now], keep)
    runs = {each.tag(RUN) for each in kept}
    complete = {each.tag(RUN) for each in newest_first}
    return [each for each in own if each.tag(RUN) not in runs and (each.time < now or each.tag(RUN) in complete)]


def _kept_for_periods(backups: Sequence[Snapshot], keep: Retention) -> Iterator[Snapshot]:
    newest_first = sorted(backups, key=lambda each: each.time, reverse=True)
    for name, period in _PERIODS.items():
        newest_of_period: dict[str, Snapshot] = {}
        for each in newest_first:
            newest_of_period.setdefault(each.time.astimezone(dt.UTC).strftime(period), each)
        # As in restic, the oldest backup also stays while there are fewer periods than the policy asks for.
        yield from [*newest_of_period.values(), *newest_first[-1:]][: max(getattr(keep, name), 0)]


def unlisted_snapshots(
    snapshots: Sequence[Snapshot], volume_uids: Collection[str], cutoff: dt.datetime
) -> list[Snapshot]:
    """Return the snapshots from before ``cutoff`` that are not part of the newest backup of one of these volumes."""
    newest = {each.tag(VOLUME): each.tag(RUN) for each in complete_backups(snapshots)}
    runs = {newest[uid] for uid in volume_uids if uid in newest}
    return [each for each in snapshots if each.tag(RUN) and each.tag(RUN) not in runs and each.time < cutoff]


def _is_doubtful(backup: Snapshot) -> bool:
    """A trial restore clears only SQLite databases. A server can start on files that do not match each other."""
    record = backup.to_record()
    is_cleared = SOUND in backup.tags and all(each.reason == DATABASE_CHANGED for each in record.changed.examples)
    return bool(record.corrupt) or (bool(record.changed) and not is_cleared)
