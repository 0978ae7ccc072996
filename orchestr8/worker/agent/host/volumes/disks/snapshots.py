"""The snapshots of a btrfs volume. Blocking.

    GENERATION/snapshots/ID       a marker with the SnapshotInfo, readable while the file system is unmounted
    GENERATION/mnt/snapshots/ID   the same marker inside the file system, once the volume has been replicated
    GENERATION/mnt/snapshot-ID    the read-only subvolume
    GENERATION/mnt/temporary-*    a subvolume for a backup, a clone or a rollback in progress; also see
                                  kept_seeds.py and rebase.py
    GENERATION/mnt/reserve        space for the two snapshots of a rollback, which a full volume could not take

A snapshot exists only if its marker does. The marker is written last and removed first, so a crash can only leave a
subvolume without a marker, which ``remove_leftovers`` deletes. Markers inside the file system travel with it to the
other copy, so they are the ones that count while it is mounted, and each mount copies them out.

Any process can create a subvolume among its files, and a snapshot has an empty directory in its place. Every operation
that would leave such data out fails instead.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import errno
import os
import uuid
from collections.abc import Callable
from pathlib import Path

import msgspec

from orchestr8.api.storage.layout import BTRFS
from orchestr8.api.validation import syntax
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import PERIODIC_PREFIX, RESTORES, SnapshotInfo, SnapshotRequest
from orchestr8.util.atomic_files import replace_file, sync_directory, sync_file_system
from orchestr8.util.clock import order_after
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs
from orchestr8.worker.agent.host.volumes.disks.disk import KEPT_SEEDS, VolumeDisk, is_disk
from orchestr8.worker.agent.host.volumes.disks.programs import run_program
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace
from orchestr8.worker.agent.host.volumes.disks.thinning import choose_surplus

_SNAPSHOTS_MAX = 250
_PERIODIC_MAX, _PERIODIC_MAX_IF_HALF_FULL = 120, 24
_PATH_CHARS = 200
TEMPORARY_PREFIX = "temporary-"
_MARKERS, _SNAPSHOT = "snapshots", "snapshot-"
_RESERVE, _RESERVE_BYTES = "reserve", 16 * MIB


def list_snapshots(generation: Path, *, with_periodic: bool = True) -> list[SnapshotInfo]:
    """Return a generation's snapshots, oldest first. It does not have to be mounted, or of the class ``disk``."""
    if not is_disk(generation):
        return []
    skipped = (".",) if with_periodic else (".", PERIODIC_PREFIX)
    markers = (path for path in _marker_directory(generation).glob("*") if not path.name.startswith(skipped))
    snapshots = (msgspec.json.decode(path.read_bytes(), type=SnapshotInfo) for path in markers)
    return sorted(snapshots, key=lambda snapshot: snapshot.order)


def has_snapshot(generation: Path, snapshot_id: str) -> bool:
    name = _marker(generation, snapshot_id).name
    return is_disk(generation) and (_marker_directory(generation) / name).is_file()


def create_snapshot(disk: VolumeDisk, request: SnapshotRequest) -> SnapshotInfo:
    """Take a snapshot, or return the existing one with the same ID."""
    if (existing := prepare_snapshot(disk, request)) is not None:
        return existing
    take_snapshot(disk, request)
    return store_snapshot(disk, request)


def prepare_snapshot(disk: VolumeDisk, request: SnapshotRequest) -> SnapshotInfo | None:
    """Return the existing snapshot with the same ID, or else make way for ``take_snapshot``."""
    subvolume, existing = subvolume_of(disk, request.id), list_snapshots(disk.generation)
    if same := [snapshot for snapshot in existing if snapshot.id == request.id]:
        return same[0]
    if sum(each.automatic == request.automatic for each in existing) >= _SNAPSHOTS_MAX:
        raise VolumeFailed(f"the volume already has {_SNAPSHOTS_MAX} snapshots, which is the limit: delete some first")
    delete_subvolume(subvolume)
    return None


def take_snapshot(disk: VolumeDisk, request: SnapshotRequest) -> None:
    """Capture the data. The snapshot exists only after ``store_snapshot``, for which pods need not stay paused."""
    if RESTORES in request.note:
        free_reserve(disk)
    _snapshot_current_data(disk, subvolume_of(disk, request.id))


def store_snapshot(disk: VolumeDisk, request: SnapshotRequest) -> SnapshotInfo:
    marker, existing = _marker(disk.generation, request.id), list_snapshots(disk.generation)
    now = dt.datetime.now(dt.UTC)
    order = order_after(now, (each.order for each in existing))
    info = SnapshotInfo(**msgspec.structs.asdict(request), created_at=now, ordered_at=order)
    marker.parent.mkdir(exist_ok=True)
    sync_directory(disk.generation)
    if (shared := disk.mount_point / _MARKERS).is_dir():
        replace_file(shared / request.id, msgspec.json.encode(info))
    replace_file(marker, msgspec.json.encode(info))
    return info


