"""Tests of the five rules that choose a claim's earlier data. Times are Unix seconds."""

from __future__ import annotations

import pytest

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashEntry, TrashOrigin
from orchestr8.api.storage.volume import DISCARDED
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import Conflict
from orchestr8.limits import PERIODIC_SNAPSHOT_SECONDS
from orchestr8.master.storage.recovery.choice import ClaimVersions, DataMoment, StoredVersion
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory
from orchestr8.rpc.methods.volumes import PERIODIC_PREFIX, SnapshotInfo
from tests.support.backup.wal_records import DAY, base, time, upload

DATABASE = "db-postgres18"


def snapshot(name: str, at: int, entry: TrashEntry | None = None, **note: str) -> StoredVersion:
    return StoredVersion("w1", SnapshotInfo(volume="pv", id=name, created_at=time(at), note=note), entry)


def trashed(at: int, reason: str = DELETED) -> StoredVersion:
    origin = TrashOrigin(volume="pv", reason=reason)
    return StoredVersion("w1", entry=TrashEntry(id=f"trash-{at}", origin=origin, trashed_at=time(at)))


def backup(at: int, **fields: object) -> BackupRecord:
    return BackupRecord(id=f"b{at}", at=time(at), **fields)


def versions(*stored: StoredVersion, claim: str = "files", backups=(), uploads=()) -> ClaimVersions:
    return ClaimVersions(claim, stored, DataHistory([ClaimArchive(claim, backups, uploads)], time(9 * DAY)))


def chosen(found: ClaimVersions, at: int, point: str = "", *, is_undo: bool = False) -> str | None:
    data = found.choose(DataMoment(time(at), point, is_undo))
    return data and (data.snapshot or (data.entry or data.record).id)


def test_named_point_precedes_the_archive_and_needs_no_target():
    stored = snapshot("point", 32), snapshot("other", 30)  # the node's clock is ahead
    found = versions(*stored, claim=DATABASE, backups=[base(10, 1)], uploads=[upload(50, 1, 1)])
    assert chosen(found, 30, "point") == "point"
    assert not found.needs_target(DataMoment(time(30), "point"))
    assert chosen(found, 30, "lost") == "b10" and found.needs_target(DataMoment(time(30), "lost"))


def test_archive_precedes_a_recent_snapshot_and_its_gap_is_refused():
    found = versions(snapshot("recent", 29), claim=DATABASE, backups=[base(10, 1)], uploads=[upload(50, 1, 1)])
    data = found.choose(DataMoment(time(30)))
    assert (data.at, data.replays_wal, data.record.replay.until) == (time(30), True, time(30))
    with pytest.raises(Conflict, match="gap"):
        chosen(found, 60)


def test_archive_of_another_major_version_is_not_used():
    history = DataHistory([ClaimArchive("db-postgres17", [base(10, 1)], [upload(50, 1, 1)])], time(100))
    assert chosen(ClaimVersions(DATABASE, (), history), 30) is None


@pytest.mark.parametrize(("name", "age"), [("manual", PERIODIC_SNAPSHOT_SECONDS), (f"{PERIODIC_PREFIX}1", DAY)])
def test_recent_or_periodic_snapshot_needs_no_target(name, age):
    found = versions(snapshot("older", 5), snapshot(name, 10), snapshot("later", 11 + age), backups=[backup(20)])
    assert chosen(found, 10 + age) == name
    assert not found.needs_target(DataMoment(time(10 + age)))


def test_otherwise_the_newest_earlier_snapshot_or_sound_backup_is_used():
    found = versions(snapshot("manual", 20), backups=[backup(10), backup(DAY), backup(2 * DAY, corrupt=FileNotes(1))])
    expected = {10: None, 11: "b10", DAY: "manual", DAY + 1: f"b{DAY}", 3 * DAY: f"b{DAY}"}
    assert {at: chosen(found, at) for at in expected} == expected
    assert found.needs_target(DataMoment(time(21 + PERIODIC_SNAPSHOT_SECONDS)))
    assert found.describe_earliest(time(10)) == "the earliest possible time is '1970-01-01 00:00:11+00:00'"


def test_snapshot_has_the_time_of_the_master_and_may_be_in_the_trash():
    entry = trashed(50)
    found = versions(entry, snapshot("point", 40, entry.entry, time=time(20).isoformat()))
    data = found.choose(DataMoment(time(30)))
    assert (data.snapshot, data.entry, data.at, data.node) == ("point", entry.entry, time(20), "w1")


def test_volume_of_that_time_comes_from_the_trash_as_a_last_resort():
    stored = trashed(10), trashed(25, DISCARDED), trashed(30, REPLACED), trashed(40)
    assert [chosen(versions(*stored), at) for at in (20, 35, 45)] == ["trash-30", "trash-40", None]
    assert chosen(versions(*stored, backups=[backup(5)]), 20) == "b5"


def test_undo_takes_only_the_data_that_its_rewind_set_aside():
    assert chosen(versions(trashed(31, REPLACED), backups=[backup(29)]), 30, "undo", is_undo=True) == "trash-31"
    assert chosen(versions(snapshot("undo", 30), trashed(31, REPLACED)), 30, "undo", is_undo=True) == "undo"
    with pytest.raises(Conflict, match="has no restore point undo"):
        chosen(versions(snapshot("earlier", 29)), 30, "undo", is_undo=True)
