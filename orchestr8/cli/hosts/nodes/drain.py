"""The `cordon`, `uncordon` and `drain` commands."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click
import msgspec

from orchestr8.api.cluster.drain import DrainParameters
from orchestr8.api.well_known import BY_USER, CORDONED_BY
from orchestr8.cli.hosts.nodes import drains, forecast
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import STRATEGIC
from orchestr8.errors import BadRequest, NotFound

_nodes = click.argument("nodes", nargs=-1, metavar="NODE...", shell_complete=complete_names("nodes"))
_selector = click.option("-l", "--selector", metavar="LABELS", help="Select nodes by label.")


@click.command(
    epilog="""\b
Examples:
  orchestr8 cordon w1         # Schedule no new pods on w1; existing pods keep running
  orchestr8 cordon -l rack=3  # Cordon nodes by label
"""
)
@_nodes
@_selector
@with_change_options
@with_cluster
def cordon(cluster: Cluster, nodes: tuple[str, ...], selector: str | None, sender: ChangeSender) -> None:
    """Mark nodes as unschedulable."""
    _set_schedulable(cluster, _selected_nodes(cluster, nodes, selector), sender, is_schedulable=False)


@click.command(
    epilog="""\b
Example:
  orchestr8 uncordon w1  # Allow new pods on w1 again
"""
)
@_nodes
@_selector
@with_change_options
@with_cluster
def uncordon(cluster: Cluster, nodes: tuple[str, ...], selector: str | None, sender: ChangeSender) -> None:
    """Mark nodes as schedulable."""
    _set_schedulable(cluster, _selected_nodes(cluster, nodes, selector), sender, is_schedulable=True)


@click.command(
    epilog="""\b
Examples:
  # Evict all pods before maintenance
  orchestr8 drain w1 --ignore-daemonsets --delete-emptydir-data
  # Allow pods again afterwards
  orchestr8 uncordon w1
  # Show where each pod would move and what would delay it
  orchestr8 drain w1 --ignore-daemonsets --dry-run
  # Drain the node, reboot it, wait for it and uncordon it
  orchestr8 drain w1 --reboot
  # Do the same for several nodes, one at a time
  orchestr8 drain -l rack=3 --reboot
  # Follow it again after the terminal was lost
  orchestr8 rollout follow node/w1
