"""Creates the kubelet directory, whose subdirectories the manifests of plugins mount by path. Blocking."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util import pid_files
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

REGISTRY, DEVICE_PLUGINS = "plugins_registry", "device-plugins"
OWN_FILES = "orchestr8"
_SUBDIRECTORIES = (REGISTRY, DEVICE_PLUGINS, OWN_FILES, "plugins/kubernetes.io/csi", "pods")
_KUBELET_FILE = "cpu_manager_state"  # every kubelet writes this file when it starts


def belongs_to_kubelet(root: Path) -> bool:
    return (root / _KUBELET_FILE).exists()


@contextlib.contextmanager
def claimed(root: Path) -> Iterator[None]:
    """Prepare the directory, and keep other workers out of it. Raises VolumeFailed or OSError."""
    if belongs_to_kubelet(root):
        raise VolumeFailed(
            f"{root} belongs to a Kubernetes or k3s installation: uninstall it and delete {root / _KUBELET_FILE}, or "
            "set worker.kubelet_dir and the plugins' manifests to another directory"
        )
    root.mkdir(mode=0o750, parents=True, exist_ok=True)
    for name in _SUBDIRECTORIES:
        (root / name).mkdir(mode=0o750, parents=True, exist_ok=True)
    # Otherwise a driver's mounts would stay in its container, and pods would silently write to the host's disk.
    kernel.make_shared(root.resolve())
    if_taken = VolumeFailed(f"another worker is using {root}: set worker.kubelet_dir to another directory")
    with pid_files.holding(root / OWN_FILES / "lock", if_taken):
        yield
