"""Makes one directory tree equal to another, in rounds, while a container may be changing the source. Blocking.

Each round writes only the blocks that differ. A file counts as copied once a round has read both sides and found them
equal, and later rounds skip it until either inode changes. A round that changes nothing has thus verified the copy.

Every name is resolved relative to an open directory and no symlink is followed, so a container cannot redirect root.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from orchestr8.util.atomic_files import sync_file_system
from orchestr8.util.confinement import ConfinedDirectory, WalkEntry
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import BLOCK_BYTES, remove_tree

_CHUNK_BYTES, _PAGE_BYTES = 64 * 1024, 4096
_ZEROS = bytes(_CHUNK_BYTES)
_PROGRESS_BYTES = 64 << 20
_SETTLED_NS = 2 * 10**9  # within a file system's time resolution, a second write would leave the same ctime
_HOST_ATTRIBUTES = ("security.selinux", "btrfs.")
_REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EINVAL)

_Pair = tuple[ConfinedDirectory, ConfinedDirectory, str]  # the source, the target and their path with a final slash


@dataclass(slots=True)
class MirrorRound:
    """What a round has done. ``example`` is one of the paths that differed."""

    changes: int = 0
    read_bytes: int = 0
    example: str = ""


class TreeMirror:
    """Copies contents, holes, owners, modes, times, extended attributes, hard links and special files."""

    def __init__(self, source: Path, target: Path) -> None:
        self._source, self._target = source, target
        self._equal: set[tuple[int, int, int, int]] = set()

    def run_round(self, *, is_live: bool, on_progress: Callable[[int], None] = lambda _: None) -> MirrorRound:
        """Bring the target up to date, and flush it to disk. ``on_progress`` gets the bytes read. Raises OSError."""
        settled_ns = time.time_ns() - _SETTLED_NS
        if is_live:
            # A write through a memory mapping changes the ctime only if the page was clean.
            sync_file_system(self._source)
        with ConfinedDirectory(self._source) as source, ConfinedDirectory(self._target) as target:
            current = _Round(target, self._equal, settled_ns, is_live, on_progress)
            levels = [current.copy_directory(source, target, "")]
            while levels:
                if (subdirectories := next(levels[-1], None)) is None:
                    levels.pop()
                else:
                    levels.append(current.copy_directory(*subdirectories))
        self._equal = current.equal
        if current.result.changes:
            sync_file_system(self._target)
        return current.result


class _Round:
    def __init__(
        self,
        root: ConfinedDirectory,
        known: set[tuple[int, int, int, int]],
        settled_ns: int,
        is_live: bool,
        on_progress: Callable[[int], None],
    ) -> None:
        self._root, self._known, self._settled_ns, self._is_live = root, known, settled_ns, is_live
        self._on_progress, self._reported_bytes = on_progress, 0
        self._first_names: dict[tuple[int, int], tuple[str, int]] = {}  # a linked file -> its copy's path and inode
        self._linked_copies: set[int] = set()
        self.equal: set[tuple[int, int, int, int]] = set()
        self.result = MirrorRound()

    def copy_directory(self, source: ConfinedDirectory, target: ConfinedDirectory, prefix: str) -> Iterator[_Pair]:
        """Copy a directory's entries, and yield each pair of subdirectories while it is open."""
        names = set(source.names())
        for name in set(target.names()) - names:
            self._remove(target, name, prefix + name)
        for name in sorted(names):
            try:
                yield from self._copy_entry(source, target, name, prefix + name)
            except OSError as error:
                if not self._is_live or error.errno not in _REPLACED:
                    raise OSError(error.errno, error.strerror, prefix + name) from error
                self._count(prefix + name)
        self._copy_metadata(source.descriptor, target.descriptor, os.fstat(source.descriptor), prefix or ".")

    def _copy_entry(
        self, source: ConfinedDirectory, target: ConfinedDirectory, name: str, path: str
    ) -> Iterator[_Pair]:
        wanted, found = os.lstat(name, dir_fd=source.descriptor), _status(target, name)
        if found is not None and not self._can_keep(wanted, found):
            self._remove(target, name, path)
            found = None
        if stat.S_ISDIR(wanted.st_mode):
            if found is None:
                os.mkdir(name, 0o700, dir_fd=target.descriptor)
                self._count(path)
            with source.subdirectory(name) as child, target.subdirectory(name) as copy:
                yield child, copy, f"{path}/"
            return
        if first := self._first_names.get((wanted.st_dev, wanted.st_ino)):
            if found is None:
                self._link(first[0], target, name)
                self._count(path)
            return
        if found is not None and (signature := _signature(wanted, found)) in self._known:
            self.equal.add(signature)
        elif stat.S_ISREG(wanted.st_mode):
            self._copy_file(source, target, name, path)
        else:
            self._copy_special(source, target, name, path, wanted)
        if wanted.st_nlink > 1 or (found is not None and found.st_nlink > 1):
            inode = os.lstat(name, dir_fd=target.descriptor).st_ino
            self._linked_copies.add(inode)
            if wanted.st_nlink > 1:
                self._first_names[wanted.st_dev, wanted.st_ino] = path, inode

    def _can_keep(self, wanted: os.stat_result, found: os.stat_result) -> bool:
        """Return whether the target's inode has the right type, and is not the copy of another file."""
        if stat.S_IFMT(wanted.st_mode) != stat.S_IFMT(found.st_mode):
            return False
        if stat.S_ISDIR(wanted.st_mode):
            return True
        if first := self._first_names.get((wanted.st_dev, wanted.st_ino)):
            return first[1] == found.st_ino
        return found.st_ino not in self._linked_copies and wanted.st_rdev == found.st_rdev

    def _link(self, first_path: str, target: ConfinedDirectory, name: str) -> None:
        parent, _, first_name = first_path.rpartition("/")
        with closing_fd(self._root.open(parent or ".")) as directory:
            os.link(first_name, name, src_dir_fd=directory, dst_dir_fd=target.descriptor, follow_symlinks=False)

    def _copy_file(self, source: ConfinedDirectory, target: ConfinedDirectory, name: str, path: str) -> None:
        flags, changes = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, self.result.changes
        with (
            WalkEntry(source.descriptor, name, [], is_directory=False).open_file() as original,
            closing_fd(os.open(name, flags, 0o600, dir_fd=target.descriptor)) as copy,
        ):
            wanted = os.fstat(original)
            if self._copy_contents(original, copy, wanted):
                self._count(path)
            self._copy_metadata(original, copy, wanted, path)
            if self.result.changes == changes and wanted.st_ctime_ns < self._settled_ns:
                self.equal.add(_signature(wanted, os.fstat(copy)))

    def _copy_contents(self, original: int, copy: int, wanted: os.stat_result) -> bool:
        """Return whether anything differed. Zeros are not written where the copy has a hole."""
        size, old_size, offset = wanted.st_size, os.fstat(copy).st_size, 0
        if has_changed := size != old_size:
            os.ftruncate(copy, size)
        is_sparse = wanted.st_blocks * BLOCK_BYTES < size
        while offset < size:
            if is_sparse:
                offset = min(_next_data(original, offset, size), _next_data(copy, offset, size))
            if not (new := os.pread(original, min(_CHUNK_BYTES, size - offset), offset)):
                break
            old = os.pread(copy, len(new), offset) if offset < old_size else _ZEROS[: len(new)]
            if new != old:
                _write_difference(copy, offset, old, new)
                has_changed = True
            offset += len(new)
            self.result.read_bytes += len(new)
            if self.result.read_bytes - self._reported_bytes >= _PROGRESS_BYTES:
                self._reported_bytes = self.result.read_bytes
                self._on_progress(self._reported_bytes)
        return has_changed

    def _copy_metadata(self, original: int, copy: int, wanted: os.stat_result, path: str) -> None:
        attributes, found = _attributes(original), os.fstat(copy)
        if _metadata(wanted) == _metadata(found) and attributes == _attributes(copy):
            return
        self._count(path)
        os.fchown(copy, wanted.st_uid, wanted.st_gid)  # first, because it clears set-ID bits and capabilities
        _set_attributes(copy, attributes)
        os.fchmod(copy, stat.S_IMODE(wanted.st_mode))
        os.utime(copy, ns=(wanted.st_atime_ns, wanted.st_mtime_ns))

    def _copy_special(
        self, source: ConfinedDirectory, target: ConfinedDirectory, name: str, path: str, wanted: os.stat_result
    ) -> None:
        """Copy a symlink, pipe, socket or device, without opening it."""
        directory, found = target.descriptor, _status(target, name)
        text = os.readlink(name, dir_fd=source.descriptor) if stat.S_ISLNK(wanted.st_mode) else None
        attributes = _attributes(_path_in(source, name))
        if found is not None:
            is_alike = _metadata(found) == _metadata(wanted) and _attributes(_path_in(target, name)) == attributes
            if is_alike and (text is None or text == os.readlink(name, dir_fd=directory)):
                return
            os.unlink(name, dir_fd=directory)
        self._count(path)
        if text is None:
            os.mknod(name, stat.S_IFMT(wanted.st_mode), wanted.st_rdev, dir_fd=directory)
        else:
            os.symlink(text, name, dir_fd=directory)
        os.chown(name, wanted.st_uid, wanted.st_gid, dir_fd=directory, follow_symlinks=False)
        _set_attributes(_path_in(target, name), attributes)
        if text is None:
            with closing_fd(os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)) as handle:
                Path(f"/proc/self/fd/{handle}").chmod(stat.S_IMODE(wanted.st_mode))
        os.utime(name, ns=(wanted.st_atime_ns, wanted.st_mtime_ns), dir_fd=directory, follow_symlinks=False)

    def _remove(self, target: ConfinedDirectory, name: str, path: str) -> None:
        remove_tree(_path_in(target, name))
        self._count(path)

    def _count(self, path: str) -> None:
        self.result.changes += 1
        self.result.example = self.result.example or path


