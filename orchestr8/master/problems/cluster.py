"""List the problems of a cluster, and explain one pod. Pure.

Pods with the same cause and owner are one problem of the owner's. Ingresses that are not served are problems, too.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Mapping, Sequence

import msgspec

from orchestr8.api.events import Event
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.master.problems.pods import NODE_NOT_READY, problem_of
from orchestr8.master.problems.proxies import ingress_problems
from orchestr8.problems import Problem, hurts_of
from orchestr8.store.view import View

_PATIENCE_SECONDS = 10  # what passes sooner belongs to every start
_PROBE_SECONDS = 30
_STEPS = 4  # from a pod to its ReplicaSet to its Deployment, and what a custom kind may add


def pod_problem(view: View, pod: Pod, now: dt.datetime) -> Problem | None:
    """Return why this pod does not run, or None."""
    return problem_of(pod, _events(view).get(pod.metadata.uid or "", ()), now)


def cluster_problems(view: View, now: dt.datetime) -> list[Problem]:
    """Return the problems that affect most pods first, then those of Ingresses.

    Pods of a silent node are left out: the status warns of the node itself.
    """
    groups: dict[str, list[Problem]] = defaultdict(list)
    for pod in view.derived(frozenset({"Pod"}), _unwell):
        problem = pod_problem(view, pod, now)
        if problem is not None and problem.reason != NODE_NOT_READY and _is_told(problem, now):
            of_owner = msgspec.structs.replace(problem, hurts=top_owner(view, pod))
            groups[of_owner.id].append(of_owner)
    merged = map(_merged, groups.values())
    return sorted([*merged, *ingress_problems(view)], key=lambda problem: (-problem.pods, problem.hurts))


def _merged(group: Sequence[Problem]) -> Problem:
    first = min(group, key=lambda problem: problem.since or dt.datetime.max.replace(tzinfo=dt.UTC))
    return msgspec.structs.replace(first, pods=len(group))


def _unwell(view: View) -> list[Pod]:
    return [pod for pod in view.list(Pod) if not (pod.has_finished or _is_well(pod))]


def _is_well(pod: Pod) -> bool:
    return pod.is_ready and not any(each.restart_count for each in pod.status.container_statuses)


def _is_told(problem: Problem, now: dt.datetime) -> bool:
    patience = _PROBE_SECONDS if problem.reason == "Unhealthy" else _PATIENCE_SECONDS
    return problem.since is None or (now - problem.since).total_seconds() >= patience


def top_owner(view: View, pod: Pod) -> str:
    """Return the top owner, such as ``deployment default/web``, or the pod itself if it has none."""
    namespace, owner = pod.metadata.namespace or "", ""
    obj: Object = pod
    for _ in range(_STEPS):
        above = controller_of(obj)
        if above is None:
            break
        owner = hurts_of(above.kind, namespace, above.name)
        stored = view.stored(above.kind, namespace, above.name)
        if stored is None:
            break
        obj = stored.obj
    return owner or f"pod {namespace}/{pod.metadata.name}"


def _events(view: View) -> Mapping[str, Sequence[Event]]:
    """Return the events about pods, by the pod's uid."""
    return view.derived(frozenset({"Event"}), _by_uid)


def _by_uid(view: View) -> Mapping[str, Sequence[Event]]:
    events: dict[str, list[Event]] = defaultdict(list)
    for event in view.list(Event):
        if event.involved_object.kind == "Pod" and event.involved_object.uid:
            events[event.involved_object.uid].append(event)
    return events


def explain_pod(pod: Pod, problem: Problem | None, placing: str, now: dt.datetime) -> str:
    """Return the answer.

    ``placing``: what the scheduler says of the pod, which matters while it has no node, or runs well on one.
    """
    node, name = pod.spec.node_name, f"Pod {pod.metadata.name}"
    if problem is not None and (node or pod.status.phase == "Failed"):
        location = f" on node {node}" if node else ""
        return f"{name} does not run{location}{problem.age(now)}: {problem.cause}\nnext:  {problem.remedy}"
    if not node or pod.status.phase not in ("Pending", "Running"):
        return placing
    if pod.metadata.deletion_timestamp is not None:
        return f"{name} is being ended on node {node}."
    if pod.status.phase == "Running":
        return f"{name} runs on node {node}. Where it would go if it were placed now:\n{placing}"
    states = [each.state for each in (*pod.status.init_container_statuses, *pod.status.container_statuses)]
    waiting = [each.waiting.message for each in states if each is not None and each.waiting is not None]
    doing = next(filter(None, waiting), "")
    return f"{name} is being started on node {node}" + (f": {doing}" if doing else ".")
