"""The leader's jobs that have nodes create and remove the directories of NFS volumes, and expire their trash.

Masters cannot mount anything, and an export belongs to no node. Each export has its own turns, so a server that is down
delays only its own volumes.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.nas import NFS_FINALIZER, NfsExport, volume_export
from orchestr8.api.storage.trash_entry import DELETED, origin_of
from orchestr8.api.storage.trash_messages import TRASH_CHECK_SECONDS, TrashListRequest
from orchestr8.api.storage.volume import DIRECTORY_CREATED, PersistentVolume
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import emit_event, propose_steps
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.storage.access.serving_nodes import NO_NFS_NODE, known_exports, node_for_export, node_serving
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.store.command import Delete
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_RETRY = Backoff(1, 10)


def nfs_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    for volume in view.list(PersistentVolume):
        if (export := volume_export(volume)) is not None and (method := _next_call(volume)) is not None:
            key = volume.metadata.name, volume.metadata.uid, method.name
            yield LeaderJob(
                key, partial(_settle, deps, volume, export), backoff=_RETRY, report=partial(_report, deps, volume)
            )
    for export, _ in known_exports(view):
        yield LeaderJob(export.address, partial(_expire_trash, deps, export), backoff=_RETRY)


async def _expire_trash(deps: FeatureDeps, export: NfsExport, run: StartedJob) -> None:
    await trio.sleep(0 if run.failures else TRASH_CHECK_SECONDS)
    async with run.turn(TurnLimit(export.address, 1)):
        node = next((node for each, node in known_exports(deps.store.view()) if each.address == export.address), None)
        await _call(deps, node, volume_rpc.TRASH_EXPIRE, TrashListRequest(export=export))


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


def _next_call(volume: PersistentVolume) -> RpcStream[volume_rpc.ReplaceRequest, None, None] | None:
    meta = volume.metadata
    if meta.deletion_timestamp is None:
        return None if DIRECTORY_CREATED in meta.annotations else volume_rpc.VOLUME_CREATE
    is_due = meta.finalizers == (NFS_FINALIZER,) and volume.spec.persistent_volume_reclaim_policy != "Retain"
    return volume_rpc.VOLUME_REMOVE if is_due else None


async def _settle(deps: FeatureDeps, volume: PersistentVolume, export: NfsExport, run: StartedJob) -> None:
    """Create or remove a volume's directory, and record that."""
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
    async with run.turn(TurnLimit(export.address, 1)):
        if method and record(deps.store.view()) is not None:  # it may have changed while others were being settled
            run.must_finish = True
            await _call(deps, node_serving(deps.store.view(), volume), method, request)
            await propose_steps(deps, record)


async def _report(deps: FeatureDeps, volume: PersistentVolume, message: str) -> None:
    reason = "VolumeFailedDelete" if volume.metadata.deletion_timestamp else "ProvisioningFailed"
    event = PlannedEvent(claim_of(deps.store.view(), volume) or volume, "Warning", reason, message)
    await emit_event(deps, "nfs-provisioner", event)


async def _call(
    deps: FeatureDeps, node: Node | None, method: RpcStream[Params, None, Received], request: Params
) -> Received:
    if node is None:
        raise Unavailable(NO_NFS_NODE)
    return await call_node(deps.sessions, node.metadata.name, method, request)
