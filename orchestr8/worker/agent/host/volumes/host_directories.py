"""Manages the volumes whose files are a directory that a user chose on this node. Blocking.

    VOLUMES/NAME/directory.json        the directory, with its symlinks resolved when the volume first used it
    VOLUMES/NAME/next-directory.json   the same, while a restore is in progress
    VOLUMES/NAME/replaced              the previous files on their way to the trash; a restore commits by creating it
    PATH/.orchestr8-incoming           the new files, which are on the directory's own file system
    PATH/.orchestr8-outgoing           the previous files, until they have left that file system

The directory itself is never renamed or removed: it may be a mount point, and other programs may have it open. A pod or
a user of the host may be able to change any part of its path, so it is opened without following a symlink.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

import msgspec

from orchestr8.api.pods.host_paths import overlap
from orchestr8.api.storage.host_directory import HostDirectory, is_system_path
from orchestr8.api.storage.trash_entry import REPLACED, TrashOrigin
from orchestr8.util.atomic_files import replace_file, sync_directory, sync_file_system
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.file_systems import birth_ns
from orchestr8.util.trees import disk_bytes, is_empty_directory, remove_tree
from orchestr8.worker.agent.host.volumes import host_paths, kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.trash import TrashDirectory

INCOMING, OUTGOING = ".orchestr8-incoming", ".orchestr8-outgoing"
_RECORD, _NEXT_RECORD, _REPLACED = "directory.json", "next-directory.json", "replaced"


class _Record(msgspec.Struct, frozen=True):
    """``identity`` tells a directory that its application has emptied from a new one, or from a bare mount point."""

    path: str
    identity: tuple[int, int]


class HostDirectories:
    """The caller holds the volume's lock, and has validated its name. Methods raise OSError or VolumeFailed."""

    def __init__(self, root: Path, trash: TrashDirectory) -> None:
        self._root, self._trash = root, trash
        self._restoring: set[str] = set()

    def has(self, name: str) -> bool:
        return any((self._root / name / each).exists() for each in (_RECORD, _NEXT_RECORD))

    def ensure(self, name: str, wanted: HostDirectory, make: bool) -> None:
        """Check that a pod would find the volume's files at the path. With ``make``, take whatever is there."""
        self._recover(name)
        if make and self._read(name, _RECORD) is None:
            self._write(name, _RECORD, _resolve(wanted))
        record = self._present(name)
        if os.path.realpath(wanted.path) != record.path:
            raise VolumeFailed(_describe_link(wanted.path, record))

    def open(self, name: str) -> ConfinedDirectory:
        """Open the directory to read it."""
        self._recover(name)
        return self._open_data(self._present(name))

    def is_lost(self, name: str) -> bool:
        try:
            self._present(name)
        except (OSError, VolumeFailed):
            return True
        return False

    def size_bytes(self, name: str) -> int:
        with contextlib.suppress(OSError, VolumeFailed), self._open_data(self._present(name)) as directory:
            return disk_bytes(directory.path)
        return 0

    def forget(self, name: str) -> None:
        """Stop using the directory, which keeps its files."""
        with contextlib.suppress(OSError, VolumeFailed):
            self._recover(name)
        if (replaced := self._root / name / _REPLACED).exists():
            self._trash.add(replaced, TrashOrigin(volume=name, reason=REPLACED))
        for each in (_NEXT_RECORD, _RECORD):
            (self._root / name / each).unlink(missing_ok=True)

    def begin_restore(self, name: str, wanted: HostDirectory) -> ConfinedDirectory:
        """Create an empty INCOMING in the directory, and return that directory. ``end_restore`` must follow."""
        if name in self._restoring:
            raise VolumeFailed(f"an earlier restore of {wanted.path} has not ended yet: try again")
        self._recover(name)
        known, record = self._read(name, _RECORD), _resolve(wanted)
        if known is not None and known.path != record.path:
            raise VolumeFailed(_describe_link(wanted.path, known))
        if inner := [each for each in kernel.mounted_below(Path(record.path)) if each != record.path]:
            raise VolumeFailed(f"cannot replace the files of {wanted.path}, because {inner[0]} is mounted: unmount it")
        with contextlib.ExitStack() as cleanup:
            directory = cleanup.enter_context(self._open_data(record))
            if wanted.must_be_empty and known is None and _own_names(directory):
                host = os.uname().nodename
                raise VolumeFailed(f"{wanted.path} already has files on host {host}: move them away, and try again")
            self._write(name, _NEXT_RECORD, record)
            remove_tree(directory.path / INCOMING)
            os.mkdir(INCOMING, 0o700, dir_fd=directory.descriptor)
            self._restoring.add(name)
            cleanup.pop_all()
        return directory

    def set_aside(self, name: str, directory: ConfinedDirectory) -> bool:
        """Empty the directory and commit. Return False if OUTGOING must first be copied, and given to ``commit``."""
        sync_file_system(directory.path)
        with directory.subdirectory(INCOMING):
            pass  # a pod may have removed or replaced it
        os.mkdir(OUTGOING, 0o700, dir_fd=directory.descriptor)
        with directory.subdirectory(OUTGOING) as outgoing:
            outgoing.copy_permissions(directory)
            directory.move(_own_names(directory), outgoing)
        replaced = self._root / name / _REPLACED
        try:
            os.rename(OUTGOING, replaced, src_dir_fd=directory.descriptor)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            return False
        if not stat.S_ISDIR(replaced.lstat().st_mode):
            replaced.unlink()
            raise VolumeFailed(f"another program has replaced {OUTGOING} during the restore")
        sync_file_system(replaced)
        return True

    def commit(self, name: str, copy: Path) -> None:
        sync_file_system(copy)
        copy.rename(self._root / name / _REPLACED)
        sync_directory(self._root / name)

    def end_restore(self, name: str, replaced: TrashOrigin | None = None) -> None:
        """Finish the restore if it has committed, and otherwise undo it."""
        self._restoring.discard(name)
        self._recover(name, replaced)
        with contextlib.suppress(OSError):
            (self._root / name).rmdir()  # succeeds only if the volume has nothing on this node

    def _recover(self, name: str, origin: TrashOrigin | None = None) -> None:
        if name in self._restoring or (record := self._read(name, _NEXT_RECORD)) is None:
            return
        replaced = self._root / name / _REPLACED
        if replaced.exists():
            had_data = self._read(name, _RECORD) is not None or not is_empty_directory(replaced)
            with self._open_data(record) as directory:
                remove_tree(directory.path / OUTGOING)
                _unpack(directory, INCOMING, with_permissions=True)
            self._write(name, _RECORD, record)
            if had_data:
                self._trash.add(replaced, origin or TrashOrigin(volume=name, reason=REPLACED))
            else:
                replaced.rmdir()
        else:
            with contextlib.suppress(FileNotFoundError), self._open_data(record) as directory:
                remove_tree(directory.path / INCOMING)
                _unpack(directory, OUTGOING, with_permissions=False)
        (self._root / name / _NEXT_RECORD).unlink()
        sync_directory(self._root / name)

    def _present(self, name: str) -> _Record:
        """Return the record, or raise VolumeFailed if the volume's files are no longer there."""
        if (record := self._read(name, _RECORD)) is not None:
            with contextlib.suppress(FileNotFoundError):
                if (present := _describe(record.path)) == record or not _is_blank(record.path):
                    return present
        raise VolumeFailed(
            f"the directory {f'{record.path} ' if record else ''}of persistentvolume {name!r} is missing from this "
            "node, or was replaced by an empty directory: bring it back, or restore the data with "
            "`orchestr8 volume restore CLAIM -n NAMESPACE --from latest`"
        )

    def _open_data(self, record: _Record) -> ConfinedDirectory:
        exclude = "exclude it with `orchestr8 annotate pvc CLAIM -n NAMESPACE orchestr8.io/backup=false`"
        if is_system_path(record.path) or overlap(record.path, os.path.realpath(self._root)):
            raise VolumeFailed(f"{record.path} has the node's own files, which are not a volume's data: {exclude}")
        with _open_parent(record.path) as parent:
            try:
                return parent.subdirectory(PurePosixPath(record.path).name)
            except NotADirectoryError:
                raise VolumeFailed(f"{record.path} is not a directory: mount its directory, or {exclude}") from None

    def _read(self, name: str, file: str) -> _Record | None:
        try:
            return msgspec.json.decode((self._root / name / file).read_bytes(), type=_Record)
        except (FileNotFoundError, msgspec.DecodeError):
            return None

    def _write(self, name: str, file: str, record: _Record) -> None:
        (self._root / name).mkdir(mode=0o700, exist_ok=True)
        replace_file(self._root / name / file, msgspec.json.encode(record))
        sync_directory(self._root)


