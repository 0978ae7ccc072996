"""The leader's task that restores the volumes which `master init --restore --with-volumes` has marked.

A marked volume keeps its pods waiting. If its node, or the node of its second copy, still has the data, that data is
newer than any backup and is kept.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.backup.restic.address import volume_repository
from orchestr8.error_boundary import raising
from orchestr8.errors import Conflict, Expired, NotFound, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.events import record_events
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.streams import has_volume_data
from orchestr8.master.storage.backups.catalog import read_repository
from orchestr8.master.storage.progress import Progress
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.transfer.sizing import sized_for_backup
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.master.volume_rules.space import is_stored_on
from orchestr8.store.command import Key
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

OWN_NODE_SECONDS = 120.0  # how long a volume waits for its own node once another one is ready
_POLL_SECONDS, _RETRY_SECONDS = 1.0, 30.0
_TOPIC = Key("PersistentVolume", "", "")


async def run_pending_restores(deps: FeatureDeps) -> None:
    """Restore marked volumes, one at a time, until cancelled."""
    retry_at: dict[tuple[str, ...], float] = {}
    ready_since: float | None = None
    while True:
        view = deps.store.view()
        pending = [each for each in view.list(PersistentVolume) if storage.RESTORE_PENDING in each.metadata.annotations]
        if not pending:
            retry_at, ready_since = {}, None
            with suppress(Expired):
                async with deps.store.watch(view.revision, _TOPIC) as changes:
                    await anext(changes)
            continue
        if ready_since is None and any(node.is_ready for node in view.list(Node)):
            ready_since = trio.current_time()
        has_waited = ready_since is not None and trio.current_time() - ready_since >= OWN_NODE_SECONDS
        for volume in pending:
            holders = _holders(deps.store.view(), volume)
            if ready_since is None or (any(map(_may_return, holders)) and not has_waited):
                continue
            ready = _ready_holders(deps.store.view(), volume)
            # A restored state shows a lost node as ready at first, and that failure must not delay the restore.
            attempt = (volume.metadata.name, *ready)
            if trio.current_time() < retry_at.get(attempt, 0):
                continue
            try:
                with raising(Orchestr8Error, "a pending restore", volume=volume.metadata.name):
                    await _record(deps, volume, "Normal", "VolumeRestored", await _restore(deps, volume, ready))
            except Orchestr8Error as error:
                retry_at[attempt] = trio.current_time() + _RETRY_SECONDS
                await _record(deps, volume, "Warning", "VolumeRestoreFailed", error.message)
        await trio.sleep(_POLL_SECONDS)


def _holders(view: View, volume: PersistentVolume) -> list[Node]:
    return [node for node in view.list(Node) if is_stored_on(volume, node)]


def _ready_holders(view: View, volume: PersistentVolume) -> list[str]:
    return [node.metadata.name for node in _holders(view, volume) if node.is_ready]


def _may_return(node: Node) -> bool:
    """Return whether a node is down, but has been neither removed nor fenced."""
    return not node.is_ready and all(each.key != OUT_OF_SERVICE_TAINT for each in node.spec.taints)


async def _restore(deps: FeatureDeps, volume: PersistentVolume, holders: list[str]) -> str:
    """Restore one volume, or just remove its mark if there is nothing to restore. Return what was done.

    ``holders`` names the ready nodes that should have a copy of the volume.
    """

    def unmark(view: View) -> TransactionStep:
        current = lock_steps.current_volume(view, volume)
        kept = {key: value for key, value in current.metadata.annotations.items() if key != storage.RESTORE_PENDING}
        return lock_steps.put_step([with_metadata(current, annotations=kept)])

    locks, claim = VolumeLocks(deps.store, deps.clock, deps.names), volume.spec.claim_ref
    if claim is None or any([await has_volume_data(deps.sessions, node, volume.metadata.name) for node in holders]):
        await locks.propose(unmark)
        return "nothing was restored, because the node still has the data or the volume has no claim"
    view, namespace, name = deps.store.view(), claim.namespace or "", claim.name or ""
    repository = target_repository(view, volume_repository(namespace, name))
    to = placement.destination(view, volume, needs_restic=True)
    # The repository is found by name, so its other backups may be those of an earlier namespace's users.
    listed = await read_repository(deps.sessions, to.node.metadata.name, repository)
    backups = [each for each in listed if each.volume_uid in data_uids(volume)]
    if not backups and storage.DIRECTORY_CREATED not in volume.metadata.annotations:
        await locks.propose(unmark)
        return "nothing was restored, because the volume has never held data"
    if not backups:
        raise NotFound(
            f"the target has no backup of this volume. If `orchestr8 volume backups {name} -n {namespace}` shows one "
            "of an earlier volume, restore it with `orchestr8 volume restore --from`"
        )
    backup = backups[-1]
    to = sized_for_backup(deps.store.view(), volume, to, backup)
    current = lock_steps.current_volume(deps.store.view(), volume)
    is_own = placement.is_on(view, volume, to.node)
    if (
        storage.RESTORE_PENDING not in current.metadata.annotations
        or _ready_holders(deps.store.view(), current) != holders
    ):
        raise Conflict("the volume or its node changed while the restore was being prepared")
    manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names)
    left_out = await manager.restore_backup(volume, to, (repository, backup), Progress(), data_is_missing=is_own)
    lists = {"corrupt": backup.corrupt, "changed during the backup": backup.changed, "left out": left_out}
    notes = "".join(f"; {title}: {files.describe()}" for title, files in lists.items() if files)
    return f"restored backup {backup.id} of {backup.at:%Y-%m-%d %H:%M} UTC on node {to.node.metadata.name}{notes}"


async def _record(deps: FeatureDeps, volume: PersistentVolume, kind: str, reason: str, message: str) -> None:
    get_logger().info("pending restore of a volume", volume=volume.metadata.name, outcome=reason, detail=message)
    note = ("volume-restore", PlannedEvent(volume, kind, reason, message))
    with suppress(Orchestr8Error):
        await deps.store.propose(record_events(deps.store.view(), [note], deps.clock.now(), deps.names))
