"""Turn the decisions of a round into transaction steps. Pure.

A decision is based on the cache, but its write is built from the pod's current state. The decision is dropped if the
pod has since been bound, deleted or replaced. The node must be unchanged since it was selected, because it may have
been cordoned. Its revision is a precondition, and the pod is retried if that fails.

Changes to the pod's claims are written atomically in the same transaction. A claim that waits for its first consumer
gets the selected node, and a free volume on it if one matches; otherwise the volume controller provisions one. A volume
that is already bound must still be accessible from the node.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import EventReport, EventSubject
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import deletion
from orchestr8.api.machinery.conditions import find_condition, replace_condition, transition_time
from orchestr8.api.meta import DeleteOptions, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import PodCondition
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.scheduler.cycle import SchedulingPlan
from orchestr8.master.scheduler.explain import FitFailure
from orchestr8.master.scheduler.info import PodInfo
from orchestr8.master.scheduler.preemption import Nomination
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.state.events import event_write
from orchestr8.master.volume_rules import matching as rules
from orchestr8.store.command import Compare, Delete, Key, Put
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

COMPONENT = "default-scheduler"
NO_STEP = TransactionStep((), ())


class SchedulingDecision(msgspec.Struct, frozen=True):
    """The scheduler's decision for one pod.

    With a ``node_name`` the pod is bound to that node. Otherwise it stays pending, with ``reason`` (Unschedulable or
    SchedulingGated) and ``message``. ``nominated_node`` is the node on which ``victims`` are preempted. ``devices``
    holds the writes for its ResourceClaims, guarded by the revisions that they were computed from.
    """

    pod: PodInfo
    node_name: str = ""
    node_revision: int = 0
    reason: str = ""
    message: str = ""
    nominated_node: str = ""
    victims: tuple[PodInfo, ...] = ()
    devices: TransactionStep | None = None


def binding_decisions(plan: SchedulingPlan, view: View) -> list[SchedulingDecision]:
    """Return the decisions for the pods that a round placed. ``view`` is the state that the round was based on."""
    nodes = {binding.node_name: view.stored("Node", "", binding.node_name) for binding in plan.placements}
    revisions = {name: stored.revision for name, stored in nodes.items() if stored is not None}
    return [
        SchedulingDecision(each.pod, each.node_name, revisions[each.node_name], devices=each.devices)
        for each in plan.placements
    ]


def pending_decision(pod: PodInfo, failure: FitFailure, nomination: Nomination | None) -> SchedulingDecision:
    if nomination is None:
        return SchedulingDecision(pod, reason="Unschedulable", message=failure.message)
    message = f"{failure.message} preemption: lower-priority pods on {nomination.node_name} are being preempted."
    return SchedulingDecision(
        pod, reason="Unschedulable", message=message, nominated_node=nomination.node_name, victims=nomination.victims
    )


def transaction_step(
    decision: SchedulingDecision,
    view: View,
    now: dt.datetime,
    names: NameGenerator,
    reserved: ReservedVolumes | None = None,
) -> TransactionStep | None:
    """Return the step that applies the decision, or None if it is obsolete or changes nothing.

    ``reserved`` holds the volumes that other steps of the same transaction have reserved.
    """
    pod = view.get(Pod, decision.pod.namespace, decision.pod.name)
    if pod is None or pod.metadata.uid != decision.pod.uid or pod.spec.node_name or pod.metadata.deletion_timestamp:
        return None
    key = Key("Pod", decision.pod.namespace, decision.pod.name)
    compares = [unchanged(pod)]
    puts: list[Put] = []
    if decision.node_name:
        compares.append(Compare(Key("Node", "", decision.node_name), decision.node_revision))
        reserved = reserved if reserved is not None else ReservedVolumes()
        if awaited := _claims_to_provision(view, pod, decision.node_name, reserved):
            return _select_node(awaited, decision.node_name, reserved)
        volumes = bind_volumes(view, pod, decision.node_name, reserved)
        if volumes is None:
            return None
        compares += volumes.compares
        puts += (write for write in volumes.writes if isinstance(write, Put))
        condition = PodCondition(type="PodScheduled", status="True")
        text = f"Successfully assigned {key.namespace}/{key.name} to {decision.node_name}"
        event = ("Normal", "Scheduled", text)
        pod = msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, node_name=decision.node_name))
    else:
        condition = PodCondition(type="PodScheduled", status="False", reason=decision.reason, message=decision.message)
        event = ("Warning", "FailedScheduling", decision.message)
    before = find_condition(pod, "PodScheduled")
    same_nomination = (pod.status.nominated_node_name or "") == decision.nominated_node and not decision.victims
    if before is not None and not decision.node_name and same_nomination and _is_same_condition(before, condition):
        return None
    status = msgspec.structs.replace(pod.status, nominated_node_name=decision.nominated_node or None)
    pod = msgspec.structs.replace(pod, status=status)
    event_step = event_write(
        view,
        EventReport(EventSubject("Pod", key.name, key.namespace, decision.pod.uid), *event),
        component=COMPONENT,
        host="",
        now=now,
        uid=names.uid(),
    )
    puts.append(Put(key, codec.encode(_with_condition(pod, condition, now))))
    steps = [TransactionStep(tuple(compares), tuple(puts))]
    steps += (each for each in (decision.devices, event_step) if each is not None)
    for victim in decision.victims:
        steps += _preemption_steps(view, victim, decision, now, names)
    return TransactionStep(
        tuple(compare for each in steps for compare in each.compares),
        tuple(write for each in steps for write in each.writes),
    )


def _preemption_steps(
    view: View, victim: PodInfo, decision: SchedulingDecision, now: dt.datetime, names: NameGenerator
) -> Iterator[TransactionStep]:
    """Yield the steps that delete a preempted pod like a user's DELETE, unless it is already terminating or gone."""
    pod = view.get(Pod, victim.namespace, victim.name)
    if pod is None or pod.metadata.uid != victim.uid or pod.metadata.deletion_timestamp is not None:
        return
    key = Key("Pod", victim.namespace, victim.name)
    message = f"Preempted by pod {decision.pod.namespace}/{decision.pod.name} on node {decision.nominated_node}"
    outcome = deletion.delete(with_disruption_target(pod, "PreemptionByScheduler", message, now), DeleteOptions(), now)
    yield TransactionStep(
        (unchanged(pod),),
        (Put(key, codec.encode(outcome.obj)) if isinstance(outcome, deletion.MarkedForDeletion) else Delete(key),),
    )
    report = EventReport(EventSubject("Pod", key.name, key.namespace, victim.uid), "Normal", "Preempted", message)
    event = event_write(view, report, component=COMPONENT, host="", now=now, uid=names.uid())
    if event is not None:
        yield event


