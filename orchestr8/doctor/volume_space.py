"""Check whether a node's file system can reserve space, which protects volumes from a full disk. Pure."""

from __future__ import annotations

from orchestr8.doctor.model import CheckResult, VolumeStoreFacts
from orchestr8.problems import Problem
from orchestr8.util.file_systems import RESERVING_TYPES

_CHECK = "volume space"


def check_volume_space(name: str, store: VolumeStoreFacts) -> CheckResult:
    if not store.fs_type:
        return CheckResult(_CHECK, "unknown")
    if store.fs_type not in RESERVING_TYPES:
        why = f"{store.directory} is on {store.fs_type}"
        remedy = f"move {store.directory} to ext4 or XFS, which may be on a zvol, or set worker.volume_group"
    elif store.has_snapshots:
        why = f"the btrfs subvolume that holds {store.directory} has snapshots, which keep every overwritten block"
        remedy = f"move {store.directory} to a subvolume that gets no snapshots, or set worker.volume_group"
    else:
        return CheckResult(_CHECK, "can be reserved")
    risk = "If another program fills that disk, they get I/O errors and stop until it has room again"
    cause = f"node {name} cannot reserve space for volumes: {why}. {risk}"
    problem = Problem(
        reason="VolumeSpaceNotReserved", cause=cause, hurts=f"node {name}", remedy=remedy, hosts=(name,), lasting=True
    )
    return CheckResult(_CHECK, "cannot be reserved", (problem,))
