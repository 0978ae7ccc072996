import datetime as dt
import os

import msgspec
import pytest

from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.rpc.methods.volumes import SnapshotInfo
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.trash import TrashDirectory


def trash_with(tmp_path, generation, *, automatic=True):
    markers = tmp_path / generation / "snapshots"
    markers.mkdir(parents=True)
    snapshot = SnapshotInfo(volume="v", id="s", automatic=automatic, created_at=dt.datetime(2026, 1, 1, tzinfo=dt.UTC))
    (markers / "s").write_bytes(msgspec.json.encode(snapshot))
    trash = TrashDirectory(tmp_path / ".trash")
    trash.add(markers.parent, TrashOrigin(volume="v", reason=DELETED))
    return trash, trash.entries()[0].id


def test_the_age_survives_a_restart_and_a_damaged_record_counts_as_new(tmp_path):
    trash, entry = trash_with(tmp_path, "files-1")
    trash.add_age(entry, 600)
    trash.add_age(entry, 600)
    restarted = TrashDirectory(trash.root)
    restarted.prepare()
    assert (restarted.age_seconds(entry), restarted.generation(entry).name) == (1200, "files-1")
    (trash.root / entry / "age").write_bytes(b"\xff")
    assert restarted.age_seconds(entry) == 0


@pytest.mark.parametrize(
    ("generation", "automatic", "is_pinned"),
    [("disk-1", False, True), ("disk-1", True, False), ("files-1", False, False)],
)
def test_only_a_snapshot_that_a_user_made_pins_an_entry(tmp_path, generation, automatic, is_pinned):
    trash, entry = trash_with(tmp_path, generation, automatic=automatic)
    assert trash.is_pinned(entry) == is_pinned


def test_an_entry_on_a_logical_volume_does_not_occupy_the_disk(tmp_path):
    trash, entry = trash_with(tmp_path, "disk-1")
    assert not trash.occupies(entry, str(tmp_path))
    (trash.generation(entry) / "1.img").touch()
    assert trash.occupies(entry, str(tmp_path))


def test_contents_count_each_inode_once_and_see_through_a_backdated_file(tmp_path):
    (files := tmp_path / "files-1").mkdir()
    (files / "file").write_bytes(os.urandom(1 << 20))
    os.link(files / "file", files / "link")
    for each in (files / "file", files):
        os.utime(each, (0, 0))
    written_at = dt.datetime.fromtimestamp((files / "file").stat().st_ctime, dt.UTC)
    trash = TrashDirectory(tmp_path / ".trash")
    trash.add(files, TrashOrigin(volume="v", reason=DELETED))
    contents = trash.contents(trash.entries()[0].id)
    assert (contents.size_bytes >> 20, contents.inodes, contents.changed_at) == (1, 1, written_at)


def test_a_purge_that_cannot_free_the_space_is_retried_at_the_next_start(tmp_path):
    trash, entry = trash_with(tmp_path, "disk-1")
    (trash.generation(entry) / "disk.json").write_text("corrupt")
    with pytest.raises(VolumeFailed, match=r"is corrupt.*retries"):
        trash.purge(entry)
    assert trash.entries() == []
    (record,) = trash.root.rglob("disk.json")
    record.write_text('{"fsType": "btrfs", "id": "1"}')
    trash.prepare()
    assert list(trash.root.iterdir()) == []
