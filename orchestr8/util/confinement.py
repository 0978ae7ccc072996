"""Confines access to a directory whose files belong to a user: a volume, a checkout or a build context. Blocking.

A pod can replace any file or directory with a symlink or a device at any time, so checking a path first proves nothing.
Here the kernel enforces the confinement while it resolves each path:

    ConfinedDirectory.walk      opens each directory relative to its parent, and never follows a symlink
    ConfinedDirectory.open      resolves one path, and follows only the symlinks that stay inside
    ConfinedView                gives another program a mount on which symlinks, devices and ``..`` lead nowhere

The path of the directory itself is trusted. Source: openat2(2), mount_setattr(2).
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, Self

from orchestr8.util import syscalls
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.file_systems import mount_id

VIEW_ROOT = "/proc/self/cwd"  # the directory, as a program that runs in a ConfinedView names it
_VIEW_VARIABLE = "CONFINED_TO"
_VIEW_ATTRIBUTES = syscalls.ATTR_NOSYMFOLLOW | syscalls.ATTR_NODEV | syscalls.ATTR_NOSUID | syscalls.ATTR_NOEXEC
_OPENAT2, _OPEN_TRIES = 437, 32
_RESOLVE_NO_MAGICLINKS, _RESOLVE_BENEATH, _RESOLVE_IN_ROOT = 0x02, 0x08, 0x10
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ESTALE)


class WalkEntry(NamedTuple):
    """An entry of a walk. ``parent`` is a descriptor, and ``parents`` names it. Both change with the next entry."""

    parent: int
    name: str
    parents: list[str]
    is_directory: bool

    @property
    def relative_path(self) -> str:
        return "/".join((*self.parents, self.name))

    def status(self) -> os.stat_result:
        return os.stat(self.name, dir_fd=self.parent, follow_symlinks=False)

    @contextlib.contextmanager
    def open_file(self) -> Iterator[int]:
        """Yield a descriptor for reading. Raises OSError, without opening it, if the entry is not a regular file."""
        with contextlib.ExitStack() as stack:
            handle = os.open(self.name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=self.parent)
            stack.callback(os.close, handle)
            if not stat.S_ISREG(os.fstat(handle).st_mode):
                raise OSError(errno.EINVAL, "not a regular file", self.name)
            descriptor = os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            stack.callback(os.close, descriptor)
            yield descriptor


class ConfinedDirectory:
    """An open directory that no method can leave. Methods raise OSError."""

    def __init__(self, path: str | Path) -> None:
        self.descriptor = os.open(path, _DIRECTORY)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self.descriptor)

    @property
    def path(self) -> Path:
        """Return a path that leads to this very directory for as long as it is open."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    def names(self) -> list[str]:
        return os.listdir(self.descriptor)  # noqa: PTH208 - pathlib cannot list a descriptor

    def subdirectory(self, name: str) -> Self:
        """Open a directory in this one. Fails with ENOTDIR if ``name`` is a symlink."""
        child = object.__new__(type(self))
        child.descriptor = _open_child(self.descriptor, name)
        return child

    def move(self, names: Iterable[str], destination: ConfinedDirectory) -> None:
        for name in names:
            os.rename(name, name, src_dir_fd=self.descriptor, dst_dir_fd=destination.descriptor)

    def copy_permissions(self, source: ConfinedDirectory) -> None:
        status = os.fstat(source.descriptor)
        os.fchown(self.descriptor, status.st_uid, status.st_gid)
        os.fchmod(self.descriptor, stat.S_IMODE(status.st_mode))

    def walk(self, *, one_file_system: bool = True, skip_unreadable: bool = False) -> Iterator[WalkEntry]:
        """Yield everything below the directory, each directory after its contents.

        The walk neither recurses nor builds paths, and needs three descriptors at any depth. It skips directories that
        are removed or replaced meanwhile.
        """
        return _Walk(self.descriptor, one_file_system, skip_unreadable).entries()

    def open(self, path: str, *, as_root: bool = False) -> int:
        """Return an O_PATH descriptor. A path that leaves the directory fails, as ``leads_outside`` recognizes.

        With ``as_root``, such a path is instead resolved as if the directory were the root of the file system.
        """
        return _resolve(self.descriptor, path, _RESOLVE_IN_ROOT if as_root else _RESOLVE_BENEATH)

    def open_or_create(self, path: str, mode: int) -> int:
        """Like ``open``, but create missing directories with ``mode``."""
        with contextlib.suppress(FileNotFoundError):
            return self.open(path)
        current = os.dup(self.descriptor)
        try:
            for step in [name for name in path.split("/") if name not in ("", ".")]:
                try:
                    child = _resolve(current, step, _RESOLVE_BENEATH)
                except FileNotFoundError:
                    child = _create_directory(current, step, mode)
                os.close(current)
                current = child
            return os.dup(current)
        finally:
            os.close(current)

    def create_file(self, path: str, mode: int) -> None:
        """Create an empty file in an existing directory. Raises FileExistsError for a symlink too."""
        parent_path, _, name = path.rpartition("/")
        with closing_fd(self.open(parent_path or ".")) as parent:
            os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, mode, dir_fd=parent))


