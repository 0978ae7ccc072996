"""The operation that restores a lost node.

    plan -> commit, with the fence -> restore the claims -> wait for the workloads and sites -> remove the fence

Each claim has an ordinary Restore as a child operation in its own namespace, so a new leader finds the ones that have
begun. They run in parallel, and a failure stays with its claim. Nothing is undone: a second run restores the rest.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from functools import partial
from shlex import quote

import msgspec
import trio

from orchestr8.api.operation import (
    CHANGES,
    CLAIM,
    NOTE,
    RESTORE,
    RESULT,
    WARNING,
    NodeRestoreParameters,
    Operation,
)
from orchestr8.api.storage.volume import BUSY
from orchestr8.errors import Orchestr8Error, TooManyRequests
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.node_restore.fencing import fence_step, lost_node_name, unfence_step
from orchestr8.master.node_restore.plan import NodeRestorePlan, PlannedApplication, PlannedClaim
from orchestr8.master.node_restore.preparation import check_may_restore, prepare_plan
from orchestr8.master.node_restore.serving import wait_until_serving
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed, OperationRun, is_transient
from orchestr8.master.operations.route import cancel_step, operation_spec, start_child
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.storage.recovery.instants import DataSpan, span_of
from orchestr8.master.storage.transfer.restore_plan import RestorePlan
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.store.view import View
from orchestr8.util.names import is_generated_for

_POLL_SECONDS = 0.2
_CONCURRENT_RESTORES = 12  # fewer than the unfinished operations that a namespace may have
_BUSY_SECONDS = 180.0  # an operation that has lost its node gives up sooner
_FAILURES_SHOWN = 20


class _Outcome(msgspec.Struct, frozen=True, omit_defaults=True):
    span: DataSpan | None = None
    error: str = ""


class _State(msgspec.Struct, frozen=True):
    """``outcomes`` are keyed by NAMESPACE/CLAIM."""

    plan: NodeRestorePlan
    outcomes: dict[str, _Outcome] = {}


async def perform_node_restore(run: OperationRun) -> None:
    deps = run.deps
    if not run.is_committed:
        check_may_restore(run.requester, deps.store.view())
        plan = await prepare_plan(deps, lost_node_name(run.operation), run.parameters(NodeRestoreParameters))
        await run.commit(_State(plan), lambda view: fence_step(view, run.operation, deps.clock.now()))
    await _NodeRestore(run).perform()


async def undo_node_restore(run: OperationRun) -> str:
    """Cancel the restores that have not switched yet, and wait for the others."""
    if not (children := list(_children(run.deps.store.view(), run.operation))):
        return ""
    for child in (each for each in children if not each.status.committed):
        await propose_steps(run.deps, partial(cancel_step, child))
    while any(_children(run.deps.store.view(), run.operation)):  # noqa: ASYNC110 - a restore has its own timeouts
        await trio.sleep(_POLL_SECONDS)
    return f"The restored claims keep their data. For the rest: {_command(run.operation)}"


class _NodeRestore:
    def __init__(self, run: OperationRun) -> None:
        state = run.state(_State)
        self._run, self._plan, self._outcomes = run, state.plan, dict(state.outcomes)
        self._limiter = trio.CapacityLimiter(_CONCURRENT_RESTORES)

    async def perform(self) -> None:
        run, plan = self._run, self._plan
        try:
            async with trio.open_nursery() as nursery:
                for each in plan.applications:
                    nursery.start_soon(self._restore_application, each)
        except ExceptionGroup as group:
            raise group.exceptions[0] from None
        failures = [
            f"claim {key} was not restored: {error}"
            for application in plan.applications
            for key in (f"{application.namespace}/{each.name}" for each in application.claims)
            if (error := self._outcomes[key].error) and not application.is_copy
        ]
        waiting = {key for key, outcome in self._outcomes.items() if outcome.error}
        failures += await wait_until_serving(run, plan.workloads, waiting)
        failures += (f"{each} was not restored" for each in plan.lost)
        if any(each.span for each in self._outcomes.values()):
            run.print(
                NOTE,
                f"If {plan.node} returns, it joins again and moves its newer data to its trash. `orchestr8 status` "
                "then shows how to get that data.",
            )
        if failures:
            more = [f"{len(failures) - _FAILURES_SHOWN} more"] if failures[_FAILURES_SHOWN:] else []
            lines = "".join(f"\n- {each}" for each in (*failures[:_FAILURES_SHOWN], *more))
            hint = f"{_command(run.operation)}  # after you have fixed the causes; also see: orchestr8 status"
            raise OperationFailed(f"node {plan.node} was restored only in part:{lines}", hint)
        run.print(RESULT, f"node {plan.node} restored")
        await run.succeed({}, lambda view: unfence_step(view, run.operation))

    async def _restore_application(self, application: PlannedApplication) -> None:
        """The claims on other nodes go back first, while the application still lacks data and so cannot write."""
        keys = [f"{application.namespace}/{each.name}" for each in application.claims]
        if self._outcomes.keys() >= set(keys):
            return
        for is_reachable in (True, False):
            async with trio.open_nursery() as nursery:
                for each in (each for each in application.claims if each.is_reachable == is_reachable):
                    nursery.start_soon(self._restore_claim, application, each)
        if agreement := application.compared(self._outcomes[key].span for key in keys):
            self._run.print(RESULT, f"{application.title} in {application.namespace}: {agreement}")

    async def _restore_claim(self, application: PlannedApplication, claim: PlannedClaim) -> None:
        run, key = self._run, f"{application.namespace}/{claim.name}"
        if key in self._outcomes:
            return
        outcome = _Outcome(error=claim.obstacle)
        if not claim.obstacle:
            async with self._limiter:
                outcome = await self._run_child(application.namespace, claim)
        if outcome.error and application.is_copy:
            run.print(WARNING, f"claim {key} of a clone or preview was not restored: {outcome.error}")
        self._outcomes[key] = outcome
        await run.write(state=_State(self._plan, self._outcomes))

    async def _run_child(self, namespace: str, claim: PlannedClaim) -> _Outcome:
        run = self._run
        try:
            name = await self._start_child(namespace, claim)
        except Orchestr8Error as error:
            run.check_cancelled()
            if is_transient(error) and not isinstance(error, TooManyRequests):
                raise
            return _Outcome(error=error.message)
        while (child := find_operation(run.deps.store.view(), namespace, name)) and not child.is_finished:
            await self._pause()
        if child is None or child.status.result is None:
            return _Outcome(error=child.status.message if child else f"operation {name} was deleted")
        done, key = msgspec.convert(child.status.result, RestorePlan), f"{namespace}/{claim.name}"
        assert done.at is not None
        span = claim.span if claim.span and claim.span.at == done.at else span_of(claim.name, done.at, done.until)
        run.print(RESULT, f"claim {key} restored on {done.node} as of {span.until.astimezone(dt.UTC):%F %T} UTC")
        doubts = {"is corrupt": done.corrupt, "changed during the backup": done.changed, "was left out": done.left_out}
        run.print(WARNING, *(f"claim {key}: {files.describe()} {what}" for what, files in doubts.items() if files))
        return _Outcome(span)

    async def _start_child(self, namespace: str, claim: PlannedClaim) -> str:
        """Wait only for an operation that changes the claim, because the others may be waiting for the node."""
        run = self._run
        with trio.move_on_after(_BUSY_SECONDS):
            while _is_taken(run.deps.store.view(), run.operation, namespace, claim.name):
                await self._pause(f"waiting for another operation on claim {namespace}/{claim.name}")
        return await start_child(run, operation_spec(RESTORE, claim.name, claim.parameters), namespace)

    async def _pause(self, step: str = "") -> None:
        total = sum(len(each.claims) for each in self._plan.applications)
        self._run.check_cancelled()
        self._run.progress.step(step or f"restoring the claims ({len(self._outcomes)} of {total} done)")
        await trio.sleep(_POLL_SECONDS)


def _is_taken(view: View, parent: Operation, namespace: str, claim: str) -> bool:
    """Return whether another operation is changing the claim, before this one has begun to."""
    operations = operations_in(view, namespace)
    if any(_is_child(each, parent) and each.spec.target == claim for each in operations):
        return False
    uses = (use for each in operations if not each.is_finished for use in each.status.uses or ())
    volume = present_volume(view, namespace, claim)
    is_locked = volume is not None and BUSY in volume.metadata.annotations
    return is_locked or any((use.kind, use.name, use.access) == (CLAIM, claim, CHANGES) for use in uses)


def _children(view: View, parent: Operation) -> Iterator[Operation]:
    return (each for each in unfinished_requests(view) if _is_child(each, parent))


def _is_child(operation: Operation, parent: Operation) -> bool:
    return is_generated_for(operation.obj.metadata.uid, parent.obj.metadata.uid)


def _command(operation: Operation) -> str:
    if operation.spec.parameters.get("sameInstant"):
        return f"orchestr8 node restore {quote(lost_node_name(operation))} --same-instant"
    return f"orchestr8 node restore {quote(lost_node_name(operation))}"
