"""Link each problem to the problem that causes it, and to the workloads that it affects. Pure.

The problems themselves stay separate, because each has its own remedy and alerts refer to their IDs. The dashboard uses
the links to show one card for one cause.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from orchestr8.api.application import DATABASE_UNAVAILABLE, PODS_UNAVAILABLE
from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_mount_pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.master.state.application_members import find_application
from orchestr8.master.status.problems.applications import is_health_problem, workloads_of
from orchestr8.master.status.problems.failed_writes import WRITE_FAILURE_REASONS
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.pods import NODE_NOT_READY
from orchestr8.master.storage.health import availability, replication
from orchestr8.master.storage.health.backups import claimed_volumes
from orchestr8.master.volume_rules.matching import hostname_of
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

_CLAIM = "persistentvolumeclaim"
_COPY_REASONS = (replication.WAITING, "VolumeDegraded")
_BLOCKED_CLAIM_REASONS = (
    *(availability.NODE_DOWN, availability.DATA_MISSING, availability.RESTORE_PENDING),
    *(availability.ROLLBACK_UNFINISHED, replication.WAITING, "ClaimWaits", "ClaimLost"),
)
_STUCK = "ProgressDeadlineExceeded"
_ADVICE_REASONS = ("NewerImage", "ImageNotChecked")  # they count pods that work


class ProblemLinks(msgspec.Struct, frozen=True):
    """The ID of a problem's direct cause, or "", and the affected workloads in the form of ``Problem.hurts``."""

    caused_by: str
    affects: Sequence[str]


def link_problems(
    view: View, problems: Mapping[str, Problem], master_addresses: Mapping[str, str]
) -> dict[str, ProblemLinks]:
    """Return the links by problem ID. ``master_addresses`` has each master's ``host:port``."""
    affects = {id_: _affected_workloads(view, each) for id_, each in problems.items()}
    absent_nodes = {each.subject.name: id_ for id_, each in problems.items() if each.reason == NODE_NOT_READY}
    blocked_by_claim = {
        workload: id_ for id_, each in problems.items() if each.subject.kind == _CLAIM for workload in affects[id_]
    }
    without_pods = {each.hurts: id_ for id_, each in reversed(list(problems.items())) if _stops_pods(each)}

    def find_cause(problem: Problem) -> str:
        if problem.reason == _STUCK:
            return without_pods.get(problem.hurts) or blocked_by_claim.get(problem.hurts, "")
        if is_health_problem(problem):
            parts = sorted(_needed_workloads(view, problem))
            on_nodes = (id_ for id_ in absent_nodes.values() if not set(affects[id_]).isdisjoint(parts))
            causes = (*map(blocked_by_claim.get, parts), *on_nodes, *map(without_pods.get, parts))
            return next(filter(None, causes), "")
        if problem.reason == "Unschedulable":
            return blocked_by_claim.get(problem.hurts, "")
        needed = _needed_nodes(view, problem, master_addresses)
        return next((absent_nodes[name] for name in needed if name in absent_nodes), "")

    return {id_: ProblemLinks(find_cause(each), affects[id_]) for id_, each in problems.items()}


def _stops_pods(problem: Problem) -> bool:
    return problem.reason in WRITE_FAILURE_REASONS or (problem.pods > 0 and problem.reason not in _ADVICE_REASONS)


def _needed_workloads(view: View, problem: Problem) -> set[str]:
    """Return the workloads and databases of an application whose pods are unavailable."""
    namespace = problem.subject.namespace
    app = find_application(view, namespace, problem.subject.name)
    if app is None or problem.reason not in (PODS_UNAVAILABLE, DATABASE_UNAVAILABLE):
        return set()
    return workloads_of(app) | {affected_object("Deployment", namespace, each) for each in app.status.databases}


def _needed_nodes(view: View, problem: Problem, master_addresses: Mapping[str, str]) -> Iterator[str]:
    """Yield the nodes whose absence would explain the problem."""
    subject = problem.subject
    if problem.reason == "MasterAway":
        host = master_addresses.get(subject.name, "").rpartition(":")[0].strip("[]")
        yield subject.name
        yield from (node.metadata.name for node in view.list(Node) if host in node.internal_addresses)
    elif subject.kind == _CLAIM and (claimed := claimed_volumes(view).get((subject.namespace, subject.name))):
        if problem.reason == availability.NODE_DOWN:
            hostname = storage.node_of(claimed.volume)
            yield from (node.metadata.name for node in view.list(Node) if hostname_of(node) == hostname)
        elif problem.reason in _COPY_REASONS and (replicated := as_replicated(claimed.volume)):
            yield from replicated.record.nodes


def _affected_workloads(view: View, problem: Problem) -> list[str]:
    if problem.reason == NODE_NOT_READY:
        pods = [pod for pod in view.pods_on(problem.subject.name) if not _is_replaced(pod)]
    elif problem.reason in _BLOCKED_CLAIM_REASONS:
        pods = view.derived(frozenset({"Pod"}), _pods_by_claim).get(problem.hurts, [])
    else:
        return []
    return sorted({top_owner(view, pod) for pod in pods if not pod.has_finished and not is_mount_pod(pod)})


def _is_replaced(pod: Pod) -> bool:
    """Return whether the pod was evicted. A StatefulSet cannot replace a pod until its node confirms the deletion."""
    is_stateful = any(owner.kind == "StatefulSet" for owner in pod.metadata.owner_references)
    return pod.metadata.deletion_timestamp is not None and not is_stateful


def _pods_by_claim(view: View) -> Mapping[str, list[Pod]]:
    pods: dict[str, list[Pod]] = defaultdict(list)
    for pod in view.list(Pod):
        for use in claims_of(pod):
            pods[affected_object(_CLAIM, pod.metadata.namespace, use.claim)].append(pod)
    return pods
