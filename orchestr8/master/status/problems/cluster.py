"""List the problems of a cluster's pods, and explain the state of a single pod. Pure.

Pods with the same owner and reason are reported as one problem of the owner. Ingresses that are not served are listed
too.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Sequence

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.master.state.application_members import used_databases
from orchestr8.master.state.event_summaries import events_about
from orchestr8.master.state.lost_databases import find_known_database, recreation_command
from orchestr8.master.status.problems.loaded_images import explain_failed_pull
from orchestr8.master.status.problems.outages import mark_outages
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.pods import NODE_NOT_READY, problem_of
from orchestr8.master.status.problems.proxies import ingress_problems
from orchestr8.master.storage.health.availability import (
    DATA_MISSING,
    NODE_DOWN,
    RESTORE_PENDING,
    ROLLBACK_UNFINISHED,
    pod_data_problem,
    pod_host_path_problem,
)
from orchestr8.master.storage.health.replication import WAITING
from orchestr8.problems import Problem
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

_REPORTED_ELSEWHERE = (NODE_NOT_READY, NODE_DOWN, DATA_MISSING, RESTORE_PENDING, ROLLBACK_UNFINISHED, WAITING)
_GRACE_SECONDS = 10  # shorter problems are part of a normal startup
_PROBE_GRACE_SECONDS = 30


def pod_problem(view: View, pod: Pod, now: dt.datetime) -> Problem | None:
    """Return why the pod is not running, or None. The severity is the same as in the cluster's list of problems."""
    problem = _find_problem(view, pod, now)
    if problem is None or pod.has_finished:
        return problem
    (rated,) = _group_by_workload(view, [(pod, problem)], now)
    return msgspec.structs.replace(rated, hurts=problem.hurts)


def _find_problem(view: View, pod: Pod, now: dt.datetime) -> Problem | None:
    if pinned := pod_host_path_problem(view, pod, now):  # the restore of its claims waits for this too
        return pinned
    workload = top_owner(view, pod)
    own = problem_of(pod, events_about(view, pod), now, workload)
    own = own and _with_database_remedy(view, pod, explain_failed_pull(view, pod, workload, own))
    data = pod_data_problem(view, pod, now)
    if data is None:
        return own
    pending_since = pod.metadata.creation_timestamp if pod.status.phase in (None, "Pending") else None
    return msgspec.structs.replace(data, since=data.since or (own.since if own else pending_since))


def _with_database_remedy(view: View, pod: Pod, problem: Problem) -> Problem:
    """A new Secret would not bring back the database whose Secret is missing."""
    namespace = pod.metadata.namespace
    for name in used_databases(view, namespace, [pod.spec]):
        if f'secret "{name}" not found' in problem.cause and find_known_database(view, namespace, name):
            return msgspec.structs.replace(problem, remedy=recreation_command(view, namespace, name))
    return problem


def cluster_problems(view: View, now: dt.datetime) -> list[Problem]:
    """Return pod problems, those that affect the most pods first, followed by Ingress problems.

    Pods on an unresponsive node or without their data are omitted, because the node or claim has a problem of its own.
    """
    found = ((pod, _find_problem(view, pod, now)) for pod in view.derived(frozenset({"Pod"}), _unhealthy_pods))
    listed = (
        (pod, problem)
        for pod, problem in found
        if problem is not None and problem.reason not in _REPORTED_ELSEWHERE and is_past_grace_period(problem, now)
    )
    merged = _group_by_workload(view, listed, now)
    return sorted([*merged, *ingress_problems(view)], key=lambda problem: (-problem.pods, problem.hurts))


def workload_problems(view: View, pods: Iterable[Pod], now: dt.datetime) -> list[Problem]:
    """Return every problem of these pods, however recent, grouped as in the cluster's list."""
    found = ((pod, _find_problem(view, pod, now)) for pod in pods if not _is_healthy(pod))
    return _group_by_workload(view, ((pod, problem) for pod, problem in found if problem is not None), now)


def _group_by_workload(view: View, found: Iterable[tuple[Pod, Problem]], now: dt.datetime) -> list[Problem]:
    groups: dict[str, list[Problem]] = defaultdict(list)
    for pod, problem in found:
        owner_problem = msgspec.structs.replace(problem, hurts=top_owner(view, pod))
        groups[owner_problem.id].append(owner_problem)
    merged = [_merge_group(group) for group in groups.values()]
    # A problem of the node or a claim keeps the severity that it is listed with.
    inherited = [each for each in merged if each.reason in _REPORTED_ELSEWHERE]
    return inherited + mark_outages(view, (each for each in merged if each.reason not in _REPORTED_ELSEWHERE), now)


def _merge_group(group: Sequence[Problem]) -> Problem:
    first = min(group, key=lambda problem: problem.since or dt.datetime.max.replace(tzinfo=dt.UTC))
    return msgspec.structs.replace(first, pods=len(group))


def _unhealthy_pods(view: View) -> list[Pod]:
    pods = (pod for pod in view.list(Pod) if not pod.has_finished or pod.metadata.deletion_timestamp is not None)
    return [pod for pod in pods if not _is_healthy(pod)]


def _is_healthy(pod: Pod) -> bool:
    return pod.is_ready and not any(each.restart_count for each in pod.status.container_statuses)


def is_past_grace_period(problem: Problem, now: dt.datetime) -> bool:
    grace_seconds = _PROBE_GRACE_SECONDS if problem.reason == "Unhealthy" else _GRACE_SECONDS
    return (now - past_time(problem.since, now)).total_seconds() >= grace_seconds


def explain_pod(pod: Pod, problem: Problem | None, placing: str, now: dt.datetime) -> str:
    """Return the text that `orchestr8 why` prints for a pod.

    ``placing`` is the scheduler's explanation. It is shown if the pod is unscheduled or is running normally.
    """
    node, name = pod.spec.node_name, f"Pod {pod.metadata.name}"
    if problem is not None and problem.reason != "Unschedulable":
        location = f" on node {node}" if node else ""
        return f"{name} is not running{location}{problem.age(now)}: {problem.cause}\nnext:  {problem.remedy}"
    if not node or pod.status.phase not in ("Pending", "Running"):
        return placing
    if pod.metadata.deletion_timestamp is not None:
        return f"{name} is terminating on node {node}."
    if pod.status.phase == "Running":
        return f"{name} is running on node {node}. If it were scheduled now:\n{placing}"
    states = [each.state for each in (*pod.status.init_container_statuses, *pod.status.container_statuses)]
    waiting = [each.waiting.message for each in states if each is not None and each.waiting is not None]
    progress = next(filter(None, waiting), "")
    return f"{name} is starting on node {node}" + (f": {progress}" if progress else ".")