def _resolve(wanted: HostDirectory) -> _Record:
    """Follow the path's symlinks as for a hostPath volume, which also creates a missing directory."""
    if not wanted.prefix:
        host_paths.ensure(wanted.path, "")
        return _describe(os.path.realpath(wanted.path))
    with closing_fd(host_paths.open_inside(wanted.prefix, wanted.path, "")) as descriptor:
        return _describe(str(Path(f"/proc/self/fd/{descriptor}").readlink()))


def _describe(path: str) -> _Record:
    with _open_parent(path) as parent:
        name = PurePosixPath(path).name or "."
        status = os.stat(name, dir_fd=parent.descriptor, follow_symlinks=False)
        return _Record(path, (status.st_ino, birth_ns(parent.descriptor, name)))


def _describe_link(path: str, record: _Record) -> str:
    return (
        f"{path} now leads to {os.path.realpath(path)}, and no longer to {record.path}: undo that, or delete the claim "
        "and deploy again"
    )


def _open_parent(path: str) -> ConfinedDirectory:
    directory = ConfinedDirectory("/")
    for name in PurePosixPath(path).parts[1:-1]:
        with directory as parent:
            directory = parent.subdirectory(name)
    return directory


def _is_blank(path: str) -> bool:
    with _open_parent(path) as parent, contextlib.suppress(NotADirectoryError):
        with parent.subdirectory(PurePosixPath(path).name) as directory:
            return not _own_names(directory)
    return False


def _own_names(directory: ConfinedDirectory) -> Iterable[str]:
    return [name for name in directory.names() if name not in (INCOMING, OUTGOING, "lost+found")]


def _unpack(directory: ConfinedDirectory, name: str, *, with_permissions: bool) -> None:
    """Move the files of a subdirectory up, if it exists. It stays if that would overwrite a file."""
    with contextlib.suppress(FileNotFoundError), directory.subdirectory(name) as packed:
        if clashes := set(_own_names(packed)) & set(directory.names()):
            raise VolumeFailed(f"another program has created {min(clashes)!r} during the restore: move that away")
        packed.move(_own_names(packed), directory)
        if with_permissions:
            directory.copy_permissions(packed)
    remove_tree(directory.path / name)
    sync_file_system(directory.path)
