"""Start and follow the drains that the leader runs (master/drain/route.py)."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from orchestr8.api.cluster.drain import NODE_LINE, DrainParameters, DrainRules
from orchestr8.cli.hosts.nodes.forecast import pods_to_remove, print_moves, select_node_pods
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.operations.commands import DRAIN_RECONNECT_SECONDS, DRAINS_PATH
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Orchestr8Error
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


def check_drain(cluster: Cluster, options: DrainParameters) -> None:
    """Print the warnings of a drain without starting it. Raises the error with which it would be rejected."""
    response = cluster.api.request("POST", f"{DRAINS_PATH}?dryRun=All", msgspec.to_builtins(options))
    printing.print_warnings(map(sanitized, response.json()["warnings"]))


def run_drain(cluster: Cluster, options: DrainParameters, sender: ChangeSender) -> None:
    """Print where the pods will move, then start the drain and follow it."""
    with suppress(Orchestr8Error):  # the drain reports the same error
        for node in options.nodes:
            selection = select_node_pods(cluster, node, options.pod_selector or None, options.rules)
            if not selection.refusal:
                together = (node,) if options.reboot else options.nodes
                print_moves(cluster, msgspec.structs.replace(options, nodes=together), selection.pods)
    body, printer = msgspec.to_builtins(options), _DrainPrinter(cluster, sender)
    try:
        run_with_progress(cluster, DRAINS_PATH, body, "", printer=printer, reconnect_seconds=DRAIN_RECONNECT_SECONDS)
    except Failure:
        with suppress(Orchestr8Error):
            printer.print_objects()
        raise
    printer.print_objects()


def drain_for_removal(
    cluster: Cluster, node: str, timeout_seconds: float, *, force: bool, by_node: bool = False
) -> None:
    """Cordon and drain a node that is leaving. Raises Failure before any change if pods or data would be lost."""
    rules = DrainRules(
        force, ignore_daemonsets=True, delete_emptydir_data=force, data_option="--force", by_node=by_node
    )
    options = DrainParameters(
        nodes=(node,),
        force=force,
        ignore_daemon_sets=True,
        ignore_replication=force or by_node,  # a node may not list volumes
        delete_empty_dir_data=force,
        timeout_seconds=timeout_seconds,
    )
    print_moves(cluster, options, pods_to_remove(cluster, node, None, rules))
    run_with_progress(cluster, DRAINS_PATH, msgspec.to_builtins(options), "", printer=_PodsPrinter())
