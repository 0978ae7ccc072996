"""Serve /orchestr8/v1/exports, through which an administrator reads several claims as of one instant.

    POST exports/NS   HoldRequest   lines of progress, the HeldData, and then empty lines

The snapshots and the databases' temporary servers exist for as long as the client stays connected, so an interrupted
export leaves nothing behind. If this master dies instead, the nodes expire the snapshots, and a later export removes
the servers.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from orchestr8.api.cluster.upgrade_gate import Feature, node_versions, require_upgraded
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.applications.held_data import SNAPSHOT_PREFIX, HeldClaim, HeldData, HoldRequest
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, Send, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.exports.database_copy import DatabaseCopy
from orchestr8.master.operations.progress import Progress, progress_response
from orchestr8.master.storage import listing
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.restore_points.claims import call_nodes, describe_failures, snapshot_claims
from orchestr8.master.storage.restore_points.instant import snapshot_at_one_instant
from orchestr8.master.storage.snapshots.sources import is_settled
from orchestr8.rpc.methods.volumes import SCOPE, SNAPSHOT_CREATE, SNAPSHOT_DELETE, SnapshotReference, SnapshotRequest

_SNAPSHOT_SECONDS, _HEARTBEAT_SECONDS, _RELEASE_SECONDS = 30.0, 10.0, 60.0


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    call.require_path()
    if not is_admin(call.identity, deps.store.view()):
        raise Forbidden(f'User "{call.identity.user}" may not export an application\'s data: only administrators may')
    match call.request.method, call.rest:
        case "POST", [namespace]:
            await deps.store.read_barrier()
            hold = _Hold(deps, call.identity, namespace, call.request.json(HoldRequest))
            return call.stream(StreamResponse(hold.run), None)
    raise NotFound(NO_SUCH_RESOURCE)


class _Hold:
    def __init__(self, deps: ApiDeps, requester: Identity, namespace: str, request: HoldRequest) -> None:
        self._deps, self._requester, self._namespace, self._request = deps, requester, namespace, request
        self._snapshot = f"{SNAPSHOT_PREFIX}{deps.clock.now():%Y%m%d-%H%M%S}-{deps.names.suffix()}"
        self._snapshotted: list[BoundClaim] = []
        self._copies: list[DatabaseCopy] = []

    async def run(self, send: Send) -> None:
        try:
            await progress_response(self._prepare).run(send)
            while True:
                await trio.sleep(_HEARTBEAT_SECONDS)
                await send(b"\n")
        finally:
            with trio.move_on_after(_RELEASE_SECONDS, shield=True):
                await self._release()

    async def _prepare(self, progress: Progress) -> HeldData:
        claims = {name: bound for name in self._request.claims if (bound := self._find_data(name))}
        progress.step("taking snapshots")
        self._snapshotted, _ = snapshot_claims(self._deps.store.view(), self._namespace, claims)
        problem = await self._take_snapshots()
        held = {}
        for name, bound in claims.items():
            snapshot = self._snapshot if any(each.claim.metadata.name == name for each in self._snapshotted) else ""
            held[name] = HeldClaim(snapshot=snapshot)
            if copy := DatabaseCopy.of(self._deps, self._requester, bound):
                self._copies.append(copy)
                must_match_others = snapshot and len(claims) > 1 and not self._request.is_stopped
                pod = (None if must_match_others else copy.running_server()) or await copy.start(snapshot, progress)
                held[name] = HeldClaim(snapshot, pod.metadata.name, await copy.has_other_databases(pod))
        return HeldData(held, problem)

    def _find_data(self, name: str) -> BoundClaim | None:
        """Return None for a claim that no pod has used yet. Raises an error if its data cannot be read."""
        view = self._deps.store.view()
        claim = view.get(PersistentVolumeClaim, self._namespace, name)
        if claim is not None and storage.AWAITS_RESTORE in claim.metadata.annotations:
            raise Conflict(f"claim {name} is waiting for its data: finish its restore first")
        if claim is not None and not claim.spec.volume_name:
            return None
        bound = listing.find(view, self._namespace, name)
        if bound.volume.spec.csi is not None:
            raise BadRequest(f"claim {name} is on a CSI volume: export to a file, and copy it with its driver's tools")
        if not bound.node.is_ready:
            raise Conflict(f"node {bound.node.metadata.name}, which holds claim {name}, is not ready")
        if not is_settled(bound.volume):
            raise Conflict(f"the data of claim {name} is being moved or restored: try again afterwards")
        require_upgraded(Feature.APPLICATION_EXPORTS, node_versions([bound.node]))
        is_new = storage.DIRECTORY_CREATED not in bound.volume.metadata.annotations
        has_users = any(uses_claim(pod, name) for pod in view.list(Pod, self._namespace))
        return None if is_new and storage.is_locally_provisioned(bound.volume) and not has_users else bound

    async def _take_snapshots(self) -> str:
        """Return why they are not of one instant, or "". Their own scope keeps them from displacing restore points."""
        claims, note = self._snapshotted, {SCOPE: f"export/{self._request.application}"}

        def request(volume: str) -> SnapshotRequest:
            return SnapshotRequest(volume=volume, id=self._snapshot, automatic=True, note=note)

        problem = ""
        if claims[1:]:
            group = await snapshot_at_one_instant(self._deps.sessions, claims, request, _SNAPSHOT_SECONDS)
            claims = [each for each in claims if each.volume.metadata.name not in group.volumes]
            problem = group.problem or ("a volume was busy" if claims else "")
        _, failures = await call_nodes(self._deps, claims, SNAPSHOT_CREATE, request, _SNAPSHOT_SECONDS)
        if failures:
            raise Conflict(f"cannot take a snapshot: {describe_failures(failures)}")
        return problem

    async def _release(self) -> None:
        for each in self._snapshotted:
            reference = SnapshotReference(volume=each.volume.metadata.name, id=self._snapshot)
            with suppress(Orchestr8Error):
                await call_node(self._deps.sessions, each.node.metadata.name, SNAPSHOT_DELETE, reference)
        async with trio.open_nursery() as nursery:
            for copy in self._copies:
                nursery.start_soon(copy.remove)