"""
)
@_nodes
@_selector
@click.option("--reboot", is_flag=True, help="Reboot and uncordon the node afterwards; implies --ignore-daemonsets.")
@click.option("--pod-selector", metavar="LABELS", help="Evict only pods with these labels.")
@click.option("--ignore-daemonsets", is_flag=True, help="Leave DaemonSet pods on the node.")
@click.option("--ignore-replication", is_flag=True, help="Do not wait until replicated volumes are Protected.")
@click.option(
    "--delete-emptydir-data", is_flag=True, help="Also evict pods with emptyDir volumes, whose data will be lost."
)
@click.option("--force", is_flag=True, help="Also evict pods without a controller, which will not be recreated.")
@click.option("--grace-period", type=int, default=-1, metavar="SECONDS", help="Seconds that a pod gets to terminate.")
@click.option("--timeout", default="0s", metavar="TIME", help="How long to wait for each node; default: no limit.")
@click.option("--disable-eviction", is_flag=True, help="Delete pods regardless of disruption budgets.")
@click.option(
    "--skip-wait-for-delete-timeout",
    type=int,
    default=0,
    metavar="SECONDS",
    help="Do not wait for pods that are this many seconds past their deletion time.",
)
@with_change_options
@with_cluster
def drain(
    cluster: Cluster,
    nodes: tuple[str, ...],
    selector: str | None,
    reboot: bool,
    pod_selector: str | None,
    ignore_daemonsets: bool,
    ignore_replication: bool,
    delete_emptydir_data: bool,
    force: bool,
    grace_period: int,
    timeout: str,
    disable_eviction: bool,
    skip_wait_for_delete_timeout: int,
    sender: ChangeSender,
) -> None:
    """Evict all pods from nodes, respecting disruption budgets.

    If a node has a current copy of a replicated volume, the drain first waits until that volume is Protected. The
    leader does the work, so the drain continues if this command is interrupted or its host reboots. To stop it, run
    `orchestr8 rollout cancel node/NAME`.
    """
    try:
        seconds, items = duration_seconds(timeout), _selected_nodes(cluster, nodes, selector)
    except NotFound:
        if reboot and nodes:  # the leader explains a master that is not a node
            drains.check_drain(
                cluster, DrainParameters(nodes=tuple(dict.fromkeys(map(_node_name, nodes))), reboot=True)
            )
        raise
    if not items:
        return
    options = DrainParameters(
        nodes=tuple(dict.fromkeys(each.name for each in items)),
        reboot=reboot,
        pod_selector=pod_selector or "",
        force=force,
        ignore_daemon_sets=ignore_daemonsets,
        ignore_replication=ignore_replication,
        delete_empty_dir_data=delete_emptydir_data,
        disable_eviction=disable_eviction,
        grace_seconds=grace_period,
        timeout_seconds=seconds,
        forget_after_seconds=skip_wait_for_delete_timeout,
    )
    if not sender.is_dry:
        drains.run_drain(cluster, options, sender)
    elif not reboot:
        _dry_run(cluster, options, sender)
    else:
        drains.check_drain(cluster, options)
        for item in items:
            _dry_run(cluster, msgspec.structs.replace(options, nodes=(item.name,)), sender)
            sender.show(item, cluster.get(item), "rebooted and uncordoned")


def _dry_run(cluster: Cluster, options: DrainParameters, sender: ChangeSender) -> None:
    """Print what the leader would do: cordon all nodes, then drain them one at a time, continuing after a failure."""
    items = [ResourceRef(cluster.find("nodes"), name) for name in options.nodes]
    _set_schedulable(cluster, items, sender, is_schedulable=False)
    failed: list[Failure] = []
    moved: list[forecast.Pod] = []
    for item in items:
        try:
            pods = forecast.pods_to_remove(cluster, item.name, options.pod_selector or None, options.rules)
        except Failure as failure:
            failed.append(failure)
            failure.show()
            continue
        forecast.print_moves(cluster, options, pods, moved)
        if not options.ignore_replication:
            forecast.print_volume_waits(cluster, item.name)
        if sender.is_local:
            forecast.print_client_dry_run(pods)
        else:
            forecast.send_server_dry_run(cluster, options, pods)
        moved += pods
        sender.show(item, cluster.get(item), "drained")
    if failed:
        raise SystemExit(failed[0].exit_code)


def _selected_nodes(cluster: Cluster, names: Sequence[str], selector: str | None) -> list[ResourceRef]:
    """Return references to the selected nodes, after checking that all of them exist."""
    resource = cluster.find("nodes")
    if bool(names) == bool(selector):
        raise BadRequest("specify nodes by name or with -l LABELS" + ("" if selector is None else ", not both"))
    if selector:
        nodes = cluster.list(resource, None, labelSelector=selector)
        return [ResourceRef(resource, node["metadata"]["name"]) for node in nodes]
    items = [ResourceRef(resource, _node_name(name)) for name in names]
    for item in items:
        cluster.get(item)
    return items


def _node_name(argument: str) -> str:
    return argument.removeprefix("node/").removeprefix("nodes/")


def _set_schedulable(
    cluster: Cluster, items: Sequence[ResourceRef], sender: ChangeSender, *, is_schedulable: bool
) -> None:
    done = "uncordoned" if is_schedulable else "cordoned"
    for item in items:
        node = cluster.get(item)
        if is_schedulable != bool(node["spec"].get("unschedulable")):
            if (
                not is_schedulable
                and not sender.is_local
                and CORDONED_BY in (node["metadata"].get("annotations") or {})
            ):
                # The reboot that has cordoned the node would otherwise uncordon it.
                kept = {"metadata": {"annotations": {CORDONED_BY: BY_USER}}}
                node = sender.send(cluster, "PATCH", cluster.path(item), kept, content_type=STRATEGIC)
            sender.show(item, node, f"already {done}")
            continue
        if not sender.is_local:
            change: dict[str, Any] = {"spec": {"unschedulable": None if is_schedulable else True}}
            if CORDONED_BY in (node["metadata"].get("annotations") or {}):
                change["metadata"] = {"annotations": {CORDONED_BY: None if is_schedulable else BY_USER}}
            node = sender.send(cluster, "PATCH", cluster.path(item), change, content_type=STRATEGIC)
        sender.show(item, node, done)
