"""Tests of recovering a stopped master's files: recovery either restores everything or fails with a reason."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from random import Random

import pytest
import trio

from orchestr8.errors import ConfigError, CorruptState
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.raft.files import disk as disks
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import DirectoryDisk, SyncFailed
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.files.recovery import create_next_segment, recover
from orchestr8.raft.membership.members import founding_members
from orchestr8.store.state import State
from tests.simulation.raft.disk import SimDisk
from tests.support.raft.manual_masters import entry

FOUNDERS = founding_members({"a": "a:1"})


async def disk_with(entries: int, snapshot_at: int | None = None) -> SimDisk:
    disk = SimDisk(Random(0))
    journal, state = Journal(), State()
    await create_next_segment(disk, journal, "a")
    for index in range(2, entries + 2):
        command = entry(f"w{index}")
        journal.add(b"\0" + command, index, 1)
        if snapshot_at is None or index <= snapshot_at:
            state.apply(command)
    block = journal.take_block()
    await disk.append(block.segment, block.offset, block.data)
    if snapshot_at is not None:
        head = snapshot.SnapshotHead(snapshot_at, 1, FOUNDERS)
        await disk.replace(head.name, snapshot.encode(head, state.dump()))
    return disk


async def test_first_start_binds_the_directory_to_the_master(autojump_clock: trio.testing.MockClock) -> None:
    disk = SimDisk(Random(0))
    recovered = await recover(disk, "a", FOUNDERS)
    assert recovered.journal.is_pristine and disk.files["node-id"] == b"a\n"
    with pytest.raises(ConfigError, match="belongs to master 'a'"):
        await recover(disk, "b", FOUNDERS)


async def test_interrupted_first_start_is_repeated(autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(0)
    del disk.files["node-id"]
    await recover(disk, "a", FOUNDERS)


async def test_snapshot_and_later_entries_are_recovered(autojump_clock: trio.testing.MockClock) -> None:
    recovered = await recover(await disk_with(10, snapshot_at=6), "a", FOUNDERS)
    assert (recovered.applied_index, recovered.state.revision, recovered.journal.last_index) == (6, 5, 11)


async def test_row_4_snapshot_newer_than_the_journal_restarts_the_journal(
    autojump_clock: trio.testing.MockClock,
) -> None:
    disk = await disk_with(3, snapshot_at=None)
    newer = await disk_with(20, snapshot_at=15)
    name = snapshot.newest(list(newer.files))
    assert name is not None
    disk.files[name] = newer.files[name]
    recovered = await recover(disk, "a", FOUNDERS)
    assert (recovered.journal.base_index, recovered.journal.last_index, recovered.applied_index) == (15, 15, 15)


@pytest.mark.parametrize("place", [3, 20, 40, -20, -3])
async def test_row_9_damaged_snapshot_is_rejected(place: int, autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(10, snapshot_at=6)
    name = snapshot.newest(list(disk.files))
    assert name is not None
    damaged = bytearray(disk.files[name])
    damaged[place] ^= 1
    disk.files[name] = bytes(damaged)
    with pytest.raises(CorruptState, match="snapshot"):
        await recover(disk, "a", FOUNDERS)


async def test_truncated_snapshot_is_rejected_at_every_length(autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(10, snapshot_at=6)
    name = snapshot.newest(list(disk.files))
    assert name is not None
    whole = disk.files[name]
    for end in range(0, len(whole), 11):
        with pytest.raises(CorruptState):
            _, chunks = snapshot.decode(name, whole[:end])
            State.load(chunks)


@pytest.mark.parametrize("lost", ["wal-", "snapshot-"])
async def test_read_error_counts_as_corruption(
    lost: str, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = await disk_with(10, snapshot_at=6)
    read = disk.read

    async def broken(name: str, offset: int = 0, size: int | None = None) -> bytes:
        if name.startswith(lost):
            raise OSError(errno.EIO, "Input/output error")
        return await read(name, offset, size)

    monkeypatch.setattr(disk, "read", broken)
    with pytest.raises(CorruptState, match="Input/output error"):
        await recover(disk, "a", FOUNDERS)


async def test_an_unfinished_snapshot_is_removed(autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(10, snapshot_at=6)
    disk.files["snapshot-99999999999999999999.new"] = b"half"
    disk.files["incoming.new"] = b"half"
    recovered = await recover(disk, "a", FOUNDERS)
    assert recovered.applied_index == 6
    assert not [name for name in disk.files if name.endswith(".new")]


@pytest.mark.parametrize("gone", ["wal-0000000000000001", "node-id"])
async def test_missing_file_is_rejected(gone: str, autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(10, snapshot_at=6)
    del disk.files[gone]
    with pytest.raises(CorruptState, match="missing"):
        await recover(disk, "a", FOUNDERS)


async def test_missing_snapshot_is_rejected_when_the_journal_needs_it(autojump_clock: trio.testing.MockClock) -> None:
    disk = await disk_with(0)
    journal = Journal()
    journal.restart_at(50, 3)
    block_name, data = journal.next_segment()
    journal.segment_created(len(data))
    block = journal.take_block()
    disk.files[block_name] = data + block.data
    with pytest.raises(CorruptState, match="starts at index 50"):
        await recover(disk, "a", FOUNDERS)


# -- the real disk -------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("encrypted", [False, True])
async def test_the_real_disk_keeps_what_was_appended_replaced_and_renamed(tmp_path: Path, encrypted: bool) -> None:
    keys = EncryptionKeys(tmp_path, Random(1))
    keys.ensure_generation(1)
    async with DirectoryDisk(tmp_path / "raft") as directory:
        disk = EncryptedDisk(directory, keys) if encrypted else directory
        await disk.replace("wal-1", [b"head", b"er"])
        await disk.append("wal-1", 6, b"block")
        await disk.append("wal-1", 6, b"block, longer")
        await disk.write("incoming.new", 0, b"piece")
        await disk.write("incoming.new", 5, b" two")
        await disk.rename("incoming.new", "snapshot-1")
        await disk.truncate("wal-1", 8)
        assert await disk.names() == ["snapshot-1", "wal-1"]
        assert await disk.read("wal-1") == b"headerbl"
        assert await disk.read("snapshot-1", 2, 3) == b"ece"
        await disk.remove("snapshot-1")
        await disk.remove("snapshot-1")
    assert (tmp_path / "raft").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "raft" / "wal-1").stat().st_mode & 0o777 == 0o600


async def test_real_disk_raises_os_errors(tmp_path: Path) -> None:
    async with DirectoryDisk(tmp_path) as disk:
        with pytest.raises(FileNotFoundError):
            await disk.read("wal-1")


async def test_failed_fsync_raises_sync_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(_descriptor: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    async with DirectoryDisk(tmp_path) as disk:
        monkeypatch.setattr(disks.os, "fdatasync", fails)
        with pytest.raises(SyncFailed, match="can no longer be trusted"):
            await disk.append("wal-1", 0, b"x")
