"""Reads and rotates the log files that conmon writes (``k8s-file`` format), without involving Podman.

An entry is ``TIME STREAM F|P TEXT``, where ``P`` marks a partial line that continues in the stream's next entry. A log
consists of the current file and the rotated files. A reader goes through them in order, and a follower switches files
when conmon does.

When the file reaches its size limit, conmon renames a new file over it, so a container never fills the disk even if the
worker is not running. A hard link, ``.held``, keeps the replaced file alive. ``rotate_log`` notices that the two
differ, renames the held file to ``.1`` (the newest rotated file) and links the new one. Lines are lost only if a
container fills several files between two checks.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import glob
import os
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from pathlib import Path

import trio

from orchestr8.worker.runtime.base import LogOptions
from orchestr8.worker.runtime.translate import parse_time

# A rotation changes which file each name refers to, so it must not run while a reader lists and opens the files.
_FILE_NAMES_LOCK = threading.Lock()
_HELD_SUFFIX = ".held"


async def rotate_logs(logs: Iterable[str], files: int) -> int:
    """Rotate the logs that are full, and return how many there were.

    The check runs in the event loop: the inodes of open files are cached, so a thread would cost more.
    """
    await trio.lowlevel.checkpoint_if_cancelled()
    due = [Path(log) for log in logs if inode(log) != inode(log + _HELD_SUFFIX)]
    return await trio.to_thread.run_sync(lambda: sum(rotate_log(log, files) for log in due)) if due else 0


def rotate_log(log: Path, files: int) -> bool:
    """Rotate the file that conmon has replaced, and return whether there was one.

    ``files`` is the total number to keep, including the current file.
    """
    held = _held_path(log)
    current_inode, held_inode = inode(log), inode(held)
    if current_inode is None or current_inode == held_inode:
        return False
    with _FILE_NAMES_LOCK:
        if held_inode is not None:
            for number in range(files - 1, 0, -1):
                with contextlib.suppress(FileNotFoundError):
                    if number == files - 1:
                        _rotated_path(log, number).unlink()
                    else:
                        _rotated_path(log, number).rename(_rotated_path(log, number + 1))
            held.rename(_rotated_path(log, 1))
        # If conmon is replacing the file right now, the next call links it.
        with contextlib.suppress(FileNotFoundError, FileExistsError):
            os.link(log, held)
    return held_inode is not None


def log_file_chain(log: Path) -> list[Path]:
    """Return the log's existing files, oldest first."""
    rotated = sorted(
        log.parent.glob(f"{glob.escape(log.name)}.[0-9]*"), key=lambda file: -int(file.name.rpartition(".")[2])
    )
    held = [_held_path(log)] if inode(_held_path(log)) not in (None, inode(log)) else []
    return [*rotated, *held, log]


def written_at(file: Path) -> int:
    """Return the time of the last write in nanoseconds, or 0 when the file does not exist."""
    try:
        return file.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _held_path(log: Path) -> Path:
    return log.with_name(log.name + _HELD_SUFFIX)


def _rotated_path(log: Path, number: int) -> Path:
    return log.with_name(f"{log.name}.{number}")


def inode(file: Path | str) -> int | None:
    try:
        return os.stat(file).st_ino  # noqa: PTH116 - creating a Path costs more than the call, every second
    except FileNotFoundError:
        return None


# -- reading --------------------------------------------------------------------------------------------

_READ_BYTES = 64 * 1024
_FOLLOW_POLL_SECONDS = 0.03  # short, because the output is interactive
_ENTRY_BYTES_MAX = 64 * 1024  # conmon splits lines at 8 KiB, so anything longer is not a valid entry


async def read_log(
    path: str, options: LogOptions, wait_for_exit: Callable[[], Awaitable[None]]
) -> AsyncGenerator[bytes, None]:
    """Yield chunks of whole entries. When following, ``wait_for_exit`` returns once nothing more will be written."""
    formatter = Formatter(options)
    ended, marks_end = not options.follow, options.marks_end
    tail = _Tail(Path(path), follow=options.follow, since=options.since)
    await trio.to_thread.run_sync(tail.open, options.tail_lines, options.tail_bytes)
    try:
        while True:
            data = await trio.to_thread.run_sync(tail.read)
            if data:
                if chunk := formatter.feed(data):
                    yield chunk
                if formatter.full:
                    return
            elif ended:
                return
            elif marks_end:
                marks_end = False
                yield b""
            else:
                with trio.move_on_after(options.poll_seconds):
                    await wait_for_exit()
                    ended = True
    finally:
        tail.close()


