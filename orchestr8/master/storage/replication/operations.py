"""Protect, unprotect and recover a claim's volume.

This module does the I/O, and protection.py and recovery.py make the decisions. Each operation locks the volume, stops
its pods, and changes the record in the transaction that releases the lock. The replication controller and the nodes do
the rest, so they continue if the client disconnects while the operation waits for them. The conversion of a
directory takes long, so the leader runs it as a stored Move.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import MOVE
from orchestr8.api.storage.replication import Replication, ReplicationStatus, read_replication, read_status
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Conflict, DeadlineExceeded
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.operations.progress import Progress, progress_response
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.streams import has_volume_data
from orchestr8.master.storage.health.backups import ClaimedVolume
from orchestr8.master.storage.health.failover_forecast import failover_warnings
from orchestr8.master.storage.health.replication import failed_newest_copy
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.replication import protection, recovery
from orchestr8.master.storage.replication.protection import ProtectPlan, UnprotectPlan
from orchestr8.master.storage.replication.recovery import RecoveryPlan
from orchestr8.problems import as_message
from orchestr8.rpc.methods.volumes import WriteResult
from orchestr8.store.view import View

STALL_SECONDS = 180.0
_POLL_SECONDS = 0.25
# A node reports a rebuild in steps of 5%, so a large volume may show no progress for a long time.
_REPORTED_STEPS, _SLOWEST_BYTES_PER_SECOND = 20, 1 << 20


class ProtectParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    dry_run: bool = False
    wait: bool = True


class UnprotectParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    dry_run: bool = False


class RecoverParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A request without ``accept_loss`` is a dry run."""

    node: str = ""
    accept_loss: bool = False


class RecoveryPreview(RecoveryPlan, frozen=True, kw_only=True, rename="camel"):
    """The result of a dry run. ``failed_node`` had a disk error, but may still have the newest data."""

    failed_node: str = ""


