"""Predict a drain without changing anything: which pods it removes, where they move, and what delays them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from orchestr8.api.cluster.drain import (
    DrainParameters,
    DrainRules,
    PodSelection,
    eviction_document,
    pod_label,
    select_pods,
)
from orchestr8.cli.hosts.nodes.volume_copies import list_replicated_volumes
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, TooManyRequests

WHATIF = "/orchestr8/v1/whatif"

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


def print_moves(cluster: Cluster, options: DrainParameters, pods: Sequence[Pod], earlier: Sequence[Pod] = ()) -> None:
    """Print to stderr where each pod would move after the ``earlier`` pods, and what would delay it."""
    if not pods:
        return
    keys = [(pod["metadata"]["namespace"], pod["metadata"]["name"]) for pod in (*earlier, *pods)]
    question: dict[str, Any] = {"action": "drain", "nodes": options.nodes, "pods": keys}
    if options.ignore_replication:
        question["ignoreReplication"] = True
    try:
        outcome = cluster.api.request("POST", WHATIF, question).json()
    except Orchestr8Error:  # the master is busy, or the user may not ask; the forecast is optional
        return
    names = set(map(pod_label, pods))
    for pod in outcome["pods"]:
        if (name := f"{pod['namespace']}/{pod['name']}") in names:
            nowhere = "stays" if pod["fate"] == "stays" else "nowhere"
            where = ": ".join(filter(None, (pod["node"] or nowhere, pod["reason"])))
            waits = f"; waits for {pod['waitsFor']}" if pod["waitsFor"] else ""
            echo(f"  {name} -> {where}{waits}", err=True)


def print_volume_waits(cluster: Cluster, node: str) -> None:
    """Warn about each replicated volume that needs its copy on the node."""
    try:
        volumes = list_replicated_volumes(cluster)
    except Forbidden:  # a drain requires only the permissions of `kubectl drain`
        printing.print_warnings(["not checking for replicated volumes, because you may not list persistentvolumes"])
        return
    printing.print_warnings(
        f"the drain would wait until volume {each.label} is Protected; it is {each.describe()}"
        for each in volumes
        if each.depends_on(node)
    )


def print_client_dry_run(pods: Iterable[Pod]) -> None:
    for pod in pods:
        echo(f"evicting pod {pod_label(pod)} (dry run)")


def send_server_dry_run(cluster: Cluster, options: DrainParameters, pods: Iterable[Pod]) -> None:
    """Ask the API whether it would remove each pod now, and print why it would not."""
    resource = cluster.find("pods")
    deletion: dict[str, Any] = {"dryRun": ["All"]}
    if options.grace_seconds >= 0:
        deletion["gracePeriodSeconds"] = options.grace_seconds
    for pod in pods:
        path = resource.path(pod["metadata"]["namespace"], pod["metadata"]["name"])
        try:
            if options.disable_eviction:
                cluster.api.request("DELETE", path, deletion)
            else:
                echo(f"evicting pod {pod_label(pod)} (server dry run)")
                eviction = eviction_document(pod, deletion, ignore_replication=options.ignore_replication)
                cluster.api.request("POST", f"{path}/eviction", eviction)
        except NotFound:
            continue
        except TooManyRequests as error:
            reason = "; ".join(cause.message for cause in error.causes) or error.message
            echo(f"cannot evict pod {pod_label(pod)} yet: {reason}", err=True)
