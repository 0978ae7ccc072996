"""Admit Operations: record the requester, validate the parameters, and allow no change other than a cancellation.

Deleting a service account names its unfinished operations in warnings.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.operation import (
    AUTOMATIC_PREFIX,
    PARAMETERS,
    REQUESTED_BY,
    STORED_KIND,
    Operation,
    OperationRequester,
    operation_command,
)
from orchestr8.api.operation_limits import too_long_texts
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import SOURCE_MARK
from orchestr8.errors import Conflict, Forbidden
from orchestr8.master.access.operation_requests import operation_permission, requested_by, unfinished_requests
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.pki.bearer_tokens import account_named


def with_operation_requester(request: AdmissionRequest) -> Any:
    """Return the object of a create, with its requester if it is an Operation."""
    obj = request.new
    if request.target.kind.name != STORED_KIND:
        return obj
    return requested_by(request.view, Operation.of(obj), request.context.identity).obj


def check_operation(request: AdmissionRequest) -> tuple[str, ...]:
    if isinstance(request.old, ServiceAccount) and request.new is None:
        return tuple(_describe_account_operations(request))
    if request.target.kind.name != STORED_KIND:
        return ()
    if request.target.subresource:
        raise Forbidden(f'operations "{request.name}" is forbidden: only the leader writes the status of an operation')
    errors = FieldErrors()
    if request.old is None:
        _check_new(errors, Operation.of(request.new))
    elif request.new is not None:
        _check_change(errors, Operation.of(request.old), Operation.of(request.new))
    elif (old := Operation.of(request.old)).status.committed and not old.is_finished:
        raise Conflict(f'operation "{old.name}" is replacing data: wait until it has finished, or cancel it first')
    raise_invalid(request.target, request.name, errors.causes)
    return ()


def _describe_account_operations(request: AdmissionRequest) -> Iterator[str]:
    """The leader cancels the operations once the account is gone (access/lost_requesters.py)."""
    account, view = (request.target.namespace, request.name), request.view
    for each in unfinished_requests(view):
        if account_named(each.status.requester.user) != account:
            continue
        subject = f"operation {each.namespace}/{each.name} of service account {request.name}"
        remedy = f"To cancel it: {operation_command('cancel', each.name, each.namespace)}"
        permission = operation_permission("get", each.namespace, each.name)
        if each.namespace != request.target.namespace and not is_allowed(request.context.identity, permission, view):
            subject = f"an operation of service account {request.name} in another namespace"
            remedy = "An administrator can cancel it"
        is_committed = each.status.committed
        yield (
            f"{subject} continues, because it has begun its changes. {remedy}"
            if is_committed
            else f"{subject} is cancelled"
        )


def _check_new(errors: FieldErrors, operation: Operation) -> None:
    annotations, spec = operation.obj.metadata.annotations, operation.spec
    if operation.is_automatic:
        errors.forbidden("metadata.name", f"names that start with {AUTOMATIC_PREFIX} are reserved for the leader")
    if REQUESTED_BY in annotations:
        errors.forbidden(
            f"metadata.annotations[{REQUESTED_BY}]",
            "this is a copy of an earlier operation: to run it again, remove the annotation",
        )
    if SOURCE_MARK in annotations:
        errors.forbidden("metadata", "a git source would run the operation again whenever it expires: use kubectl")
    errors.one_of("spec.type", spec.type, tuple(PARAMETERS), optional=False)
    if spec.type in PARAMETERS:
        try:
            msgspec.convert(spec.parameters, PARAMETERS[spec.type])
        except msgspec.ValidationError as error:
            errors.invalid("spec.parameters", spec.parameters, str(error)[:200])
    if not errors.causes:  # the parameters now have only known names, which the errors may quote
        errors.include(too_long_texts(spec, OperationRequester()))


def _check_change(errors: FieldErrors, old: Operation, new: Operation) -> None:
    if new.spec == old.spec:
        return
    if old.is_automatic:
        errors.forbidden("spec", "the leader started this operation, and ends it once it is no longer needed")
    elif new.spec != msgspec.structs.replace(old.spec, cancel=True):
        errors.forbidden("spec", "an operation is immutable, except that spec.cancel can be set to true")
