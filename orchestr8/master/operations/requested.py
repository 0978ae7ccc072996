"""Drive each Operation that a user has requested to a final phase.

    Pending -> Running -> Succeeded
                  `-> Undoing -> Failed or Cancelled

An operation changes no data until it *commits*, so before that it is simply started again or dropped. From then on it
resumes from its stored state. It records its success in the transaction that makes the new data usable, and therefore
never runs again over data that pods have written since.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from shlex import quote
from typing import Any, NamedTuple, NoReturn, TypeVar
from weakref import WeakKeyDictionary

import msgspec
import trio

from orchestr8.api.cluster.drain import DRAIN
from orchestr8.api.operation import (
    BUILD_LOG,
    CANCELLED,
    CHANGES,
    FAILED,
    NOTE,
    PENDING,
    RELEASE,
    RUNNING,
    STORED_KIND,
    SUCCEEDED,
    UNDOING,
    WORK_FAILED,
    Operation,
    OperationFailure,
    Use,
    operation_command,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import WAKING
from orchestr8.error_boundary import raising
from orchestr8.errors import Cause, Conflict, Forbidden, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.lost_requesters import (
    access_unchanged_step,
    describe_lost_access,
    is_cancelled,
    is_requester_revoked,
)
from orchestr8.master.access.operation_requests import (
    ACTING_OPERATION,
    ACTING_UNDO,
    is_sealed,
    operation_permission,
    operations_in,
    unfinished_requests,
)
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps, ApiStore
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.operations.arbiter import BUILD, POLL_SECONDS, Arbiter, is_holder
from orchestr8.master.operations.conflicts import Blocker
from orchestr8.master.operations.objects import find_operation, predates_restore, progress_fields, status_step
from orchestr8.master.operations.output import with_lines
from orchestr8.master.operations.runner import JobSource, LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import emit_event, propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.state.sleep import awaits_first_pod, sleep_reason
from orchestr8.pki.certificates import ADMINS
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import is_generated_for
from orchestr8.util.retries import poll_pause

T = TypeVar("T")
Step = Callable[[View], TransactionStep | None]

HEARTBEAT_SECONDS = 30.0  # the longest time between two writes, by which followers know that the leader is at work
_STEP_SECONDS, _BYTES_SECONDS = 1.0, 3.0
_RETRIES, _RETRIES_ONCE_COMMITTED = 6, 9  # about a minute, and two and a half minutes
_START_WITHIN = dt.timedelta(hours=1)
_IN_CLUSTER, _IN_NAMESPACE = TurnLimit("operations", 64), 4
_SCHEDULE_SECONDS, _READY_SECONDS = 10.0, 120.0
_WAKE_SECONDS = 600.0  # a change of many previews wakes them a few at a time
_TASK = "an operation"
_UNDO_USER = Identity("system:operation-undo", (ADMINS, "system:authenticated"))


class OperationFailed(HttpError):
    """The work of an operation has failed for good. ``hint`` is the user's next step."""

    def __init__(self, message: str, hint: str = "", reason: str = WORK_FAILED) -> None:
        super().__init__(409, reason, message)
        self.hint = hint
        self.causes = (Cause("hint", hint, reason),)  # for a preview, whose response is a plain Status


class OperationType(NamedTuple):
    """The implementation of one value of ``spec.type``.

    ``perform`` checks the requester's permissions, does or resumes the work, and calls ``succeed``. After a failure,
    ``undo`` runs if the operation has committed, and returns a sentence about the state that it leaves. It may call
    ``succeed`` instead. ``release`` returns the step that frees whatever the operation still holds, without touching
    data.

    ``declare`` returns what the operation uses (declarations.py). The runner waits for that before ``perform``, unless
    the type ``is_cluster_wide``. Such a type calls ``try_acquire`` itself, and takes no turn of its namespace.
    """

    perform: Callable[[OperationRun], Awaitable[None]]
    declare: Callable[[View, Operation], Iterable[Use]]
    undo: Callable[[OperationRun], Awaitable[str]] | None = None
    release: Callable[[View, Operation], TransactionStep | None] = lambda view, operation: None
    is_cluster_wide: bool = False