def _status(directory: ConfinedDirectory, name: str) -> os.stat_result | None:
    try:
        return os.lstat(name, dir_fd=directory.descriptor)
    except FileNotFoundError:
        return None


def _signature(original: os.stat_result, copy: os.stat_result) -> tuple[int, int, int, int]:
    """Every change of a file's contents or metadata sets its ctime, which no container can choose."""
    return original.st_ino, original.st_ctime_ns, copy.st_ino, copy.st_ctime_ns


def _metadata(status: os.stat_result) -> tuple[int, ...]:
    return status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns


def _attributes(file: int | str) -> dict[str, bytes]:
    """Return the extended attributes of a descriptor, or of a path without following it."""
    follow = isinstance(file, int)
    try:
        names = [name for name in os.listxattr(file, follow_symlinks=follow) if not name.startswith(_HOST_ATTRIBUTES)]
        return {name: os.getxattr(file, name, follow_symlinks=follow) for name in names}
    except OSError as error:
        if error.errno in (errno.ENOTSUP, errno.ENODATA):  # ENODATA: a container has just removed one
            return {}
        raise


def _set_attributes(file: int | str, attributes: dict[str, bytes]) -> None:
    follow = isinstance(file, int)
    for name in _attributes(file).keys() - attributes.keys():
        os.removexattr(file, name, follow_symlinks=follow)
    for name, value in attributes.items():
        os.setxattr(file, name, value, follow_symlinks=follow)


def _path_in(directory: ConfinedDirectory, name: str) -> str:
    return f"/proc/self/fd/{directory.descriptor}/{name}"


def _next_data(descriptor: int, offset: int, size: int) -> int:
    try:
        return min(os.lseek(descriptor, offset, os.SEEK_DATA), size)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return size
        raise


def _write_difference(descriptor: int, offset: int, old: bytes, new: bytes) -> None:
    """Write from the first page that differs to the last, because a database changes single pages."""
    start, end = 0, (len(new) - 1) // _PAGE_BYTES * _PAGE_BYTES
    while new[start : start + _PAGE_BYTES] == old[start : start + _PAGE_BYTES]:
        start += _PAGE_BYTES
    while new[end : end + _PAGE_BYTES] == old[end : end + _PAGE_BYTES]:
        end -= _PAGE_BYTES
    while start < min(end + _PAGE_BYTES, len(new)):
        start += os.pwrite(descriptor, new[start : end + _PAGE_BYTES], offset + start)