def open_regular_file(directory: Path, path: str) -> BinaryIO:
    """Open a file below a trusted directory. Raises OSError for a pipe, a device or a path that leads outside."""
    with ConfinedDirectory(directory) as confined:
        handle = confined.open(path)
    with closing_fd(handle):
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            raise OSError(errno.EINVAL, "not a regular file", path)
        return os.fdopen(os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb")


def read_regular_file(directory: Path, path: str, max_bytes: int) -> bytes:
    """Read such a file. Raises OSError also if it is too large."""
    with open_regular_file(directory, path) as file:
        data = file.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise OSError(errno.EFBIG, os.strerror(errno.EFBIG), path)
    return data


def leads_outside(error: OSError) -> bool:
    """Return whether ``ConfinedDirectory.open`` failed because the path leaves the directory."""
    return error.errno in (errno.ELOOP, errno.EXDEV)


class ConfinedView:
    """A mount of one directory for programs such as tar and restic. It needs CAP_SYS_ADMIN. Raises OSError.

    A program can copy symlinks and devices on this mount, but cannot follow or open them. The mount is not attached
    anywhere, so it has no parent directory, needs no namespace, and disappears even if this process is killed.
    """

    def __init__(self, directory: Path, writable: bool) -> None:
        self._directory = directory.resolve()  # as the mount table names it
        attributes = _VIEW_ATTRIBUTES | (0 if writable else syscalls.ATTR_RDONLY)
        try:
            # A backup must include what an administrator or a driver has mounted inside a volume.
            self.descriptor = syscalls.clone_mount(directory, attributes, syscalls.MS_PRIVATE, recursive=not writable)
        except OSError as error:
            if error.errno not in (errno.ENOSYS, errno.EINVAL, errno.EPERM):
                raise
            why = f"cannot confine a program to the volume ({error.strerror}), which needs root and Linux 5.14 or newer"
            raise OSError(error.errno, why, error.filename) from error
        self.path = f"/proc/self/fd/{self.descriptor}"  # also valid in a program that inherits the descriptor

    def close(self) -> None:
        os.close(self.descriptor)

    def program_options(self, environment: Mapping[str, str] = os.environ) -> dict[str, Any]:
        """Return the options that start a program in the view. Without PWD, it could not name its directory."""
        return {"cwd": self.path, "env": {**environment, "PWD": VIEW_ROOT, _VIEW_VARIABLE: str(self._directory)}}


def viewed_directory(process: Path) -> Path | None:
    """Return the directory in whose view a process runs, given its directory in /proc. Raises OSError."""
    prefix = f"{_VIEW_VARIABLE}=".encode()
    values = [each for each in (process / "environ").read_bytes().split(b"\0") if each.startswith(prefix)]
    return Path(os.fsdecode(values[0].removeprefix(prefix))) if values else None


class _Level(NamedTuple):
    status: os.stat_result
    unvisited: list[str]


class _Walk:
    """The position of a walk. Only the current directory is open."""

    def __init__(self, root: int, one_file_system: bool, skip_unreadable: bool) -> None:
        self._root = self._current = root
        self._one_file_system = one_file_system
        self._skip_unreadable = skip_unreadable
        self._levels = [_Level(os.fstat(root), [])]
        self._names: list[str] = []

    def entries(self) -> Iterator[WalkEntry]:
        try:
            yield from self._list_files()
            while self._levels[-1].unvisited or self._names:
                if not self._levels[-1].unvisited:
                    name = self._names[-1]
                    if self._ascend():
                        yield WalkEntry(self._current, name, self._names, is_directory=True)
                elif self._descend(self._levels[-1].unvisited.pop()):
                    yield from self._list_files()
        finally:
            self._move_to(self._root)

    def _list_files(self) -> Iterator[WalkEntry]:
        with self._skipping_errors(), os.scandir(self._current) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    self._levels[-1].unvisited.append(entry.name)
                else:
                    yield WalkEntry(self._current, entry.name, self._names, is_directory=False)

    def _descend(self, name: str) -> bool:
        with self._skipping_errors():
            child, status = _open_with_status(self._current, name)
            is_other_device = self._one_file_system and status.st_dev != self._levels[-1].status.st_dev
            if is_other_device and mount_id(child) != mount_id(self._root):  # a btrfs subvolume is on the same mount
                os.close(child)
                return False
            self._move_to(child)
            self._levels.append(_Level(status, []))
            self._names.append(name)
            return True
        return False

    def _ascend(self) -> bool:
        """Return to the parent. If it is gone, go to its nearest ancestor and return False."""
        self._levels.pop()
        self._names.pop()
        if self._names and self._move_if_same("..", self._levels[-1]):
            return True
        # The directory may have been moved, and ".." would then lead elsewhere. Start again from the top.
        self._move_to(self._root)
        for depth, name in enumerate(self._names):
            if not self._move_if_same(name, self._levels[depth + 1]):
                del self._names[depth:], self._levels[depth + 1 :]
                return False
        return True

    def _move_if_same(self, name: str, level: _Level) -> bool:
        with contextlib.suppress(PermissionError), self._skipping_errors():
            descriptor, status = _open_with_status(self._current, name)
            if os.path.samestat(status, level.status):
                self._move_to(descriptor)
                return True
            os.close(descriptor)
        return False

    def _move_to(self, descriptor: int) -> None:
        if self._current != self._root:
            os.close(self._current)
        self._current = descriptor

    @contextlib.contextmanager
    def _skipping_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno not in _REPLACED and not self._skip_unreadable:
                raise


def _open_child(directory: int, name: str) -> int:
    return os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)


def _open_with_status(directory: int, name: str) -> tuple[int, os.stat_result]:
    descriptor = _open_child(directory, name)
    try:
        return descriptor, os.fstat(descriptor)
    except OSError:
        os.close(descriptor)
        raise


def _resolve(directory: int, path: str, scope: int) -> int:
    """Call openat2, which fails with EAGAIN if it follows ``..`` while anything on the host is mounted or renamed."""
    open_how = (ctypes.c_uint64 * 3)(os.O_PATH | os.O_CLOEXEC, 0, scope | _RESOLVE_NO_MAGICLINKS)
    arguments = (_OPENAT2, directory, os.fsencode(path), open_how, ctypes.c_size_t(ctypes.sizeof(open_how)))
    for _ in range(_OPEN_TRIES - 1):
        with contextlib.suppress(BlockingIOError):
            return syscalls.checked(syscalls.libc.syscall(*arguments), path)
    return syscalls.checked(syscalls.libc.syscall(*arguments), path)


def _create_directory(directory: int, name: str, mode: int) -> int:
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, dir_fd=directory)
    descriptor = _open_child(directory, name)
    os.fchmod(descriptor, mode)
    return descriptor
