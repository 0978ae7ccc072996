"""Read and rotate the log files that conmon writes (format ``k8s-file``), without asking Podman.

A line is ``TIME STREAM F|P TEXT``. ``P`` marks a piece whose line continues in the next entry of the same stream. A log
consists of the file that conmon writes and of those that were put aside. A reader takes them in order, and a follower
moves to the next file when conmon does.

When the file reaches its size limit, conmon starts a new one and renames it over the old one. So a container that
writes a lot never fills the disk, even when nobody looks. A second link, ``.held``, keeps the file that conmon has
replaced. ``rotate_log`` notices that the two differ, puts the held file aside (``.1`` is the newest) and links the new
one. Log lines are lost only if a container fills several files between two looks.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from pathlib import Path

import trio

from orchestr8.worker.runtime.base import LogOptions
from orchestr8.worker.runtime.translate import parse_time


async def rotate_logs(logs: Iterable[str], files: int) -> int:
    """Rotate these logs, and return how many were full.

    Whether one has to be is looked up here: the kernel has open files in memory, and a thread would cost more.
    """
    await trio.lowlevel.checkpoint_if_cancelled()
    due = [log for log in map(Path, logs) if inode(log) != inode(_held(log))]
    return await trio.to_thread.run_sync(lambda: sum(rotate_log(log, files) for log in due)) if due else 0


def rotate_log(log: Path, files: int) -> bool:
    """Put the replaced file aside, and return whether there was one.

    ``files`` are kept in all, including the one that conmon writes.
    """
    held = _held(log)
    current_inode, held_inode = inode(log), inode(held)
    if current_inode is None or current_inode == held_inode:
        return False
    if held_inode is not None:
        for number in range(files - 1, 0, -1):
            with contextlib.suppress(FileNotFoundError):
                if number == files - 1:
                    _aside(log, number).unlink()
                else:
                    _aside(log, number).rename(_aside(log, number + 1))
        held.rename(_aside(log, 1))
    with contextlib.suppress(
        FileNotFoundError, FileExistsError
    ):  # conmon is just replacing the file: the next call links it
        os.link(log, held)
    return held_inode is not None


def log_file_chain(log: Path) -> list[Path]:
    """Return the files that exist, the oldest first."""
    aside = sorted(log.parent.glob(f"{log.name}.[0-9]*"), key=lambda file: -int(file.name.rpartition(".")[2]))
    held = [_held(log)] if inode(_held(log)) not in (None, inode(log)) else []
    return [*aside, *held, log]


def written_at(file: Path) -> int:
    """Return the time of the last write in nanoseconds, or 0 when the file does not exist."""
    try:
        return file.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _held(log: Path) -> Path:
    return log.with_name(f"{log.name}.held")


def _aside(log: Path, number: int) -> Path:
    return log.with_name(f"{log.name}.{number}")


def inode(file: Path) -> int | None:
    try:
        return file.stat().st_ino
    except FileNotFoundError:
        return None


# -- reading --------------------------------------------------------------------------------------------

_READ_BYTES = 64 * 1024
_FOLLOW_POLL_SECONDS = 0.03  # shorter, because a person watches the output
_ENTRY_BYTES_MAX = 64 * 1024  # conmon cuts lines at 8 KiB; anything longer is not one of its entries


async def read_log(
    path: str, options: LogOptions, wait_ended: Callable[[], Awaitable[None]]
) -> AsyncGenerator[bytes, None]:
    """Yield pieces of whole entries.

    ``wait_ended`` returns once nothing more will be written, and is used when following.
    """
    formatter = Formatter(options)
    ended, marks_end = not options.follow, options.marks_end
    tail = _Tail(Path(path), follow=options.follow, since=options.since)
    await trio.to_thread.run_sync(tail.open, options.tail_lines, options.tail_bytes)
    try:
        while True:
            data = await trio.to_thread.run_sync(tail.read)
            if data:
                if piece := formatter.feed(data):
                    yield piece
                if formatter.full:
                    return
            elif ended:
                return
            elif marks_end:
                marks_end = False
                yield b""
            else:
                with trio.move_on_after(options.poll_seconds):
                    await wait_ended()
                    ended = True
    finally:
        tail.close()


@contextlib.asynccontextmanager
async def follow_output(
    path: str, wait_ended: Callable[[], Awaitable[None]]
) -> AsyncIterator[AsyncGenerator[tuple[str, bytes], None]]:
    """Yield what is written from now on, as (``stdout`` or ``stderr``, data), until ``wait_ended`` returns."""
    tail = _Tail(Path(path), follow=True, since=None)
    await trio.to_thread.run_sync(tail.open, 0)
    try:
        async with contextlib.aclosing(_labelled(tail, wait_ended)) as pieces:
            yield pieces
    finally:
        tail.close()


async def _labelled(tail: _Tail, wait_ended: Callable[[], Awaitable[None]]) -> AsyncGenerator[tuple[str, bytes], None]:
    rest, ended = b"", False
    while True:
        data = await trio.to_thread.run_sync(tail.read)
        if data:
            *entries, rest = (rest + data).split(b"\n")
            rest = rest if len(rest) <= _ENTRY_BYTES_MAX else b""
            for entry in entries:
                parts = entry.split(b" ", 3)
                if len(parts) >= 3 and parts[2] in (b"F", b"P"):
                    text = parts[3] if len(parts) == 4 else b""
                    yield parts[1].decode(errors="replace"), text + (b"" if parts[2] == b"P" else b"\n")
        elif ended:
            return
        else:
            with trio.move_on_after(_FOLLOW_POLL_SECONDS):
                await wait_ended()
                ended = True


class Formatter:
    """Turn entries of conmon into lines for the reader. Filter them by time and count them against ``limit_bytes``."""

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._rest = b""
        self._left = options.limit_bytes
        self._continues: dict[bytes, bool] = {}

    @property
    def full(self) -> bool:
        return self._left == 0

    def feed(self, data: bytes) -> bytes:
        *entries, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > _ENTRY_BYTES_MAX:
            self._rest = b""
        out = b"".join(self._entry(entry) for entry in entries)
        if self._left is not None:
            out = out[: self._left]
            self._left -= len(out)
        return out

    def _entry(self, entry: bytes) -> bytes:
        parts = entry.split(b" ", 3)
        if len(parts) < 3 or parts[2] not in (b"F", b"P"):
            return b""
        stamp, stream, mark = parts[:3]
        text = parts[3] if len(parts) == 4 else b""
        starts_line = not self._continues.get(stream, False)
        self._continues[stream] = mark == b"P"
        if self._options.since is not None and _before(stamp, self._options.since):
            return b""
        prefix = stamp + b" " if self._options.timestamps and starts_line else b""
        return prefix + text + (b"" if mark == b"P" else b"\n")


def _before(stamp: bytes, since: dt.datetime) -> bool:
    try:
        moment = parse_time(stamp.decode())
    except ValueError:
        return False
    return moment is not None and moment < since


class _Tail:
    """Hold the open files of one log. All methods but ``close`` may block and must run in a thread.

    The files that exist at the start are held open, so that a rotation takes nothing away.
    """

    def __init__(self, path: Path, *, follow: bool, since: dt.datetime | None) -> None:
        self._path = path
        self._follow = follow
        self._since_seconds = since.timestamp() if since is not None else 0.0
        self._open: list[int] = []  # the oldest file first, which is the one being read
        self._end = -1  # the size of the last file when it was opened, unless following

    def open(self, tail_lines: int | None, tail_bytes: int | None = None) -> None:
        self._take(log_file_chain(self._path))
        while len(self._open) > 1 and os.fstat(self._open[0]).st_mtime < self._since_seconds:
            os.close(self._open.pop(0))
        if not self._follow and self._open:
            self._end = os.fstat(self._open[-1]).st_size
        if tail_lines is not None:
            self._seek(tail_lines, _tail_offset)
        elif tail_bytes is not None:
            self._seek(tail_bytes, _tail_bytes_offset)

    def read(self) -> bytes:
        if not self._open:  # conmon creates the log at the first start
            self.open(None)
        while self._open:
            data = self._read_one()
            if data:
                return data
            if len(self._open) == 1:
                if not self._follow or not self._replaced():
                    return b""
                if data := self._read_one():  # written between the last read and the change of files
                    return data
                self._take(self._successors())
            os.close(self._open.pop(0))
        return b""

    def close(self) -> None:
        while self._open:
            os.close(self._open.pop())

    def _read_one(self) -> bytes:
        descriptor, count = self._open[0], _READ_BYTES
        if self._end >= 0 and len(self._open) == 1:
            count = min(count, self._end - os.lseek(descriptor, 0, os.SEEK_CUR))
        return os.read(descriptor, count) if count > 0 else b""

    def _take(self, files: Iterable[Path]) -> None:
        for file in files:
            try:
                self._open.append(os.open(file, os.O_RDONLY | os.O_CLOEXEC))
            except FileNotFoundError:
                continue  # just rotated away

    def _seek(self, wanted: int, find: Callable[[int, int], tuple[int, int]]) -> None:
        """Move to the last lines or bytes: keep only the files open that hold them, and start the first file at the
        right line."""
        missing, first = wanted, len(self._open) - 1
        for index in range(len(self._open) - 1, -1, -1):
            offset, count = find(self._open[index], missing)
            os.lseek(self._open[index], offset, os.SEEK_SET)
            first, missing = index, missing - count
            if missing <= 0:
                break
        for descriptor in self._open[:first]:
            os.close(descriptor)
        self._open = self._open[first:]

    def _replaced(self) -> bool:
        """Tell whether conmon writes another file by now."""
        try:
            return self._path.stat().st_ino != os.fstat(self._open[0]).st_ino
        except FileNotFoundError:
            return False

    def _successors(self) -> list[Path]:
        """Return the files after the one being read.

        If that one is gone, return those that were written to after it.
        """
        current, files = os.fstat(self._open[0]), log_file_chain(self._path)
        inodes = [inode(file) for file in files]
        if current.st_ino in inodes:
            return files[inodes.index(current.st_ino) + 1 :]
        return [file for file in files if written_at(file) > current.st_mtime_ns]


def _tail_bytes_offset(descriptor: int, tail_bytes: int) -> tuple[int, int]:
    """Return where the first whole entry among the last ``tail_bytes`` of a file starts, and how many of these bytes
    the file has."""
    size = os.fstat(descriptor).st_size
    if size <= tail_bytes:
        return 0, size
    before = size - tail_bytes - 1
    return before + os.pread(descriptor, _ENTRY_BYTES_MAX, before).find(b"\n") + 1, tail_bytes


def _tail_offset(descriptor: int, tail_lines: int) -> tuple[int, int]:
    """Return where the last ``tail_lines`` lines of a file start, and how many there are. An entry marked ``P`` is not
    a line of its own.

    The file is read backwards.
    """
    start = os.fstat(descriptor).st_size
    if tail_lines <= 0:
        return start, 0
    count, cut = 0, b""  # ``cut`` is the end of an entry that begins in the previous block
    while start > 0:
        step = min(_READ_BYTES, start)
        start -= step
        data = os.pread(descriptor, step, start) + cut
        whole = data.find(b"\n") + 1 if start > 0 else 0
        cut, entries = data[:whole], data[whole:].split(b"\n")
        offset = start + len(data) - len(entries.pop())
        for entry in reversed(entries):
            parts = entry.split(b" ", 3)
            if len(parts) >= 3 and parts[2] == b"F":
                count += 1
                if count > tail_lines:
                    return offset, tail_lines
            offset -= len(entry) + 1
    return 0, count