def requested_operations(load_types: Callable[[], Mapping[str, OperationType]]) -> JobSource:
    """Return the source whose jobs are the unfinished Operations of users."""

    arbiters = WeakKeyDictionary[ApiStore, Arbiter]()  # each leadership term has its own store

    def jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
        view = deps.store.view()
        for each in unfinished_requests(view):
            types = load_types()
            arbiter = arbiters.setdefault(deps.store, Arbiter(types))
            # A new key interrupts the present attempt, unless that has committed.
            key = each.obj.metadata.uid, is_cancelled(view, each), predates_restore(view, each.status.revision)
            yield LeaderJob(key, partial(_advance, deps, types, arbiter, each), each.namespace)

    return JobSource(_TASK, jobs, (STORED_KIND, "ServiceAccount"))


class OperationRun:
    """One attempt at an operation. Clear ``may_retry`` during work that must not be repeated after a failure."""

    def __init__(self, deps: ApiDeps, operation: Operation, job: StartedJob, arbiter: Arbiter) -> None:
        self.deps = deps
        self.operation = operation
        self.progress = job.progress
        self.may_retry = True
        self.is_resumed = operation.status.phase != PENDING
        self._job = job
        self._arbiter = arbiter
        self.awaited_uids: list[str] = []
        self._writing = trio.Lock()
        self._output = operation.status.output

    @property
    def requester(self) -> Identity:
        """Return the user as whom the operation sends its requests.

        A revocation removes the user's role bindings, without which an undo would leave the application stopped. The
        cluster therefore undoes a revoked user's operation in its own name.
        """
        stored, issued_after = self.operation.status.requester, self.operation.status.credential_issued_after or 0
        user = Identity(stored.user, stored.groups, stored.uid, issued_after=issued_after)
        extra = {ACTING_OPERATION: (self.operation.name,)}
        if self.operation.status.phase == UNDOING:
            user = _UNDO_USER if is_requester_revoked(self.deps.store.view(), self.operation) else user
            extra[ACTING_UNDO] = (self.operation.name,)
        return msgspec.structs.replace(user, extra=extra)

    @property
    def is_committed(self) -> bool:
        return self.operation.status.committed

    def parameters(self, cls: type[T]) -> T:
        return msgspec.convert(self.operation.spec.parameters, cls)

    def state(self, cls: type[T]) -> T:
        return msgspec.convert(self.operation.status.state, cls)

    def print(self, kind: str, *lines: str) -> None:
        """Add lines to the output, which the next write stores.

        A client shows the step after the output, so a line ends the step. A step that continues is set again.
        """
        self._output = with_lines(self._output, kind, lines)
        if lines and kind != BUILD_LOG:
            self.progress.step("")

    def check_cancelled(self) -> None:
        """Raise Conflict if the operation was cancelled or has ended. Nothing else interrupts it after the commit."""
        view = self.deps.store.view()
        if is_cancelled(view, current := self._current(view)):
            raise _cancellation(view, current)

    async def try_acquire(self) -> str:
        """Take all that the operation declares and return "", or else tell the user and return what it waits for."""
        blocker = await self._arbiter.try_grant(self.deps.store, self.operation, lambda uses: self.write(uses=uses))
        if blocker is None:
            return ""
        subject, advice = _describe_blocker(self, blocker)
        if blocker.demand.meta.uid not in self.awaited_uids:
            self.awaited_uids.append(blocker.demand.meta.uid)
            use = blocker.use
            self.print(NOTE, f"Waiting for {subject}, because of {use.kind.lower()}/{use.name}.{advice}")
        self.progress.step(step := f"waiting for {subject}")
        return step

    async def commit(self, state: object, step: Step) -> None:
        """Store what is needed to resume, together with ``step``. Call this before any data changes."""

        def unless_cancelled(view: View) -> TransactionStep | None:
            current = self._current(view)
            if not current.status.committed and is_cancelled(view, current):
                raise _cancellation(view, current)
            guard, effect = access_unchanged_step(view, current), step(view) or TransactionStep((), ())
            return TransactionStep((*guard.compares, *effect.compares), effect.writes)

        self._job.must_finish = True
        await self.write(unless_cancelled, committed=True, state=state)

    async def succeed(self, result: object, step: Step = lambda view: None) -> None:
        """Finish the operation, together with ``step``."""
        await self.finish(step, phase=SUCCEEDED, result=result, error=None, message="")

    async def finish(self, effect: Step, /, **fields: Any) -> None:
        self._job.must_finish = True
        await self.write(effect, **fields, state=None, uses=None, step="", progress="")
        spec, status = self.operation.spec, self.operation.status
        message = f"{self.operation.title} of {spec.target}: {status.message or status.phase.lower()}"
        kind = "Warning" if status.phase == FAILED else "Normal"
        await emit_event(self.deps, "operations", PlannedEvent(self.operation.obj, kind, status.phase, message))

    async def write(self, effect: Step = lambda view: None, /, **fields: Any) -> None:
        """Change the status, in one transaction with ``effect``. Raises Conflict if the operation has ended."""

        def change_status(view: View) -> TransactionStep:
            current = self._current(view)
            changed = current.with_status(**fields)
            if follows_declaration and is_holder(changed):
                fields["uses"] = self._arbiter.stored_uses(view, changed)
            return status_step(view, current, self.deps.clock.now(), **fields)

        follows_declaration = "uses" not in fields
        async with self._writing:
            fields["output"] = self._output
            fields.setdefault("step", self.progress.line.get("step", ""))
            await propose_steps(self.deps, change_status, effect)
            self.operation = self.operation.with_status(**fields)

    async def write_progress(self) -> NoReturn:
        written, written_at = progress_fields(self.progress.line), trio.current_time()
        while True:
            await trio.sleep(_STEP_SECONDS)
            fields = progress_fields(self.progress.line)
            seconds = HEARTBEAT_SECONDS if fields == written else 0 if fields["step"] else _BYTES_SECONDS
            if trio.current_time() >= written_at + seconds or self._output != self.operation.status.output:
                with suppress(Orchestr8Error):
                    await self.write(**fields)
                written, written_at = fields, trio.current_time()

    def _current(self, view: View) -> Operation:
        current = _unfinished(view, self.operation)
        if current is None or _untrusted(view, current):
            raise Conflict(f"operation {self.operation.name} has ended, or was deleted or replaced")
        return current


