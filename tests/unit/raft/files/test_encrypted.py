"""Tests of log file encryption: files are unreadable without the key, and keys rotate while the master runs."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest
import trio
from trio.testing import MockClock

from orchestr8.errors import CorruptState
from orchestr8.pki.encryption_keys import FILE, EncryptionKeys
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.files.journal import Journal, recover, segment_name
from tests.simulation.raft.disk import SimDisk
from tests.support.raft.manual_masters import entry

SECRET = b"hunter2 hunter2 hunter2"


@pytest.fixture
def keys(tmp_path: Path) -> EncryptionKeys:
    made = EncryptionKeys(tmp_path, Random(1))
    made.ensure_generation(1)
    return made


async def test_file_can_be_read_at_any_offset(autojump_clock: MockClock, keys: EncryptionKeys) -> None:
    random, below = Random(7), SimDisk(Random(1))
    disk, content = EncryptedDisk(below, keys), b""
    await disk.replace("wal-1", [])
    while len(content) < 3_000:
        piece = random.randbytes(random.randrange(1, 90))
        await disk.append("wal-1", len(content), piece)
        content += piece
    assert content not in below.files["wal-1"]
    for _ in range(200):
        offset, size = random.randrange(len(content)), random.randrange(1, 500)
        assert await EncryptedDisk(below, keys).read("wal-1", offset, size) == content[offset : offset + size]


async def test_plaintext_files_of_an_older_version_are_read_and_encrypted(
    autojump_clock: MockClock, keys: EncryptionKeys
) -> None:
    below = SimDisk(Random(1))
    below.files = {"wal-1": b"journal " + SECRET, "snapshot-1": b"snapshot " + SECRET, "node-id": b"m1\n"}
    disk = EncryptedDisk(below, keys)
    await disk.append("wal-1", 8 + len(SECRET), b", more")
    assert sorted(await disk.outdated()) == ["snapshot-1", "wal-1"]
    assert await disk.reencrypt()
    assert not any(SECRET in content for content in below.files.values())
    assert await disk.read("wal-1") == b"journal " + SECRET + b", more"
    assert await disk.read("snapshot-1") == b"snapshot " + SECRET
    assert below.files["node-id"] == b"m1\n"


async def test_old_key_cannot_decrypt_after_a_rotation(
    autojump_clock: MockClock, keys: EncryptionKeys, tmp_path: Path
) -> None:
    below, old = SimDisk(Random(1)), (tmp_path / FILE).read_text()
    disk = EncryptedDisk(below, keys)
    await disk.replace("snapshot-1", [SECRET])
    keys.ensure_generation(2)
    assert await disk.read("snapshot-1") == SECRET  # still encrypted with the old key
    assert await disk.reencrypt()
    keys.remove_older()
    again = EncryptedDisk(below, EncryptionKeys(tmp_path, Random(2)))
    assert await again.read("snapshot-1") == SECRET
    (tmp_path / FILE).write_text(old)
    with pytest.raises(CorruptState, match=f"{FILE} lacks the key"):
        await EncryptedDisk(below, EncryptionKeys(tmp_path, Random(3))).read("snapshot-1")


async def test_old_key_is_needed_until_a_snapshot_in_progress_is_written(
    autojump_clock: MockClock, keys: EncryptionKeys
) -> None:
    disk = EncryptedDisk(SimDisk(Random(1), sync_seconds=(5.0, 5.0)), keys)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(disk.replace, "snapshot-1", [SECRET])
        await trio.testing.wait_all_tasks_blocked()
        keys.ensure_generation(2)
        assert not await disk.reencrypt()
    assert await disk.reencrypt()


async def test_file_removed_during_reencryption_stays_removed(autojump_clock: MockClock, keys: EncryptionKeys) -> None:
    for steps in range(12):
        below = SimDisk(Random(steps))
        disk = EncryptedDisk(below, keys)
        await disk.replace("wal-1", [SECRET])
        keys.ensure_generation(keys.generation + 1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disk.reencrypt)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            await disk.remove("wal-1")
        assert below.files == {}, f"after {steps} steps"


@pytest.mark.parametrize("lost_bytes", range(1, 60, 7))
async def test_journal_with_a_zeroed_tail_resumes_before_it(
    autojump_clock: MockClock, keys: EncryptionKeys, lost_bytes: int
) -> None:
    """Simulate a power cut, after which a file can have its new length but zeros in place of its last bytes."""
    below, journal = SimDisk(Random(1)), Journal()
    disk = EncryptedDisk(below, keys)
    name, head = journal.next_segment()
    await disk.replace(name, [head])
    journal.segment_created(len(head))
    safe = len(head)
    for index in (2, 3):
        journal.add(entry(f"map-{index}"), index, 1)
        block = journal.take_block()
        await disk.append(name, block.offset, block.data)
        journal.block_flushed()
        safe = block.offset
    below.files[name] = below.files[name][:-lost_bytes] + bytes(lost_bytes)
    recovered = recover([(segment_name(1), await EncryptedDisk(below, keys).read(name))])
    assert recovered.torn == (name, safe)
    assert recovered.journal.last_index == 2


async def test_rewriting_a_torn_tail_uses_a_new_key_stream(autojump_clock: MockClock, keys: EncryptionKeys) -> None:
    below = SimDisk(Random(1))
    disk = EncryptedDisk(below, keys)
    await disk.replace("wal-1", [b"good"])
    await disk.append("wal-1", 4, bytes(40))
    torn = below.files["wal-1"][-40:]
    await disk.truncate("wal-1", 4)
    await disk.append("wal-1", 4, bytes(40))
    assert await disk.read("wal-1") == b"good" + bytes(40)
    assert below.files["wal-1"][-40:] != torn
