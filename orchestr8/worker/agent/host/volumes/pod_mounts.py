"""Creates a pod's mounts: subPaths, read-only copies, NFS shares and host paths. Blocking.

    MOUNTS/UID/PLACE      on a tmpfs, so it is re-created after a reboot

A container can add symlinks to its volume at any time. A subPath is therefore resolved by the kernel (confinement.py)
and mounted from its descriptor; Podman receives the mount, never a path through the volume. This module never
deletes recursively. Cleanup fails if anything is still mounted, so that no volume is emptied by mistake.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from orchestr8.util.confinement import ConfinedDirectory, leads_outside
from orchestr8.util.descriptors import closing_fd
from orchestr8.worker.agent.host.volumes import host_paths, kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed


class PodMounts:
    """Manages the mounts of pods under MOUNTS."""

    def __init__(self, mounts: Path) -> None:
        self._mounts = mounts

    def prepare(self) -> None:
        self._mounts.mkdir(parents=True, exist_ok=True, mode=0o700)

    def sub_path(self, pod_uid: str, place: str, root: str, path: str, make: bool = True) -> str:
        with ConfinedDirectory(root) as volume:
            try:
                mode = stat.S_IMODE(os.fstat(volume.descriptor).st_mode)
                with closing_fd(volume.open_or_create(path, mode) if make else volume.open(path)) as descriptor:
                    target = self._reset_mount_point(pod_uid, place, _is_directory(descriptor))
                    kernel.bind(f"/proc/self/fd/{descriptor}", str(target))
            except FileNotFoundError as error:
                raise VolumeFailed(f"subPath {path!r} does not exist in its volume") from error
            except OSError as error:
                if leads_outside(error):
                    raise VolumeFailed(f"subPath {path!r} resolves outside its volume") from error
                raise
        return str(target)

    def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        target = self._directory(pod_uid) / f"volume-{volume}"
        if not kernel.mounted_below(target):  # keep an existing mount: containers may be starting from it
            with closing_fd(host_paths.open_inside(prefix, path, kind)) as descriptor:
                self._reset_mount_point(pod_uid, target.name, _is_directory(descriptor))
                kernel.copy_tree(f"/proc/self/fd/{descriptor}", str(target))
        return str(target)

    def read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        target = self._reset_mount_point(pod_uid, place, Path(source).is_dir())
        kernel.copy_tree(source, str(target), read_only=True)
        return str(target)

    def share_mount_point(self, pod_uid: str, volume: str) -> tuple[str, bool]:
        """Return the mount point of an NFS share, and whether the share is mounted."""
        target = self._directory(pod_uid) / f"volume-{volume}"
        if kernel.mounted_below(target):  # uses the mount table, because stat would hang on an unresponsive server
            return str(target), True
        target.mkdir(exist_ok=True)
        return str(target), False

    def unmount(self, pod_uid: str) -> None:
        directory = self._mounts / pod_uid
        for mounted in reversed(kernel.mounted_below(directory)):
            kernel.detach(mounted)
        if left := kernel.mounted_below(directory):
            raise VolumeFailed(f"still mounted: {left[0]}")
        with contextlib.suppress(FileNotFoundError):
            for entry in directory.iterdir():
                _remove_empty(entry)
            directory.rmdir()

    def remove_mount_points(self, unmounted: Iterable[str]) -> None:
        """Make a container that was created with one of these fail to start, instead of finding it empty."""
        for place in map(Path, unmounted):
            if place.parent.parent == self._mounts.resolve():
                with contextlib.suppress(OSError, VolumeFailed):
                    _remove_empty(place)

    def pods(self) -> frozenset[str]:
        return frozenset(entry.name for entry in self._mounts.iterdir())

    def _directory(self, pod_uid: str) -> Path:
        directory = self._mounts / pod_uid
        directory.mkdir(exist_ok=True, mode=0o700)
        return directory

    def _reset_mount_point(self, pod_uid: str, place: str, is_directory: bool) -> Path:
        """Return an empty mount point, after unmounting whatever a previous container attempt left there."""
        target = self._directory(pod_uid) / place
        for mounted in reversed(kernel.mounted_below(target)):
            kernel.detach(mounted)
        with contextlib.suppress(FileNotFoundError):
            _remove_empty(target)
        if is_directory:
            target.mkdir()
        else:
            target.touch()
        return target


def _is_directory(descriptor: int) -> bool:
    return stat.S_ISDIR(os.fstat(descriptor).st_mode)


def _remove_empty(place: Path) -> None:
    """Remove a mount point. It must be empty, so that volume data is never deleted here."""
    if place.is_dir() and not place.is_symlink():
        place.rmdir()
    elif place.lstat().st_size == 0:
        place.unlink()
    else:
        raise VolumeFailed(f"{place} is not an empty mount point")
