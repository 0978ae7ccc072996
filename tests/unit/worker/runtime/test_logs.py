"""Tests of reading and rotating conmon's log files."""

from __future__ import annotations

import datetime as dt
import itertools
import os
import threading
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.worker.runtime import logs
from orchestr8.worker.runtime.base import LogOptions
from orchestr8.worker.runtime.logs import Formatter, read_log, rotate_log, rotate_logs

STAMP = b"2026-01-02T03:04:05.123456789+00:00"
TEXTS = st.lists(
    st.tuples(
        st.sampled_from([b"stdout", b"stderr"]),
        st.sampled_from([b"F", b"P"]),
        st.binary(max_size=20).map(lambda text: text.replace(b"\n", b"")),
    ),
    max_size=20,
)


def entry(stream: bytes, mark: bytes, text: bytes, stamp: bytes = STAMP) -> bytes:
    return b" ".join((stamp, stream, mark, text)) + b"\n"


@given(TEXTS, st.lists(st.integers(0, 400), max_size=6))
def test_output_does_not_depend_on_chunk_boundaries(lines: list[tuple[bytes, bytes, bytes]], cuts: list[int]) -> None:
    data = b"".join(entry(*line) for line in lines)
    edges = [0, *sorted(cut for cut in cuts if cut < len(data)), len(data)]
    formatter = Formatter(LogOptions())
    pieces = [formatter.feed(data[start:end]) for start, end in itertools.pairwise(edges)]
    assert b"".join(pieces) == b"".join(text + (b"\n" if mark == b"F" else b"") for _, mark, text in lines)


def test_partial_lines_get_a_single_timestamp() -> None:
    formatter = Formatter(LogOptions(timestamps=True))
    data = entry(b"stdout", b"P", b"one ") + entry(b"stdout", b"F", b"two") + entry(b"stdout", b"F", b"three")
    assert formatter.feed(data) == STAMP + b" one two\n" + STAMP + b" three\n"


def test_lines_before_since_are_left_out() -> None:
    since = dt.datetime(2026, 1, 2, 3, 4, 6, tzinfo=dt.UTC)
    late = b"2026-01-02T05:04:07+02:00"
    data = entry(b"stdout", b"F", b"early") + entry(b"stdout", b"F", b"late", late)
    assert Formatter(LogOptions(since=since)).feed(data) == b"late\n"


def test_malformed_entries_are_skipped() -> None:
    assert Formatter(LogOptions()).feed(b"garbage\n\n" + entry(b"stdout", b"F", b"good")) == b"good\n"


async def never() -> None:
    await trio.sleep_forever()


async def collect(path: Path, options: LogOptions) -> bytes:
    return b"".join([piece async for piece in read_log(str(path), options, never)])


@pytest.mark.parametrize("wanted", [0, 1, 2, 3, 4, 1000, 4999, 5000, 5001, 9000])
async def test_tail_returns_the_last_lines_of_a_long_file(wanted: int, tmp_path: Path) -> None:
    lines = [b"line %d " % number + b"x" * (number % 50) for number in range(5000)]
    log = tmp_path / "ctr.log"
    log.write_bytes(b"".join(entry(b"stdout", b"P", b"a ") + entry(b"stdout", b"F", line) for line in lines))
    expected = [b"a " + line + b"\n" for line in lines[max(0, len(lines) - wanted) :]] if wanted else []
    # A line in several parts counts as one and begins with its first part.
    assert await collect(log, LogOptions(tail_lines=wanted)) == b"".join(expected)


async def test_follow_continues_in_the_new_file_after_the_size_limit(tmp_path: Path) -> None:
    log, ended = tmp_path / "ctr.log", trio.Event()
    log.write_bytes(entry(b"stdout", b"F", b"old"))
    received = b""
    with trio.fail_after(10):
        async for piece in read_log(str(log), LogOptions(follow=True), ended.wait):
            received += piece
            if received == b"old\n":
                fresh = tmp_path / "ctr.log.tmp"
                fresh.write_bytes(entry(b"stdout", b"F", b"new"))
                os.replace(fresh, log)
            elif received == b"old\nnew\n":
                ended.set()
    assert received == b"old\nnew\n"


