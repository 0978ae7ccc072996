"""Selection and eviction of the pods that a drain removes, within their disruption budgets.

The rules are those of `kubectl drain` (Kubernetes, "Safely Drain a Node"), except that the cluster's own proxies stay.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.api.well_known import IGNORE_REPLICATION, PROXY_LABEL
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.objects.volume_copies import CopyWaiter
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.resources import Resource
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, TooManyRequests

WHATIF = "/orchestr8/v1/whatif"
_RETRY_SECONDS = 5.0
_POLL_SECONDS = 0.5
_MIRROR = "kubernetes.io/config.mirror"

Pod = dict[str, Any]


@dataclass(frozen=True, slots=True)
class DrainRules:
    """The options of a drain. ``data_option`` is the flag that sets ``delete_emptydir_data``.

    ``by_node`` means that the node drains itself. It then cannot read DaemonSets, or pods that have left it.
    """

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    forget_after_seconds: int = 0
    data_option: str = "--delete-emptydir-data"
    by_node: bool = False


@dataclass(frozen=True, slots=True)
class DrainDecision:
    """Whether to remove a pod. ``warning`` and ``problem`` are the headings under which it is reported."""

    is_removed: bool = True
    warning: str = ""
    problem: str = ""


def decide(pod: Pod, rules: DrainRules, now: dt.datetime, has_daemon_set: Callable[[], bool]) -> DrainDecision:
    """Decide whether to remove a pod. ``has_daemon_set`` is called only for pods owned by a DaemonSet."""
    metadata, has_finished = pod["metadata"], document_has_finished(pod)
    if _is_overdue(pod, rules, now) or _MIRROR in (metadata.get("annotations") or {}):
        return DrainDecision(is_removed=False)
    if metadata.get("namespace") == "kube-system" and PROXY_LABEL in (metadata.get("labels") or {}):
        return DrainDecision(is_removed=False)  # it would immediately be recreated on this node
    if has_finished:
        return DrainDecision()
    owner = next((each for each in metadata.get("ownerReferences") or () if each.get("controller")), None)
    orphaned = False
    if owner is not None and owner["kind"] == "DaemonSet":
        orphaned = not has_daemon_set()
        if not orphaned:
            if rules.ignore_daemonsets:
                return DrainDecision(is_removed=False, warning="ignoring DaemonSet-managed Pods")
            return DrainDecision(is_removed=False, problem="DaemonSet-managed Pods (use --ignore-daemonsets to ignore)")
        if not rules.force:
            return DrainDecision(
                is_removed=False, problem="Pods whose DaemonSet no longer exists (use --force to override)"
            )
    has_data = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
    if has_data and not rules.delete_emptydir_data:
        return DrainDecision(is_removed=False, problem=f"Pods with local storage (use {rules.data_option} to override)")
    if owner is None:
        if not rules.force:
            return DrainDecision(is_removed=False, problem="Pods that declare no controller (use --force to override)")
        return DrainDecision(warning="deleting Pods that declare no controller")
    if orphaned:
        return DrainDecision(warning="deleting Pods whose DaemonSet no longer exists")
    return DrainDecision(warning="deleting Pods with local storage" if has_data else "")


def _is_overdue(pod: Pod, rules: DrainRules, now: dt.datetime) -> bool:
    deleted = pod["metadata"].get("deletionTimestamp")
    if not deleted or not rules.forget_after_seconds:
        return False
    return (now - dt.datetime.fromisoformat(deleted)).total_seconds() > rules.forget_after_seconds


def pods_to_remove(cluster: Cluster, node: str, labels: str | None, rules: DrainRules) -> list[Pod]:
    """Return the pods that a drain removes from a node. Raises Failure listing any pods that block the drain."""
    now = dt.datetime.now(dt.UTC)
    to_remove: list[Pod] = []
    warnings: dict[str, list[str]] = {}
    problems: dict[str, list[str]] = {}
    pods = cluster.list(cluster.find("pods"), None, fieldSelector=f"spec.nodeName={node}", labelSelector=labels)
    for pod in pods:
        verdict = decide(pod, rules, now, lambda pod=pod: rules.by_node or _has_daemon_set(cluster, pod))  # type: ignore[misc]
        if verdict.is_removed:
            to_remove.append(pod)
        if verdict.warning:
            warnings.setdefault(verdict.warning, []).append(_name(pod))
        if verdict.problem:
            problems.setdefault(verdict.problem, []).append(_name(pod))
    if problems:
        raise Failure(f"cannot drain node {node} because it has\n" + "\n".join(_lines_by_heading(problems, "  ")))
    output.print_warnings(_lines_by_heading(warnings, ""))
    return to_remove


def _lines_by_heading(headings: dict[str, list[str]], indent: str) -> Iterator[str]:
    return (f"{indent}{heading}: {', '.join(names)}" for heading, names in headings.items())


def _has_daemon_set(cluster: Cluster, pod: Pod) -> bool:
    owner = next(each for each in pod["metadata"]["ownerReferences"] if each.get("controller"))
    try:
        cluster.api.get(cluster.find("daemonsets").path(pod["metadata"]["namespace"], owner["name"]))
    except NotFound:
        return False
    return True


# -- eviction --------------------------------------------------------------------------------------------------


@dataclass(slots=True)
class _Eviction:
    pod: Pod
    is_accepted: bool = False  # the API has accepted its eviction
    retry_at: float = 0.0
    blocked_by: str = ""


@dataclass(slots=True)
class PodRemoval:
    """The eviction of a node's pods. Without ``with_budgets``, they are deleted regardless of their budgets.

    ``copies`` waits for the node's replicated volumes. If it is None, they are ignored.
    """

    cluster: Cluster
    grace_seconds: int = -1
    timeout_seconds: float = 0.0
    with_budgets: bool = True
    dry_run: bool = False
    rules: DrainRules = field(default_factory=DrainRules)
    copies: CopyWaiter | None = None

    def run(self, node: str, pods: Iterable[Pod], labels: str | None = None) -> None:
        """Remove the node's ``pods``, which ``labels`` selected, and leave no volume dependent on the node.

        Raises Failure on timeout.
        """
        deadline = time.monotonic() + self.timeout_seconds if self.timeout_seconds else float("inf")
        if self.copies is None or self.dry_run:
            self._remove_pods(pods, deadline)
            return
        if self.copies.wait(node, deadline):  # a pod of the same name may be on another node by now
            pods = pods_to_remove(self.cluster, node, labels, self.rules)
        self._remove_pods(pods, deadline)
        self.copies.wait(node, deadline)  # the other copy may have failed during the evictions

    def _remove_pods(self, pods: Iterable[Pod], deadline: float) -> None:
        """Remove the pods and wait until all are deleted. On timeout, raises Failure listing the remaining pods."""
        remaining = [_Eviction(pod) for pod in pods]
        total = len(remaining)
        resource = self.cluster.find("pods")
        with output.ProgressLine() as progress:
            while True:
                for each in remaining:
                    if not each.is_accepted and time.monotonic() >= each.retry_at:
                        self._request_removal(resource, each, progress)
                remaining = (
                    []
                    if self.dry_run
                    else [each for each in remaining if not self._is_deleted(resource, each, progress)]
                )
                if not remaining:
                    return
                descriptions = [
                    f"{_name(each.pod)} ({each.blocked_by or _termination_status(each.pod)})" for each in remaining
                ]
                if time.monotonic() >= deadline:
                    raise Failure(
                        f"timed out waiting for {', '.join(descriptions)}",
                        "run the command again to continue",
                        TIMED_OUT,
                    )
                gone = f"{total - len(remaining)} of {total} pods removed"
                progress.update(f"{gone}; {descriptions[0]}" + (" ..." if remaining[1:] else ""))
                time.sleep(_POLL_SECONDS)

    @property
    def _deleted_errors(self) -> tuple[type[Exception], ...]:
        return (NotFound, Forbidden) if self.rules.by_node else (NotFound,)

    def _request_removal(self, resource: Resource, eviction: _Eviction, progress: output.ProgressLine) -> None:
        metadata = eviction.pod["metadata"]
        namespace, name = metadata["namespace"], metadata["name"]
        options: dict[str, Any] = {"dryRun": ["All"]} if self.dry_run else {}
        if self.grace_seconds >= 0:
            options["gracePeriodSeconds"] = self.grace_seconds
        if self.with_budgets and not eviction.blocked_by:
            progress.print_line(f"evicting pod {namespace}/{name}" + (" (server dry run)" if self.dry_run else ""))
        try:
            if self.with_budgets:
                target: dict[str, Any] = {"name": name, "namespace": namespace}
                if self.copies is None:
                    target["annotations"] = {IGNORE_REPLICATION: "true"}
                body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": target, "deleteOptions": options}
                self.cluster.api.request("POST", resource.path(namespace, name, "eviction"), body)
            else:
                self.cluster.api.request("DELETE", resource.path(namespace, name), options)
        except self._deleted_errors:
            pass
        except TooManyRequests as error:
            eviction.retry_at = time.monotonic() + _RETRY_SECONDS
            reason = "; ".join(cause.message for cause in error.causes) or error.message
            if reason != eviction.blocked_by:
                progress.print_line(f"cannot evict pod {namespace}/{name} yet: {reason}", err=True)
            eviction.blocked_by = reason
            return
        eviction.is_accepted, eviction.blocked_by = True, ""

    def _is_deleted(self, resource: Resource, eviction: _Eviction, progress: output.ProgressLine) -> bool:
        """Return whether the pod was deleted, replaced by one of the same name, or skipped as overdue."""
        metadata = eviction.pod["metadata"]
        try:
            current = self.cluster.api.get(resource.path(metadata["namespace"], metadata["name"]))
        except self._deleted_errors:
            current = None
        if current is not None and current["metadata"].get("uid") == metadata.get("uid"):
            eviction.pod = current
            if not _is_overdue(current, self.rules, dt.datetime.now(dt.UTC)):
                return False
            seconds = self.rules.forget_after_seconds
            progress.print_line(
                f"pod {_name(current)} should have terminated more than {seconds} seconds ago, skipping", err=True
            )
            return True
        progress.print_line(f"pod/{metadata['name']} {'evicted' if self.with_budgets else 'deleted'}")
        return True


def _termination_status(pod: Pod) -> str:
    """Describe what a terminating pod is waiting for."""
    metadata = pod["metadata"]
    if finalizers := metadata.get("finalizers"):
        return f"terminating, waiting for finalizers: {', '.join(finalizers)}"
    deadline = metadata.get("deletionTimestamp")
    return (
        f"terminating, will be killed at {dt.datetime.fromisoformat(deadline).astimezone():%X}"
        if deadline
        else "terminating"
    )


def _name(pod: Pod) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def drain_for_removal(
    cluster: Cluster, node: str, timeout_seconds: float, *, force: bool, by_node: bool = False
) -> None:
    """Cordon and drain a node that is leaving. Raises Failure before any change if pods or data would be lost."""
    rules = DrainRules(
        force, ignore_daemonsets=True, delete_emptydir_data=force, data_option="--force", by_node=by_node
    )
    pods = pods_to_remove(cluster, node, None, rules)
    cluster.api.request("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}}, content_type=MERGE)
    copies = None if force or by_node else CopyWaiter(cluster, "--force")  # a node may not list volumes
    removal = PodRemoval(cluster, timeout_seconds=timeout_seconds, rules=rules, copies=copies)
    print_forecast(removal, [node], pods)
    removal.run(node, pods)


def print_dry_run(pods: Iterable[Pod]) -> None:
    for pod in pods:
        echo(f"evicting pod {_name(pod)} (dry run)")


def print_forecast(removal: PodRemoval, nodes: Sequence[str], pods: Sequence[Pod], earlier: Sequence[Pod] = ()) -> None:
    """Print to stderr where each pod would move after the ``earlier`` pods, and what would delay it."""
    if not pods:
        return
    keys = [(pod["metadata"]["namespace"], pod["metadata"]["name"]) for pod in (*earlier, *pods)]
    question: dict[str, Any] = {"action": "drain", "nodes": nodes, "pods": keys}
    if removal.copies is None:
        question["ignoreReplication"] = True
    try:
        outcome = removal.cluster.api.request("POST", WHATIF, question).json()
    except Orchestr8Error:  # the master is older or busy; the forecast is optional
        return
    names = set(map(_name, pods))
    for pod in outcome["pods"]:
        if (name := f"{pod['namespace']}/{pod['name']}") in names:
            nowhere = "stays" if pod["fate"] == "stays" else "nowhere"
            where = ": ".join(filter(None, (pod["node"] or nowhere, pod["reason"])))
            waits = f"; waits for {pod['waitsFor']}" if pod["waitsFor"] else ""
            echo(f"  {name} -> {where}{waits}", err=True)
