"""Finds the claims that a restore point covers, and sends requests to their nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

import trio

from orchestr8.api.operation import CLAIM, POINT_PREFIX
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.boundary import DATABASE, Ref, Scope
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.events import record_events
from orchestr8.master.storage import listing
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.restore_points.instant import GroupOutcome, snapshot_at_one_instant
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.rpc.methods.volumes import SNAPSHOT_CREATE, SNAPSHOT_LIST, SnapshotInfo, SnapshotQuery, SnapshotRequest
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

Failures = dict[str, str]  # reasons by claim name
_CONCURRENT_REQUESTS = 16
_EVENT_SECONDS = 2.0
RECONNECT_SECONDS, RETRY_SECONDS = 3.0, 0.25  # for a node whose master has just died


def claims_of_point(view: View, namespace: str, scope: Scope) -> list[str]:
    """Return the names of the existing claims that a restore point of the scope covers.

    They are its members' claims, and its own claims that no pod mounts. A plain workload may reach its database by a
    host name alone, so its point also covers the other plain workloads, and every claim that no application needs.
    """
    boundaries = boundaries_in(view, namespace)

    def is_covered(claim: Ref) -> bool:
        owner, users = boundaries.owner_of(claim), boundaries.users_of(claim)
        if scope in users:
            return True
        if not users:
            return owner == scope or (scope.is_plain and (owner is None or owner.is_plain))
        return scope.is_plain and (any(each.is_plain for each in users) or all(each.kind == DATABASE for each in users))

    names = (each.metadata.name for each in view.list(PersistentVolumeClaim, namespace))
    return sorted(name for name in names if is_covered(Ref(CLAIM, name)))


def snapshot_claims(view: View, namespace: str, names: Iterable[str]) -> tuple[list[BoundClaim], Failures]:
    """Return the named claims that support snapshots, and the reason for each other one that has a volume."""
    supported, others = [], {}
    for name in sorted(set(names)):
        claim = view.get(PersistentVolumeClaim, namespace, name)
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None
        if volume is None:
            continue
        if layout_of(volume).fs_type != BTRFS:
            others[name] = "only btrfs volumes of class disk have snapshots"
            continue
        try:
            supported.append(listing.find(view, namespace, name))
        except Orchestr8Error as error:
            others[name] = error.message
    return supported, others


async def call_nodes(
    deps: FeatureDeps,
    claims: Sequence[BoundClaim],
    method: RpcStream[Params, None, Received],
    request: Callable[[str], Params],
    seconds: float,
    *,
    reconnect_seconds: float = 0.0,
) -> tuple[dict[str, Received], Failures]:
    """Send ``request(volume name)`` to the node of each claim. Return the responses and failures by claim name.

    For ``reconnect_seconds``, a request is repeated if the node is unavailable, so it must then be idempotent.
    """
    responses: dict[str, Received] = {}
    failures: Failures = {}
    limiter = trio.CapacityLimiter(_CONCURRENT_REQUESTS)

    async def send(node: str, params: Params) -> Received:
        deadline = trio.current_time() + reconnect_seconds
        while trio.current_time() < deadline:
            with suppress(Unavailable):
                return await call_node(deps.sessions, node, method, params)
            await trio.sleep(RETRY_SECONDS)
        return await call_node(deps.sessions, node, method, params)

    async def call(bound: BoundClaim) -> None:
        name, node = bound.claim.metadata.name, bound.node.metadata.name
        if not bound.node.is_ready:
            failures[name] = f"node {node} is not ready"
            return
        with trio.move_on_after(seconds) as timeout:
            try:
                async with limiter:
                    responses[name] = await send(node, request(bound.volume.metadata.name))
            except Orchestr8Error as error:
                failures[name] = error.message
        if timeout.cancelled_caught:
            failures[name] = f"node {node} did not respond within {seconds:.0f} s"

    async with trio.open_nursery() as nursery:
        for bound in claims:
            nursery.start_soon(call, bound)
    return responses, failures


async def list_snapshots(
    deps: FeatureDeps, claims: Sequence[BoundClaim], seconds: float
) -> tuple[dict[str, list[SnapshotInfo]], Failures]:
    responses, failures = await call_nodes(
        deps, claims, SNAPSHOT_LIST, lambda volume: SnapshotQuery(volume=volume), seconds
    )
    return {name: each.snapshots for name, each in responses.items()}, failures


async def create_snapshots(
    deps: FeatureDeps, claims: Sequence[BoundClaim], note: dict[str, str], seconds: float, *, point_id: str = ""
) -> tuple[str, Failures]:
    """Take an automatic snapshot of each claim, and return their common ID and the failures.

    Separate snapshots are better than none, so they replace those that cannot be taken at one instant, and an event
    says so. Each of the two attempts may take ``seconds``.
    """
    snapshot = point_id or f"{POINT_PREFIX}{deps.clock.now():%Y%m%d-%H%M%S}-{deps.names.suffix()}"

    def request(volume: str) -> SnapshotRequest:
        return SnapshotRequest(volume=volume, id=snapshot, automatic=True, note=note)

    ready = [each for each in claims if each.node.is_ready]
    group = await snapshot_at_one_instant(deps.sessions, ready, request, seconds) if ready[1:] else GroupOutcome()
    rest = [each for each in claims if each.volume.metadata.name not in group.volumes]
    late, failures = await call_nodes(
        deps, rest, SNAPSHOT_CREATE, request, seconds, reconnect_seconds=RECONNECT_SECONDS
    )
    saved = [each.claim for each in claims if each.claim.metadata.name not in failures]
    if saved[1:] and (group.problem or late):
        reason = group.problem or f"the volume of claim {min(late)} was busy"
        message = f"The snapshots of restore point {snapshot} are not of one instant: {reason}"
        await record_event(deps, PlannedEvent(saved[0], "Warning", "SnapshotsApart", message))
    return snapshot, failures


def describe_failures(failures: Failures) -> str:
    return "; ".join(f'claim "{name}": {reason}' for name, reason in sorted(failures.items()))


async def record_event(deps: FeatureDeps, event: PlannedEvent) -> None:
    """Record an event if possible. The operation that it describes does not depend on it."""
    txn = record_events(deps.store.view(), [("volume-rollback", event)], deps.clock.now(), deps.names)
    with trio.move_on_after(_EVENT_SECONDS):
        try:
            if txn.writes:
                await deps.store.propose(txn)
        except Orchestr8Error as error:
            get_logger().warning("cannot record an event", reason=event.reason, why=error.message)