def _describe_blocker(run: OperationRun, blocker: Blocker) -> tuple[str, str]:
    """Return its name, unless that would reveal another namespace's names, and a sentence on how to end the wait."""
    type_, namespace, name = blocker.demand.type, blocker.demand.meta.namespace, blocker.demand.meta.name
    if type_ == BUILD:  # only a drain waits for one, and its requester may list all pods
        return f"the build in pod {namespace}/{name}", f" To stop it: orchestr8 delete pod {quote(name)} -n {namespace}"
    permission = operation_permission("get", namespace, name)
    if namespace == run.operation.namespace or is_allowed(run.requester, permission, run.deps.store.view()):
        return f"operation {name}", f" Its requester can cancel it: {operation_command('cancel', name, namespace)}"
    return "a drain" if type_ == DRAIN else "an operation in another namespace", ""


def _unfinished(view: View, operation: Operation) -> Operation | None:
    current = find_operation(view, operation.namespace, operation.name)
    is_same = current is not None and current.obj.metadata.uid == operation.obj.metadata.uid
    return current if current is not None and is_same and not current.is_finished else None


async def _advance(
    deps: ApiDeps, types: Mapping[str, OperationType], arbiter: Arbiter, listed: Operation, job: StartedJob
) -> None:
    """Make one attempt. Raises an error if another one is needed."""
    async with job.turn(TurnLimit(listed.obj.metadata.uid, 1)):  # an interrupted attempt may still be cleaning up
        await deps.store.read_barrier()  # an earlier write may have had an unknown outcome
        operation = _unfinished(deps.store.view(), listed)
        if operation is None:
            return
        if error := _untrusted(deps.store.view(), operation) or _refusal(deps, types, operation):
            await _reject(deps, types, operation, error)
            return
        run, kind = OperationRun(deps, operation, job, arbiter), types[operation.spec.type]
        job.must_finish = run.is_committed
        with arbiter.tracking(operation.obj.metadata.uid, lambda: run.operation):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(run.write_progress)
                if operation.status.phase != UNDOING:
                    await _perform(run, kind, job)
                if run.operation.status.phase == UNDOING:
                    await _undo(run, kind)
                nursery.cancel_scope.cancel()


