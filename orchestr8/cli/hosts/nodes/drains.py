"""Start, follow and cancel the drains that the leader runs (master/drain/route.py)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec

from orchestr8.api.cluster.drain import DRAIN_NAMESPACE, NODE_LINE, DrainParameters, DrainRules
from orchestr8.cli.hosts.nodes.forecast import PodRemoval, pods_to_remove, print_forecast, select_node_pods
from orchestr8.cli.hosts.nodes.volume_copies import CopyWaiter
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.operations.commands import (
    DRAIN_RECONNECT_SECONDS,
    DRAINS_PATH,
    cancel_operation,
    resolve_drains,
)
from orchestr8.cli.objects.operations.progress import operation_path, run_with_progress
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error
from orchestr8.util.terminal_text import sanitized


class _DrainPrinter(OutputPrinter):
    """Prints the lines about nodes in the format that -o has selected."""

    def __init__(self, cluster: Cluster, sender: ChangeSender) -> None:
        super().__init__()
        self._cluster, self._sender = cluster, sender
        self._nodes = cluster.find("nodes")
        self._postponed: list[ResourceRef] = []

    def print_line(self, kind: str, text: str) -> None:
        if kind != NODE_LINE:
            super().print_line(kind, text)
            return
        name, _, done = sanitized(text).removeprefix("node/").partition(" ")
        item = ResourceRef(self._nodes, name)
        if self._sender.has_format:
            self._postponed.append(item)  # the only connection is busy with the stream
        else:
            self._sender.show(item, {}, done)

    def print_objects(self) -> None:
        for item in self._postponed:
            self._sender.show(item, self._cluster.get(item), "")


class _PodsPrinter(OutputPrinter):
    """Omits the lines about the node, for a command that reports the node's result itself."""

    def print_line(self, kind: str, text: str) -> None:
        if kind != NODE_LINE:
            super().print_line(kind, text)


def leader_runs_drains(cluster: Cluster) -> bool:
    try:
        return bool(cluster.api.get(DRAINS_PATH)["supported"])
    except (NotFound, Forbidden):  # an earlier master reserves unknown routes for administrators
        return False


def check_drain(cluster: Cluster, options: DrainParameters) -> None:
    """Print the warnings of a drain without starting it. Raises the error with which it would be rejected."""
    response = cluster.api.request("POST", f"{DRAINS_PATH}?dryRun=All", msgspec.to_builtins(options))
    printing.print_warnings(map(sanitized, response.json()["warnings"]))


def run_drain(removal: PodRemoval, options: DrainParameters, sender: ChangeSender) -> None:
    """Print where the pods will move, then start the drain and follow it."""
    with suppress(Orchestr8Error):  # the drain reports the same error
        for node in options.nodes:
            selection = select_node_pods(removal.cluster, node, options.pod_selector or None, options.rules)
            if not selection.refusal:
                print_forecast(removal, [node] if options.reboot else options.nodes, selection.pods)
    _follow(removal.cluster, DRAINS_PATH, msgspec.to_builtins(options), sender)


def drain_for_removal(
    cluster: Cluster, node: str, timeout_seconds: float, *, force: bool, by_node: bool = False
) -> None:
    """Cordon and drain a node that is leaving. Raises Failure before any change if pods or data would be lost."""
    rules = DrainRules(
        force, ignore_daemonsets=True, delete_emptydir_data=force, data_option="--force", by_node=by_node
    )
    pods = pods_to_remove(cluster, node, None, rules)
    copies = None if force or by_node else CopyWaiter(cluster, "--force")  # a node may not list volumes
    removal = PodRemoval(cluster, timeout_seconds=timeout_seconds, rules=rules, copies=copies)
    print_forecast(removal, [node], pods)
    options = DrainParameters(
        nodes=(node,),
        force=force,
        ignore_daemon_sets=True,
        ignore_replication=copies is None,
        delete_empty_dir_data=force,
        timeout_seconds=timeout_seconds,
    )
    if leader_runs_drains(cluster):
        try:
            run_with_progress(cluster, DRAINS_PATH, msgspec.to_builtins(options), "", printer=_PodsPrinter())
            return
        except Forbidden:
            if not by_node:  # masters of earlier releases do not let a node start a drain
                raise
    cluster.api.request("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}}, content_type=MERGE)
    removal.run(node, pods)


def follow_drains(cluster: Cluster, names: Sequence[str], sender: ChangeSender) -> None:
    """Follow the unfinished drains, or else repeat the output of the last one."""
    for name in resolve_drains(cluster, names, or_last=True):
        _follow(cluster, operation_path(DRAIN_NAMESPACE, name), None, sender)


def cancel_drains(cluster: Cluster, names: Sequence[str]) -> None:
    for name in reversed(resolve_drains(cluster, names, or_last=False)):  # otherwise the next one would start
        if not cancel_operation(cluster, DRAIN_NAMESPACE, name):
            echo(f"operation {name} has already succeeded")


def _follow(cluster: Cluster, path: str, body: dict[str, Any] | None, sender: ChangeSender) -> None:
    printer = _DrainPrinter(cluster, sender)
    try:
        run_with_progress(cluster, path, body, "", printer=printer, reconnect_seconds=DRAIN_RECONNECT_SECONDS)
    except Failure:
        with suppress(Orchestr8Error):
            printer.print_objects()
        raise
    printer.print_objects()
