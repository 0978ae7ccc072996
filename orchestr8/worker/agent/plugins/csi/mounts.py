"""Describes a pod's use of a CSI volume, and its paths. Pure.

The paths are the kubelet's, because drivers mount only those directories, and some parse them.
"""

from __future__ import annotations

import hashlib

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.csi_volume import CsiSource
from orchestr8.api.storage.volume import PersistentVolume


class CsiMount(msgspec.Struct, frozen=True, kw_only=True):
    """A CSI volume that ``pod`` calls ``name``. An inline volume has no ``volume``."""

    name: str
    pod: Pod
    source: CsiSource
    volume: PersistentVolume | None = None
    read_only: bool = False

    @property
    def volume_name(self) -> str:
        return self.volume.metadata.name if self.volume is not None else self.name

    @property
    def is_block(self) -> bool:
        return self.volume is not None and self.volume.spec.volume_mode == "Block"

    @property
    def access_modes(self) -> tuple[str, ...]:
        return self.volume.spec.access_modes if self.volume is not None else ("ReadWriteOnce",)

    def staging_path(self, root: str) -> str:
        if self.is_block:
            return f"{root}/plugins/kubernetes.io/csi/volumeDevices/staging/{self.volume_name}"
        return f"{root}/plugins/kubernetes.io/csi/{self.source.driver}/{sha256(self.source.volume_handle)}/globalmount"

    def target_path(self, root: str) -> str:
        uid = self.pod.metadata.uid
        if self.is_block:
            return f"{root}/plugins/kubernetes.io/csi/volumeDevices/publish/{self.volume_name}/{uid}"
        return f"{root}/pods/{uid}/volumes/kubernetes.io~csi/{self.volume_name}/mount"


def inline_mount(pod: Pod, name: str, source: CsiSource) -> CsiMount:
    """Return an inline volume's mount. Its handle is generated, so a pod cannot name another pod's volume."""
    source = msgspec.structs.replace(source, volume_handle=f"csi-{sha256(pod.metadata.uid + name)}")
    return CsiMount(name=name, pod=pod, source=source, read_only=source.read_only)


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
