"""Decide whether a DELETE removes an object immediately or only marks it for deletion.

A marked object is removed later: by the owners of its finalizers, by the node's agent for a bound pod that has not
finished, or by the namespace controller for a namespace. Source: the Kubernetes pages "Finalizers" and "Pod Lifecycle".
"""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.definition import CLEANUP_FINALIZER, CustomResourceDefinition
from orchestr8.api.meta import DeleteOptions, Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.errors import Conflict, Invalid
from orchestr8.limits import SECONDS_MAX

ORPHAN_FINALIZER = "orphan"
FOREGROUND_FINALIZER = "foregroundDeletion"
DEFAULT_GRACE_SECONDS = 30


class RemoveNow(msgspec.Struct, frozen=True):
    """Decision to remove the object from the store immediately."""


class MarkedForDeletion(msgspec.Struct, frozen=True):
    """Decision to keep the object with ``deletionTimestamp`` set.

    ``obj`` is the object to write; it may equal the stored object.
    """

    obj: Any


def delete(obj: Object, options: DeleteOptions, now: dt.datetime) -> RemoveNow | MarkedForDeletion:
    """Decide what a DELETE does to an object. ``now`` is an aware UTC time.

    Raises Conflict when a precondition does not hold and Invalid when the options contradict each other.
    """
    _check_preconditions(obj, options)
    finalizers = _finalizers(obj, options)
    if isinstance(obj, CustomResourceDefinition) and obj.metadata.deletion_timestamp is None:
        finalizers = tuple(dict.fromkeys((*finalizers, CLEANUP_FINALIZER)))  # its objects are deleted first
    grace_seconds = _grace_seconds(obj, options)
    held = bool(finalizers) or (isinstance(obj, Namespace) and bool(obj.spec.finalizers))
    if not held and grace_seconds == 0:
        return RemoveNow()
    marked = with_metadata(mark(obj, grace_seconds, now), finalizers=finalizers)
    if isinstance(marked, Namespace):
        terminating = msgspec.structs.replace(marked.status, phase="Terminating")
        marked = msgspec.structs.replace(with_metadata(marked, deletion_grace_period_seconds=None), status=terminating)
    return MarkedForDeletion(marked)


def mark(obj: Object, grace_seconds: int, now: dt.datetime) -> Object:
    """Return the object marked for deletion. If it is already marked, its grace period can only be shortened."""
    meta = obj.metadata
    if meta.deletion_timestamp is not None:
        return _shorten_grace_period(obj, grace_seconds, now)
    return with_metadata(
        obj,
        deletion_timestamp=now.replace(microsecond=0) + dt.timedelta(seconds=grace_seconds),
        deletion_grace_period_seconds=grace_seconds,
        generation=meta.generation + 1 if meta.generation is not None else None,
    )


def orphans_by_default(obj: Object, options: DeleteOptions) -> bool:
    """Return whether a DELETE without a propagation policy orphans the object's pods.

    Kubernetes keeps this legacy default for its two oldest workloads. kubectl and our CLI always specify a policy.
    """
    has_no_policy = options.propagation_policy is None and options.orphan_dependents is None
    is_first = obj.metadata.deletion_timestamp is None and FOREGROUND_FINALIZER not in obj.metadata.finalizers
    return has_no_policy and is_first and isinstance(obj, Job | ReplicationController)


def is_finished(obj: Object) -> bool:
    """Return whether an object that is marked for deletion has nothing left to wait for."""
    if obj.metadata.deletion_timestamp is None or obj.metadata.finalizers:
        return False
    if isinstance(obj, Namespace):
        return not obj.spec.finalizers
    return not obj.metadata.deletion_grace_period_seconds


def propagation(options: DeleteOptions) -> str:
    """Return the propagation policy: Background, Foreground or Orphan. Raises Invalid."""
    if options.orphan_dependents is not None and options.propagation_policy is not None:
        raise Invalid("orphanDependents and propagationPolicy may not both be set")
    if options.orphan_dependents is not None:
        return "Orphan" if options.orphan_dependents else "Background"
    policy = options.propagation_policy or "Background"
    if policy not in ("Background", "Foreground", "Orphan"):
        raise Invalid(f"propagationPolicy: {policy!r} is not one of Background, Foreground, Orphan")
    return policy


def _check_preconditions(obj: Object, options: DeleteOptions) -> None:
    preconditions = options.preconditions
    if preconditions is None:
        return
    meta = obj.metadata
    if preconditions.uid is not None and preconditions.uid != meta.uid:
        raise Conflict(f"the uid in the precondition ({preconditions.uid}) does not match the object's ({meta.uid})")
    if preconditions.resource_version is not None and preconditions.resource_version != meta.resource_version:
        raise Conflict(
            f"the resourceVersion in the precondition ({preconditions.resource_version}) does not match the object's "
            f"({meta.resource_version})"
        )


def _finalizers(obj: Object, options: DeleteOptions) -> tuple[str, ...]:
    others = tuple(name for name in obj.metadata.finalizers if name not in (ORPHAN_FINALIZER, FOREGROUND_FINALIZER))
    if options.propagation_policy is None and options.orphan_dependents is None:
        return obj.metadata.finalizers
    match propagation(options):
        case "Orphan":
            return (*others, ORPHAN_FINALIZER)
        case "Foreground":
            return (*others, FOREGROUND_FINALIZER)
    return others


def _grace_seconds(obj: Object, options: DeleteOptions) -> int:
    """Return the grace period in seconds.

    Only pods have one, and an unscheduled or finished pod has nothing to stop.
    """
    if not isinstance(obj, Pod):
        return 0
    if not obj.spec.node_name or obj.has_finished:
        return 0
    given = (options.grace_period_seconds, obj.spec.termination_grace_period_seconds)
    seconds = next((each for each in given if each is not None), DEFAULT_GRACE_SECONDS)
    return min(seconds, SECONDS_MAX) if seconds >= 0 else 1


def _shorten_grace_period(obj: Object, grace_seconds: int, now: dt.datetime) -> Object:
    """Update the deadline of a marked object. A second DELETE can only bring it forward."""
    current = obj.metadata.deletion_grace_period_seconds or 0
    if grace_seconds >= current:
        return obj
    deadline = now.replace(microsecond=0) + dt.timedelta(seconds=grace_seconds)
    return with_metadata(obj, deletion_timestamp=deadline, deletion_grace_period_seconds=grace_seconds)
