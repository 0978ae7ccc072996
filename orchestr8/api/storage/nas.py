"""Storage classes that give each claim a directory on an NFS export. Pure.

Such a volume is an ordinary ``nfs`` PersistentVolume, so any worker can mount it. EXPORT/orchestr8 has the same layout
as a node's volume directory, including its trash.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.pods.volumes import NFSVolumeSource
from orchestr8.api.storage.volume import PROVISIONED_BY, PersistentVolume, StorageClass

NFS_PROVISIONER = "orchestr8.io/nfs"
NFS_FEATURE = "NFSClasses"  # in a node's declaredFeatures: the worker can manage the directories on an export
NFS_FINALIZER = "orchestr8.io/nfs-directory"  # keeps a volume until its directory is in the export's trash
ROOT_DIRECTORY = "orchestr8"
# A restore switches the link that pods mount. With a shared cache, a node could still resolve it to the old data.
OWN_CACHE = "nosharecache"


class NfsExport(msgspec.Struct, frozen=True):
    server: str
    path: str
    options: tuple[str, ...] = ()

    @property
    def address(self) -> str:
        return f"[{self.server}]:{self.path}" if ":" in self.server else f"{self.server}:{self.path}"

    def source_of(self, volume_name: str) -> NFSVolumeSource:
        return NFSVolumeSource(server=self.server, path=self.path.rstrip("/") + _volume_suffix(volume_name))


def class_export(storage_class: StorageClass | None) -> NfsExport | None:
    if storage_class is None or storage_class.provisioner != NFS_PROVISIONER:
        return None
    parameters = storage_class.parameters
    return NfsExport(
        parameters.get("server", ""), parameters.get("path", "").rstrip("/") or "/", storage_class.mount_options
    )


def volume_export(volume: PersistentVolume) -> NfsExport | None:
    """Return the export of a volume that an NFS class has provisioned, or None for any other volume."""
    source, suffix = volume.spec.nfs, _volume_suffix(volume.metadata.name)
    if (
        source is None
        or volume.metadata.annotations.get(PROVISIONED_BY) != NFS_PROVISIONER
        or not source.path.endswith(suffix)
    ):
        return None
    options = tuple(each for each in volume.spec.mount_options if each != OWN_CACHE)
    return NfsExport(source.server, source.path.removesuffix(suffix) or "/", options)


def _volume_suffix(volume_name: str) -> str:
    return f"/{ROOT_DIRECTORY}/{volume_name}/data"