@contextlib.asynccontextmanager
async def follow_output(
    path: str, wait_for_exit: Callable[[], Awaitable[None]]
) -> AsyncIterator[AsyncGenerator[tuple[str, bytes], None]]:
    """Yield what is written from now on, as (``stdout`` or ``stderr``, data), until ``wait_for_exit`` returns."""
    tail = _Tail(Path(path), follow=True, since=None)
    await trio.to_thread.run_sync(tail.open, 0)
    try:
        async with contextlib.aclosing(_read_labelled(tail, wait_for_exit)) as chunks:
            yield chunks
    finally:
        tail.close()


async def _read_labelled(
    tail: _Tail, wait_for_exit: Callable[[], Awaitable[None]]
) -> AsyncGenerator[tuple[str, bytes], None]:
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
                await wait_for_exit()
                ended = True


class Formatter:
    """Converts conmon entries to log lines, applying the time filter and ``limit_bytes``."""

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
        if self._options.since is not None and _is_before(stamp, self._options.since):
            return b""
        prefix = stamp + b" " if self._options.timestamps and starts_line else b""
        return prefix + text + (b"" if mark == b"P" else b"\n")


def _is_before(stamp: bytes, since: dt.datetime) -> bool:
    try:
        moment = parse_time(stamp.decode())
    except ValueError:
        return False
    return moment is not None and moment < since


class _Tail:
    """The open files of one log. All methods except ``close`` may block and must run in a thread.

    All existing files are opened at the start, so that a rotation cannot remove unread data.
    """

    def __init__(self, path: Path, *, follow: bool, since: dt.datetime | None) -> None:
        self._path = path
        self._follow = follow
        self._since_seconds = since.timestamp() if since is not None else 0.0
        self._open: list[int] = []  # oldest first; the first is being read
        self._end = -1  # the size of the last file when it was opened, unless following

    def open(self, tail_lines: int | None, tail_bytes: int | None = None) -> None:
        with _FILE_NAMES_LOCK:
            self._open_files(log_file_chain(self._path))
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
                if not self._follow or not self._is_replaced():
                    return b""
                if data := self._read_one():  # written between the last read and the file switch
                    return data
                with _FILE_NAMES_LOCK:
                    self._open_files(self._successors())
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

    def _open_files(self, files: Iterable[Path]) -> None:
        for file in files:
            try:
                self._open.append(os.open(file, os.O_RDONLY | os.O_CLOEXEC))
            except FileNotFoundError:
                continue  # just rotated away

    def _seek(self, wanted: int, find: Callable[[int, int], tuple[int, int]]) -> None:
        """Seek to the last lines or bytes, closing the files that come entirely before them."""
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

    def _is_replaced(self) -> bool:
        """Return whether conmon has switched to a new file."""
        try:
            return self._path.stat().st_ino != os.fstat(self._open[0]).st_ino
        except FileNotFoundError:
            return False

    def _successors(self) -> list[Path]:
        """Return the files after the one being read or, if that one is gone, the files modified after it."""
        current, files = os.fstat(self._open[0]), log_file_chain(self._path)
        inodes = [inode(file) for file in files]
        if current.st_ino in inodes:
            return files[inodes.index(current.st_ino) + 1 :]
        return [file for file in files if written_at(file) > current.st_mtime_ns]


def _tail_bytes_offset(descriptor: int, tail_bytes: int) -> tuple[int, int]:
    """Return the offset of the first whole entry in a file's last ``tail_bytes``, and how many bytes it covers."""
    size = os.fstat(descriptor).st_size
    if size <= tail_bytes:
        return 0, size
    before = size - tail_bytes - 1
    return before + os.pread(descriptor, _ENTRY_BYTES_MAX, before).find(b"\n") + 1, tail_bytes


def _tail_offset(descriptor: int, tail_lines: int) -> tuple[int, int]:
    """Scan a file backwards and return the offset of its last ``tail_lines`` lines, and how many were found.

    A partial (``P``) entry does not count as a line.
    """
    start = os.fstat(descriptor).st_size
    if tail_lines <= 0:
        return start, 0
    count, cut = 0, b""  # ``cut`` is the end of an entry that starts in the previous block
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
