"""Lists the pods' volumes in the kubelet directory, where backup programs such as Velero look for them.

    KUBELET/pods/UID/volumes/orchestr8.io~claim/PERSISTENT_VOLUME    symlink to the directory of a claim
    KUBELET/pods/UID/volumes/orchestr8.io~volume/NAME                symlink to the directory of any other volume

The kubelet mounts volumes here, but symlinks are safer: no recursive delete follows one, and none keeps a file system
busy. They are enough because Velero only looks up the name, and then starts a pod with that path as a hostPath volume.
Pods can change this directory, so the worker resolves such a path from its own records and never reads the link.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import trio

from orchestr8.api.pods import host_paths
from orchestr8.logs import get_logger
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.directory import belongs_to_kubelet, open_below

# A kubelet has no volume plugin with these names, so one that is installed later does not tear the volumes down.
CLAIM_LINKS, VOLUME_LINKS = "orchestr8.io~claim", "orchestr8.io~volume"
_DIRECTORIES = (CLAIM_LINKS, VOLUME_LINKS)


class VolumeLink(NamedTuple):
    directory: str
    name: str


class VolumeLinks:
    """Records the links of every pod, and writes them to disk once the worker has claimed the kubelet directory."""

    def __init__(self, kubelet_dir: str) -> None:
        self._kubelet_dir = kubelet_dir
        self._targets: dict[str, dict[VolumeLink, str]] = {}  # by pod uid
        self._is_enabled = False
        self._lock = trio.Lock()

    async def enable(self, assigned: Collection[str]) -> None:
        """Write the links so far, and remove those of pods that are no longer ``assigned``."""
        if self._is_enabled:
            return
        async with self._lock:
            await self._on_disk(_remove_others, {*assigned, *self._targets})
            for uid, targets in self._targets.items():
                await self._on_disk(_write, uid, targets)
            self._is_enabled = True

    async def add(self, pod_uid: str, targets: Mapping[VolumeLink, str]) -> None:
        """Create the pod's directory, and link these volumes in it."""
        async with self._lock:
            if self._is_enabled:
                await self._on_disk(_write, pod_uid, targets)
            self._targets.setdefault(pod_uid, {}).update(targets)

    async def remove(self, pod_uid: str) -> None:
        async with self._lock:
            self._targets.pop(pod_uid, None)
            if self._is_enabled:
                await self._on_disk(remove_links, [pod_uid])

    def resolve(self, path: str) -> str | None:
        """Return the volume that a host path refers to, or None if the path is not among the links.

        Raises VolumeFailed if the volume is gone, because a backup of an empty directory would look like a success.
        """
        pods = host_paths.normalized(f"{self._kubelet_dir}/pods")
        if not self._kubelet_dir or not host_paths.covering_prefix(path, (pods,)):
            return None
        match PurePosixPath(host_paths.normalized(path)).relative_to(pods).parts:
            case (uid, "volumes", directory, *rest) if directory in _DIRECTORIES and rest:
                target = self._targets.get(uid, {}).get(VolumeLink(directory, "/".join(rest)))
                if target is None:
                    raise VolumeFailed(f"hostPath {path} is not a volume of a pod on this node")
                return target
        return None

    async def _on_disk(self, change: Callable[..., None], *arguments: object) -> None:
        try:
            await trio.to_thread.run_sync(change, Path(self._kubelet_dir), *arguments)
        except OSError as error:  # no pod needs the links, and a backup that misses one fails
            get_logger().warning("failed to update the volume links in the kubelet directory", why=str(error))


def remove_links(root: Path, pod_uids: Iterable[str]) -> None:
    """Remove the pods' symlinks and empty directories, and nothing else. Blocking."""
    if belongs_to_kubelet(root):
        return
    for uid in pod_uids:
        for name in _DIRECTORIES:
            with contextlib.suppress(OSError), open_below(root, "pods", uid, "volumes", name) as directory:
                with os.scandir(directory.descriptor) as entries:
                    links = [entry.name for entry in entries if entry.is_symlink()]
                for link in links:
                    os.unlink(link, dir_fd=directory.descriptor)
            _remove_if_empty(root, "pods", uid, "volumes", name)
        _remove_if_empty(root, "pods", uid, "volumes")  # a CSI volume may still be mounted there
        _remove_if_empty(root, "pods", uid)


def _remove_others(root: Path, kept: Collection[str]) -> None:
    with open_below(root, "pods") as pods:
        remove_links(root, [uid for uid in pods.names() if uid not in kept])


def _write(root: Path, pod_uid: str, targets: Mapping[VolumeLink, str]) -> None:
    if belongs_to_kubelet(root):  # it was started after the worker
        return
    for name in _DIRECTORIES:
        with open_below(root, "pods", pod_uid, "volumes", name, create=True) as directory:
            for link, target in targets.items():
                if link.directory == name:
                    _set_link(directory, link.name, target)


def _set_link(directory: ConfinedDirectory, name: str, target: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        if os.readlink(name, dir_fd=directory.descriptor) == target:
            return
        os.unlink(name, dir_fd=directory.descriptor)
    os.symlink(target, name, dir_fd=directory.descriptor)


def _remove_if_empty(root: Path, *names: str) -> None:
    with contextlib.suppress(OSError), open_below(root, *names[:-1]) as parent:
        os.rmdir(names[-1], dir_fd=parent.descriptor)
