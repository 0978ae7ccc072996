"""Keeps Podman from opening an /etc/passwd or /etc/group that a pod controls.

Podman reads both files at every start and exec: as root, on the host, without a size limit, and with the container's
lock held. A FIFO would block every listing and the pod's removal for good. No option disables the lookup, so each place
where Podman looks is made safe:

    a volume at /etc or at either file   is not recognized, because translate.py spells its destination differently
    the image                            is checked before the start, when no process can change it yet
    the running container's files        are replaced in the host's view before the first exec

The container has its own mount of its root file system, so it does not notice the replacement. Source: Podman 4.3.1 and
5.4.2, ``getUserOverrides``, ``prepareProcessExec`` and pkg/lookup.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import stat
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.syscalls import checked, libc
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import ContainerSpec, RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.podman_containers import PodmanContainers

_NAMES = ("passwd", "group")
_FILE_MIB_MAX = 16
_FILE_BYTES_MAX = _FILE_MIB_MAX * 1024 * 1024
_SYMLINKS_MAX = 40
_CHECKED_IMAGES_MAX = 1024
_MS_BIND, _MNT_DETACH = 4096, 2
_REPLACING = threading.Lock()


class UserFiles:
    """Prepares containers for the calls in which Podman looks up their user. Methods raise RuntimeFailed."""

    def __init__(self, client: PodmanClient, containers: PodmanContainers) -> None:
        self._client = client
        self._containers = containers
        self._checked_images: set[str] = set()
        self._safe_for_exec: set[str] = set()

    async def prepare_start(self, container_id: str) -> None:
        """Check the files of the container's image, once for each image."""
        report = await self._containers.report(container_id)
        if report["Image"] in self._checked_images or report["State"]["Running"]:
            return
        mounted = await self._client.call("POST", f"/containers/{container_id}/mount")
        try:
            with _reporting_errors():
                await trio.to_thread.run_sync(check_root, Path(mounted.content.decode().strip()))
        finally:  # after a cancellation, the container's removal unmounts it
            await self._client.call("POST", f"/containers/{container_id}/unmount")
        if len(self._checked_images) >= _CHECKED_IMAGES_MAX:
            self._checked_images.clear()
        self._checked_images.add(report["Image"])

    async def prepare_exec(self, container_id: str) -> None:
        if container_id in self._safe_for_exec:
            return
        report = await self._containers.report(container_id)
        if not report["State"]["Running"]:
            raise RuntimeFailed(f"container {container_id[:12]} is not running")
        with _reporting_errors():
            is_safe = await trio.to_thread.run_sync(_prepare_exec, report, abandon_on_cancel=True)
        if is_safe and container_id in self._containers.pods:
            self._safe_for_exec.add(container_id)

    def forget(self, container_id: str) -> None:
        self._safe_for_exec.discard(container_id)


@contextlib.contextmanager
def _reporting_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise RuntimeFailed(f"cannot prepare the lookup of the container's user: {error}") from error


# -- the functions below block --------------------------------------------------------------------------


def with_mounted_home(spec: ContainerSpec) -> ContainerSpec:
    """Set HOME from a passwd file in a volume, as other runtimes do. Podman sees only the image's file."""
    uid = spec.security.user.partition(":")[0]
    sources = translate.mounts_user_files(spec)
    if not uid or "HOME" in {*spec.env, *spec.image_variables} or not sources.keys() & {"/etc", "/etc/passwd"}:
        return spec
    text = ""
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        if "/etc/passwd" in sources:
            found = os.open(sources["/etc/passwd"], os.O_PATH | os.O_CLOEXEC)
        else:
            found = stack.enter_context(ConfinedDirectory(sources["/etc"])).open("passwd")
        stack.callback(os.close, found)
        if stat.S_ISREG(os.fstat(found).st_mode):
            with Path(f"/proc/self/fd/{found}").open(errors="replace") as file:
                text = file.read(1024 * 1024)
    entries = (line.split(":") for line in text.splitlines())
    home = next((fields[5] for fields in entries if len(fields) > 5 and fields[2] == uid), "")
    return msgspec.structs.replace(spec, env={**spec.env, "HOME": home or "/"})