async def test_missing_file_reads_as_empty(tmp_path: Path) -> None:
    assert await collect(tmp_path / "none.log", LogOptions()) == b""


def put(directory: Path, number: int, at: float | None = None) -> bytes:
    """Replace the log with a new file of one line, as conmon does.

    ``at`` is the modification time, which by default increases with ``number``.
    """
    fresh = directory / "ctr.log.tmp"
    fresh.write_bytes(entry(b"stdout", b"F", b"line %d" % number))
    os.utime(fresh, (number, number) if at is None else (at, at))
    fresh.replace(directory / "ctr.log")
    return b"line %d\n" % number


def numbers(*wanted: int) -> bytes:
    return b"".join(b"line %d\n" % number for number in wanted)


async def test_rotated_files_are_read_in_order_and_the_oldest_are_deleted(tmp_path: Path) -> None:
    log = tmp_path / "ctr.log"
    for number in range(8):
        put(tmp_path, number)
        assert rotate_log(log, 4) is (number > 0)
        assert not rotate_log(log, 4), "nothing has changed since"
    assert await collect(log, LogOptions()) == numbers(4, 5, 6, 7)
    assert {file.name for file in tmp_path.iterdir()} == {
        "ctr.log",
        "ctr.log.held",
        "ctr.log.1",
        "ctr.log.2",
        "ctr.log.3",
    }
    assert (tmp_path / "ctr.log.held").samefile(log), "what is held takes no room of its own"


async def test_replaced_file_is_read_before_it_is_rotated(tmp_path: Path) -> None:
    for number in range(3):
        put(tmp_path, number)
        rotate_log(tmp_path / "ctr.log", 10)
    put(tmp_path, 3)
    assert await collect(tmp_path / "ctr.log", LogOptions()) == numbers(0, 1, 2, 3)


@pytest.mark.parametrize("wanted", [0, 1, 2, 3, 5, 9])
async def test_tail_reaches_into_rotated_files(tmp_path: Path, wanted: int) -> None:
    for number in range(5):
        put(tmp_path, number)
        rotate_log(tmp_path / "ctr.log", 10)
    last = range(max(5 - wanted, 0), 5) if wanted else ()
    assert await collect(tmp_path / "ctr.log", LogOptions(tail_lines=wanted)) == numbers(*last)


async def test_files_older_than_since_are_not_opened(tmp_path: Path) -> None:
    for number in range(3):
        put(tmp_path, number, at=2_000_000_000)
        rotate_log(tmp_path / "ctr.log", 10)
    (tmp_path / "ctr.log.2").write_bytes(b"never read")
    os.utime(tmp_path / "ctr.log.2", (0, 0))
    since = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    assert await collect(tmp_path / "ctr.log", LogOptions(since=since)) == numbers(1, 2)


@pytest.mark.parametrize("looks", [1, 2, 3])
async def test_follower_misses_nothing_across_rotations(tmp_path: Path, looks: int) -> None:
    """conmon fills ``looks`` files between two reads of the follower, and each file is rotated in time."""
    log, ended = tmp_path / "ctr.log", trio.Event()
    put(tmp_path, 0)
    rotate_log(log, 10)
    received, number = b"", 0
    with trio.fail_after(10):
        async for piece in read_log(str(log), LogOptions(follow=True), ended.wait):
            received += piece
            if received == numbers(*range(number + 1)):
                if number >= 6:
                    ended.set()
                    continue
                for _ in range(looks):
                    number += 1
                    put(tmp_path, number)
                    rotate_log(log, 10)
    assert received == numbers(*range(number + 1))