async def _wait_to_begin(run: OperationRun, kind: OperationType) -> None:
    """Wait for conflicting operations, and then briefly for the Deployments that they may have restarted."""
    while run.operation.status.uses is None and await run.try_acquire():  # noqa: ASYNC110 - polls the arbiter
        await trio.sleep(POLL_SECONDS)
    view = run.deps.store.view()
    # A release that has failed has already given up on its pods, and this operation may be their repair.
    releases = (each for each in operations_in(view, run.operation.namespace) if each.spec.type == RELEASE)
    failed = {each.obj.metadata.uid for each in releases if each.status.phase in (FAILED, CANCELLED)}
    has_waited = await _wait_until_woken(run) or not failed.issuperset(run.awaited_uids)
    uses = (each for each in kind.declare(run.deps.store.view(), run.operation) if each.kind == "Deployment")
    await wait_for_starting(run, [each.name for each in uses if has_waited or each.must_be_ready])


async def _wait_until_woken(run: OperationRun) -> bool:
    """Return whether a Deployment is waking. The stored uses wake it (sleep/groups.py), and otherwise an edit does."""
    namespace, uses = run.operation.namespace, run.operation.status.uses or ()
    deployments = [each.name for each in uses if each.kind == "Deployment" and each.access == CHANGES]

    def find_sleeper() -> str:
        view = run.deps.store.view()
        return next((each for each in deployments if awaits_first_pod(view, view.get(Deployment, namespace, each))), "")

    deadline = trio.current_time() + _WAKE_SECONDS
    while name := find_sleeper():
        if trio.current_time() >= deadline:
            raise Conflict(f"deployment/{name} did not wake: see `orchestr8 get apps -o wide -n {namespace}`")
        run.check_cancelled()
        run.progress.step(f"waking deployment/{name}")
        await trio.sleep(POLL_SECONDS)
    return any(sleep_reason(run.deps.store.view().get(Deployment, namespace, each)) == WAKING for each in deployments)


async def wait_for_starting(run: OperationRun, deployments: Collection[str]) -> None:
    """Let the Deployments that are starting become ready, for a limited time."""
    started = trio.current_time()
    with trio.move_on_after(_READY_SECONDS):
        for name in deployments:
            while pods := _starting_pods(run.deps.store.view(), run.operation.namespace, name):
                if trio.current_time() > started + _SCHEDULE_SECONDS and not any(pod.spec.node_name for pod in pods):
                    break
                run.progress.step(f"waiting for deployment/{name} to start")
                await trio.sleep(poll_pause(trio.current_time() - started, POLL_SECONDS))
    if deployments:
        await run.deps.wait_for_rules(run.operation.namespace)


def _starting_pods(view: View, namespace: str, name: str) -> list[Pod]:
    """Return the pods of a Deployment, unless one of them serves or has crashed."""
    deployment = view.get(Deployment, namespace, name)
    pods = pods_of(view, deployment) if deployment is not None and deployment.spec.replicas else []
    has_crashed = any(each.restart_count for pod in pods for each in pod.status.container_statuses)
    return [] if has_crashed or any(pod.is_ready and not pod.metadata.deletion_timestamp for pod in pods) else pods


async def _perform(run: OperationRun, kind: OperationType, job: StartedJob) -> None:
    operation = run.operation
    started_at = operation.status.started_at or to_seconds(run.deps.clock.now())
    await run.write(phase=RUNNING, started_at=started_at, message="")
    try:
        # The pods of a committed operation are waiting for it.
        takes_turn = not run.is_committed and not kind.is_cluster_wide and not _is_child(run)
        if not run.is_committed:
            run.check_cancelled()
        if takes_turn:
            await _wait_to_begin(run, kind)
            run.progress.step("waiting for other operations")
        limits = _IN_CLUSTER, TurnLimit(("operations", operation.namespace), _IN_NAMESPACE)
        async with job.turn(*limits) if takes_turn else nullcontext():
            run.progress.step("")
            with raising(Orchestr8Error, _TASK, operation=operation.name):
                await kind.perform(run)
    except Orchestr8Error as error:
        await run.deps.store.read_barrier()
        current = _unfinished(run.deps.store.view(), operation)
        if current is None:
            return
        run.operation = current
        retries = _RETRIES_ONCE_COMMITTED if run.is_committed else _RETRIES
        may_retry = run.may_retry and not is_cancelled(run.deps.store.view(), current)
        if is_transient(error) and may_retry and job.failures < retries:
            await _note_retry(run, error)
            raise
        # This write fails on a deposed leader, which must not undo what its successor is finishing.
        await run.write(phase=UNDOING, error=_failure(error), message=error.message)


