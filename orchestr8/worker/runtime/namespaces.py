"""Keeps a pod's network and IPC namespaces and its shared memory alive with mounts in one directory. Blocking.

A bind mount of a namespace's file *pins* the namespace, so that it exists without a process. The mounts outlive the
worker, and a reboot removes them. Source: namespaces(7).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import threading
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from orchestr8.util.descriptors import closing_fd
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


def pin(directory: Path, sysctls: Mapping[str, str]) -> None:
    """Create new namespaces with ``sysctls`` and empty shared memory, replacing any previous ones. Raises OSError."""
    unpin(directory)
    directory.mkdir(mode=0o700, parents=True)
    (directory / SHM).mkdir()
    _mount("shm", directory / SHM, _MS_NOSUID_NODEV_NOEXEC, b"tmpfs", _SHM_OPTIONS)

    def unshare_and_mount() -> None:
        checked(libc.unshare(_CLONE_NEWIPC | _CLONE_NEWNET), str(directory))
        for name, value in sysctls.items():
            _sysctl_file(name).write_text(value)
        for name in (IPC, NET):
            (directory / name).touch()
            _mount(f"/proc/thread-self/ns/{name}", directory / name, _MS_BIND)

    try:
        _run_in_new_thread(unshare_and_mount)
    except OSError:
        unpin(directory)
        raise


def read_sysctls(directory: Path, names: Iterable[str]) -> dict[str, str]:
    """Return the current values of sysctls in the pinned namespaces. Raises OSError."""
    values: dict[str, str] = {}

    def enter_and_read() -> None:
        for name, kind in ((IPC, _CLONE_NEWIPC), (NET, _CLONE_NEWNET)):
            with closing_fd(os.open(directory / name, os.O_RDONLY | os.O_CLOEXEC)) as namespace:
                checked(libc.setns(namespace, kind), str(directory / name))
        values.update({name: " ".join(_sysctl_file(name).read_text().split()) for name in names})

    _run_in_new_thread(enter_and_read)
    return values


def unpin(directory: Path) -> None:
    """Remove the directory, if it exists, without ever reading the pod's shared memory. Raises OSError."""
    for name, remove in ((NET, Path.unlink), (IPC, Path.unlink), (SHM, Path.rmdir)):
        libc.umount2(os.fsencode(directory / name), _MNT_DETACH)  # if a mount remains, the removal fails
        with contextlib.suppress(FileNotFoundError):
            remove(directory / name)
    with contextlib.suppress(FileNotFoundError):
        directory.rmdir()


def _sysctl_file(name: str) -> Path:
    """Return the sysctl's file, whose content belongs to the namespaces of the thread that opens it."""
    return Path("/proc/sys", name.replace(".", "/"))


def _run_in_new_thread(function: Callable[[], None]) -> None:
    """Run a function that changes its thread's namespaces, so that the thread must never be reused."""
    errors: list[OSError] = []

    def run() -> None:
        try:
            function()
        except OSError as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    if errors:
        raise errors[0]


def _mount(source: str, target: Path, flags: int, kind: bytes | None = None, options: bytes | None = None) -> None:
    checked(libc.mount(source.encode(), os.fsencode(target), kind, ctypes.c_ulong(flags), options), str(target))
