"""Record every permanent deletion of volume data as an Event and in the audit log."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import DATA_PURGED, PurgedData
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import TrashOrigin, purged_entry
from orchestr8.api.storage.trash_messages import TrashPurgeRequest
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.operations.writes import emit_event
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.rpc.methods.volumes import SNAPSHOT_DELETE, SNAPSHOT_LIST, TRASH_PURGE, SnapshotQuery, SnapshotReference
from orchestr8.store.plan import PlannedEvent


async def purge_entry(deps: FeatureDeps, node: str, request: TrashPurgeRequest, origin: TrashOrigin, user: str) -> None:
    """Have a node delete a trash entry for ``user``. A failure is audited too, because the data may be gone."""
    data, code = purged_entry(request.entry, origin), 503
    try:
        await call_node(deps.sessions, node, TRASH_PURGE, request)
        code = 200
    except Orchestr8Error as error:
        code = status_of(error).code or 500
        raise
    finally:
        audit_purge(deps, data, user, code)
    meta = ObjectMeta(name=origin.claim, namespace=origin.namespace, uid=origin.claim_uid)
    claim = PersistentVolumeClaim(metadata=meta)
    await _emit(deps, data, user, node, claim if is_in_owning_namespace(deps.store.view(), origin) else None)


async def purge_snapshots(deps: FeatureDeps, bound: BoundClaim, user: str) -> dict[str, int]:
    """Delete a volume's automatic snapshots, oldest first, so that an interruption leaves no gap between the rest."""
    claim, node, volume = bound.claim.metadata, bound.node.metadata.name, bound.volume.metadata.name
    listed = await call_node(deps.sessions, node, SNAPSHOT_LIST, SnapshotQuery(volume=volume))
    automatic = [each for each in listed.snapshots if each.automatic]
    for snapshot in automatic:
        if running := next(iter(unfinished_requests(deps.store.view(), claim.namespace)), None):
            raise Conflict(f"operation {running.name} may need the snapshots: try again when it has finished")
        await call_node(deps.sessions, node, SNAPSHOT_DELETE, SnapshotReference(volume=volume, id=snapshot.id))
        data = PurgedData("snapshot", snapshot.id, claim.namespace, claim.name)
        if snapshot.is_periodic:
            audit_purge(deps, data, user)
        else:
            await record_purge(deps, data, user, node, bound.claim)
    return {"deleted": len(automatic)}


async def record_purge(deps: FeatureDeps, data: PurgedData, user: str, node: str, regarding: Object | None) -> None:
    """Record that a node has deleted the data for ``user``."""
    audit_purge(deps, data, user)
    await _emit(deps, data, user, node, regarding)


def audit_purge(deps: FeatureDeps, data: PurgedData, user: str, code: int = 200) -> None:
    if deps.audit is not None:
        deps.audit.record(
            AuditEntry(
                time=deps.clock.now(),
                id=deps.names.uid(),
                user=user,
                address="",
                verb="purge",
                resource=f"volumes/{data.kind}",
                namespace=data.namespace,
                name=data.name,
                path=data.id,
                code=code,
                revision=deps.store.revision,
            )
        )


async def _emit(deps: FeatureDeps, data: PurgedData, user: str, node: str, regarding: Object | None) -> None:
    """A namespace that is being deleted takes no events, so the node gets them."""
    namespace = deps.store.view().get(Namespace, "", data.namespace)
    if regarding is None or namespace is None or namespace.metadata.deletion_timestamp is not None:
        regarding = Node(metadata=ObjectMeta(name=node, uid=node))
    message = f"Permanently deleted {data.describe()} on behalf of {user}"
    await emit_event(deps, "volume-purge", PlannedEvent(regarding, "Normal", DATA_PURGED, message))