async def test_follower_repeats_nothing_if_its_file_was_never_rotated(tmp_path: Path) -> None:
    """conmon replaces the follower's file before the worker has linked it."""
    log, ended = tmp_path / "ctr.log", trio.Event()
    put(tmp_path, 0, at=1)
    rotate_log(log, 10)
    put(tmp_path, 1, at=2)
    rotate_log(log, 10)
    put(tmp_path, 2, at=3)
    received = b""
    with trio.fail_after(10):
        async for piece in read_log(str(log), LogOptions(follow=True), ended.wait):
            received += piece
            if received == numbers(0, 1, 2):
                put(tmp_path, 3, at=4)  # replaces a file without a second link
            elif received == numbers(0, 1, 2, 3):
                ended.set()
    assert received == numbers(0, 1, 2, 3)


async def test_follower_resumes_at_the_oldest_file_if_its_own_was_deleted(tmp_path: Path) -> None:
    log, ended = tmp_path / "ctr.log", trio.Event()
    put(tmp_path, 0)
    rotate_log(log, 3)
    received = b""
    with trio.fail_after(10):
        async for piece in read_log(str(log), LogOptions(follow=True), ended.wait):
            received += piece
            if received == numbers(0):
                for number in range(1, 9):
                    put(tmp_path, number)
                    rotate_log(log, 3)
            elif received.endswith(numbers(8)):
                ended.set()
    assert received == numbers(0, 6, 7, 8)


async def test_read_without_follow_ignores_later_output(tmp_path: Path) -> None:
    log = tmp_path / "ctr.log"
    put(tmp_path, 0)
    received = b""
    async for piece in read_log(str(log), LogOptions(), never):
        received += piece
        with log.open("ab") as file:
            file.write(entry(b"stdout", b"F", b"more"))
        put(tmp_path, 1)
    assert received == numbers(0)


async def test_only_logs_that_conmon_replaced_are_rotated(tmp_path: Path) -> None:
    full, quiet, missing = (tmp_path / name for name in ("full", "quiet", "missing"))
    paths = [str(full), str(quiet), str(missing)]
    full.write_text("old")
    quiet.write_text("stays")
    assert await rotate_logs(paths, 3) == 0
    full.unlink()
    full.write_text("new")
    assert [await rotate_logs(paths, 3), await rotate_logs(paths, 3)] == [1, 0]
    files = {file.name: file.read_text() for file in tmp_path.iterdir()}
    assert files == {"full": "new", "full.held": "new", "full.1": "old", "quiet": "stays", "quiet.held": "stays"}


def rotate_after_next_listing(monkeypatch: pytest.MonkeyPatch, log: Path) -> threading.Thread:
    """Rotate the log in another thread once a reader has listed its files, and stall that reader."""
    rotation, list_files = threading.Thread(target=rotate_log, args=(log, 10)), logs.log_file_chain

    def stalling(path: Path) -> list[Path]:
        files = list_files(path)
        if rotation.ident is None:
            rotation.start()
            rotation.join(0.1)
        return files

    monkeypatch.setattr(logs, "log_file_chain", stalling)
    return rotation


async def test_rotation_while_a_log_is_opened_loses_and_repeats_nothing(tmp_path: Path, monkeypatch) -> None:
    log = tmp_path / "ctr.log"
    for number in range(2):
        put(tmp_path, number)
        rotate_log(log, 10)
    put(tmp_path, 2)
    rotation = rotate_after_next_listing(monkeypatch, log)
    assert await collect(log, LogOptions()) == numbers(0, 1, 2)
    rotation.join()


async def test_rotation_while_a_follower_switches_files_repeats_nothing(tmp_path: Path, monkeypatch) -> None:
    log, received = tmp_path / "ctr.log", b""
    put(tmp_path, 0)
    rotate_log(log, 10)
    async for piece in read_log(str(log), LogOptions(follow=True, poll_seconds=60), trio.lowlevel.checkpoint):
        received += piece
        if received == numbers(0):
            put(tmp_path, 1)
            rotate_log(log, 10)
            put(tmp_path, 2)
            rotation = rotate_after_next_listing(monkeypatch, log)
    rotation.join()
    assert received == numbers(0, 1, 2)
