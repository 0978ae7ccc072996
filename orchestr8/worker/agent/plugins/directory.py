"""Creates the kubelet directory, whose subdirectories the manifests of plugins mount by path. Blocking.

Those pods can replace anything in it with a symlink, so the worker reaches its contents only through ``open_below``.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util import pid_files
from orchestr8.util.confinement import ConfinedDirectory, read_regular_file
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

REGISTRY, DEVICE_PLUGINS = "plugins_registry", "device-plugins"
OWN_FILES = "orchestr8"
_SUBDIRECTORIES = (REGISTRY, DEVICE_PLUGINS, OWN_FILES, "plugins/kubernetes.io/csi", "pods")
_KUBELET_FILE = "cpu_manager_state"  # every kubelet writes this file when it starts
_DIRECTORY_MODE, _OWN_FILE_BYTES = 0o750, 64 << 20


def belongs_to_kubelet(root: Path) -> bool:
    return os.path.lexists(root / _KUBELET_FILE)


def open_below(root: Path, *names: str, create: bool = False) -> ConfinedDirectory:
    """Open a directory below ``root`` without following any symlink. Raises OSError."""
    directory = ConfinedDirectory(root)
    for depth, name in enumerate(names, 1):
        with directory as parent:
            if create:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, _DIRECTORY_MODE, dir_fd=parent.descriptor)
            try:
                directory = parent.subdirectory(name)
            except NotADirectoryError:
                path = str(root.joinpath(*names[:depth]))
                raise NotADirectoryError(
                    errno.ENOTDIR, "remove this symlink or file, which must be a directory", path
                ) from None
    return directory


def read_own_file(root: Path, name: str) -> bytes:
    with open_below(root, OWN_FILES) as own:
        return read_regular_file(own.path, name, _OWN_FILE_BYTES)


def create_subdirectories(root: Path) -> None:
    root.mkdir(mode=_DIRECTORY_MODE, parents=True, exist_ok=True)
    for name in _SUBDIRECTORIES:
        with open_below(root, *name.split("/"), create=True):
            pass


@contextlib.contextmanager
def claimed(root: Path) -> Iterator[None]:
    """Prepare the directory, and keep other workers out of it. Raises VolumeFailed or OSError."""
    if belongs_to_kubelet(root):
        raise VolumeFailed(
            f"{root} belongs to a Kubernetes or k3s installation: uninstall it and delete {root / _KUBELET_FILE}, or "
            "set worker.kubelet_dir and the plugins' manifests to another directory"
        )
    create_subdirectories(root)
    # Otherwise a driver's mounts would stay in its container, and pods would silently write to the host's disk.
    kernel.make_shared(root.resolve())
    if_taken = VolumeFailed(f"another worker is using {root}: set worker.kubelet_dir to another directory")
    with open_below(root, OWN_FILES) as own, pid_files.holding(own.path / "lock", if_taken):
        yield