def _is_same_condition(one: PodCondition, other: PodCondition) -> bool:
    return (one.status, one.reason, one.message) == (other.status, other.reason, other.message)


def _with_condition(pod: Pod, condition: PodCondition, now: dt.datetime) -> Pod:
    changed_at = transition_time(find_condition(pod, "PodScheduled"), condition.status, to_seconds(now))
    condition = msgspec.structs.replace(condition, last_transition_time=changed_at)
    phase = pod.status.phase or "Pending"
    status = msgspec.structs.replace(
        pod.status, phase=phase, conditions=replace_condition(pod.status.conditions, condition)
    )
    return msgspec.structs.replace(pod, status=status)


class ReservedVolumes:
    """The volumes and claims reserved by the steps of one transaction. A conflicting pod must retry later."""

    def __init__(self) -> None:
        self.volumes: set[str] = set()
        self.claims: dict[Key, str] = {}  # claim -> node


def _claims_to_provision(
    view: View, pod: Pod, node_name: str, reserved: ReservedVolumes
) -> list[PersistentVolumeClaim]:
    """Return the pod's claims that an external provisioner must serve before the pod is bound.

    The provisioner may ask for another node, for example when this one is full, and a bound pod could not follow.
    """
    awaited = []
    for name in sorted({use.claim for use in claims_of(pod)}):
        claim = view.get(PersistentVolumeClaim, pod.metadata.namespace, name)
        if claim is None or claim.spec.volume_name:
            continue
        free = (each for each in view.list(PersistentVolume) if each.metadata.name not in reserved.volumes)
        is_external = rules.has_external_provisioner(view.get(StorageClass, "", class_of(claim) or ""))
        if is_external and rules.smallest_match(free, claim, view.get(Node, "", node_name)) is None:
            awaited.append(claim)
    return awaited


