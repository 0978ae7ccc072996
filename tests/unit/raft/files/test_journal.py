"""Tests of recovering a journal from its blocks after clean, torn and corrupt writes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.errors import CorruptState
from orchestr8.raft.files import blocks
from orchestr8.raft.files import journal as journals
from orchestr8.raft.files.journal import Journal


class Files:
    """A journal and its in-memory files, written as the driver writes them."""

    def __init__(self) -> None:
        self.journal = Journal()
        self.files: dict[str, bytes] = {}
        self.next_segment()

    def next_segment(self) -> None:
        name, data = self.journal.next_segment()
        self.files[name] = data
        self.journal.segment_created(len(data))

    def flush(self) -> int:
        """Write the next block, and return its offset in the file."""
        block = self.journal.take_block()
        before = len(self.files[block.segment])
        assert before == block.offset
        self.files[block.segment] += block.data
        self.journal.block_flushed()
        return before

    def recover(self) -> journals.RecoveredJournal:
        return journals.recover(sorted(self.files.items()))

    def drop_obsolete(self) -> None:
        for name in self.journal.take_obsolete_segments():
            del self.files[name]


def written(*blocks: int) -> Files:
    """Write one block per argument, with that many entries."""
    files = Files()
    index = 2
    for count in blocks:
        for _ in range(count):
            files.journal.add(b"\0command %d" % index, index, 1)
            index += 1
        files.flush()
    return files


def content(journal: Journal) -> object:
    return journal[:], journal.term, journal.vote


_steps = st.lists(
    st.one_of(
        st.tuples(st.just("add"), st.binary(max_size=40).map(lambda rest: b"\0" + rest)),
        st.tuples(st.just("cut"), st.integers(1, 6)),
        st.tuples(st.just("vote"), st.sampled_from(["a", "b", None])),
        st.just(("flush",)),
        st.just(("segment",)),
        st.just(("snapshot",)),
    ),
    max_size=60,
)


@given(_steps)
def test_journal_round_trips_after_any_operations(steps: list[tuple[object, ...]]) -> None:
    files = Files()
    journal = files.journal
    snapshot: tuple[int, int] | None = None
    for step in steps:
        match step:
            case "add", bytes(command):
                journal.add(command, journal.last_index + 1, journal.term)
            case "cut", int(count):
                # never truncate committed entries
                first = max(journal.last_index - count + 1, (snapshot or (1,))[0] + 1)
                if first <= journal.last_index:
                    journal.deleteEntriesFrom(first - journal.base_index)
            case "vote", vote:
                journal.setCurrentTerm(journal.term + 1, vote)  # type: ignore[arg-type]
            case ("flush",):
                files.flush()
            case ("segment",):
                files.next_segment()
            case ("snapshot",):
                snapshot = (journal.last_index, journal[-1][2])
                journal.compact(journal.compaction_index(snapshot[0], 2, 10**6))
                files.drop_obsolete()
    files.flush()
    recovery = files.recover()
    assert recovery.torn is None
    recovered = recovery.journal
    if snapshot is not None:
        recovered.restart_at(*snapshot)
    assert recovered.base_is_known
    low = max(journal.base_index, recovered.base_index)
    after = [entry for entry in journal[1:] if entry[1] > low]
    assert [entry for entry in recovered[1:] if entry[1] > low] == after
    assert (recovered.last_index, recovered.term, recovered.vote) == (journal.last_index, journal.term, journal.vote)
    assert recovered.durable_index == recovered.last_index


def test_torn_write_is_truncated_and_durable_entries_are_kept() -> None:
    whole = written(3, 2)
    safe = content(whole.recover().journal)
    whole.journal.add(b"\0torn", 7, 1)
    start = whole.flush()
    (name, data) = next(iter(whole.files.items()))
    for end in range(start, len(data)):
        recovered = journals.recover([(name, data[:end])])
        assert content(recovered.journal) == safe
        assert recovered.torn == (None if end == start else (name, start))
        assert recovered.journal.offset == start


@pytest.mark.parametrize("fill", [b"\0", b"\xff"])
def test_row_6_zeroed_or_bit_flipped_last_block_is_truncated(fill: bytes) -> None:
    files = written(3, 2)
    name, data = next(iter(files.files.items()))
    safe = len(data)
    tail = fill * 200
    assert journals.recover([(name, data + tail)]).torn == (name, safe)
    start = len(written(3).files[name])
    flipped = data[: start + 30] + bytes([data[start + 30] ^ 1]) + data[start + 31 :]
    assert journals.recover([(name, flipped)]).torn == (name, start)


def test_row_6_damage_before_the_last_block_is_an_error() -> None:
    files = written(3, 2, 2)
    name, data = next(iter(files.files.items()))
    last_block = len(written(3, 2).files[name])
    for place in range(0, last_block, 7):
        damaged = data[:place] + bytes([data[place] ^ 0x40]) + data[place + 1 :]
        with pytest.raises(CorruptState, match=r"damaged|empty"):
            journals.recover([(name, damaged)])


def test_damage_at_the_end_of_an_older_segment_is_an_error() -> None:
    files = written(3)
    files.next_segment()
    (first, one), (second, two) = sorted(files.files.items())
    with pytest.raises(CorruptState, match=first):
        journals.recover([(first, one[:-1]), (second, two)])


def test_missing_segment_is_detected() -> None:
    files = written(3)
    files.next_segment()
    files.journal.add(b"\0x", 5, 1)
    files.flush()
    files.next_segment()
    names = sorted(files.files)
    del files.files[names[1]]
    with pytest.raises(CorruptState, match="does not continue"):
        files.recover()


def test_user_data_that_looks_like_a_block_is_not_parsed_as_one() -> None:
    files = written(2)
    block = files.files[journals.segment_name(1)][-60:]
    files.journal.add(b"\0" + block * 3, 4, 1)
    files.flush()
    start = len(written(2).files[journals.segment_name(1)])
    name, data = next(iter(files.files.items()))
    assert journals.recover([(name, data[:-1])]).torn == (name, start)


def test_row_7_empty_or_foreign_file_is_rejected() -> None:
    for data in (b"", b"PYSYNCOBJ" + b"\0" * 100):
        with pytest.raises(CorruptState):
            journals.recover([(journals.segment_name(1), data)])


def test_row_8_truncation_appends_a_record_and_rewrites_nothing() -> None:
    files = written(5)
    before = dict(files.files)
    files.journal.deleteEntriesFrom(3)
    files.journal.add(b"\0other", 4, 2)
    files.flush()
    assert all(files.files[name].startswith(data) for name, data in before.items())
    assert [entry[0] for entry in files.recover().journal[1:]] == [b"\0command 2", b"\0command 3", b"\0other"]


def test_row_23_offsets_have_eight_bytes() -> None:
    files = Files()
    files.journal.offset = 2**40
    files.journal.add(b"\0x", 2, 1)
    block = files.journal.take_block()
    assert int.from_bytes(block.data[4:12], "little") == 2**40 == block.offset


def test_failed_block_is_retried_with_newer_entries() -> None:
    files = Files()
    files.journal.add(b"\0one", 2, 1)
    first = files.journal.take_block()
    files.journal.add(b"\0two", 3, 1)
    again = files.journal.take_block()
    assert again.offset == first.offset and len(again.data) > len(first.data)
    files.flush()
    assert [entry[0] for entry in files.recover().journal[1:]] == [b"\0one", b"\0two"]


def test_durable_index_excludes_unflushed_replacement_entries() -> None:
    files = written(5)
    journal = files.journal
    journal.add(b"\0six", 7, 1)
    journal.take_block()
    journal.deleteEntriesFrom(3)
    journal.add(b"\0new", 4, 2)
    journal.block_flushed()
    assert journal.durable_index == 3
    journal.take_block()
    journal.block_flushed()
    assert journal.durable_index == 4


@pytest.mark.parametrize("size", [5, 90, 150, 300, 700])
def test_last_block_with_a_corrupt_length_is_truncated(size: int) -> None:
    """A shorter length leaves part of the payload after the block's end, which must not look like a later write."""
    first = blocks.block(0, b"first")
    content = first + blocks.block(len(first), (bytes(range(1, 252)) * 3)[:size])
    for place in range(len(first) + 12, len(first) + 16):
        for bit in range(8):
            harmed = bytearray(content)
            harmed[place] ^= 1 << bit
            assert blocks.read("wal-1", bytes(harmed)) == ([b"first"], len(first))
