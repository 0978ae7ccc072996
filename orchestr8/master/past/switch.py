"""Set the present data of a stopped application aside, and switch each claim to its earlier data."""

from __future__ import annotations

from functools import partial

import trio

from orchestr8.api.operation import RESTORE, SUCCEEDED, Operation, RestoreParameters
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.boundary import Scope
from orchestr8.errors import Conflict, Unavailable
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.operations.route import cancel_step, operation_spec, start_child
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.past.moments import POINT_FORMAT, RESTORES, TEMPLATES_ONLY
from orchestr8.master.past.scope import find_subject
from orchestr8.master.past.state import RewindState
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.recovery.choice import EarlierClaimData
from orchestr8.master.storage.recovery.versions import snapshot_volume
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import create_snapshots, describe_failures, list_snapshots
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.rpc.methods.volumes import SCOPE, SNAPSHOT_ROLL_BACK, SnapshotReference
from orchestr8.util.names import is_generated_for
from orchestr8.util.wakeup import Poll

_POLL_SECONDS = 0.05
_LIST_SECONDS, _NODE_SECONDS = 5.0, 120.0


class DataSwitch:
    def __init__(self, run: OperationRun, state: RewindState) -> None:
        self._run, self._deps, self._namespace, self._state = run, run.deps, run.operation.namespace, state

    def volumes(self) -> dict[str, PersistentVolume]:
        """Return the present volumes of the claims whose data is replaced."""
        found = (
            (each.claim, present_volume(self._deps.store.view(), self._namespace, each.claim))
            for each in self._state.data
        )
        return {claim: volume for claim, volume in found if volume is not None}

    async def take_restore_point(self, scope: Scope) -> str:
        """Snapshot the claims, and return the name of the point that undoes the rewind."""
        state, deps, now = self._state, self._deps, self._deps.clock.now()
        self._run.progress.step("taking a restore point")
        bound = [found for each in state.claims if (found := self._snapshot_volume(each))]
        held, _ = await list_snapshots(deps, bound, _LIST_SECONDS)
        main = next(iter(find_subject(deps.store.view(), self._namespace, scope).workloads), None)
        note = (
            notes.build_note(deps.store.view(), main, now, held.values())
            if main
            else {"time": now.isoformat(), SCOPE: str(scope)}
        )
        # With this key, the default point takes account that the data no longer descends from the later points.
        note[RESTORES] = next((each.snapshot for each in state.data if each.snapshot), state.to)
        if state.is_templates_only:
            note[TEMPLATES_ONLY] = "yes"
        await self._snapshot(bound, point := now.strftime(POINT_FORMAT), note)
        return point

    async def switch(self, data: EarlierClaimData) -> None:
        self._run.progress.step(f"restoring claim {data.claim} from {data.origin}")
        if fetched := self._state.fetched.get(data.claim):
            await self._restore(data.claim, RestoreParameters(fetched))
            return
        if source := data.entry.id if data.entry else data.backup:
            await self._restore(data.claim, RestoreParameters(source, at=data.at if data.replays_wal else None))
        if data.snapshot:
            await self._roll_back(data)

    async def end_restores(self) -> None:
        """Cancel the restores that have not switched yet, and wait for the others."""
        for child in self._restores():
            if not child.status.committed:
                await propose_steps(self._deps, partial(cancel_step, child))
        await self._wait_for_restores()

    async def _restore(self, claim: str, parameters: RestoreParameters) -> None:
        name = await start_child(self._run, operation_spec(RESTORE, claim, parameters))
        await self._wait_for_restores()
        child = find_operation(self._deps.store.view(), self._namespace, name)
        if child is None or child.status.phase != SUCCEEDED:
            raise OperationFailed(
                f"cannot restore claim {claim}: {child.status.message if child else 'it was cancelled'}"
            )

    def _restores(self) -> list[Operation]:
        others, uid = (
            unfinished_requests(self._deps.store.view(), self._namespace),
            self._run.operation.obj.metadata.uid,
        )
        return [each for each in others if is_generated_for(each.obj.metadata.uid, uid)]

    async def _wait_for_restores(self) -> None:
        poll = Poll(_POLL_SECONDS)
        while self._restores():  # a restore has its own timeouts
            await poll.pause()

    async def _roll_back(self, data: EarlierClaimData) -> None:
        deps, state, mark = self._deps, self._state, lock_steps.mark_of("rewind", self._run.operation)
        if (bound := self._snapshot_volume(data.claim)) is None:
            raise Unavailable(f"the volume of claim {data.claim} is not on a ready node")
        await propose_steps(deps, lambda view: lock_steps.hold_step(view, [bound.volume], mark, deps.clock.now()))
        await propose_steps(deps, lambda view: lock_steps.pin_step(view, [bound.volume], mark))
        if data.entry is not None:  # its last writes are in no snapshot yet
            name = f"before-{data.entry.id}" if data.claim in state.had_data else state.point
            await self._snapshot([bound], name, {"time": data.entry.trashed_at.isoformat(), RESTORES: data.snapshot})
        node, request = bound.node.metadata.name, SnapshotReference(volume=bound.volume.metadata.name, id=data.snapshot)
        with trio.move_on_after(_NODE_SECONDS):
            await call_node(deps.sessions, node, SNAPSHOT_ROLL_BACK, request)
            return
        raise Unavailable(f"node {node} did not respond within {_NODE_SECONDS:.0f} s")

    async def _snapshot(self, claims: list[BoundClaim], name: str, note: dict[str, str]) -> None:
        _, failures = await create_snapshots(self._deps, claims, note, _NODE_SECONDS, point_id=name)
        if failures:  # not retried, because the pods are waiting, and each attempt may push out an older snapshot
            raise Conflict(f"cannot snapshot the present data: {describe_failures(failures)}")

    def _snapshot_volume(self, claim: str) -> BoundClaim | None:
        return snapshot_volume(self._deps.store.view(), self._namespace, claim)
