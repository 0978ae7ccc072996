"""Keep the logs of containers where the kubelet has them, so that log collectors find them. All of this blocks.

conmon writes ``/var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log``, and
``/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log`` links to it. The files themselves are there, not links into
Podman's storage, because collectors mount nothing but /var/log. Podman does not remove them. A marker in each pod's
folder tells ours from those of a kubelet on the same host. Source: Kubernetes, "Logging Architecture".
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Collection
from pathlib import Path

from orchestr8.worker.runtime.base import LABEL_POD_NAME, LABEL_POD_NAMESPACE, ContainerSpec, Sandbox

_MARKER = ".orchestr8"
_NAME_CHARS = 255  # of a file; a pod's name is cut where it would not fit


class LogFolders:
    """Make and remove the folders and links below ``root``."""

    def __init__(self, root: Path = Path("/var/log")) -> None:
        self._pods = root / "pods"
        self._links = root / "containers"

    def prepare(self, sandbox: Sandbox, spec: ContainerSpec) -> Path:
        """Make the container's folder, and return the path of its log. Raise OSError."""
        before, after = f"{sandbox.labels[LABEL_POD_NAMESPACE]}_", f"_{sandbox.pod_uid}"
        pod = self._pods / f"{before}{_pod_name(sandbox, before + after)}{after}"
        pod.mkdir(parents=True, exist_ok=True)
        (pod / _MARKER).touch()
        (pod / spec.name).mkdir(exist_ok=True)
        return pod / spec.name / f"{spec.attempt}.log"

    def link(self, sandbox: Sandbox, log: Path, container_id: str) -> None:
        """Give the log its name in ``containers``. Raise OSError."""
        after = f"_{sandbox.labels[LABEL_POD_NAMESPACE]}_{log.parent.name}-{container_id}.log"
        self._links.mkdir(exist_ok=True)
        (self._links / f"{_pod_name(sandbox, after)}{after}").symlink_to(log)

    def pod_uids(self) -> set[str]:
        """Return the pods that have a folder of ours."""
        return {_uid(folder) for folder in self._own_folders()}

    def remove_container(self, container_id: str) -> None:
        """Remove a container's link, its log and the files that were put aside. What cannot be removed stays."""
        for link, log in self._linked(f"*-{container_id}.log"):
            with contextlib.suppress(OSError):
                for file in (*log.parent.glob(f"{log.name}*"), link):
                    file.unlink(missing_ok=True)

    def remove_pods(self, uids: Collection[str]) -> None:
        """Remove the folders and links of these pods. What cannot be removed stays."""
        folders = {folder for folder in self._own_folders() if _uid(folder) in uids}
        for link, log in self._linked("*.log") if folders else ():
            if log.parent.parent in folders:
                with contextlib.suppress(OSError):
                    link.unlink()
        for folder in folders:
            shutil.rmtree(folder, ignore_errors=True)

    def _own_folders(self) -> list[Path]:
        try:
            return [folder for folder in self._pods.iterdir() if (folder / _MARKER).exists()]
        except OSError:
            return []

    def _linked(self, pattern: str) -> list[tuple[Path, Path]]:
        """Return the links of this pattern that lead into ``pods``, each with its log."""
        pairs = []
        for link in self._links.glob(pattern):
            with contextlib.suppress(OSError):  # it is no link, or has just been removed
                pairs.append((link, link.readlink()))
        return [(link, log) for link, log in pairs if log.is_relative_to(self._pods)]


def _pod_name(sandbox: Sandbox, rest_of_name: str) -> str:
    return sandbox.labels[LABEL_POD_NAME][: _NAME_CHARS - len(rest_of_name)]


def _uid(folder: Path) -> str:
    return folder.name.rpartition("_")[2]
