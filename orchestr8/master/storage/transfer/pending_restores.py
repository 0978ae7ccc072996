"""The leader's jobs that restore the volumes which `master init --restore --with-volumes` has marked.

A marked volume keeps its pods waiting. If its node, or the node of its second copy, still has the data, that data is
newer than any backup and is kept.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from shlex import quote

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import RESTORE, OperationSpec
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.backup.restic.address import volume_repository
from orchestr8.errors import Conflict, NotFound
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import emit_event, propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.streams import has_volume_data
from orchestr8.master.storage.backups.catalog import read_repository
from orchestr8.master.storage.recovery.history import read_archive
from orchestr8.master.storage.recovery.instants import ClaimPast, point_at
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.transfer.pending_instants import chosen_instant, compare_with_application
from orchestr8.master.storage.transfer.sizing import sized_for_backup
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.master.volume_rules.space import is_stored_on
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

OWN_NODE_SECONDS = 120.0  # how long a volume waits for its own node once another one is ready
_RETRY = Backoff(30, 30)
_ONE_AT_A_TIME = TurnLimit("pending restores", 1)  # each restore must see the space that the previous one has taken


def pending_restore_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    pending = [each for each in view.list(PersistentVolume) if storage.RESTORE_PENDING in each.metadata.annotations]
    for volume in pending if pending and any(node.is_ready for node in view.list(Node)) else ():
        ready, waits = _ready_holders(view, volume), any(map(_may_return, _holders(view, volume)))
        claim = volume.spec.claim_ref
        yield LeaderJob(
            # A restored state shows a lost node as ready at first, and that failure must not delay the restore.
            key=(volume.metadata.uid, waits, *ready),
            perform=partial(_perform, deps, volume, ready, waits),
            namespace=claim.namespace or "" if claim is not None else "",
            backoff=_RETRY,
            report=partial(_record, deps, volume, "Warning", "VolumeRestoreFailed"),
            shown_as=OperationSpec(RESTORE, claim.name or "") if claim is not None else None,
        )


async def _perform(
    deps: FeatureDeps, volume: PersistentVolume, holders: list[str], waits: bool, run: StartedJob
) -> str:
    if waits and not run.failures:
        run.progress.step(f"waiting up to {OWN_NODE_SECONDS:.0f} s for node {storage.node_of(volume)} to return")
        await trio.sleep(OWN_NODE_SECONDS)
    async with run.turn(_ONE_AT_A_TIME):
        current = lock_steps.current_volume(deps.store.view(), volume)
        if storage.RESTORE_PENDING not in current.metadata.annotations:
            return "another restore has finished first"
        run.must_finish = True
        run.progress.step("looking for the data")
        outcome = await _restore(deps, current, holders, run.progress)
    await _record(deps, volume, "Normal", "VolumeRestored", outcome)
    return outcome


def _holders(view: View, volume: PersistentVolume) -> list[Node]:
    return [node for node in view.list(Node) if is_stored_on(volume, node)]


def _ready_holders(view: View, volume: PersistentVolume) -> list[str]:
    return [node.metadata.name for node in _holders(view, volume) if node.is_ready]


def _may_return(node: Node) -> bool:
    """Return whether a node is down, but has been neither removed nor fenced."""
    return not node.is_ready and all(each.key != OUT_OF_SERVICE_TAINT for each in node.spec.taints)


async def _restore(deps: FeatureDeps, volume: PersistentVolume, holders: list[str], progress: Progress) -> str:
    """Restore one volume, or just remove its mark if there is nothing to restore. Return what was done.

    ``holders`` names the ready nodes that should have a copy of the volume.
    """

    def unmark(view: View) -> TransactionStep:
        current = lock_steps.current_volume(view, volume)
        marks = storage.RESTORE_PENDING, storage.RESTORE_REPLACES
        kept = {key: value for key, value in current.metadata.annotations.items() if key not in marks}
        return lock_steps.put_step([with_metadata(current, annotations=kept)])

    def mark_lost(view: View) -> TransactionStep | None:
        current = lock_steps.current_volume(view, volume)
        if current.metadata.annotations.get(storage.RESTORE_PENDING) in (None, storage.NO_BACKUP):
            return None
        annotations = {**current.metadata.annotations, storage.RESTORE_PENDING: storage.NO_BACKUP}
        return lock_steps.put_step([with_metadata(current, annotations=annotations)])

    claim = volume.spec.claim_ref
    has_data = any([await has_volume_data(deps.sessions, node, volume.metadata.name) for node in holders])
    if claim is None or (has_data and storage.RESTORE_REPLACES not in volume.metadata.annotations):
        await propose_steps(deps, unmark)
        return "nothing was restored, because the node still has the data or the volume has no claim"
    view, namespace, name = deps.store.view(), claim.namespace or "", claim.name or ""
    repository = target_repository(view, volume_repository(namespace, name))
    to = placement.destination(view, volume, needs_restic=True)
    # The repository is found by name, so its other backups may be those of an earlier namespace's users.
    listed = await read_repository(deps.sessions, to.node.metadata.name, repository)
    backups = [each for each in listed if each.volume_uid in data_uids(volume)]
    if not backups and has_data:
        await propose_steps(deps, unmark)
        return "the node's data was kept, because the target has no backup of this volume"
    if not backups and storage.DIRECTORY_CREATED not in volume.metadata.annotations:
        await propose_steps(deps, unmark)
        return "nothing was restored, because the volume has never held data"
    if not backups:
        await propose_steps(deps, mark_lost)
        raise NotFound(
            "the target has no backup of this volume, so only its node has the data. To start empty, delete the "
            f"claim and deploy or apply it again. If `orchestr8 volume list-backups {quote(name)} -n {namespace}` "
            "shows a backup of an earlier volume, restore that with "
            f"`orchestr8 volume restore {quote(name)} -n {namespace} --from BACKUP`"
        )
    archive = await read_archive(deps, namespace, name, backups)
    agreement = await compare_with_application(deps, namespace, name)
    at = chosen_instant(lock_steps.current_volume(deps.store.view(), volume))
    point = point_at(ClaimPast(archive, None), at, deps.clock.now()) if at else archive.newest_point(backups[-1])
    backup = point.backup
    to = sized_for_backup(deps.store.view(), volume, to, backup)
    current = lock_steps.current_volume(deps.store.view(), volume)
    is_missing = placement.is_on(view, volume, to.node) and not has_data
    if (
        storage.RESTORE_PENDING not in current.metadata.annotations
        or _ready_holders(deps.store.view(), current) != holders
    ):
        raise Conflict("the volume or its node changed while the restore was being prepared")
    manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names)
    left_out = await manager.restore_backup(volume, to, (repository, backup), progress, data_is_missing=is_missing)
    lists = {"corrupt": backup.corrupt, "changed during the backup": backup.changed, "left out": left_out}
    notes = "".join(f"; {title}: {files.describe()}" for title, files in lists.items() if files)
    notes += f"; with the archived WAL up to {point.at:%F %T} UTC" if backup.replay else ""
    notes += f". {agreement}" if agreement else ""
    return f"restored backup {backup.id} of {backup.at:%Y-%m-%d %H:%M} UTC on node {to.node.metadata.name}{notes}"


async def _record(deps: FeatureDeps, volume: PersistentVolume, kind: str, reason: str, message: str) -> None:
    get_logger().info("pending restore of a volume", volume=volume.metadata.name, outcome=reason, detail=message)
    await emit_event(deps, "volume-restore", PlannedEvent(volume, kind, reason, message))
