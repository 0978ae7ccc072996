"""Takes the restore point that undoes an import."""

from __future__ import annotations

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases import objects
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.deadline import extend_deadline
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.storage.restore_points.claims import (
    call_nodes,
    create_snapshots,
    describe_failures,
    list_snapshots,
    snapshot_claims,
)
from orchestr8.master.storage.restore_points.notes import BEFORE_IMPORT, build_note
from orchestr8.rpc.methods.volumes import SNAPSHOT_DELETE, SnapshotReference

_SNAPSHOT_SECONDS = 15.0


async def take_restore_point(deps: ApiDeps, deployment: Deployment, database: objects.Database) -> str:
    """Snapshot only the database's claim, so that undoing an import keeps the namespace's other data."""
    view = deps.store.view()
    own, _ = snapshot_claims(view, deployment.metadata.namespace, [database.claim])
    if not own:
        return ""
    with extend_deadline(2 * _SNAPSHOT_SECONDS):
        held, _ = await list_snapshots(deps, own, _SNAPSHOT_SECONDS)
        note = build_note(view, deployment, deps.clock.now(), held.values()) | {BEFORE_IMPORT: "true"}
        point, failures = await create_snapshots(deps, own, note, _SNAPSHOT_SECONDS)
    if failures:
        raise BadRequest(f"cannot take a restore point: {describe_failures(failures)}")
    return point


async def drop_restore_point(deps: ApiDeps, namespace: str, database: objects.Database, point: str) -> None:
    """An import that has changed nothing has nothing to undo. If the node does not answer, the point expires."""
    own, _ = snapshot_claims(deps.store.view(), namespace, [database.claim])
    await call_nodes(
        deps, own, SNAPSHOT_DELETE, lambda volume: SnapshotReference(volume=volume, id=point), _SNAPSHOT_SECONDS
    )
