"""How a node stores a volume, and the features that a node declares in ``status.declaredFeatures``. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.csi_volume import csi_source, is_read_only
from orchestr8.api.storage.host_directory import HostDirectory, host_directory_of
from orchestr8.api.storage.nas import NFS_FEATURE, NfsExport, volume_export
from orchestr8.api.storage.volume import DISK_PROVISIONER, PROVISIONED_BY, PersistentVolume, is_locally_provisioned

TRASH_FEATURE = "VolumeTrash"  # declared by every worker, so only a node without one lacks it
RESTIC_FEATURE = "VolumeBackups"  # restic is installed
WAL_FEATURE = "PointInTimeRecovery"  # the worker can archive and restore WAL, which needs restic
DISK_FEATURE = "DiskVolumes"  # the node can create file systems with a size limit
BTRFS_FEATURE = "VolumeSnapshots"  # those file systems can be btrfs
THIN_FEATURE = "ThinVolumes"  # btrfs volumes without replication take the node's space only as they are written
NOCOW_FEATURE = "NoCowVolumes"  # accompanies DISK_FEATURE, because masters of 0.3.0 check it
# Annotation of a volume: the nodes, separated by commas, whose copy is not overwritten in place.
OUTDATED_LAYOUT_ON = "orchestr8.io/outdated-layout-on"
OUTDATED_LAYOUT, CURRENT_LAYOUT = "outdated-layout", "current-layout"  # a node's reports on its copy
BTRFS, EXT4 = "btrfs", "ext4"
_MIB = 1 << 20
_METADATA_BYTES = 256 * _MIB


class VolumeLayout(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A plain directory if ``fs_type`` is empty, and otherwise a file system that holds ``size_bytes`` of data.

    With ``export``, the directory is there instead of on the node's disk. With ``host_directory``, it is that one.
    """

    fs_type: str = ""
    size_bytes: int = 0
    export: NfsExport | None = None
    host_directory: HostDirectory | None = None

    @property
    def reserved_bytes(self) -> int:
        """Return how much of the node's disk the volume needs, including a file system's metadata."""
        if not self.fs_type:
            return self.size_bytes
        return -(-(self.size_bytes + self.size_bytes // 8 + _METADATA_BYTES) // _MIB) * _MIB

    @property
    def features(self) -> frozenset[str]:
        """Return the features that a node needs to hold the volume."""
        if self.export is not None:
            return frozenset({NFS_FEATURE})
        if self.fs_type == BTRFS:
            return frozenset({DISK_FEATURE, BTRFS_FEATURE})
        return frozenset({DISK_FEATURE} if self.fs_type else ())


def layout_of(volume: PersistentVolume) -> VolumeLayout:
    size_bytes = quantity.memory_bytes(volume.spec.capacity.get("storage", "0"))
    if volume.metadata.annotations.get(PROVISIONED_BY) != DISK_PROVISIONER or volume.spec.local is None:
        return VolumeLayout(
            size_bytes=size_bytes, export=volume_export(volume), host_directory=host_directory_of(volume)
        )
    return VolumeLayout(fs_type=volume.spec.local.fs_type or BTRFS, size_bytes=size_bytes)


def outdated_layout_nodes(volume: PersistentVolume) -> frozenset[str]:
    return frozenset(volume.metadata.annotations.get(OUTDATED_LAYOUT_ON, "").split(",")) - {""}


def with_outdated_layout_nodes(volume: PersistentVolume, nodes: frozenset[str]) -> PersistentVolume:
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != OUTDATED_LAYOUT_ON}
    marks = {OUTDATED_LAYOUT_ON: ",".join(sorted(nodes))} if nodes else {}
    return with_metadata(volume, annotations=annotations | marks)


def is_managed(volume: PersistentVolume) -> bool:
    """Return whether orchestr8 creates the volume's directory, and moves it to a trash when it is deleted."""
    return is_locally_provisioned(volume) or volume_export(volume) is not None


def supports_backups(volume: PersistentVolume) -> bool:
    """Return whether the volume is managed, or is a CSI volume whose files pods can change."""
    if csi_source(volume.spec.csi) is None:
        return is_managed(volume)
    return volume.spec.volume_mode != "Block" and not is_read_only(volume)
