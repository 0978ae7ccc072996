"""Tests of restoring a backup as a new cluster: it either completes or leaves the data directory unchanged."""

from __future__ import annotations

import datetime as dt
import random
from pathlib import Path

import pytest

from orchestr8 import limits
from orchestr8.backup import archive, new_cluster, recovery_keys
from orchestr8.backup.new_cluster import NewCluster
from orchestr8.errors import BadRequest, Conflict, CorruptState
from orchestr8.pki import ca, files
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.files.recovery import recover
from orchestr8.raft.membership.members import INVITED, Members, founding_members
from tests.support.backup import build
from tests.support.backup.build import KEY, OTHER_KEY

LATER = build.NOW + dt.timedelta(days=3)
MEMBERS = {"m1": "10.0.0.1:7443", "m2": "10.0.0.2:7443", "m3": "10.0.0.3:7443"}


def backup(where: Path, epoch: int = 0) -> Path:
    header = build.header(build.state())
    contents = archive.Contents(
        ca_pem=build.authority().certificate_pem,
        ca_key_pem=build.authority().key_pem,
        members=MEMBERS,
        network={},
        epoch=epoch,
    )
    archive.write(where / "a.o8b", KEY, header, contents, build.state().dump_for_backup())
    return where / "a.o8b"


async def begin(
    file: Path, directory: Path, name: str = "m2", address: str | None = None, force: bool = False
) -> NewCluster:
    keys = [OTHER_KEY, KEY]
    return await new_cluster.restore_into_new_cluster(
        file, keys, directory, name, address, force=force, now=LATER, rng=random.Random(1)
    )


