"""Choose what `database restore` brings back, and return a database to a backup of another major version.

Within one version, the command is an ordinary Restore of the claim. Otherwise this operation fills that version's claim
while the database serves, switches the Deployment, and moves the replaced claim to the trash.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.operation import PointInTime, RestoreParameters
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.well_known import AUTO_GROW, SOURCE_MARK
from orchestr8.applications.boundary import DATABASE, Scope
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.databases.upgrade import serving
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.applications.update import CLAIM
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps, PlannedRestart
from orchestr8.master.databases.session import UpgradeSession
from orchestr8.master.ingress.holds import holding_sites
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.storage import scratch
from orchestr8.master.storage.recovery.history import database_claims, database_on, read_history
from orchestr8.master.storage.transfer.restore import ClaimRestore
from orchestr8.master.storage.transfer.sources import LATEST

_START_SECONDS = 3_600.0  # the server replays its WAL first


class DatabaseRestoreRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The plan adds the ``claim`` that has the data, and the ``image`` that can read it."""

    source: str = LATEST
    at: PointInTime | None = None
    claim: str = ""
    image: str = ""


class _State(msgspec.Struct, frozen=True):
    """Once the claim ``is_filled``, clients may write to it, so it is neither filled again nor discarded."""

    old: Database
    old_claim_uid: str
    is_filled: bool = False


async def plan_restore(
    deps: ApiDeps, requester: Identity, namespace: str, database: Database, request: DatabaseRestoreRequest
) -> dict[str, object]:
    history = await read_history(deps, requester, namespace, database_claims(database))
    named = [each for each in history.points() if request.source == each.backup.id and not each.backup.snapshot_of]
    if request.at is None and not named:
        command = f"orchestr8 database list-backups {database.name} -n {namespace}"
        raise NotFound(f'database {database.name} has no backup "{request.source}": see `{command}`')
    point = history.choose(request.at) if request.at else named[0]
    image = database_on(deps.store.view(), namespace, database, point.claim, request.image).image
    return {"claim": point.claim, "image": image, "at": point.at, "note": point.describe() if request.at else ""}


async def perform_database_restore(run: OperationRun) -> None:
    session = UpgradeSession(run)
    request = run.parameters(DatabaseRestoreRequest)
    state = run.state(_State) if run.is_committed else await _check(session, request)
    new = state.old._replace(claim=request.claim, image=request.image)
    if not state.is_filled:
        old_claim = await session.client.request("GET", session.target(CLAIM, state.old.claim))
        await session.create(_claim_like(old_claim, new.claim))
        await run.deps.store.read_barrier()
        restore = ClaimRestore(run.deps, session.namespace, new.claim, run.requester)
        await restore.fill(RestoreParameters(request.source, at=request.at), run.progress)
        run.check_cancelled()
        await run.write(state=msgspec.structs.replace(state, is_filled=True))
    async with holding_sites(
        run.deps, session.namespace, [Scope(DATABASE, session.name)], run.operation.obj.metadata.uid
    ):
        await _switch(session, new)
    old = run.deps.store.view().get(PersistentVolumeClaim, session.namespace, state.old.claim)
    if old is not None and old.metadata.uid == state.old_claim_uid:
        await scratch.delete_object(session.client, old)
    await run.write(result={})


async def undo_database_restore(run: OperationRun) -> str:
    session = UpgradeSession(run)
    state = run.state(_State)
    name = run.parameters(DatabaseRestoreRequest).claim
    view = run.deps.store.view()
    old, new = (view.get(PersistentVolumeClaim, session.namespace, each) for each in (state.old.claim, name))
    if not state.is_filled:
        if new is not None and session.has_created(new):
            await scratch.discard_claim(run.deps, session.client, new, run.requester.user)
        return "The database is unchanged"
    if old is None or old.metadata.deletion_timestamp:
        return f"The database stays on the restored claim {name}"
    await session.change("Deployment", session.name, lambda live: serving(live, state.old))
    return f"The database is back on the claim {state.old.claim}, and the restored data stays in {name}"


async def _check(session: UpgradeSession, request: DatabaseRestoreRequest) -> _State:
    run = session.run
    target = session.target("Deployment", session.name)
    deployment = await session.client.request("PATCH", target, {}, MERGE_PATCH, dryRun="All")
    if (old := Database.of(deployment)) is None or request.claim not in database_claims(old)[1:]:
        raise Conflict(f"database {session.name} has just changed: try again")
    if SOURCE_MARK in annotations_of(deployment) or deployment["spec"].get("paused"):
        raise Conflict("the database cannot switch claims while a git source manages it or its rollout is paused")
    claim = await session.client.request("GET", session.target(CLAIM, old.claim))
    await session.client.request("DELETE", session.target(CLAIM, old.claim), dryRun="All")
    await run.deps.check_restart(run.deps, PlannedRestart(session.server_pods(), run.requester))
    await run.commit(state := _State(old, claim["metadata"]["uid"]), lambda view: None)
    return state


def _claim_like(old: Document, name: str) -> Document:
    settings = (backup_policy.ENABLED, AUTO_GROW)  # the prefixes of the related annotations too
    annotations = {key: value for key, value in annotations_of(old).items() if key.startswith(settings)}
    metadata = {"name": name, "labels": old["metadata"].get("labels", {}), "annotations": annotations}
    spec = {field: old["spec"].get(field) for field in ("accessModes", "storageClassName", "resources")}
    return {"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": spec}


async def _switch(session: UpgradeSession, database: Database) -> None:
    session.run.progress.step(f"starting {database.image} on the restored data")
    await session.change("Deployment", session.name, lambda live: serving(live, database))
    progress, deadline = scratch.PodProgress(), trio.current_time() + _START_SECONDS
    while (pod := session.server_on(database.claim)) is None or not pod.is_ready:
        if pod is not None:
            progress.check(pod)
        if trio.current_time() >= deadline:
            raise OperationFailed(f"the server on the claim {database.claim} did not become ready")
        await session.pause()
    await session.deps.wait_for_rules(session.namespace)
