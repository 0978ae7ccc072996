"""Keeps a pod's network and IPC namespaces and its shared memory alive with mounts in one directory. Blocking.

A bind mount of a namespace's file *pins* the namespace, so that it exists without a process. The mounts outlive the
worker, and a reboot removes them. Source: namespaces(7).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import threading
from pathlib import Path

from orchestr8.util.syscalls import checked, libc

NET, IPC, SHM = "net", "ipc", "shm"
_CLONE_NEWIPC, _CLONE_NEWNET = 0x0800_0000, 0x4000_0000
_MS_NOSUID_NODEV_NOEXEC, _MS_BIND, _MNT_DETACH = 0xE, 0x1000, 2
_SHM_OPTIONS = b"mode=1777,size=64000k"  # Podman's defaults


def is_pinned(directory: Path) -> bool:
    """Return whether ``pin`` has completed. It mounts the network namespace last."""
    try:
        return (directory / NET).stat().st_dev != directory.stat().st_dev
    except FileNotFoundError:
        return False


def pin(directory: Path) -> None:
    """Create new namespaces and empty shared memory, replacing any previous ones. Raises OSError."""
    unpin(directory)
    directory.mkdir(mode=0o700, parents=True)
    (directory / SHM).mkdir()
    _mount("shm", directory / SHM, _MS_NOSUID_NODEV_NOEXEC, b"tmpfs", _SHM_OPTIONS)
    errors: list[OSError] = []

    def unshare_and_mount() -> None:
        try:
            checked(libc.unshare(_CLONE_NEWIPC | _CLONE_NEWNET), str(directory))
            for name in (IPC, NET):
                (directory / name).touch()
                _mount(f"/proc/thread-self/ns/{name}", directory / name, _MS_BIND)
        except OSError as error:
            errors.append(error)

    thread = threading.Thread(target=unshare_and_mount)  # it stays in the namespaces, so it must never be reused
    thread.start()
    thread.join()
    if errors:
        unpin(directory)
        raise errors[0]


def unpin(directory: Path) -> None:
    """Remove the directory, if it exists, without ever reading the pod's shared memory. Raises OSError."""
    for name, remove in ((NET, Path.unlink), (IPC, Path.unlink), (SHM, Path.rmdir)):
        libc.umount2(os.fsencode(directory / name), _MNT_DETACH)  # if a mount remains, the removal fails
        with contextlib.suppress(FileNotFoundError):
            remove(directory / name)
    with contextlib.suppress(FileNotFoundError):
        directory.rmdir()


def _mount(source: str, target: Path, flags: int, kind: bytes | None = None, options: bytes | None = None) -> None:
    checked(libc.mount(source.encode(), os.fsencode(target), kind, ctypes.c_ulong(flags), options), str(target))
