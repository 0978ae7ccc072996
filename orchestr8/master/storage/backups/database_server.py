"""Decide what part a managed database's server takes in the backup of its volume. Pure."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.databases.backup_mode import COPY_SCRIPTS
from orchestr8.applications.databases.objects import CONTAINER, DATABASE_LABEL, ENGINE_LABEL
from orchestr8.backup.restic.messages import BackupMode, BackupRecord, DatabaseServer
from orchestr8.master.storage.backups.hook import volume_names

_Backup = TypeVar("_Backup", bound=BackupRecord)


def database_server(claim: PersistentVolumeClaim, pod: Pod | None) -> DatabaseServer | None:
    """Return None unless the pod is running, and no other pod can use the claim."""
    if pod is None or pod.status.phase != "Running" or "ReadWriteOncePod" not in claim.spec.access_modes:
        return None
    return DatabaseServer(pod.metadata.uid, min(volume_names(pod, claim.metadata.name)))


def backup_mode(claim: PersistentVolumeClaim, volume: PersistentVolume, pod: Pod | None) -> BackupMode | None:
    """Return None if the volume has snapshots, or unless the pod is a server that has exactly this volume at /data."""
    script = COPY_SCRIPTS.get(claim.metadata.labels.get(ENGINE_LABEL, ""))
    if script is None or pod is None or layout_of(volume).fs_type == BTRFS or database_server(claim, pod) is None:
        return None
    names = volume_names(pod, claim.metadata.name)
    are_whole = [
        mount.name in names and mount.mount_path == "/data" and not (mount.sub_path or mount.sub_path_expr)
        for container in pod.spec.containers
        for mount in container.volume_mounts
        if container.name == CONTAINER and f"{mount.mount_path}/".startswith("/data/")
    ]
    if DATABASE_LABEL not in pod.metadata.labels or are_whole != [True]:
        return None
    return BackupMode(pod.metadata.uid, CONTAINER, script.text, script.directories, script.programs)


def with_doubt(claim: PersistentVolumeClaim | None, backup: _Backup) -> _Backup:
    """Mark a database's live copy as changed if a worker of 0.3.0 made it, which overlooks new and extended files."""
    is_unchecked = backup.is_live_copy and not backup.is_database and not backup.changed
    if claim is None or ENGINE_LABEL not in claim.metadata.labels or not is_unchecked:
        return backup
    return msgspec.structs.replace(backup, changed=backup.changed.adding(".", "not checked by an older worker"))