def check_root(root: Path) -> None:
    """Raise RuntimeFailed unless Podman can safely read both files of a root file system. Raises OSError too."""
    for name in _NAMES:
        if (path := _resolve(root, name)) is not None:
            _check_file(path, name)


def _resolve(root: Path, name: str) -> Path | None:
    """Return the file that Podman would open, or None if there is none.

    Unlike the kernel, Podman lets ``..`` cancel a missing directory. It also creates the symlink /etc/mtab first.
    """
    remaining, resolved, links = ["etc", name], list[str](), 0
    while remaining:
        step = remaining.pop(0)
        if step in ("", ".", ".."):
            resolved = resolved[:-1] if step == ".." else resolved
        elif (path := root.joinpath(*resolved, step)).is_symlink():
            if (links := links + 1) > _SYMLINKS_MAX:
                raise _unusable(name)
            target = os.readlink(path)  # noqa: PTH115 - pathlib would normalize the target
            remaining[:0], resolved = target.split("/"), [] if target.startswith("/") else resolved
        elif path.exists():
            resolved.append(step)
        elif {"..", "mtab"} & {step, *remaining}:
            raise _unusable(name)
        else:
            return None
    return root.joinpath(*resolved)


def _check_file(path: Path, name: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        status = path.stat()
        if not stat.S_ISREG(status.st_mode) or status.st_size > _FILE_BYTES_MAX:
            raise _unusable(name)


def _unusable(name: str) -> RuntimeFailed:
    return RuntimeFailed(
        f"cannot look up the container's user: /etc/{name} is not a regular file of at most {_FILE_MIB_MAX} MiB. "
        "Replace or remove the file."
    )


def _prepare_exec(report: Mapping[str, Any]) -> bool:
    """Replace the files that Podman reads, and return whether the pod controls none of them any more.

    The others can only be checked: those in a volume of a container that an earlier release created, and those of a
    storage driver other than overlay.
    """
    config_path = Path(report["OCIConfigPath"])
    config = msgspec.json.decode(config_path.read_bytes())
    in_volumes = [
        (Path(mount["source"], name) if mount["destination"] == "/etc" else Path(mount["source"]), name)
        for mount in config["mounts"]
        for name in _NAMES
        if mount["destination"] in ("/etc", f"/etc/{name}") and Path(mount["source"]).parent != config_path.parent
    ]
    for path, name in in_volumes:
        _check_file(path, name)
    if report["Driver"] != "overlay":
        check_root(Path(config["root"]["path"]))
        return False
    if not (root := report["GraphDriver"]["Data"].get("MergedDir")):
        raise RuntimeFailed(f"container {report['Id'][:12]} is not running")
    _replace_root(Path(root), config_path.with_name("exec-root"), translate.exec_user_files(report, config["process"]))
    return not in_volumes


def _replace_root(root: Path, replacement: Path, files: Mapping[str, str]) -> None:
    """Mount a directory with only these files in place of ``root``. Podman unmounts and deletes it as its own."""
    with _REPLACING:
        if replacement.exists() and root.samefile(replacement):
            return
        for directory in (replacement, replacement / "etc"):
            directory.mkdir(exist_ok=True)
        for name, text in files.items():
            (replacement / "etc" / name).write_text(text)
        target = os.fsencode(root)
        if libc.umount2(target, _MNT_DETACH) < 0 and ctypes.get_errno() != errno.EINVAL:  # EINVAL: already unmounted
            checked(-1, str(root))
        checked(libc.mount(os.fsencode(replacement), target, None, ctypes.c_ulong(_MS_BIND), None), str(root))
