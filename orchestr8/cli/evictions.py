"""Decide which pods a drain removes from a node, and evict them as their disruption budgets allow.

The rules are those of `kubectl drain` (Kubernetes, "Safely Drain a Node"), except that the cluster's own proxies stay.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import click

from orchestr8.api.status import document_has_finished
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.http import MERGE
from orchestr8.client.resources import Resource
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, TooManyRequests

WHATIF = "/orchestr8/v1/whatif"
_ASK_AGAIN_SECONDS = 5.0
_POLL_SECONDS = 0.5
_MIRROR = "kubernetes.io/config.mirror"

Pod = dict[str, Any]


@dataclass(frozen=True, slots=True)
class DrainRules:
    """Hold what the user allows a drain to do. ``data_option`` is the one that sets ``delete_emptydir_data``.

    ``by_node``: the node drains itself, and may read no DaemonSet, and no pod that is not on it any more.
    """

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    forget_after_seconds: int = 0
    data_option: str = "--delete-emptydir-data"
    by_node: bool = False


@dataclass(frozen=True, slots=True)
class DrainDecision:
    """Say whether a pod is removed. ``warning`` and ``problem`` are headings under which such pods are listed."""

    is_removed: bool = True
    warning: str = ""
    problem: str = ""


def decide(pod: Pod, rules: DrainRules, now: dt.datetime, has_daemon_set: Callable[[], bool]) -> DrainDecision:
    """Decide about one pod. ``has_daemon_set`` is called only for a pod that names a DaemonSet as its owner."""
    metadata, ended = pod["metadata"], document_has_finished(pod)
    if _is_overdue(pod, rules, now) or _MIRROR in (metadata.get("annotations") or {}):
        return DrainDecision(is_removed=False)
    if metadata.get("namespace") == "kube-system" and PROXY_LABEL in (metadata.get("labels") or {}):
        return DrainDecision(is_removed=False)  # it would be made again on this node at once
    if ended:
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
            return DrainDecision(is_removed=False, problem="Pods whose DaemonSet is gone (use --force to override)")
    has_data = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
    if has_data and not rules.delete_emptydir_data:
        return DrainDecision(is_removed=False, problem=f"Pods with local storage (use {rules.data_option} to override)")
    if owner is None:
        if not rules.force:
            return DrainDecision(is_removed=False, problem="Pods that declare no controller (use --force to override)")
        return DrainDecision(warning="deleting Pods that declare no controller")
    if orphaned:
        return DrainDecision(warning="deleting Pods whose DaemonSet is gone")
    return DrainDecision(warning="deleting Pods with local storage" if has_data else "")


def _is_overdue(pod: Pod, rules: DrainRules, now: dt.datetime) -> bool:
    deleted = pod["metadata"].get("deletionTimestamp")
    if not deleted or not rules.forget_after_seconds:
        return False
    return (now - dt.datetime.fromisoformat(deleted)).total_seconds() > rules.forget_after_seconds


def pods_to_remove(cluster: Cluster, node: str, labels: str | None, rules: DrainRules) -> list[Pod]:
    """Return the pods that a drain removes from a node. Raises Failure that lists all that keep it from starting."""
    now = dt.datetime.now(dt.UTC)
    leaving: list[Pod] = []
    warnings: dict[str, list[str]] = {}
    problems: dict[str, list[str]] = {}
    pods = cluster.list(cluster.find("pods"), None, fieldSelector=f"spec.nodeName={node}", labelSelector=labels)
    for pod in pods:
        verdict = decide(pod, rules, now, lambda pod=pod: rules.by_node or _has_daemon_set(cluster, pod))  # type: ignore[misc]
        if verdict.is_removed:
            leaving.append(pod)
        if verdict.warning:
            warnings.setdefault(verdict.warning, []).append(_name(pod))
        if verdict.problem:
            problems.setdefault(verdict.problem, []).append(_name(pod))
    if problems:
        raise Failure(f"node {node} is not drained: it has\n" + "\n".join(_lines_by_heading(problems, "  ")))
    output.print_warnings(_lines_by_heading(warnings, ""))
    return leaving


def _lines_by_heading(headings: dict[str, list[str]], indent: str) -> Iterator[str]:
    return (f"{indent}{heading}: {', '.join(names)}" for heading, names in headings.items())


def _has_daemon_set(cluster: Cluster, pod: Pod) -> bool:
    owner = next(each for each in pod["metadata"]["ownerReferences"] if each.get("controller"))
    try:
        cluster.api.get(cluster.find("daemonsets").path(pod["metadata"]["namespace"], owner["name"]))
    except NotFound:
        return False
    return True


# -- off the node ----------------------------------------------------------------------------------------------


@dataclass(slots=True)
class _Leaving:
    pod: Pod
    is_accepted: bool = False  # the API has accepted its eviction
    again_at: float = 0.0
    waits_for: str = ""


@dataclass(slots=True)
class PodRemoval:
    """Remove pods and wait for their end. Without ``with_budgets`` they are deleted whatever their budgets say."""

    cluster: Cluster
    grace_seconds: int = -1
    timeout_seconds: float = 0.0
    with_budgets: bool = True
    dry_run: bool = False
    rules: DrainRules = field(default_factory=DrainRules)

    def run(self, pods: Iterable[Pod]) -> None:
        """Remove the pods and return when all are gone. Raises Failure that lists those that are left, and why."""
        remaining = [_Leaving(pod) for pod in pods]
        total = len(remaining)
        deadline = time.monotonic() + self.timeout_seconds if self.timeout_seconds else float("inf")
        resource = self.cluster.find("pods")
        with output.ProgressLine() as progress:
            while True:
                for each in remaining:
                    if not each.is_accepted and time.monotonic() >= each.again_at:
                        self._ask(resource, each, progress)
                remaining = (
                    [] if self.dry_run else [each for each in remaining if not self._is_gone(resource, each, progress)]
                )
                if not remaining:
                    return
                descriptions = [f"{_name(each.pod)} ({each.waits_for or _until_when(each.pod)})" for each in remaining]
                if time.monotonic() >= deadline:
                    raise Failure(f"still there: {', '.join(descriptions)}", "run it again to continue", TIMED_OUT)
                gone = f"{total - len(remaining)} of {total} pods gone"
                progress.update(f"{gone}; {descriptions[0]}" + (" ..." if remaining[1:] else ""))
                time.sleep(_POLL_SECONDS)

    @property
    def _gone_errors(self) -> tuple[type[Exception], ...]:
        return (NotFound, Forbidden) if self.rules.by_node else (NotFound,)

    def _ask(self, resource: Resource, leaving: _Leaving, progress: output.ProgressLine) -> None:
        metadata = leaving.pod["metadata"]
        namespace, name = metadata["namespace"], metadata["name"]
        options: dict[str, Any] = {"dryRun": ["All"]} if self.dry_run else {}
        if self.grace_seconds >= 0:
            options["gracePeriodSeconds"] = self.grace_seconds
        if self.with_budgets and not leaving.waits_for:
            progress.say(f"evicting pod {namespace}/{name}" + (" (server dry run)" if self.dry_run else ""))
        try:
            if self.with_budgets:
                kind = {"apiVersion": "policy/v1", "kind": "Eviction"}
                body = {**kind, "metadata": {"name": name, "namespace": namespace}, "deleteOptions": options}
                self.cluster.api.request("POST", resource.path(namespace, name, "eviction"), body)
            else:
                self.cluster.api.request("DELETE", resource.path(namespace, name), options)
        except self._gone_errors:
            pass
        except TooManyRequests as error:
            leaving.again_at = time.monotonic() + _ASK_AGAIN_SECONDS
            why = "; ".join(cause.message for cause in error.causes) or error.message
            if why != leaving.waits_for:
                progress.say(f"pod {namespace}/{name} has to wait: {why}", err=True)
            leaving.waits_for = why
            return
        leaving.is_accepted, leaving.waits_for = True, ""

    def _is_gone(self, resource: Resource, leaving: _Leaving, progress: output.ProgressLine) -> bool:
        """Return whether the pod is gone, replaced by another of its name, or given up as the user asked."""
        metadata = leaving.pod["metadata"]
        try:
            current = self.cluster.api.get(resource.path(metadata["namespace"], metadata["name"]))
        except self._gone_errors:
            current = None
        if current is not None and current["metadata"].get("uid") == metadata.get("uid"):
            leaving.pod = current
            if not _is_overdue(current, self.rules, dt.datetime.now(dt.UTC)):
                return False
            seconds = self.rules.forget_after_seconds
            progress.say(f"pod {_name(current)} should have ended more than {seconds} seconds ago, skipping", err=True)
            return True
        progress.say(f"pod/{metadata['name']} {'evicted' if self.with_budgets else 'deleted'}")
        return True


def _until_when(pod: Pod) -> str:
    """Say how long a pod that may go can still take."""
    metadata = pod["metadata"]
    if finalizers := metadata.get("finalizers"):
        return f"ending, and kept until its finalizers are removed: {', '.join(finalizers)}"
    deadline = metadata.get("deletionTimestamp")
    return f"ending, killed at {dt.datetime.fromisoformat(deadline).astimezone():%X}" if deadline else "ending"


def _name(pod: Pod) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def empty_for_good(cluster: Cluster, node: str, timeout_seconds: float, *, force: bool, by_node: bool = False) -> None:
    """Cordon and drain a node that leaves the cluster. Raises Failure, before any change, for what would be lost."""
    rules = DrainRules(
        force, ignore_daemonsets=True, delete_emptydir_data=force, data_option="--force", by_node=by_node
    )
    pods = pods_to_remove(cluster, node, None, rules)
    cluster.api.request("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}}, content_type=MERGE)
    print_forecast(cluster, [node], pods)
    PodRemoval(cluster, timeout_seconds=timeout_seconds, rules=rules).run(pods)


def print_dry_run(pods: Iterable[Pod]) -> None:
    for pod in pods:
        click.echo(f"evicting pod {_name(pod)} (dry run)")


def print_forecast(cluster: Cluster, nodes: Sequence[str], pods: Sequence[Pod], earlier: Sequence[Pod] = ()) -> None:
    """Say on standard error where each pod would go, once the ``earlier`` ones have moved, and what it waits for."""
    if not pods:
        return
    keys = [(pod["metadata"]["namespace"], pod["metadata"]["name"]) for pod in (*earlier, *pods)]
    try:
        outcome = cluster.api.request("POST", WHATIF, {"action": "drain", "nodes": nodes, "pods": keys}).json()
    except Orchestr8Error:  # an older or a busy master: the drain needs no forecast
        return
    names = set(map(_name, pods))
    for pod in outcome["pods"]:
        if (name := f"{pod['namespace']}/{pod['name']}") in names:
            nowhere = "stays" if pod["fate"] == "stays" else "nowhere"
            where = ": ".join(filter(None, (pod["node"] or nowhere, pod["reason"])))
            waits = f"; waits for {pod['waitsFor']}" if pod["waitsFor"] else ""
            click.echo(f"  {name} -> {where}{waits}", err=True)
