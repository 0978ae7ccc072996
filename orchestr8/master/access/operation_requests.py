"""Record who requested an operation, in a way that the leader can trust. Pure.

The leader has every permission, so it acts only on what the requester may do. The kind is a custom one, so stored
objects may never have passed our admission, and could name any requester. The seal is a MAC under the recovery key.
"""

from __future__ import annotations

import hmac

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import (
    GROUP,
    PENDING,
    PLURAL,
    RELEASE,
    REQUESTED_BY,
    STORED_KIND,
    Operation,
    OperationRequester,
    describe_release_conflict,
)
from orchestr8.api.operation_limits import too_long_texts
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.backup.key_sync import shared_key
from orchestr8.errors import Conflict, Invalid, TooManyRequests
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import account_uid
from orchestr8.store.view import View

UNFINISHED_MAX = 20  # in each namespace
ACTING_OPERATION = "orchestr8.io/operation"  # in ``Identity.extra``: the operation that sends a request for its user
ACTING_RELEASE = "orchestr8.io/release"  # the same for a release
ACTING_UNDO = "orchestr8.io/undo"  # the same for an operation that puts objects back as they were
ACTING_REVERT = "orchestr8.io/revert"  # a rewind or revert, which must grant nothing that the earlier version lacked
ACTING_FORM = "orchestr8.io/form"  # the dashboard's form for an application; the value is its encrypted UnshownOptions
_WAITING = "waiting for the leader"


def operations_in(view: View, namespace: str | None = None) -> list[Operation]:
    if namespace is None:
        return list(view.derived(frozenset({STORED_KIND}), _decode_operations))
    return _decode_operations(view, namespace)


def _decode_operations(view: View, namespace: str | None = None) -> list[Operation]:
    stored = view.stored_list(STORED_KIND, namespace)
    return [Operation.of(each.obj) for each in stored if isinstance(each.obj, CustomObject)]


def unfinished_requests(view: View, namespace: str | None = None) -> list[Operation]:
    return [each for each in operations_in(view, namespace) if not each.is_finished and not each.is_automatic]


def deployment_operations(view: View, type_: str, namespace: str, name: str) -> list[Operation]:
    """Return a Deployment's unfinished operations of one type, starting with the one that is at work."""
    deployment, targets = view.get(Deployment, namespace, name), {f"deployment/{name}"}
    if type_ == RELEASE and deployment is not None and (project := deployment.metadata.labels.get(PROJECT_LABEL)):
        targets |= {f"{kind}/{object_name(project)}" for kind in ("application", "deployment")}  # the second is a push
    found = (
        each for each in unfinished_requests(view, namespace) if each.spec.type == type_ and each.spec.target in targets
    )
    return sorted(found, key=lambda each: (not each.status.committed, each.obj.metadata.created_seconds))


def check_no_release(view: View, namespace: str, name: str) -> None:
    """Raise Conflict if a release could overwrite a rollback of the Deployment."""
    for each in deployment_operations(view, RELEASE, namespace, name):
        if each.status.committed or not each.spec.cancel:
            raise Conflict(describe_release_conflict(each.name, namespace, name))


def operation_permission(verb: str, namespace: str, name: str = "") -> Attributes:
    return Attributes(verb, GROUP, PLURAL, namespace=namespace, name=name)


def requested_by(view: View, operation: Operation, identity: Identity) -> Operation:
    """Return a new operation with its requester and first status. Raises Invalid and TooManyRequests."""
    if len(unfinished_requests(view, operation.namespace)) >= UNFINISHED_MAX:
        raise TooManyRequests(
            f"namespace {operation.namespace} already has {UNFINISHED_MAX} unfinished operations: wait for one, or "
            f"cancel it with `orchestr8 rollout cancel NAME -n {operation.namespace}`",
            retry_after_seconds=None,
        )
    annotations = {**operation.obj.metadata.annotations, REQUESTED_BY: identity.user}
    annotated = Operation.of(with_metadata(operation.obj, annotations=annotations))
    requester = OperationRequester(identity.user, identity.groups, account_uid(identity, view))
    if causes := too_long_texts(operation.spec, requester):
        raise Invalid(f"the operation is invalid: {causes[0].field}: {causes[0].message}", causes)
    first = annotated.with_status(
        phase=PENDING,
        message=_WAITING,
        requester=requester,
        credential_issued_after=identity.issued_after,
        arrival=view.revision,
        revision=view.revision,
    )
    return sealed(view, first)


def sealed(view: View, operation: Operation) -> Operation:
    return operation.with_status(seal=_seal(view, operation))


def is_sealed(view: View, operation: Operation) -> bool:
    return hmac.compare_digest(operation.status.seal.encode(), _seal(view, operation).encode())


def _seal(view: View, operation: Operation) -> str:
    key, spec, status = shared_key(view), operation.spec, operation.status
    request = operation.obj.metadata.uid, spec.type, spec.target, spec.parameters, status.requester
    message = msgspec.json.encode(("operation", *request, status.committed, status.state), order="sorted")
    return hmac.new(key.secret if key is not None else b"", message, "sha256").hexdigest()
