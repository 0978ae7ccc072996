"""Start operations for the routes of features, and serve /orchestr8/v1/operations.

    GET  operations/NS/NAME          follow an operation to its end
    POST operations/NS/NAME/cancel   cancel it, and follow it

The responses have the lines of progress.py. Each line of progress also has ``operation`` and ``namespace``, so that the
client can follow through another master, and may have new lines of ``output``. An error may have a ``hint``. Requesters
may follow and cancel their own operations without further rights.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.object import with_content
from orchestr8.api.meta import ObjectMeta, Status
from orchestr8.api.operation import PENDING, STORED_KIND, SUCCEEDED, Operation, OperationFailure, OperationSpec
from orchestr8.errors import BadRequest, Conflict, Expired, NotFound, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.lost_requesters import describe_lost_access
from orchestr8.master.access.operation_requests import (
    operation_permission,
    operations_in,
    requested_by,
    unfinished_requests,
)
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, ClientGone, Send, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.output import revealed_output
from orchestr8.master.operations.requested import HEARTBEAT_SECONDS, OperationRun
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, key_of, put, transaction, unchanged
from orchestr8.store.command import Delete, Key
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import is_generated_for

_LINE_SECONDS, _START_SECONDS, _STALL_SECONDS = 1.0, 20.0, 4 * HEARTBEAT_SECONDS
_TARGET_CHARS, _AUTHOR_CHARS = 40, 256
_Record = Callable[[Operation, View], TransactionStep | None]


def operation_spec(type_: str, target: str, parameters: msgspec.Struct | None = None) -> OperationSpec:
    return OperationSpec(type_, target, msgspec.to_builtins(parameters) if parameters is not None else {})


def start_operation(
    deps: FeatureDeps,
    call: Call,
    namespace: str,
    spec: OperationSpec,
    *,
    check: Callable[[], object] = lambda: None,
    is_same: Callable[[OperationSpec], bool] | None = None,
    is_outdated_once_begun: bool = False,
    then: Callable[[Any], StreamResponse] | None = None,
    record: _Record | None = None,
) -> AnyResponse:
    """Create an operation for an authorized caller, unless the same one is unfinished, and follow it.

    ``check`` can reject a new operation before anything is stored. ``then`` receives the result of a successful
    operation, and returns the rest of the response. ``record`` returns a step to store with the new operation.
    """

    async def start() -> tuple[Operation, bool]:
        view = deps.store.view()
        for each in unfinished_requests(view, namespace):
            is_outdated = is_outdated_once_begun and each.status.uses is not None
            if not is_outdated and (is_same(each.spec) if is_same is not None else each.spec == spec):
                return each, False
        check()
        return await _create(deps, call.identity, namespace, spec, record), True

    return call.stream(StreamResponse(partial(_respond, deps, call.identity, start, then=then)), None)


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    match call.request.method, call.rest:
        case "GET", [namespace, name]:
            verb = "get"
        case "POST", [namespace, name, "cancel"]:
            verb = "patch"
        case _:
            raise NotFound(NO_SUCH_RESOURCE)
    await deps.store.read_barrier()
    operation = find_operation(deps.store.view(), namespace, name)
    is_own = (
        operation is not None
        and operation.status.requester.user == call.identity.user
        and not describe_lost_access(deps.store.view(), operation)  # the name may belong to someone else by now
    )
    needed = None if is_own else operation_permission(verb, namespace, name)
    if needed is not None:
        explanation, may_read = "", call.may(operation_permission("get", namespace, name))
        if operation is not None and not operation.is_automatic and may_read:
            requester = operation.status.requester.user
            explanation = f"only its requester, {requester}, or a user with `patch` on operations can cancel {name}"
        call.require(needed, explanation)
    if operation is None:
        raise NotFound(f'operations "{name}" not found in namespace "{namespace}"')

    async def prepare() -> tuple[Operation, bool]:
        if verb == "patch":
            await propose_steps(deps, partial(cancel_step, operation))
        return operation, False

    return call.stream(StreamResponse(partial(_respond, deps, call.identity, prepare)), needed)


async def _create(
    deps: FeatureDeps, identity: Identity, namespace: str, spec: OperationSpec, record: _Record | None
) -> Operation:
    operation = new_operation(deps, deps.store.view(), identity, namespace, spec)
    step = TransactionStep((unchanged(operation.obj),), (put(operation.obj),))
    others = [partial(record, operation)] if record else []
    await propose_steps(deps, lambda _: step, *others, author=identity.user[:_AUTHOR_CHARS] if record else "")
    return operation


async def start_child(run: OperationRun, spec: OperationSpec, namespace: str = "") -> str:
    """Start an operation as a part of another, unless an earlier attempt has started it, and return its name.

    The child begins at once, because it would otherwise wait for the resources and the turn that its parent holds. By
    default it is in its parent's namespace.
    """
    deps, parent = run.deps, run.operation.obj.metadata
    for each in operations_in(deps.store.view(), namespace := namespace or parent.namespace):
        is_same = (each.spec.target, each.spec.parameters) == (spec.target, spec.parameters)
        if is_same and is_generated_for(each.obj.metadata.uid, parent.uid):
            return each.name
    owned = dataclasses.replace(deps, names=deps.names.for_owner(parent.uid))
    child = new_operation(owned, deps.store.view(), run.requester, namespace, spec).with_status(uses=())
    await run.write(lambda _: TransactionStep((unchanged(child.obj),), (put(child.obj),)))
    await deps.store.read_barrier()
    return child.name


def new_operation(deps: FeatureDeps, view: View, identity: Identity, namespace: str, spec: OperationSpec) -> Operation:
    """Return an operation that is ready to be stored. Raises NotFound, Conflict, Invalid and TooManyRequests."""
    stored = view.get(Namespace, "", namespace)
    if stored is None:
        raise NotFound(f'namespaces "{namespace}" not found')
    if stored.metadata.deletion_timestamp is not None:
        raise Conflict(f"namespace {namespace} is being deleted, so no operation can start in it")
    target = spec.target.rpartition("/")[2][:_TARGET_CHARS].rstrip(".")
    metadata = ObjectMeta(
        name=f"{spec.type.lower()}-{target}-{deps.names.suffix()}",
        namespace=namespace,
        uid=deps.names.uid(),
        creation_timestamp=to_seconds(deps.clock.now()),
    )
    return requested_by(view, Operation.new(metadata, spec), identity)


def cancel_step(operation: Operation, view: View) -> TransactionStep | None:
    current = _current(view, operation)
    if current.is_automatic:
        raise BadRequest(f"the leader started operation {current.name}, and ends it once it is no longer needed")
    if current.is_finished or current.spec.cancel:
        return None
    spec = msgspec.to_builtins(msgspec.structs.replace(current.spec, cancel=True))
    return TransactionStep((unchanged(current.obj),), (put(with_content(current.obj, spec=spec)),))


async def _respond(
    deps: FeatureDeps,
    reader: Identity,
    prepare: Callable[[], Awaitable[tuple[Operation, bool]]],
    send: Send,
    then: Callable[[Any], StreamResponse] | None = None,
) -> None:
    """``prepare`` returns the operation, and whether this request has created it."""
    try:
        last = await _follow(deps, reader, *await prepare(), send)
    except ClientGone:
        return
    except Orchestr8Error as error:
        last = {"error": status_of(error)}
    if then is not None and "result" in last:
        await then(last["result"]).run(send)
    else:
        await send(msgspec.json.encode(last) + b"\n")


async def _follow(
    deps: FeatureDeps, reader: Identity, operation: Operation, is_new: bool, send: Send
) -> dict[str, Any]:
    """Send the progress, and return the last line."""
    changed_at, sent_at, next_number = trio.current_time(), None, 0
    while True:
        view, now = deps.store.view(), trio.current_time()
        previous, operation = operation, _current(view, operation)
        status = operation.status
        if output := list(revealed_output(view, operation, reader, next_number)):
            await send(msgspec.json.encode(_progress_line(operation) | {"isNew": is_new, "output": output}) + b"\n")
            sent_at, next_number = now, output[-1].number + 1
        if status.phase == SUCCEEDED:
            return {"result": status.result}
        if operation.is_finished:
            error = status.error or OperationFailure(409, "Conflict", status.message)
            failure = Status(status="Failure", code=error.code, reason=error.reason, message=error.message)
            return {"error": failure} | ({"hint": error.hint} if error.hint else {})
        changed_at = changed_at if status == previous.status else now
        if is_new and status.phase == PENDING and now - changed_at >= _START_SECONDS:
            await _withdraw(deps, operation)
        elif not operation.is_automatic and now - changed_at >= _STALL_SECONDS:
            raise OutcomeUnknown(
                f"no leader has worked on operation {operation.name} for {_STALL_SECONDS:.0f} s. It continues once "
                "there is a leader: see `orchestr8 status`"
            )
        if sent_at is None or now - sent_at >= _LINE_SECONDS:
            await send(msgspec.json.encode(_progress_line(operation) | {"isNew": is_new}) + b"\n")
            sent_at = now
        with trio.move_on_after(_LINE_SECONDS), suppress(Expired):
            async with deps.store.watch(view.revision, Key(STORED_KIND, "", "")) as changes:
                await anext(changes)


def _progress_line(operation: Operation) -> dict[str, Any]:
    status = operation.status
    line = {"operation": operation.name, "namespace": operation.namespace, "bytes": status.bytes}
    return line | ({"step": status.step} if status.step else {"total": status.total_bytes})


async def _withdraw(deps: FeatureDeps, operation: Operation) -> None:
    """Delete an operation that no leader has started, and raise Unavailable. Return if it starts at this moment."""
    step = TransactionStep((unchanged(operation.obj),), (Delete(key_of(operation.obj)),))
    try:
        await deps.store.propose(transaction(deps.names.uid(), [step]))
    except Conflict:
        return
    except Orchestr8Error as error:
        raise OutcomeUnknown(f"operation {operation.name} has not started yet, but still may: {error}") from error
    raise Unavailable(
        f"the leader did not start the operation within {_START_SECONDS:.0f} s, so nothing was changed: see "
        "`orchestr8 status`, and try again"
    )


def _current(view: View, operation: Operation) -> Operation:
    current = find_operation(view, operation.namespace, operation.name)
    if current is None or current.obj.metadata.uid != operation.obj.metadata.uid:
        raise Conflict(f"operation {operation.name} was deleted, which cancels an unfinished operation")
    return current