def _select_node(
    claims: list[PersistentVolumeClaim], node_name: str, reserved: ReservedVolumes
) -> TransactionStep | None:
    if any(key_of(claim) in reserved.claims or rules.selected_node(claim) for claim in claims):
        return None
    reserved.claims |= dict.fromkeys(map(key_of, claims), node_name)
    return TransactionStep(
        tuple(map(unchanged, claims)), tuple(put(_with_selected_node(each, node_name)) for each in claims)
    )


def _with_selected_node(claim: PersistentVolumeClaim, node_name: str) -> PersistentVolumeClaim:
    return with_metadata(claim, annotations={**claim.metadata.annotations, storage.SELECTED_NODE: node_name})


def bind_volumes(view: View, pod: Pod, node_name: str, reserved: ReservedVolumes) -> TransactionStep | None:
    """Return the step for the pod's claims, or None if they no longer allow the pod on that node."""
    uses = claims_of(pod)
    if not uses:
        return NO_STEP
    node = view.get(Node, "", node_name)
    compares: list[Compare] = []
    writes: list[Put] = []
    for use in uses:
        claim = view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim)
        if node is None or claim is None:
            return None
        key = Key(claim.kind, claim.metadata.namespace, claim.metadata.name)
        is_exclusive = "ReadWriteOncePod" in claim.spec.access_modes
        if key in reserved.claims and (is_exclusive or reserved.claims[key] != node_name):
            return None
        if claim.spec.volume_name:
            volume = view.get(PersistentVolume, "", claim.spec.volume_name)
            if (
                volume is None
                or not (rules.is_reachable_from(volume, node) or node_name in rules.current_copies(volume))
                or storage.BUSY in volume.metadata.annotations
            ):
                return None
            compares.append(unchanged(volume))
        elif key not in reserved.claims and not rules.selected_node(claim):
            compares.append(unchanged(claim))
            writes.append(put(_with_selected_node(claim, node_name)))
            free = (each for each in view.list(PersistentVolume) if each.metadata.name not in reserved.volumes)
            if rules.awaits_class(claim, rules.default_class(view.list(StorageClass))):
                claim = rules.with_class(claim, storage.LOCAL_CLASS)
            free_volume = rules.smallest_match(free, claim, node)
            storage_class = view.get(StorageClass, "", class_of(claim) or "")
            if free_volume is not None:
                reserved.volumes.add(free_volume.metadata.name)
                compares.append(unchanged(free_volume))
                writes.append(put(_reserve_volume(free_volume, claim)))
            elif not (rules.is_local(storage_class) or rules.has_external_provisioner(storage_class)):
                return None  # another pod in this round took the volume that this pod needed
        reserved.claims[key] = node_name
    return TransactionStep(tuple(compares), tuple(writes))


def _reserve_volume(volume: PersistentVolume, claim: PersistentVolumeClaim) -> PersistentVolume:
    return msgspec.structs.replace(
        volume, spec=msgspec.structs.replace(volume.spec, claim_ref=rules.claim_reference(claim))
    )
