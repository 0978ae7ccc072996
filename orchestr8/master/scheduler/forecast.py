"""Foresee where the successors of pods would run if these were evicted from cordoned nodes. Pure.

The real scheduler decides, on a cache of its own. A successor is taken to ask what its predecessor asks.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.master.controllers.disruption import budgets_for, current_status
from orchestr8.master.scheduler.cluster import SchedulerCache
from orchestr8.master.scheduler.cycle import in_scheduling_order, schedule
from orchestr8.store.view import View

_Key = tuple[str, str]


class Move(msgspec.Struct, frozen=True, rename="camel"):
    """Says what would become of one pod.

    ``node``: where its successor would run; else ``reason`` says why nowhere. ``waits_for``: what its eviction would
    wait for.
    """

    namespace: str
    name: str
    node: str = ""
    reason: str = ""
    waits_for: str = ""


def forecast(view: View, cordoned: Iterable[Node], leaving: Sequence[Pod], now: dt.datetime) -> list[Move]:
    """Return a move for each of ``leaving``, in their order."""
    cache = SchedulerCache.from_view(view)
    for node in cordoned:
        cache.put_node(change(node, spec=change(node.spec, unschedulable=True)))
    reasons = {_key(pod): _why_not_placed(view, pod) for pod in leaving}
    successors = {_key(pod): _unbound(pod) for pod in leaving if not reasons[_key(pod)]}
    for pod in leaving:
        cache.remove_pod(*_key(pod))
    for successor in successors.values():
        cache.put_pod(successor)
    nodes = _place(cache, successors, reasons)
    waits = _budget_waits(view, leaving, now)
    return [Move(*key, nodes.get(key, ""), reasons[key], waits.get(key, "")) for key in map(_key, leaving)]


def _place(cache: SchedulerCache, successors: dict[_Key, Pod], reasons: dict[_Key, str]) -> dict[_Key, str]:
    """Return the node of each successor that finds one, and note the reason of the others."""
    nodes: dict[_Key, str] = {}
    waiting = [cache.pods[key] for key in successors]
    for pod in waiting:
        if not pod.is_pending:
            reasons[pod.key] = f"the scheduler {successors[pod.key].spec.scheduler_name} decides"
    keys = [pod.key for pod in in_scheduling_order([pod for pod in waiting if pod.is_pending])]
    # A second pass, because a pod may fit only beside one that was placed after it.
    for key in keys * 2:
        if key in nodes:
            continue
        plan = schedule([cache.pods[key]], cache)
        if plan.placements:
            nodes[key], reasons[key] = plan.placements[0].node_name, ""
        elif plan.nominations:
            nomination = plan.nominations[0]
            names = ", ".join(f"{each.namespace}/{each.name}" for each in nomination.victims)
            nodes[key], reasons[key] = nomination.node_name, f"in place of {names}" if names else ""
            for victim in nomination.victims:
                cache.remove_pod(victim.namespace, victim.name)
        else:
            reasons[key] = plan.unschedulable[0][1].message
            continue
        cache.put_pod(change(successors[key], spec=change(successors[key].spec, node_name=nodes[key])))
    return nodes


def _why_not_placed(view: View, pod: Pod) -> str:
    """Return why the scheduler would get no successor of the pod, or none that can be foreseen; else ""."""
    if pod.has_finished or pod.metadata.deletion_timestamp is not None:
        return "it has ended" if pod.has_finished else "it is ending already"
    owner = controller_of(pod)
    if owner is None:
        return "no controller makes it again"
    if pod.spec.resource_claims:
        return "not foreseen, because it claims devices"
    stored = view.stored(owner.kind, pod.metadata.namespace, owner.name)
    template = getattr(getattr(stored and stored.obj, "spec", None), "template", None)
    if template is not None and template.spec.node_name:
        return f"its {owner.kind} names the node {template.spec.node_name}, where it starts again"
    return ""


def _budget_waits(view: View, leaving: Sequence[Pod], now: dt.datetime) -> dict[_Key, str]:
    """Return what the ready pods wait for that their disruption budgets do not let go at once."""
    waits: dict[_Key, str] = {}
    spent: Counter[str] = Counter()
    statuses = {}
    for pod in leaving:
        for budget in budgets_for(view, pod) if pod.is_ready and pod.metadata.deletion_timestamp is None else ():
            name = f"{budget.metadata.namespace}/{budget.metadata.name}"
            if name not in statuses:
                statuses[name] = current_status(view, budget, now)
            status = statuses[name]
            spent[name] += 1
            if status.desired_healthy >= status.expected_pods:
                waits[_key(pod)] = f"budget {name} needs every pod: until it is changed or the workload is scaled up"
            elif spent[name] > status.disruptions_allowed:
                ready = f"{status.current_healthy} ready, {status.desired_healthy} needed"
                waits[_key(pod)] = f"budget {name} ({ready}): until another of its pods is ready"
    return waits


def _unbound(pod: Pod) -> Pod:
    return change(pod, spec=change(pod.spec, node_name=None), status=PodStatus())


def _key(pod: Pod) -> _Key:
    return pod.metadata.namespace, pod.metadata.name
