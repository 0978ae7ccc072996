"""Explain why a pod was placed on its node, or why it is unschedulable. Pure.

``explain`` runs every filter against every node on demand, on any master. ``describe_failure`` is the short form that a
round keeps for unschedulable pods: the message of the PodScheduled condition and the FailedScheduling event, and the
cluster events that justify a retry. ``format_table`` renders the output of ``orchestr8 why``.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial

import msgspec

from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.unprotected_data import UnprotectedData
from orchestr8.errors import NotFound
from orchestr8.master.policy.disruption import EvictionAllowance, eviction_allowance
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.filters import AFFINITY_SUMMARY, DYNAMIC_FILTERS, STATIC_FILTERS
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily, PodInfo
from orchestr8.master.scheduler.preemption import Preemption
from orchestr8.master.scheduler.scores import DYNAMIC_SCORES, MAX_RATING, STATIC_SCORES
from orchestr8.master.volume_rules.unprotected import host_data
from orchestr8.store.view import View

_HINTS = 5
_NO_NODES = "no nodes available to schedule pods: no worker has joined yet (orchestr8 token create)"


class FitFailure(msgspec.Struct, frozen=True):
    """The reason why a pod fits on no node.

    ``message`` follows kube-scheduler's wording. ``retry_events`` holds the events that can change a failed filter's
    result.
    """

    message: str
    retry_events: ClusterEvent


class NodeResult(msgspec.Struct, frozen=True, rename="camel"):
    """The results of all filters for one node.

    ``scores`` holds weighted points, where 100 is the maximum of a score with weight 1. It is empty if the pod does not
    fit.
    """

    node: str
    fits: bool
    cells: tuple[FilterResult, ...]
    scores: dict[str, float] = {}

    @property
    def total(self) -> float:
        return sum(self.scores.values())


class Explanation(msgspec.Struct, frozen=True, rename="camel"):
    """The scheduling explanation for one pod.

    ``state`` is Pending, Gated, Bound or Finished. ``nodes`` lists the feasible nodes by descending score, then the
    rest by name. ``preemption`` says whether preemption can help, and is empty if there are no lower-priority pods.
    """

    namespace: str
    name: str
    state: str
    headline: str
    created: dt.datetime | None = None
    nodes: tuple[NodeResult, ...] = ()
    hints: tuple[str, ...] = ()
    preemption: str = ""


def describe_failure(
    family: PodFamily,
    nodes: Sequence[NodeInfo],
    usage: Sequence[NodeAllocation],
    evaluator: AffinityEvaluator | None = None,
) -> FitFailure:
    """Return why ``family`` fits on none of ``nodes``.

    ``usage`` is in the order of ``nodes``. ``evaluator`` evaluates the inter-pod constraints.
    """
    counts: Counter[str] = Counter()
    events = ClusterEvent.NODE_ADDED
    for node, used in zip(nodes, usage, strict=True):
        for helped_by, cells in _inspect(family, node, used, evaluator):
            for cell in cells:
                if not cell.ok:
                    counts[cell.summary] += 1
                    events |= helped_by
    return FitFailure(_message(len(nodes), counts), events)


def explain(view: View, namespace: str, name: str, now: dt.datetime) -> Explanation:
    """Explain the scheduling of one pod. A bound pod is scored as if it were scheduled now. Raises NotFound."""
    pod = view.get(Pod, namespace, name)
    if pod is None:
        raise NotFound(f'pod "{name}" not found in namespace "{namespace}"')
    cluster = SchedulerCache.from_view(view)
    info = cluster.pods[(namespace, name)]
    created = pod.metadata.creation_timestamp
    cluster.remove_pod(namespace, name)
    node_results = _node_results(info, cluster)
    node_results.sort(key=lambda each: (not each.fits, -each.total, each.node))
    fitting = sum(1 for each in node_results if each.fits)
    hints: tuple[str, ...] = ()
    preemption = ""
    if info.node_name and info.occupies_node:
        state, headline = "Bound", f"on node {info.node_name}; {fitting} of {len(node_results)} nodes would fit now."
    elif not info.is_pending:
        state, headline = "Finished", "the pod has finished or is being deleted, so there is nothing to schedule."
    elif info.gates:
        state, headline = "Gated", f"blocked by its scheduling gates: {', '.join(info.gates)}."
    else:
        state, headline = "Pending", f"{fitting} of {len(node_results)} nodes fit." if node_results else f"{_NO_NODES}."
        if fitting and (failure := _failure_despite_fit(pod)):
            headline = f"{headline.removesuffix('.')}, but the pod could not be bound: {failure}"
        if not fitting:
            hints, preemption = (
                _hints(node_results, host_data(view, pod)),
                _describe_preemption(info, cluster, partial(eviction_allowance, view, now)),
            )
    return Explanation(namespace, name, state, headline, created, tuple(node_results), hints, preemption)


def _failure_despite_fit(pod: Pod) -> str:
    """Return why the last attempt failed, such as a denied binding, unless it was for lack of a node."""
    scheduled = find_condition(pod, "PodScheduled")
    message = (scheduled.message or "") if scheduled is not None and scheduled.reason == "Unschedulable" else ""
    return "" if message.startswith(("0/", _NO_NODES)) else message


def without_others(explanation: Explanation, own_node: str | None) -> Explanation:
    """Redact the explanation for a user who can read only the pod, so that it reveals no more than the pod's events.

    Other nodes' names, and all labels and amounts, are removed. So are hints and victims, which would reveal them.
    """
    nodes = tuple(
        NodeResult(
            each.node if each.node == own_node else f"(node {number})",
            each.fits,
            tuple(FilterResult(cell.column, cell.ok, cell.summary.removeprefix("node(s) ")) for cell in each.cells),
            each.scores,
        )
        for number, each in enumerate(explanation.nodes, 1)
    )
    return msgspec.structs.replace(explanation, nodes=nodes, hints=(), preemption="")


def remedies(view: View, pod: Pod, cluster: SchedulerCache, without: Collection[str]) -> tuple[str, ...]:
    """Return the changes that would let a pending pod fit on a node that is not in ``without``."""
    info = cluster.pods[pod.metadata.namespace, pod.metadata.name]
    return _hints(_node_results(info, cluster), host_data(view, pod), without)


def _describe_preemption(pod: PodInfo, cluster: SchedulerCache, protected: Callable[[], EvictionAllowance]) -> str:
    """Describe whether the scheduler can preempt lower-priority pods for this pod."""
    nodes = cluster.nodes()
    if pod.nominated_node:
        return f"lower-priority pods are terminating on {pod.nominated_node}"
    search = Preemption(
        cluster, nodes, [cluster.allocation(node.name) for node in nodes], protected, cluster.affinity_evaluator
    )
    if not search.has_lower_priority_pods(pod):
        return ""
    if not pod.may_preempt:
        return "none: its preemptionPolicy is Never"
    nomination = search.nominate(pod, cluster.affinity.effective_constraints(pod))
    if nomination is None:
        return "preempting lower-priority pods would not help on any node"
    names = ", ".join(f"{each.namespace}/{each.name}" for each in nomination.victims)
    return (
        f"{names} will be preempted on {nomination.node_name}"
        if names
        else f"waiting for pods to terminate on {nomination.node_name}"
    )


def format_table(explanation: Explanation, now: dt.datetime) -> str:
    """Render the output of ``orchestr8 why``: a headline, one row per node, and suggested fixes."""
    age = _format_age(now - explanation.created) if explanation.created is not None else ""
    lines = [f"{explanation.state}{f' {age}' if age else ''}: {explanation.headline}"]
    columns = list(dict.fromkeys(cell.column for node in explanation.nodes for cell in node.cells))
    rows = [["NODE", *columns, "score"]]
    for node in explanation.nodes:
        cells = {cell.column: cell for cell in node.cells}
        score = f"{node.total:.0f}" if node.fits else "-"
        rows.append([node.node, *(_format_cell(cells.get(column)) for column in columns), score])
    if explanation.nodes:
        widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
        lines += [
            "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip() for row in rows
        ]
    if explanation.hints:
        lines.append("Would fit if:  " + " | ".join(explanation.hints))
    if explanation.preemption:
        lines.append(f"Preemption:  {explanation.preemption}")
    return "\n".join(lines)


def _node_results(pod: PodInfo, cluster: SchedulerCache) -> list[NodeResult]:
    family, evaluator = pod.family, cluster.affinity_evaluator(pod)
    cells = {
        node.name: tuple(
            cell for _, cells in _inspect(family, node, cluster.allocation(node.name), evaluator) for cell in cells
        )
        for node in cluster.nodes()
    }
    fitting = [node for node in cluster.nodes() if all(cell.ok for cell in cells[node.name])]
    points = {node.name: _points(family, node, cluster.allocation(node.name)) for node in fitting}
    if evaluator is not None:
        for node, rating in zip(fitting, evaluator.rate(fitting), strict=True):
            points[node.name]["neighbours"] = rating * 100 / MAX_RATING
    return [NodeResult(name, name in points, results, points.get(name, {})) for name, results in cells.items()]


def _inspect(
    family: PodFamily, node: NodeInfo, usage: NodeAllocation, evaluator: AffinityEvaluator | None
) -> list[tuple[ClusterEvent, tuple[FilterResult, ...]]]:
    requirements = family.requirements
    static = [
        (each.retry_events, each.inspect(requirements, node)) for each in STATIC_FILTERS if each.relevant(requirements)
    ]
    dynamic = [(f.retry_events, f.inspect(family, node, usage)) for f in DYNAMIC_FILTERS if f.relevant(family)]
    return static + dynamic + ([(evaluator.retry_events, evaluator.inspect(node))] if evaluator is not None else [])


def _points(family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> dict[str, float]:
    requirements = family.requirements
    rated = [(each, each.rate(requirements, node)) for each in STATIC_SCORES if each.relevant(requirements)]
    points = {each.name: each.weight * rating * 100 / MAX_RATING for each, rating in rated}
    for score in DYNAMIC_SCORES:
        if score.relevant(family):
            points[score.name] = score.weight * score.rate(family, node, usage) * 100 / MAX_RATING
    return points


def _message(nodes: int, counts: Counter[str]) -> str:
    if not nodes:
        return _NO_NODES
    reasons = ", ".join(sorted(f"{count} {summary}" for summary, count in counts.items()))
    return f"0/{nodes} nodes are available: {reasons}."


def _hints(
    node_results: Sequence[NodeResult], on_host: Sequence[UnprotectedData], without: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the fixes for the nodes that are closest to fitting, with at most two failed filters each.

    A node is known to have the data ``on_host`` only if the pod is confined to it. Elsewhere the pod would start empty.
    """
    if any(not each.claim or not each.nodes for each in on_host):
        node_results = [each for each in node_results if all(cell.summary != AFFINITY_SUMMARY for cell in each.cells)]
        if len(node_results) != 1 or node_results[0].node in without:
            places = ", ".join(each.place for each in on_host)
            return (f"the node that has {places} could run the pod (elsewhere it would start without that data)",)
    unfit = (each for each in node_results if each.node not in without and not each.fits)
    missing = [[cell.remedy for cell in result.cells if not cell.ok] for result in unfit]
    closest = sorted((remedies for remedies in missing if len(remedies) <= 2 and all(remedies)), key=len)
    return tuple(dict.fromkeys(" and ".join(remedies) for remedies in closest))[:_HINTS]


def _format_cell(cell: FilterResult | None) -> str:
    if cell is None:
        return ""
    return f"{'✓' if cell.ok else '✗'} {cell.detail}".rstrip()


def _format_age(age: dt.timedelta) -> str:
    seconds = max(0, int(age.total_seconds()))
    if seconds < 120:
        return f"{seconds} s"
    minutes = seconds // 60
    return f"{minutes} m" if minutes < 120 else f"{minutes // 60} h" if minutes < 2880 else f"{minutes // 1440} d"
