"""The leader's task that has nodes create and remove the directories of NFS volumes, and expire their trash.

Masters cannot mount anything, and an export belongs to no node. Each export has its own task, so a server that is down
delays only its own volumes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.nas import NFS_FINALIZER, NfsExport, volume_export
from orchestr8.api.storage.trash_entry import DELETED, origin_of
from orchestr8.api.storage.trash_messages import TRASH_CHECK_SECONDS, TrashListRequest
from orchestr8.api.storage.volume import DIRECTORY_CREATED, PersistentVolume
from orchestr8.error_boundary import RetryBackoff
from orchestr8.errors import BadRequest, Expired, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.state.events import record_events
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.serving_nodes import NO_NFS_NODE, known_exports, node_for_export, node_serving
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.store.command import Delete, Key
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

_RETRY_SECONDS, _BATCH_SECONDS = 10.0, 0.2
_TOPIC = Key("PersistentVolume", "", "")


async def run_nfs_volumes(deps: FeatureDeps) -> None:
    """Run until cancelled."""
    busy: set[str] = set()
    expire_at: dict[str, float] = {}
    backoff = RetryBackoff()

    async def reconcile(export: NfsExport, node: Node | None) -> None:
        while volumes := _unsettled_volumes(deps.store.view(), export):
            if not all([backoff.is_due(each.metadata.name) and await _settle(deps, each, backoff) for each in volumes]):
                break
        if trio.current_time() >= expire_at.setdefault(export.address, trio.current_time() + TRASH_CHECK_SECONDS):
            try:
                await _call(deps, node, volume_rpc.TRASH_EXPIRE, TrashListRequest(export=export))
                del expire_at[export.address]
            except Orchestr8Error as error:
                get_logger().warning("cannot expire the trash of an export", export=export.address, why=error.message)
        busy.discard(export.address)

    async with trio.open_nursery() as nursery:
        while True:
            view = deps.store.view()
            for export, node in known_exports(view):
                if export.address not in busy:
                    busy.add(export.address)
                    nursery.start_soon(reconcile, export, node)
            with trio.move_on_after(_RETRY_SECONDS), suppress(Expired):
                async with deps.store.watch(view.revision, _TOPIC) as changes:
                    await anext(changes)
            await trio.sleep(_BATCH_SECONDS)


async def check_export(deps: FeatureDeps, export: NfsExport) -> dict[str, Any]:
    """Have every capable node write to the export. Return ``{failures, squashesRoot}``, or raise if all fail."""
    nodes = [node for node in deps.store.view().list(Node) if node_for_export(export, (node,)) is not None]
    failures, has_root = dict[str, str](), list[bool]()

    async def check(node: Node) -> None:
        try:
            has_root.append((await _call(deps, node, volume_rpc.VOLUME_CHECK_EXPORT, export)).has_root_access)
        except Orchestr8Error as error:
            failures[node.metadata.name] = error.message

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(check, node)
    if not has_root:
        raise BadRequest(next((f"on node {name}: {why}" for name, why in sorted(failures.items())), NO_NFS_NODE))
    return {"failures": failures, "squashesRoot": not all(has_root)}


def _unsettled_volumes(view: View, export: NfsExport) -> list[PersistentVolume]:
    return [
        volume
        for volume in view.list(PersistentVolume)
        if (own := volume_export(volume)) is not None and own.address == export.address and _next_call(volume)
    ]


def _next_call(volume: PersistentVolume) -> RpcStream[volume_rpc.ReplaceRequest, None, None] | None:
    meta = volume.metadata
    if meta.deletion_timestamp is None:
        return None if DIRECTORY_CREATED in meta.annotations else volume_rpc.VOLUME_CREATE
    is_due = meta.finalizers == (NFS_FINALIZER,) and volume.spec.persistent_volume_reclaim_policy != "Retain"
    return volume_rpc.VOLUME_REMOVE if is_due else None


async def _settle(deps: FeatureDeps, volume: PersistentVolume, backoff: RetryBackoff) -> bool:
    """Create or remove a volume's directory and record that. Return whether it succeeded."""
    meta, method = volume.metadata, _next_call(volume)

    def record(view: View) -> TransactionStep | None:
        current = view.get(PersistentVolume, "", meta.name)
        if current is None or current.metadata.uid != meta.uid or _next_call(current) != method:
            return None
        if meta.deletion_timestamp is not None:  # ours is its last finalizer
            return TransactionStep((unchanged(current),), (Delete(key_of(current)),))
        created = with_metadata(current, annotations={**current.metadata.annotations, DIRECTORY_CREATED: "yes"})
        return TransactionStep((unchanged(current),), (put(created),))

    request = volume_rpc.ReplaceRequest(name=meta.name, layout=layout_of(volume), origin=origin_of(volume, DELETED))
    why = ""
    with backoff.attempt(meta.name, "the provisioning of an NFS volume", None, volume=meta.name) as boundary:
        try:
            if method and record(deps.store.view()) is not None:  # it may have changed while others were being settled
                await _call(deps, node_serving(deps.store.view(), volume), method, request)
                await VolumeLocks(deps.store, deps.clock, deps.names).propose(record)
            return True
        except Orchestr8Error as error:
            why = error.message
    view, reason = deps.store.view(), "VolumeFailedDelete" if meta.deletion_timestamp else "ProvisioningFailed"
    event = PlannedEvent(claim_of(view, volume) or volume, "Warning", reason, boundary.message or why)
    with suppress(Orchestr8Error):
        await deps.store.propose(record_events(view, [("nfs-provisioner", event)], deps.clock.now(), deps.names))
    return False


async def _call(
    deps: FeatureDeps, node: Node | None, method: RpcStream[Params, None, Received], request: Params
) -> Received:
    if node is None:
        raise Unavailable(NO_NFS_NODE)
    return await call_node(deps.sessions, node.metadata.name, method, request)