def take_periodic(disk: VolumeDisk, volume: str, has_room: Callable[[], bool]) -> None:
    """Take a snapshot if the files have changed since the last periodic one, and thin out the earlier ones.

    A rollback to that snapshot is a change too, or a rewind would choose the later one with the replaced data.
    """
    existing = list_snapshots(disk.generation)
    periodic = [each for each in existing if each.is_periodic]
    if not has_room():
        return
    _make_reserve(disk)
    if periodic and not any(has_changed_since(disk, each) for each in {periodic[-1].id, existing[-1].id}):
        return
    request = SnapshotRequest(volume=volume, id=f"{PERIODIC_PREFIX}{uuid.uuid4().hex[:12]}", automatic=True)
    periodic.append(create_snapshot(disk, request))
    if not has_room():  # writes count only once they are committed, and these may be the ones that fill the volume
        delete_snapshot(disk, request.id)
        return
    space = VolumeSpace.measure(disk)
    limit = _PERIODIC_MAX if 2 * space.free_bytes > space.total_bytes else _PERIODIC_MAX_IF_HALF_FULL
    for index in choose_surplus([each.created_at.timestamp() for each in periodic], limit):
        delete_snapshot(disk, periodic[index].id)


def has_changed_since(disk: VolumeDisk, snapshot_id: str) -> bool:
    """A generation that has returned from the trash counts as changed, because the volume had other data meanwhile."""
    if disk.generation.stat().st_ctime > (_marker_directory(disk.generation) / snapshot_id).stat().st_mtime:
        return True
    sync_file_system(disk.mount_point)
    return btrfs.read_last_change(disk.files.parent) != btrfs.read_last_change(subvolume_of(disk, snapshot_id))


def read_version(disk: VolumeDisk) -> str:
    """A rollback changes the subvolume's UUID, and a write the number of its last transaction."""
    sync_file_system(disk.mount_point)
    identifier, transaction = btrfs.read_root(disk.files.parent)
    return f"{identifier.hex()}/{transaction}"


def delete_snapshot(disk: VolumeDisk, snapshot_id: str) -> None:
    marker = _marker(disk.generation, snapshot_id)
    for each in (disk.mount_point / _MARKERS / snapshot_id, marker):
        if each.exists():
            each.unlink()
            sync_directory(each.parent)
    delete_subvolume(subvolume_of(disk, snapshot_id))


def share_markers(disk: VolumeDisk) -> None:
    """Keep the markers inside the mounted file system from now on."""
    shared, unfinished = disk.mount_point / _MARKERS, disk.mount_point / f".{_MARKERS}"
    if not shared.is_dir():
        _copy_markers(disk.generation / _MARKERS, unfinished)
        unfinished.rename(shared)
    sync_file_system(disk.mount_point)


def load_shared_markers(disk: VolumeDisk) -> None:
    """Replace the node's markers with those inside the file system that it has just mounted, if it has any."""
    if (shared := disk.mount_point / _MARKERS).is_dir():
        with contextlib.suppress(OSError):  # a full host disk must not keep the volume from being used
            _copy_markers(shared, disk.generation / _MARKERS)


def forget_markers(disk: VolumeDisk) -> None:
    """Remove the node's markers of a copy that is not mounted, because the other node now manages its snapshots."""
    for marker in (disk.generation / _MARKERS).glob("*"):
        marker.unlink()


def _copy_markers(source: Path, target: Path) -> None:
    wanted = {marker.name: marker.read_bytes() for marker in source.glob("[!.]*")}
    for marker in target.glob("[!.]*"):
        if marker.name not in wanted:
            marker.unlink()
    target.mkdir(exist_ok=True)
    for name in wanted.keys() - {marker.name for marker in target.iterdir()}:
        replace_file(target / name, wanted[name])


def roll_back(disk: VolumeDisk, snapshot_id: str) -> None:
    _check_snapshot_is_complete(disk, snapshot_id)
    replace_data(disk, subvolume_of(disk, snapshot_id))


def replace_data(disk: VolumeDisk, subvolume: Path) -> None:
    """Replace the volume's data with a copy of a subvolume. One rename switches them, so a crash leaves either."""
    _check_has_no_subvolume(disk)
    free_reserve(disk)
    copy = disk.mount_point / f"{TEMPORARY_PREFIX}{uuid.uuid4().hex}"
    run_program("btrfs", "subvolume", "snapshot", subvolume, copy)
    try:
        kernel.exchange(copy, disk.files.parent)
        sync_file_system(disk.mount_point)
    finally:
        delete_subvolume(copy)