def _is_child(run: OperationRun) -> bool:
    others = unfinished_requests(run.deps.store.view())
    return any(is_generated_for(run.operation.obj.metadata.uid, each.obj.metadata.uid) for each in others)


def is_transient(error: Orchestr8Error) -> bool:
    """Return whether another attempt may succeed. The API reports its errors to an operation as HttpError."""
    if isinstance(error, HttpError):
        return error.status in (429, 503, 504)
    return isinstance(error, Unavailable | OutcomeUnknown)


async def _undo(run: OperationRun, kind: OperationType) -> None:
    """Undo the operation. Unlike its work, this is retried without a limit, because data may be half replaced."""
    failure, outcome = run.operation.status.error or _failure(_cancellation(run.deps.store.view(), run.operation)), ""
    if run.is_committed and kind.undo is not None:
        try:
            with raising(Orchestr8Error, _TASK, operation=run.operation.name):
                outcome = await kind.undo(run)
        except Orchestr8Error as error:
            await _note_retry(run, error)
            raise
    if not run.operation.is_finished:
        message = f"{failure.message.rstrip().rstrip('.')}. {outcome}" if outcome else failure.message
        hint = "" if run.operation.status.outages else failure.hint  # the outcome names the more urgent step
        await run.finish(
            lambda view: kind.release(view, run.operation),
            phase=CANCELLED if is_cancelled(run.deps.store.view(), run.operation) else FAILED,
            error=msgspec.structs.replace(failure, message=message, hint=hint),
            message=message,
        )


async def _note_retry(run: OperationRun, error: Orchestr8Error) -> None:
    run.progress.step(f"will try again: {error.message}")
    await run.write(**progress_fields(run.progress.line))


def _untrusted(view: View, operation: Operation) -> Orchestr8Error | None:
    if not is_sealed(view, operation):
        return Forbidden("the operation has no valid seal, so its requester is unknown: create the operation again")
    if predates_restore(view, operation.status.revision):
        return Conflict(
            "the cluster's state was restored from a backup that was made during this operation. It was not resumed, "
            "because the data may be newer: check the data, and repeat the operation if it is still needed"
        )
    return None


def _refusal(deps: ApiDeps, types: Mapping[str, OperationType], operation: Operation) -> Orchestr8Error | None:
    """Return why the operation must not start."""
    if operation.spec.type not in types:
        return Conflict(
            f"the leader's version has no operations of type {operation.spec.type}: "
            "finish the upgrade, and run the command again"
        )
    if operation.status.phase != PENDING:
        return None
    if deps.clock.now().timestamp() - operation.obj.metadata.created_seconds > _START_WITHIN.total_seconds():
        return Conflict("no leader started the operation within an hour: create it again if it is still needed")
    return None


async def _reject(
    deps: ApiDeps, types: Mapping[str, OperationType], operation: Operation, error: Orchestr8Error
) -> None:
    """End an operation without running or undoing it."""

    def fail(view: View) -> TransactionStep:
        fields = {"phase": FAILED, "error": _failure(error), "message": error.message, "state": None, "uses": None}
        return status_step(view, operation, deps.clock.now(), **fields)

    def release(view: View) -> TransactionStep | None:
        kind = types.get(operation.spec.type)
        return kind.release(view, operation) if kind is not None and is_sealed(view, operation) else None

    await propose_steps(deps, fail, release)
    await emit_event(deps, "operations", PlannedEvent(operation.obj, "Warning", FAILED, error.message))


def _cancellation(view: View, operation: Operation) -> Conflict:
    reason = "" if operation.status.committed else describe_lost_access(view, operation)
    return Conflict(f"operation {operation.name} was cancelled" + (f", because {reason}" if reason else ""))


def _failure(error: Orchestr8Error) -> OperationFailure:
    status = status_of(error)
    hint = error.hint if isinstance(error, OperationFailed) else ""
    return OperationFailure(status.code or 500, status.reason or "", error.message, hint)
