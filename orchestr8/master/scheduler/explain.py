"""Explain why a pod is where it is, or nowhere. Pure.

``explain`` computes every filter's answer for every node when somebody asks, on any master. ``describe_failure`` is the
short form that each round keeps for pods it could not place: the one-line message of the PodScheduled condition and the
FailedScheduling event, and the changes that make another try worth while. ``format_table`` formats what ``orchestr8
why`` prints.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import NotFound
from orchestr8.master.controllers.disruption import EvictionAllowance, eviction_allowance
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator
from orchestr8.master.scheduler.cluster import SchedulerCache
from orchestr8.master.scheduler.filters import DYNAMIC_FILTERS, STATIC_FILTERS
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily, PodInfo
from orchestr8.master.scheduler.preemption import Preemption
from orchestr8.master.scheduler.scores import DYNAMIC_SCORES, MAX_RATING, STATIC_SCORES
from orchestr8.store.view import View

_HINTS = 5
_NO_NODES = "no nodes available to schedule pods: no worker has joined yet (orchestr8 join)"


class FitFailure(msgspec.Struct, frozen=True):
    """Says why a pod fits nowhere.

    ``message``: worded like kube-scheduler's. ``retry_events``: the changes that one of the failed filters can see.
    """

    message: str
    retry_events: ClusterEvent


class NodeResult(msgspec.Struct, frozen=True, rename="camel"):
    """Holds every filter's answer about one node.

    ``scores``: weighted points, where 100 is the best of a score with weight 1; empty where the pod does not fit.
    """

    node: str
    fits: bool
    cells: tuple[FilterResult, ...]
    scores: dict[str, float] = {}

    @property
    def total(self) -> float:
        return sum(self.scores.values())


class Explanation(msgspec.Struct, frozen=True, rename="camel"):
    """Explains the placing of one pod.

    ``state``: Pending, Gated, Bound or Finished. ``nodes``: those that fit first, best first; then by name.
    ``preemption``: whether pods of lower priority make room for it, or why not; empty where there are none.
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

    ``allocation``: in the order of ``nodes``. ``affinity_evaluator``: evaluates what other pods mean for it.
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
    """Explain the placing of one pod; a bound pod is rated as if it were to be placed now. Raises NotFound."""
    pod = view.get(Pod, namespace, name)
    if pod is None:
        raise NotFound(f'pod "{name}" not found in namespace "{namespace}"')
    cluster = SchedulerCache.from_view(view)
    facts = cluster.pods[(namespace, name)]
    created = pod.metadata.creation_timestamp
    cluster.remove_pod(namespace, name)
    answers = _answers(facts, cluster)
    answers.sort(key=lambda each: (not each.fits, -each.total, each.node))
    fitting = sum(1 for each in answers if each.fits)
    hints: tuple[str, ...] = ()
    preemption = ""
    if facts.node_name and facts.occupies_node:
        state, headline = "Bound", f"on node {facts.node_name}; {fitting} of {len(answers)} nodes would fit now."
    elif not facts.is_pending:
        state, headline = "Finished", "finished or being deleted; nothing is to be placed."
    elif facts.gates:
        state, headline = "Gated", f"held back by its scheduling gates: {', '.join(facts.gates)}."
    else:
        state, headline = "Pending", f"{fitting} of {len(answers)} nodes fit." if answers else f"{_NO_NODES}."
        if not fitting:
            hints, preemption = _hints(answers), _preemption(facts, cluster, partial(eviction_allowance, view, now))
    return Explanation(namespace, name, state, headline, created, tuple(answers), hints, preemption)


def without_others(explanation: Explanation, own_node: str | None) -> Explanation:
    """Return the explanation for somebody who may read the pod alone: it tells no more than the pod's events do.

    Other nodes lose their names, and all lose their labels and amounts. Hints and victims would name them again.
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


def remedies(pod: PodInfo, cluster: SchedulerCache, without: Collection[str]) -> tuple[str, ...]:
    """Return what would make a waiting pod fit on a node other than these."""
    return _hints([each for each in _answers(pod, cluster) if each.node not in without and not each.fits])


def _preemption(pod: PodInfo, cluster: SchedulerCache, protected: Callable[[], EvictionAllowance]) -> str:
    """Describe whether the scheduler can preempt pods of lower priority for this one."""
    nodes = cluster.nodes()
    if pod.nominated_node:
        return f"{pod.nominated_node} makes room: pods of lower priority are ending there"
    search = Preemption(
        cluster, nodes, [cluster.allocation(node.name) for node in nodes], protected, cluster.affinity_evaluator
    )
    if not search.has_lower_priority_pods(pod):
        return ""
    if not pod.may_preempt:
        return "none: its preemptionPolicy is Never"
    nomination = search.nominate(pod, cluster.affinity.effective_constraints(pod))
    if nomination is None:
        return "no node would have room without its pods of lower priority either"
    names = ", ".join(f"{each.namespace}/{each.name}" for each in nomination.victims)
    return (
        f"{nomination.node_name} makes room by ending {names}" if names else f"{nomination.node_name} is getting room"
    )


def format_table(explanation: Explanation, now: dt.datetime) -> str:
    """Format the text of ``orchestr8 why``: a headline, one line a node, and what would help."""
    age = _age(now - explanation.created) if explanation.created is not None else ""
    lines = [f"{explanation.state}{f' {age}' if age else ''}: {explanation.headline}"]
    columns = list(dict.fromkeys(cell.column for node in explanation.nodes for cell in node.cells))
    rows = [["NODE", *columns, "score"]]
    for node in explanation.nodes:
        cells = {cell.column: cell for cell in node.cells}
        score = f"{node.total:.0f}" if node.fits else "-"
        rows.append([node.node, *(_mark(cells.get(column)) for column in columns), score])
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


def _answers(pod: PodInfo, cluster: SchedulerCache) -> list[NodeResult]:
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


def _hints(answers: Sequence[NodeResult]) -> tuple[str, ...]:
    """Return what would open the nodes that lack least: at most two things each."""
    missing = [[cell.remedy for cell in answer.cells if not cell.ok] for answer in answers]
    closest = sorted((remedies for remedies in missing if len(remedies) <= 2 and all(remedies)), key=len)
    return tuple(dict.fromkeys(" and ".join(remedies) for remedies in closest))[:_HINTS]


def _mark(cell: FilterResult | None) -> str:
    if cell is None:
        return ""
    return f"{'✓' if cell.ok else '✗'} {cell.detail}".rstrip()


def _age(age: dt.timedelta) -> str:
    seconds = max(0, int(age.total_seconds()))
    if seconds < 120:
        return f"{seconds} s"
    minutes = seconds // 60
    return f"{minutes} m" if minutes < 120 else f"{minutes // 60} h" if minutes < 2880 else f"{minutes // 1440} d"