class ClaimReplication:
    """The operations on one claim. They raise NotFound, BadRequest or Conflict before they change anything."""

    def __init__(self, deps: FeatureDeps, namespace: str, claim: str) -> None:
        self._deps = deps
        self._store = deps.store
        self._namespace = namespace
        self._claim = claim
        self._locks = VolumeLocks(deps.store, deps.clock, deps.names)

    def protect(self, call: Call) -> AnyResponse:
        """Start replicating the volume unless it is replicated already, and wait until it is Protected."""
        params, view = call.request.json(ProtectParams), self._store.view()
        volume = protection.find_replicable(view, self._namespace, self._claim)
        move = operation_spec(MOVE, self._claim, protection.CONVERSION)
        if all(each.spec != move for each in unfinished_requests(view, self._namespace)):
            lock_steps.check_not_busy(volume)  # the holder may be about to end the replication
        bound = listing.find(view, self._namespace, self._claim)
        plan = protection.plan_protect(view, bound)
        if params.dry_run:
            return progress_response(lambda _: self._with_warnings(plan))

        def finish(moved: object = None) -> StreamResponse:
            left_out = msgspec.convert(moved, WriteResult).left_out if plan.converts else plan.left_out
            done = msgspec.structs.replace(plan, left_out=left_out)
            return progress_response(partial(self._replicate, bound, done, params))

        return start_operation(self._deps, call, self._namespace, move, then=finish) if plan.converts else finish()

    async def _replicate(
        self, bound: BoundClaim, plan: ProtectPlan, params: ProtectParams, progress: Progress
    ) -> ProtectPlan:
        volume = bound.volume
        if not plan.state and not plan.converts:  # a conversion has started the replication
            await self._commit(
                volume, "protect", lambda view, mark: protection.protect_step(view, bound, mark), progress
            )
        if not params.wait:
            return plan
        record = await self._wait_for(
            volume, "is not protected", lambda _, status: status.state == "Protected", progress
        )
        if record is None:
            raise Conflict(f'another command ended the replication of "{self._claim}" before it was protected')
        return await self._with_warnings(msgspec.structs.replace(plan, node=record.primary, secondary=record.secondary))

    async def _with_warnings(self, plan: ProtectPlan) -> ProtectPlan:
        if not plan.secondary:
            return plan
        view = self._store.view()
        if (secondary := view.get(Node, "", plan.secondary)) is None or not secondary.is_ready:
            warning = as_message(f"node {plan.secondary}, which has the second copy, is not ready", "orchestr8 status")
            return msgspec.structs.replace(plan, warnings=(warning,))  # the forecast assumes two working nodes
        volume = protection.as_protected(view, protection.find_replicable(view, self._namespace, self._claim), plan)
        found = await failover_warnings(self._deps, [ClaimedVolume(self._namespace, self._claim, volume)], [volume])
        return msgspec.structs.replace(plan, warnings=tuple(as_message(each.cause, each.remedy) for each in found))

    async def unprotect(self, params: UnprotectParams, progress: Progress) -> UnprotectPlan:
        """End the replication, and wait until the primary's copy is a plain disk volume."""
        view = self._store.view()
        volume = protection.find_replicable(view, self._namespace, self._claim)
        lock_steps.check_not_busy(volume)  # the holder may be about to start the replication
        plan, record = protection.plan_unprotect(view, volume), read_replication(volume)
        if params.dry_run or record is None:
            return plan
        if record.stage != "Removing":
            await self._commit(
                volume, "unprotect", lambda view, mark: protection.unprotect_step(view, volume, mark), progress
            )
        if await self._wait_for(volume, "is still replicated", lambda record, _: record.stage != "Removing", progress):
            raise Conflict(f'another command started to replicate "{self._claim}" again')
        node = listing.find(self._store.view(), self._namespace, self._claim).node.metadata.name
        return msgspec.structs.replace(plan, node=node, secondary=record.peer_of(node))  # it may have failed over

    async def recover(self, params: RecoverParams, progress: Progress) -> RecoveryPlan:
        """Continue from a copy that may lack writes, and wait until pods can use it."""
        volume = protection.find_replicable(self._store.view(), self._namespace, self._claim)
        is_outside = recovery.needs_inspection(self._store.view(), volume, params.node)
        is_found = is_outside and await has_volume_data(self._deps.sessions, params.node, volume.metadata.name)
        found_on = (params.node,) if is_found else ()
        plan = recovery.plan_recovery(self._store.view(), volume, params.node, found_on)
        if not params.accept_loss:
            failed = failed_newest_copy(self._store.view(), volume)
            return RecoveryPreview(**msgspec.structs.asdict(plan), failed_node=failed)
        await self._commit(
            volume,
            "recover",
            lambda view, mark: recovery.recovery_step(view, volume, mark, plan.node, found_on),
            progress,
        )
        await self._wait_for(volume, "is not usable yet", lambda record, _: record.stage == "Active", progress)
        return plan

    async def _commit(
        self, volume: PersistentVolume, operation: str, step: Callable[[View, str], TransactionStep], progress: Progress
    ) -> None:
        """Lock the volume, stop its pods, and propose ``step``, which gets the lock's mark and releases it."""

        async def work(mark: str) -> None:
            progress.step("stopping the pods")
            await self._locks.stop_pods((volume,), mark)
            await self._locks.propose(lambda view: step(view, mark))

        await self._locks.held((volume,), operation, work)

    async def _wait_for(
        self,
        volume: PersistentVolume,
        failure: str,
        is_done: Callable[[Replication, ReplicationStatus], bool],
        progress: Progress,
    ) -> Replication | None:
        """Return the record once ``is_done``, or None once it is gone. Raises DeadlineExceeded if progress stalls."""
        best, deadline = (False, -1), trio.current_time() + STALL_SECONDS
        while True:
            current = lock_steps.current_volume(self._store.view(), volume)
            record, status = read_replication(current), read_status(current)
            if record is None or status is None or is_done(record, status):
                return record
            is_rebuilding = status.state == "Rebuilding"
            # Only a new maximum extends the deadline, so a rebuild that keeps starting over also times out.
            if (reached := (record.stage == "Active", status.percent if is_rebuilding else -1)) > best:
                step_seconds = record.size_bytes / _REPORTED_STEPS / _SLOWEST_BYTES_PER_SECOND if is_rebuilding else 0
                best, deadline = reached, trio.current_time() + STALL_SECONDS + step_seconds
            state = f"{status.state} ({status.percent}%)" if is_rebuilding else status.state
            description = f"{state}: {status.message}" if status.message else state
            if trio.current_time() >= deadline:
                raise DeadlineExceeded(
                    f'"{self._claim}" {failure} and makes no progress. Its state is {description}. The cluster keeps '
                    "trying: see `orchestr8 volume list`"
                )
            progress.step(description)
            await trio.sleep(_POLL_SECONDS)
