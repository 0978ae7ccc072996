"""Stores container logs in the same locations as the kubelet, so that log collectors find them. Blocking.

conmon writes ``/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log``, and
``/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log`` links to it. These are real files rather than links into Podman's
storage, because collectors mount only /var/log. Podman does not remove them. A marker file distinguishes our pod
directories from those of a kubelet on the same host. Source: Kubernetes, "Logging Architecture".
"""

from __future__ import annotations

import contextlib
import glob
import os
from collections.abc import Collection, Iterator
from pathlib import Path

from orchestr8.logs import get_logger
from orchestr8.util.trees import remove_tree
from orchestr8.worker.runtime.base import LABEL_POD_NAME, LABEL_POD_NAMESPACE, ContainerSpec, Sandbox
from orchestr8.worker.runtime.logs import log_file_chain

_MARKER = ".orchestr8"
_NAME_CHARS = 255  # maximum file name length; pod names are truncated to fit
_KEPT_NAME_CHARS = 58  # the length of a pod name that fits next to the longest namespace and container name


@contextlib.contextmanager
def ignore_log_directory_errors() -> Iterator[None]:
    """Continue if /var/log is not writable: the container still runs, and the API still serves its log."""
    try:
        yield
    except OSError as error:
        get_logger().warning("log collectors will not find a container's log", why=str(error))


class LogDirectories:
    """Creates and removes the log directories and symlinks under ``root``."""

    def __init__(self, root: Path = Path("/var/log")) -> None:
        self._pods = root / "pods"
        self._links = root / "containers"

    def prepare(self, sandbox: Sandbox, spec: ContainerSpec) -> Path:
        """Create the container's log directory and return the path of its log. Raises OSError."""
        before, after = f"{sandbox.labels[LABEL_POD_NAMESPACE]}_", f"_{sandbox.pod_uid}"
        pod = self._pods / f"{before}{_pod_name(sandbox, before + after)}{after}"
        pod.mkdir(parents=True, exist_ok=True)
        (pod / _MARKER).touch()
        (pod / spec.name).mkdir(exist_ok=True)
        return pod / spec.name / f"{spec.attempt}.log"

    def link(self, sandbox: Sandbox, log: Path, container_id: str) -> None:
        """Create the log's symlink in ``containers``. Raises OSError."""
        after = f"_{sandbox.labels[LABEL_POD_NAMESPACE]}_{log.parent.name}-{container_id}.log"
        self._links.mkdir(exist_ok=True)
        (self._links / f"{_pod_name(sandbox, after)}{after}").symlink_to(log)

    def pod_uids(self) -> set[str]:
        """Return the UIDs of the pods that have one of our directories."""
        return {_uid(directory.name) for directory in self._own_directories()}

    def remove_container(self, container_id: str) -> None:
        """Remove a container's symlink, log and rotated files, ignoring errors."""
        for link, log in self._find_links(end=f"-{container_id}.log"):
            with contextlib.suppress(OSError):
                for file in (*log.parent.glob(f"{glob.escape(log.name)}*"), link):
                    file.unlink(missing_ok=True)

    def remove_pods(self, uids: Collection[str]) -> None:
        """Remove the directories and symlinks of these pods, ignoring errors."""
        for directory in self._own_directories(uids):
            # Narrow the search by name, because reading every pod's symlinks would make a burst of removals quadratic.
            name = directory.name.partition("_")[2].rpartition("_")[0]
            for link, log in self._find_links(start=name[:_KEPT_NAME_CHARS]):
                if log.parent.parent == directory:
                    with contextlib.suppress(OSError):
                        link.unlink()
            remove_tree(directory, ignore_errors=True)

    def remove_rotated(self, disk: Path) -> bool:
        """Remove each log's oldest rotated file if it is on that path's file system. Return whether there were any."""
        has_removed = False
        with contextlib.suppress(OSError):  # a pod was removed meanwhile
            for log in [log for each in self._own_directories() for log in each.glob("*/*.log")]:
                oldest = log_file_chain(log)[0]
                if oldest.suffix[1:].isdecimal() and oldest.stat().st_dev == disk.stat().st_dev:
                    oldest.unlink()
                    has_removed = True
        return has_removed

    def _own_directories(self, uids: Collection[str] | None = None) -> list[Path]:
        names = (name for name in _list_names(self._pods) if uids is None or _uid(name) in uids)
        return [self._pods / name for name in names if os.path.lexists(self._pods / name / _MARKER)]

    def _find_links(self, *, start: str = "", end: str = ".log") -> list[tuple[Path, Path]]:
        """Return (symlink, target) for the symlinks with a matching name that point into ``pods``."""
        pairs = []
        names = (name for name in _list_names(self._links) if name.startswith(start) and name.endswith(end))
        for link in map(self._links.joinpath, names):
            with contextlib.suppress(OSError):  # not a symlink, or just removed
                pairs.append((link, link.readlink()))
        return [(link, log) for link, log in pairs if log.is_relative_to(self._pods)]


def _pod_name(sandbox: Sandbox, rest_of_name: str) -> str:
    return sandbox.labels[LABEL_POD_NAME][: _NAME_CHARS - len(rest_of_name)]


def _list_names(directory: Path) -> list[str]:
    try:
        return [entry.name for entry in os.scandir(directory)]
    except OSError:
        return []


def _uid(directory_name: str) -> str:
    return directory_name.rpartition("_")[2]