def content(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


async def members_of(directory: Path, name: str = "m2") -> Members:
    """Check the restored objects, and return the members as a starting master would load them."""
    async with DirectoryDisk(directory / "raft") as disk:
        keys = EncryptionKeys(directory / "pki", random.Random(1))
        recovered = await recover(EncryptedDisk(disk, keys), name, founding_members(MEMBERS))
    assert recovered.state.count == build.state().count
    assert recovered.state.revision == build.state().revision + limits.RESTORE_REVISIONS
    assert not recovered.is_blank and recovered.applied_index > 1, "an empty folder would seem to hold as much"
    return recovered.journal.members.newest


async def test_an_empty_host_becomes_the_only_voter_of_the_same_cluster(tmp_path: Path) -> None:
    directory = tmp_path / "master"
    done = await begin(backup(tmp_path), directory)
    assert done.members == {"m2": "10.0.0.2:7443", "m1": "10.0.0.1:7443", "m3": "10.0.0.3:7443"} and not done.aside
    authority = files.load_authority(directory / "pki")
    assert authority is not None and authority.key_pem == build.authority().key_pem
    assert recovery_keys.load(directory / "pki") == (KEY, OTHER_KEY), "the key of this backup goes on sealing"
    members = await members_of(directory)
    assert members.voters == ("m2",) and members.addresses == MEMBERS
    assert {members.members[name].id for name in ("m1", "m3")} == {INVITED}
    assert members.members["m2"].id not in ("", INVITED)
    assert not (directory / "restore-new").exists()


async def test_new_address_replaces_the_old_one(tmp_path: Path) -> None:
    done = await begin(backup(tmp_path), tmp_path / "a", "m2", "10.9.9.9:7443")
    assert done.members["m2"] == "10.9.9.9:7443" and done.members["m1"] == "10.0.0.1:7443"
    done = await begin(backup(tmp_path), tmp_path / "b", "fresh", "10.0.0.3:7443")
    assert sorted(done.members) == ["fresh", "m1", "m2"], "the host at this address is this one now"
    with pytest.raises(BadRequest, match="has no master 'other'"):
        await begin(backup(tmp_path), tmp_path / "c", "other")


async def test_each_restore_gets_a_higher_epoch(tmp_path: Path) -> None:
    await begin(backup(tmp_path), tmp_path / "a")
    first = await members_of(tmp_path / "a")
    await begin(backup(tmp_path, epoch=first.epoch), tmp_path / "b")
    second = await members_of(tmp_path / "b")
    assert 0 < first.epoch < second.epoch


async def test_existing_data_requires_force_and_is_set_aside(tmp_path: Path) -> None:
    directory = tmp_path / "master"
    (directory / "raft").mkdir(parents=True)
    (directory / "raft" / "wal-1").write_bytes(b"old log")
    files.save_authority(directory / "pki", ca.create(build.NOW))
    old = content(directory)
    with pytest.raises(Conflict, match="--force"):
        await begin(backup(tmp_path), directory)
    assert content(directory) == old
    done = await begin(backup(tmp_path), directory, force=True)
    assert done.aside is not None and content(done.aside) == old
    await members_of(directory)


@pytest.mark.parametrize("harm", ["damaged", "wrong key", "unknown name"])
async def test_unrestorable_backup_leaves_the_directory_unchanged(tmp_path: Path, harm: str) -> None:
    directory, file, name = tmp_path / "master", backup(tmp_path), "m2"
    (directory / "raft").mkdir(parents=True)
    (directory / "raft" / "wal-1").write_bytes(b"old log")
    old = content(directory)
    keys = [KEY]
    match harm:
        case "damaged":
            file.write_bytes(file.read_bytes()[:-7])
        case "wrong key":
            keys = [OTHER_KEY]
        case "unknown name":
            name = "nobody"
    with pytest.raises((CorruptState, BadRequest)):
        await new_cluster.restore_into_new_cluster(
            file, keys, directory, name, None, force=True, now=LATER, rng=random.Random(1)
        )
    assert content(directory) == old


@pytest.mark.parametrize("step", range(5))
async def test_failure_at_any_rename_leaves_the_directory_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    directory, file = tmp_path / "master", backup(tmp_path)
    for part in ("raft", "bootstrap-tokens", "pki"):
        (directory / part).mkdir(parents=True)
        (directory / part / "file").write_bytes(part.encode())
    old = content(directory)
    renames = 0
    really = Path.rename

    def failing(self: Path, target: Path) -> Path:
        nonlocal renames
        if self.parent in (directory, directory / "restore-new") and renames >= 0:
            renames += 1
            if renames == step + 1:
                renames = -1  # let the rollback succeed
                raise OSError(5, "Input/output error")
        return really(self, target)

    monkeypatch.setattr(Path, "rename", failing)
    with pytest.raises(OSError, match="Input/output"):
        await begin(file, directory, force=True)
    assert content(directory) == old
    await begin(file, directory, force=True)
    await members_of(directory)


class PowerCut(BaseException):
    """Simulates a process that dies without any cleanup."""


@pytest.mark.parametrize("step", range(4))
async def test_interrupted_restore_leaves_no_ca_until_it_is_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    directory, file = tmp_path / "master", backup(tmp_path)
    files.save_authority(directory / "pki", ca.create(build.NOW))
    (directory / "raft").mkdir()
    (directory / "raft" / "wal-1").write_bytes(b"old log")
    before = content(directory)
    renames = 0
    really = Path.rename

    def cut(self: Path, target: Path) -> Path:
        nonlocal renames
        if self.parent in (directory, directory / "restore-new"):
            if renames == step:
                raise PowerCut
            renames += 1
        return really(self, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", cut)
        with pytest.raises(PowerCut):
            await begin(file, directory, force=True)
    if step == 0:
        assert content(directory) == before
    else:
        assert files.load_authority(directory / "pki") is None, "half restored, this host would run"
    again = LATER + dt.timedelta(hours=1)
    await new_cluster.restore_into_new_cluster(
        file, [KEY], directory, "m2", None, force=True, now=again, rng=random.Random(2)
    )
    await members_of(directory)
