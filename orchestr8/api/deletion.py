"""Decide what a DELETE does to an object: it goes at once, or is marked and somebody else finishes the deletion.

Somebody else is: whoever holds a finalizer; the node's agent for a pod that is bound to a node and has not ended; the
namespace controller for a namespace. Source: the Kubernetes pages "Finalizers" and "Pod Lifecycle".
"""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from orchestr8.api.config import Namespace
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
    """Say that the object leaves the store at once."""


class MarkedForDeletion(msgspec.Struct, frozen=True):
    """Say that the object stays with ``deletionTimestamp`` set.

    ``obj`` is the object to write; it may equal the stored one.
    """

    obj: Any


def delete(obj: Object, options: DeleteOptions, now: dt.datetime) -> RemoveNow | MarkedForDeletion:
    """Decide what a DELETE does to an object. ``now`` is an aware UTC time.

    Raises Conflict when a precondition does not hold and Invalid when the options contradict each other.
    """
    _check_preconditions(obj, options)
    finalizers = _finalizers(obj, options)
    if isinstance(obj, CustomResourceDefinition) and obj.metadata.deletion_timestamp is None:
        finalizers = tuple(dict.fromkeys((*finalizers, CLEANUP_FINALIZER)))  # its objects go first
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
    """Return the object marked for deletion, with so many seconds to end. One that is marked only gets less time."""
    meta = obj.metadata
    if meta.deletion_timestamp is not None:
        return _shortened(obj, grace_seconds, now)
    return with_metadata(
        obj,
        deletion_timestamp=now.replace(microsecond=0) + dt.timedelta(seconds=grace_seconds),
        deletion_grace_period_seconds=grace_seconds,
        generation=meta.generation + 1 if meta.generation is not None else None,
    )


def orphans_by_default(obj: Object, options: DeleteOptions) -> bool:
    """Return whether a client's DELETE leaves the object's pods behind although it does not say so.

    Kubernetes keeps this for its two oldest workloads. kubectl and our command line always name a policy.
    """
    says_nothing = options.propagation_policy is None and options.orphan_dependents is None
    is_first = obj.metadata.deletion_timestamp is None and FOREGROUND_FINALIZER not in obj.metadata.finalizers
    return says_nothing and is_first and isinstance(obj, Job | ReplicationController)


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
        raise Conflict(f"the uid in the precondition ({preconditions.uid}) is not the object's ({meta.uid})")
    if preconditions.resource_version is not None and preconditions.resource_version != meta.resource_version:
        raise Conflict(
            f"the resourceVersion in the precondition ({preconditions.resource_version}) is not the object's"
            f" ({meta.resource_version})"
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
    """Return the seconds that the object has to end.

    Only a pod has a grace period; a pod that is on no node, or has ended, has nothing to stop.
    """
    if not isinstance(obj, Pod):
        return 0
    if not obj.spec.node_name or obj.has_finished:
        return 0
    given = (options.grace_period_seconds, obj.spec.termination_grace_period_seconds)
    seconds = next((each for each in given if each is not None), DEFAULT_GRACE_SECONDS)
    return min(seconds, SECONDS_MAX) if seconds >= 0 else 1


def _shortened(obj: Object, grace_seconds: int, now: dt.datetime) -> Object:
    """Move the deadline of a marked object. A second DELETE may only bring it nearer."""
    current = obj.metadata.deletion_grace_period_seconds or 0
    if grace_seconds >= current:
        return obj
    deadline = now.replace(microsecond=0) + dt.timedelta(seconds=grace_seconds)
    return with_metadata(obj, deletion_timestamp=deadline, deletion_grace_period_seconds=grace_seconds)
