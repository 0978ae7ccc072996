"""Refuse the direct edits that would break a running operation, whichever client sends them.

Each operation lists these edits in ``status.uses``. Its own requests are exempt, and controllers do not pass admission.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.operation import UNDOING, Edit, Operation, operation_command
from orchestr8.api.pods.matching import repelling_taints
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.validation.objects import with_current_defaults
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Conflict
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import (
    ACTING_OPERATION,
    check_no_release,
    operation_permission,
    unfinished_requests,
)
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.pinned_workloads import check_no_restart, check_pod_can_return
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.controllers.workloads.revisions import current_replica_set
from orchestr8.store.view import View

_GUARDED_TYPES = (Deployment, StatefulSet, DaemonSet, PersistentVolumeClaim, Node)


def check_running_operations(request: AdmissionRequest) -> tuple[str, ...]:
    if request.old is not None:
        check_edit(request.view, request.context.identity, request.old, request.new)
    return ()


def check_edit(view: View, identity: Identity, old: Any, new: Any) -> None:
    """Raise Conflict if the change would break an operation or a restart. ``new`` is None for a deletion."""
    if ACTING_OPERATION in identity.extra:
        return
    if isinstance(old, Pod) and new is None and old.is_ready and old.metadata.deletion_timestamp is None:
        _check_uses(view, identity, old, _workload_of(view, old), {"stop"})
    if not isinstance(old, _GUARDED_TYPES):
        return
    namespace, name = old.metadata.namespace, old.metadata.name
    if _is_rollback(view, old, new):  # a release that is still building or waiting would overwrite it too
        check_no_release(view, namespace, name)
    edits = set(_edits(old, new))
    if edits:
        _check_uses(view, identity, old, old, edits)
    if edits and view.stored_list("PersistentVolumeClaim", namespace or None):
        if "cordon" in edits and isinstance(old, Node):
            check_no_restart(view, old, new)
        elif "spec" in edits and isinstance(new, Deployment):
            check_pod_can_return(view, new)


def _check_uses(view: View, identity: Identity, edited: Object, used: Object, edits: set[Edit]) -> None:
    """``used`` is the edited object, or the workload that it belongs to."""
    for operation in unfinished_requests(view, used.metadata.namespace or None):
        if operation.spec.cancel and operation.status.phase == UNDOING:
            continue  # an undo is retried forever, and may need an edit in order to succeed
        for use in operation.status.uses or ():
            if (use.kind, use.name) == (used.kind, used.metadata.name) and not edits.isdisjoint(use.forbids):
                raise Conflict(_describe_refusal(view, identity, edited, operation))


def _workload_of(view: View, obj: Object) -> Object:
    """Return the Deployment, StatefulSet or DaemonSet of a pod, or else the object itself."""
    owner = controller_of(obj)
    stored = view.stored(owner.kind, obj.metadata.namespace, owner.name) if owner is not None else None
    if stored is None:
        return obj
    return _workload_of(view, stored.obj) if isinstance(obj, Pod) and isinstance(stored.obj, ReplicaSet) else stored.obj


def _edits(old: Any, new: Any) -> Iterator[Edit]:
    if new is None:
        yield "delete"
    elif isinstance(old, Node):
        if old.is_ready and repelling_taints(new) - repelling_taints(old):
            yield "cordon"
    elif new.spec != old.spec:
        before, after = (getattr(each.spec, "replicas", None) for each in (old, new))
        if bool(before) != bool(after):
            yield "start" if after else "stop"
        unscaled = new.spec if before == after else msgspec.structs.replace(new.spec, replicas=before)
        if unscaled not in (old.spec, with_current_defaults(old).spec):
            yield "spec"


def _is_rollback(view: View, old: Any, new: Any) -> bool:
    if not isinstance(new, Deployment) or new.spec.template == old.spec.template:
        return False
    revisions = (each for each in view.owned_by(old.metadata) if isinstance(each, ReplicaSet))
    return current_replica_set(new, revisions) is not None


def _describe_refusal(view: View, identity: Identity, obj: Object, operation: Operation) -> str:
    name, namespace = operation.name, operation.namespace
    refusal = f"{obj.kind.lower()}/{obj.metadata.name} was not changed, because that would break"
    may_read = is_allowed(identity, operation_permission("get", namespace, name), view)
    if namespace != obj.metadata.namespace and not may_read:
        return f"{refusal} a running operation. Try again later, or ask an administrator to cancel it"
    follow, cancel = (operation_command(verb, name, namespace) for verb in ("follow", "cancel"))
    return f"{refusal} operation {name}. Wait for it with `{follow}`, or cancel it with `{cancel}`, and try again"
