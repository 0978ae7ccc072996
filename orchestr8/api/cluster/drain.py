"""The request for a drain, and the selection of the pods that it removes. Pure.

The rules are those of `kubectl drain` (Kubernetes, "Safely Drain a Node"), except that the cluster's own proxies stay,
and that a pod can declare emptyDir volumes disposable.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any

import msgspec

from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.api.well_known import IGNORE_REPLICATION, PROXY_LABEL

DRAIN, DRAIN_NAMESPACE = "Drain", "kube-system"  # the type of the Operation, and where it is stored
NODE_LINE = "node"  # a kind of output line, such as "node/w1 cordoned"
# On a pod: the comma-separated names of emptyDir volumes that hold no data. Source: the Cluster Autoscaler's FAQ.
DISPOSABLE_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
_MIRROR = "kubernetes.io/config.mirror"
_NODES_MAX = 1_000

PodDocument = dict[str, Any]


class DrainParameters(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True):
    """The options of `orchestr8 drain`. ``window`` is the start of the maintenance window that requested the drain.

    The ``nodes`` of a window can end with masters that have no worker.
    """

    nodes: Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=_NODES_MAX)]
    reboot: bool = False
    pod_selector: str = ""
    force: bool = False
    ignore_daemon_sets: bool = False
    ignore_replication: bool = False
    delete_empty_dir_data: bool = False
    disable_eviction: bool = False
    grace_seconds: int = -1
    timeout_seconds: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    forget_after_seconds: int = 0
    window: dt.datetime | None = None

    @property
    def rules(self) -> DrainRules:
        ignore_daemonsets = self.ignore_daemon_sets or self.reboot
        return DrainRules(self.force, ignore_daemonsets, self.delete_empty_dir_data, self.forget_after_seconds)


@dataclass(frozen=True, slots=True)
class DrainRules:
    """The options of a drain. ``data_option`` is the flag that sets ``delete_emptydir_data``.

    ``by_node`` means that the node drains itself. It then cannot read DaemonSets.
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


def decide(pod: PodDocument, rules: DrainRules, now: dt.datetime, has_daemon_set: Callable[[], bool]) -> DrainDecision:
    """Decide whether to remove a pod. ``has_daemon_set`` is called only for pods owned by a DaemonSet."""
    metadata, has_finished = pod["metadata"], document_has_finished(pod)
    if is_overdue(pod, rules, now) or _MIRROR in (metadata.get("annotations") or {}):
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
    empty_dirs = (volume["name"] for volume in pod["spec"].get("volumes") or () if "emptyDir" in volume)
    has_data = loses_data(empty_dirs, metadata.get("annotations") or {})
    if has_data and not rules.delete_emptydir_data:
        return DrainDecision(is_removed=False, problem=f"Pods with local storage (use {rules.data_option} to override)")
    if owner is None:
        if not rules.force:
            return DrainDecision(is_removed=False, problem="Pods that declare no controller (use --force to override)")
        return DrainDecision(warning="deleting Pods that declare no controller")
    if orphaned:
        return DrainDecision(warning="deleting Pods whose DaemonSet no longer exists")
    return DrainDecision(warning="deleting Pods with local storage" if has_data else "")


def loses_data(empty_dirs: Iterable[str], annotations: Mapping[str, str]) -> bool:
    """Return whether any of a pod's emptyDir volumes, given by name, is not declared disposable."""
    return not set(empty_dirs) <= {name.strip() for name in annotations.get(DISPOSABLE_VOLUMES, "").split(",")}


def is_overdue(pod: PodDocument, rules: DrainRules, now: dt.datetime) -> bool:
    deleted = pod["metadata"].get("deletionTimestamp")
    if not deleted or not rules.forget_after_seconds:
        return False
    return (now - dt.datetime.fromisoformat(deleted)).total_seconds() > rules.forget_after_seconds


@dataclass(frozen=True, slots=True)
class PodSelection:
    """The pods to remove from a node. ``refusal`` lists the pods that block the drain, or is ""."""

    pods: list[PodDocument]
    warnings: list[str]
    refusal: str


def select_pods(
    node: str,
    pods: Iterable[PodDocument],
    rules: DrainRules,
    now: dt.datetime,
    has_daemon_set: Callable[[str, str], bool],
) -> PodSelection:
    """Decide about each pod of a node. ``has_daemon_set`` receives a namespace and a name."""

    def has_owner(pod: PodDocument) -> bool:
        owner = next(each for each in pod["metadata"]["ownerReferences"] if each.get("controller"))
        return has_daemon_set(pod["metadata"]["namespace"], owner["name"])

    def lines(headings: dict[str, list[str]]) -> list[str]:
        return [f"{heading}: {', '.join(names)}" for heading, names in headings.items()]

    to_remove = []
    warnings: dict[str, list[str]] = {}
    problems: dict[str, list[str]] = {}
    for pod in pods:
        decision = decide(pod, rules, now, partial(has_owner, pod))
        if decision.is_removed:
            to_remove.append(pod)
        if decision.warning:
            warnings.setdefault(decision.warning, []).append(pod_label(pod))
        if decision.problem:
            problems.setdefault(decision.problem, []).append(pod_label(pod))
    refusal = "\n  ".join((f"cannot drain node {node} because it has", *lines(problems))) if problems else ""
    return PodSelection(to_remove, lines(warnings), refusal)


def pod_label(pod: PodDocument) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def eviction_document(pod: PodDocument, options: dict[str, Any], *, ignore_replication: bool) -> dict[str, Any]:
    """Return the Eviction of a pod, with these DeleteOptions."""
    metadata = {"name": pod["metadata"]["name"], "namespace": pod["metadata"]["namespace"]}
    if ignore_replication:
        metadata["annotations"] = {IGNORE_REPLICATION: "true"}
    return {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options}


def describe_termination(pod: PodDocument) -> str:
    """Describe what a terminating pod is waiting for."""
    metadata = pod["metadata"]
    if finalizers := metadata.get("finalizers"):
        return f"terminating, waiting for finalizers: {', '.join(finalizers)}"
    if deadline := metadata.get("deletionTimestamp"):
        return f"terminating, will be killed at {dt.datetime.fromisoformat(deadline).astimezone(dt.UTC):%X %Z}"
    return "terminating"
