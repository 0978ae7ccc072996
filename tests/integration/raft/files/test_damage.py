"""Tests of recovery from log files that are truncated, bit-flipped or zeroed at every byte.

A durable record is never lost silently, and the only error is a refusal to start. The last write may be lost, because a
power cut does the same to a write that it interrupts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from random import Random

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st

from orchestr8.errors import ConfigError, CorruptState
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.files.log import LogEntry
from orchestr8.raft.files.recovery import RecoveredMaster, create_next_segment, recover
from orchestr8.raft.membership.members import founding_members
from orchestr8.store.state import State
from tests.simulation.raft.disk import SimDisk
from tests.support.raft.manual_masters import entry

FOUNDERS = founding_members({"a": "a:1", "b": "b:1"})
SEGMENTS = ("wal-0000000000000001", "wal-0000000000000002")
LAST = 9  # index of the last entry; 8 was the last durable one when the last write started
SNAPSHOT_AT = 4

Damage = Callable[[bytes, int], bytes]


def torn(content: bytes, place: int) -> bytes:
    return content[:place]


def flipped(content: bytes, place: int) -> bytes:
    return content[:place] + bytes([content[place] ^ 0x10]) + content[place + 1 :]


def zeroed(content: bytes, place: int) -> bytes:
    return content[:place] + bytes(len(content) - place)


def hole(content: bytes, place: int) -> bytes:
    """Return the content with four bytes zeroed at ``place``."""
    return content[:place] + bytes(len(content[place : place + 4])) + content[place + 4 :]


KINDS = (torn, flipped, zeroed, hole)


async def _write() -> tuple[dict[str, bytes], int]:
    """Write a snapshot and two segments of several blocks. Return the files and the offset of the last block."""
    disk, journal, state = SimDisk(Random(0), (0.0, 0.0)), Journal(), State()
    await recover(disk, "a", FOUNDERS)
    disk.files.pop("wal-0000000000000001")
    await create_next_segment(disk, journal, "a")
    journal.setCurrentTerm(1, "a")
    for index in range(2, LAST + 1):
        command = entry(f"w{index}")
        journal.add(b"\0" + command, index, 1)
        if index <= SNAPSHOT_AT:
            state.apply(command)
        if index == 6:
            await create_next_segment(disk, journal, "a")
        block = journal.take_block()
        await disk.append(block.segment, block.offset, block.data)
        journal.block_flushed()
    head = snapshot.SnapshotHead(SNAPSHOT_AT, 1, FOUNDERS)
    await disk.replace(head.name, snapshot.encode(head, state.dump()))
    return disk.files, block.offset


@cache
def directory() -> tuple[dict[str, bytes], int]:
    return trio.run(_write)


def start(files: dict[str, bytes]) -> RecoveredMaster | None:
    """Recover from the files. Return None if recovery refuses with a reason; any other error fails the test."""
    disk = SimDisk(Random(0), (0.0, 0.0))
    disk.files = dict(files)
    try:
        return trio.run(recover, disk, "a", FOUNDERS)
    except (CorruptState, ConfigError) as error:
        assert len(error.message) > 20
        return None


def entries(recovered: RecoveredMaster) -> list[LogEntry]:
    return list(recovered.journal[1:])


@cache
def whole() -> tuple[LogEntry, ...]:
    recovered = start(directory()[0])
    assert (
        recovered is not None and recovered.journal.last_index == LAST and recovered.state.revision == SNAPSHOT_AT - 1
    )
    return tuple(entries(recovered))


def check_prefix(recovered: RecoveredMaster, at_least: int) -> None:
    here = entries(recovered)
    assert tuple(here) == whole()[: len(here)], "an entry was invented or changed"
    assert recovered.journal.last_index >= at_least, (
        f"entries after {recovered.journal.last_index} were safe and are gone"
    )
    assert recovered.state.revision == SNAPSHOT_AT - 1 and recovered.journal.term == 1


def places(name: str) -> Iterator[int]:
    return iter(range(len(directory()[0][name])))


@pytest.mark.parametrize("damage", (torn, zeroed, hole))
def test_damage_in_the_last_write_is_truncated(damage: Damage) -> None:
    files, begins = directory()
    content = files[SEGMENTS[1]]
    for place in range(begins, len(content)):
        recovered = start({**files, SEGMENTS[1]: damage(content, place)})
        assert recovered is not None, f"{damage.__name__} at {place}: a power cut must not keep a master from starting"
        check_prefix(recovered, LAST - 1)


def test_flipped_bit_in_the_last_write_is_truncated_or_rejected() -> None:
    files, begins = directory()
    content = files[SEGMENTS[1]]
    started = 0
    for place in range(begins, len(content)):
        recovered = start({**files, SEGMENTS[1]: flipped(content, place)})
        if recovered is not None:
            started += 1
            check_prefix(recovered, LAST - 1)
    assert started > 0.9 * (len(content) - begins), "only a length that points into the block tells of damage"


@pytest.mark.parametrize("damage", (flipped, hole))
def test_damage_before_the_last_write_is_rejected(damage: Damage) -> None:
    files, begins = directory()
    for name, end in ((SEGMENTS[0], len(files[SEGMENTS[0]])), (SEGMENTS[1], begins)):
        for place in range(end):
            damaged = damage(files[name], place)
            if damaged[:end] != files[name][:end]:
                assert start({**files, name: damaged}) is None, f"{damage.__name__} at {place} of {name}"


@pytest.mark.parametrize("damage", (torn, zeroed))
def test_truncated_older_segment_is_rejected(damage: Damage) -> None:
    files, _ = directory()
    for place in places(SEGMENTS[0]):
        damaged = damage(files[SEGMENTS[0]], place)
        if damaged != files[SEGMENTS[0]]:
            assert start({**files, SEGMENTS[0]: damaged}) is None, place


@pytest.mark.parametrize("damage", KINDS)
def test_damaged_snapshot_is_rejected(damage: Damage) -> None:
    files, _ = directory()
    name = snapshot.newest(list(files))
    assert name is not None
    for place in places(name):
        damaged = damage(files[name], place)
        if damaged != files[name]:
            assert start({**files, name: damaged}) is None, f"{damage.__name__} at {place}"


@pytest.mark.parametrize("damage", KINDS)
@pytest.mark.parametrize("name", ["node-id", "founding"])
def test_damaged_identity_file_is_rejected_or_harmless(name: str, damage: Damage) -> None:
    files, _ = directory()
    for place in places(name):
        recovered = start({**files, name: damage(files[name], place)})
        if recovered is not None:
            check_prefix(recovered, LAST)


def test_unfinished_file_of_any_length_is_ignored() -> None:
    files, _ = directory()
    name = snapshot.newest(list(files))
    assert name is not None
    for end in range(0, len(files[name]), 7):
        recovered = start({**files, f"{name[:-1]}9.new": files[name][:end], "incoming.new": files[name][:end]})
        assert recovered is not None
        check_prefix(recovered, LAST)


_EDITS = st.lists(
    st.tuples(
        st.sampled_from(sorted([*SEGMENTS, f"snapshot-{SNAPSHOT_AT:020d}", "node-id", "founding"])),
        st.sampled_from(["torn", "flipped", "zeroed", "hole", "gone", "longer", "again"]),
        st.floats(0.0, 1.0, exclude_max=True),
    ),
    min_size=1,
    max_size=4,
)


@settings(max_examples=400, deadline=None)
@given(_EDITS)
@example([(SEGMENTS[0], "gone", 0.0), (SEGMENTS[1], "torn", 0.5)])
@example([(SEGMENTS[0], "gone", 0.0), (SEGMENTS[1], "gone", 0.0), (f"snapshot-{SNAPSHOT_AT:020d}", "gone", 0.0)])
def test_random_damage_never_invents_an_entry_or_crashes(edits: list[tuple[str, str, float]]) -> None:
    files = dict(directory()[0])
    for name, what, where in edits:
        content = files.get(name, b"")
        place = int(where * len(content))
        match what:
            case "gone":
                files.pop(name, None)
            case "longer":
                files[name] = content + content[place:]
            case "again":
                files[name] = content[:place] + content
            case _ if content:
                files[name] = {each.__name__: each for each in KINDS}[what](content, place)
    recovered = start(files)
    if recovered is not None and not recovered.is_blank:
        here = entries(recovered)
        assert tuple(here) == whole()[: len(here)]
