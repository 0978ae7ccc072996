"""Forecast a drain, and evict pods from the command line where the leader cannot do that (master/drain/).

This serves only dry runs, and clusters whose masters run an earlier release.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from orchestr8.api.cluster.drain import (
    DrainRules,
    PodSelection,
    describe_termination,
    eviction_document,
    is_overdue,
    pod_label,
    select_pods,
)
from orchestr8.cli.hosts.nodes.volume_copies import CopyWaiter
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import Resource
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, TooManyRequests

WHATIF = "/orchestr8/v1/whatif"
_RETRY_SECONDS = 5.0
_POLL_SECONDS = 0.5

Pod = dict[str, Any]


def pods_to_remove(cluster: Cluster, node: str, labels: str | None, rules: DrainRules) -> list[Pod]:
    """Return the pods that a drain removes from a node. Raises Failure listing any pods that block the drain."""
    selection = select_node_pods(cluster, node, labels, rules)
    if selection.refusal:
        raise Failure(selection.refusal)
    printing.print_warnings(selection.warnings)
    return selection.pods


def select_node_pods(cluster: Cluster, node: str, labels: str | None, rules: DrainRules) -> PodSelection:
    def has_daemon_set(namespace: str, name: str) -> bool:
        try:
            return rules.by_node or bool(cluster.api.get(cluster.find("daemonsets").path(namespace, name)))
        except NotFound:
            return False

    pods = cluster.list(cluster.find("pods"), None, fieldSelector=f"spec.nodeName={node}", labelSelector=labels)
    return select_pods(node, pods, rules, cluster.clock.now(), has_daemon_set)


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
        deadline = (
            self.cluster.clock.monotonic_seconds() + self.timeout_seconds if self.timeout_seconds else float("inf")
        )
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
        with printing.ProgressLine() as progress:
            while True:
                for each in remaining:
                    if not each.is_accepted and self.cluster.clock.monotonic_seconds() >= each.retry_at:
                        self._request_removal(resource, each, progress)
                remaining = (
                    []
                    if self.dry_run
                    else [each for each in remaining if not self._is_deleted(resource, each, progress)]
                )
                if not remaining:
                    return
                descriptions = [
                    f"{pod_label(each.pod)} ({each.blocked_by or describe_termination(each.pod)})" for each in remaining
                ]
                if self.cluster.clock.monotonic_seconds() >= deadline:
                    raise Failure(
                        f"timed out waiting for {', '.join(descriptions)}",
                        "run the command again to continue",
                        TIMED_OUT,
                    )
                gone = f"{total - len(remaining)} of {total} pods removed"
                progress.update(f"{gone}; {descriptions[0]}" + (" ..." if remaining[1:] else ""))
                self.cluster.clock.sleep(_POLL_SECONDS)

    @property
    def _deleted_errors(self) -> tuple[type[Exception], ...]:
        return (NotFound, Forbidden) if self.rules.by_node else (NotFound,)

    def _request_removal(self, resource: Resource, eviction: _Eviction, progress: printing.ProgressLine) -> None:
        metadata = eviction.pod["metadata"]
        namespace, name = metadata["namespace"], metadata["name"]
        options: dict[str, Any] = {"dryRun": ["All"]} if self.dry_run else {}
        if self.grace_seconds >= 0:
            options["gracePeriodSeconds"] = self.grace_seconds
        if self.with_budgets and not eviction.blocked_by:
            progress.print_line(f"evicting pod {namespace}/{name}" + (" (server dry run)" if self.dry_run else ""))
        try:
            if self.with_budgets:
                body = eviction_document(eviction.pod, options, ignore_replication=self.copies is None)
                self.cluster.api.request("POST", resource.path(namespace, name, "eviction"), body)
            else:
                self.cluster.api.request("DELETE", resource.path(namespace, name), options)
        except self._deleted_errors:
            pass
        except TooManyRequests as error:
            eviction.retry_at = self.cluster.clock.monotonic_seconds() + _RETRY_SECONDS
            reason = "; ".join(cause.message for cause in error.causes) or error.message
            if reason != eviction.blocked_by:
                progress.print_line(f"cannot evict pod {namespace}/{name} yet: {reason}", err=True)
            eviction.blocked_by = reason
            return
        eviction.is_accepted, eviction.blocked_by = True, ""

    def _is_deleted(self, resource: Resource, eviction: _Eviction, progress: printing.ProgressLine) -> bool:
        """Return whether the pod was deleted, replaced by one of the same name, or skipped as overdue."""
        metadata = eviction.pod["metadata"]
        try:
            current = self.cluster.api.get(resource.path(metadata["namespace"], metadata["name"]))
        except self._deleted_errors:
            current = None
        if current is not None and current["metadata"].get("uid") == metadata.get("uid"):
            eviction.pod = current
            if not is_overdue(current, self.rules, self.cluster.clock.now()):
                return False
            seconds = self.rules.forget_after_seconds
            progress.print_line(
                f"pod {pod_label(current)} should have terminated more than {seconds} seconds ago, skipping", err=True
            )
            return True
        progress.print_line(f"pod/{metadata['name']} {'evicted' if self.with_budgets else 'deleted'}")
        return True


def print_dry_run(pods: Iterable[Pod]) -> None:
    for pod in pods:
        echo(f"evicting pod {pod_label(pod)} (dry run)")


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
    names = set(map(pod_label, pods))
    for pod in outcome["pods"]:
        if (name := f"{pod['namespace']}/{pod['name']}") in names:
            nowhere = "stays" if pod["fate"] == "stays" else "nowhere"
            where = ": ".join(filter(None, (pod["node"] or nowhere, pod["reason"])))
            waits = f"; waits for {pod['waitsFor']}" if pod["waitsFor"] else ""
            echo(f"  {name} -> {where}{waits}", err=True)
