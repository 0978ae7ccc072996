"""Find, adopt and create the pods of a workload. Pure.

A pod belongs to its owning workload while the selector matches it. A matching pod without a controller is adopted, and
a pod whose labels no longer match is released. New pods are built from the template with generated names, except for
StatefulSets, which name pods by ordinal.

Source: Kubernetes, "Garbage Collection" (controller reference) and "ReplicaSet" (acquiring pods).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import Object, ObjectMeta, controller_of, owner_reference, with_metadata
from orchestr8.api.pods.app_armor import spec_with_annotated_profiles
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.master.state.object_state import is_controlled_by
from orchestr8.store.command import Key
from orchestr8.store.plan import PlannedEvent, Update, Write
from orchestr8.store.view import Change, View
from orchestr8.util.names import NameGenerator

_POD_EVENTS_MAX = 5  # larger batches of pods share one event
_PENDING_PODS_MAX = 1_000
_GENERATED_BASE_CHARS = 58  # with its suffix, a generated name fits the 63 characters of a DNS label

T = TypeVar("T", bound=Object)


def affected(change: Change, kind: str, may_adopt: Callable[[Object], Iterable[Key]]) -> Iterator[Key]:
    """Yield the workloads of ``kind`` that a change affects.

    These are the changed workload itself, the owner of a changed object, or the workloads that ``may_adopt`` an orphan.
    """
    if change.key.kind == kind:
        yield change.key
        return
    for stored in (change.before, change.after):
        if stored is None:
            continue
        owner = controller_of(stored.obj)
        if owner is None:
            yield from may_adopt(stored.obj)
        elif owner.kind == kind:
            yield Key(kind, change.key.namespace, owner.name)


def owned(view: View, workload: Object) -> list[Pod]:
    uid = workload.metadata.uid
    return [pod for pod in view.owned_by(workload.metadata) if isinstance(pod, Pod) and is_controlled_by(pod, uid)]


def claim(
    view: View,
    workload: Object,
    selector: selectors.Selector,
    *,
    is_member: Callable[[Pod], bool] = lambda pod: True,
    may_adopt: Callable[[Pod], bool] = lambda pod: True,
) -> tuple[list[Write], list[Pod]]:
    """Return the writes that adopt and release pods, and the workload's resulting pods.

    ``is_member`` is required of all its pods, like the selector. ``may_adopt`` is required only of orphans.
    """
    writes: list[Write] = []
    pods: list[Pod] = []
    for pod in owned(view, workload):
        if selector.matches(pod.metadata.labels) and is_member(pod):
            pods.append(pod)
        elif pod.metadata.deletion_timestamp is None:
            writes.append(Update(without_owner(pod, workload)))
    if not selector.requirements:
        return writes, pods
    for pod in view.matching(Pod, workload.metadata.namespace, selector):
        if controller_of(pod) is None and pod.metadata.deletion_timestamp is None and is_member(pod) and may_adopt(pod):
            pods.append(with_controller(pod, workload))
            writes.append(Update(pods[-1]))
    return writes, pods


def with_controller(obj: T, workload: Object) -> T:
    """Return ``obj`` with ``workload`` as its only controller."""
    others = (each for each in without_owner(obj, workload).metadata.owner_references if not each.controller)
    return with_metadata(obj, owner_references=(*others, owner_reference(workload)))


def without_owner(obj: T, workload: Object) -> T:
    others = tuple(each for each in obj.metadata.owner_references if each.uid != workload.metadata.uid)
    return with_metadata(obj, owner_references=others)


def creatable_pods(pods: Iterable[Pod]) -> int:
    """Return how many more pods a workload can create before its pending pods must be scheduled.

    The limit keeps a mistyped replica count from filling the store with unschedulable pods.
    """
    return max(0, _PENDING_PODS_MAX - sum(not pod.spec.node_name for pod in pods))


def pod_from_template(owner: Object, template: PodTemplateSpec) -> Pod:
    """Return an unnamed pod. Pods from one template differ only by name."""
    metadata = ObjectMeta(
        generate_name=f"{owner.metadata.name}-",
        namespace=owner.metadata.namespace,
        labels=template.metadata.labels,
        annotations=template.metadata.annotations,
        finalizers=template.metadata.finalizers,
        owner_references=(owner_reference(owner),),
    )
    return apply_defaults(Pod(metadata=metadata, spec=spec_with_annotated_profiles(template)))


def with_generated_name(pod: Pod, names: NameGenerator) -> Pod:
    base = pod.metadata.generate_name or ""
    return with_metadata(pod, name=base[:_GENERATED_BASE_CHARS] + names.suffix())


def pod_events(owner: Any, pods: Sequence[Pod], reason: str, verb: str) -> tuple[PlannedEvent, ...]:
    """Return events such as "Created pod: web-x2b7k"."""
    if len(pods) > _POD_EVENTS_MAX:
        return (PlannedEvent(owner, "Normal", reason, f"{verb} {len(pods)} pods"),)
    return tuple(PlannedEvent(owner, "Normal", reason, f"{verb} pod: {pod.metadata.name}") for pod in pods)