def freeze(disk: VolumeDisk, snapshot_id: str = "") -> Path:
    """Return a temporary read-only copy of the files in a snapshot, or of the current ones. ``thaw`` deletes it."""
    copy = disk.mount_point / f"{TEMPORARY_PREFIX}{uuid.uuid4().hex}"
    if snapshot_id:
        _check_snapshot_is_complete(disk, snapshot_id)
        run_program("btrfs", "subvolume", "snapshot", "-r", subvolume_of(disk, snapshot_id), copy)
    else:
        _snapshot_current_data(disk, copy)
    return copy / disk.files.name


def thaw(files: Path) -> None:
    delete_subvolume(files.parent)


def remove_leftovers(disk: VolumeDisk) -> None:
    """Delete the subvolumes that a crash left behind. No backup or clone of the volume may be running."""
    if disk.fs_type != BTRFS:
        return
    for entry in disk.mount_point.iterdir():
        is_unmarked = entry.name.startswith(_SNAPSHOT) and not has_snapshot(
            disk.generation, entry.name.removeprefix(_SNAPSHOT)
        )
        is_unused = entry.name.startswith(TEMPORARY_PREFIX) and not (disk.generation / KEPT_SEEDS / entry.name).exists()
        # A failed rollback of an earlier release may have left a pod's subvolume here, which has no other copy.
        if (is_unmarked or is_unused) and not btrfs.find_nested_subvolume(entry):
            delete_subvolume(entry)


def _make_reserve(disk: VolumeDisk) -> None:
    with (disk.mount_point / _RESERVE).open("ab") as file:
        if file.tell() < _RESERVE_BYTES:
            os.posix_fallocate(file.fileno(), 0, _RESERVE_BYTES)


def free_reserve(disk: VolumeDisk) -> None:
    """Give a nearly full volume its reserve. A running pod would take it first, so a rollback stops the pods."""
    if (reserve := disk.mount_point / _RESERVE).exists() and VolumeSpace.measure(disk).is_low:
        reserve.unlink()
        sync_file_system(disk.mount_point)


def _snapshot_current_data(disk: VolumeDisk, target: Path) -> None:
    _check_has_no_subvolume(disk)
    try:
        btrfs.snapshot_read_only(disk.files.parent, target)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        raise VolumeFailed(
            "the volume is too full for a snapshot: delete files, or raise the claim's request"
        ) from error
    try:
        _check_has_no_subvolume(disk)  # a pod may have created one meanwhile
    except (OSError, VolumeFailed):
        delete_subvolume(target)
        raise


def _check_has_no_subvolume(disk: VolumeDisk) -> None:
    if nested := btrfs.find_nested_subvolume(disk.files.parent).removeprefix(f"{disk.files.name}/"):
        raise VolumeFailed(
            f"{nested[:_PATH_CHARS]!r} in the volume is a btrfs subvolume, whose data a snapshot would leave out: "
            "replace it with a plain directory, and configure the application not to use btrfs features"
        )


def _check_snapshot_is_complete(disk: VolumeDisk, snapshot_id: str) -> None:
    """Raise VolumeFailed for a snapshot that an earlier release took in spite of a nested subvolume."""
    path = subvolume_of(disk, snapshot_id) / disk.files.name
    with ConfinedDirectory(path) as files:
        for entry in files.walk(one_file_system=False):
            if entry.is_directory and entry.status().st_ino == btrfs.PLACEHOLDER_INODE:
                raise VolumeFailed(
                    f"snapshot {snapshot_id!r} lacks the data of the btrfs subvolume "
                    f"{entry.relative_path[:_PATH_CHARS]!r}: use another snapshot, or copy its other files from {path} "
                    "on the node"
                )


def _marker_directory(generation: Path) -> Path:
    shared = generation / "mnt" / _MARKERS
    return shared if shared.is_dir() else generation / _MARKERS


def _marker(generation: Path, snapshot_id: str) -> Path:
    if not snapshot_id or syntax.subdomain(snapshot_id):
        raise VolumeFailed(f"{snapshot_id!r} is not a valid snapshot ID")
    return generation / _MARKERS / snapshot_id


def subvolume_of(disk: VolumeDisk, snapshot_id: str) -> Path:
    return disk.mount_point / f"{_SNAPSHOT}{_marker(disk.generation, snapshot_id).name}"


def delete_subvolume(subvolume: Path) -> None:
    if subvolume.exists():
        run_program("btrfs", "subvolume", "delete", subvolume)
