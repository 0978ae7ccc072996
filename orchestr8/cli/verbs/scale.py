"""Set the number of replicas, or let an autoscaler set it, for `orchestr8 scale` and `autoscale`."""

from __future__ import annotations

from typing import Any

import click

from orchestr8.cli.changes import ChangeSender, with_change_options
from orchestr8.cli.cluster import Cluster, ResourceRef, duration_seconds, with_cluster
from orchestr8.cli.http import MERGE
from orchestr8.cli.new_objects import create_object
from orchestr8.cli.selection import SelectionOptions, require_objects, with_file_selection, with_selection_options
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.errors import BadRequest, Conflict

_TRIES = 10
_UNITS = {"cpu": "m", "memory": "Mi"}


@click.command(
    epilog="""\b
Examples:
  orchestr8 scale deploy/web --replicas 5
  orchestr8 scale deploy/web --replicas 5 --current 3    only if it is 3 now
  orchestr8 scale deploy/web --replicas 5 --wait         until all five run
"""
)
@click.argument("what", nargs=-1, metavar="KIND/NAME...", shell_complete=complete_names())
@click.option("--replicas", type=click.IntRange(min=0), required=True, help="Number of replicas.")
@click.option(
    "--current",
    "--current-replicas",
    "current",
    type=click.IntRange(min=0),
    help="Scale only if this is the present number of replicas.",
)
@click.option("--wait", is_flag=True, help="Wait until all replicas run.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long --wait waits.")
@with_selection_options
@with_change_options
@with_cluster
def scale(
    cluster: Cluster,
    what: tuple[str, ...],
    replicas: int,
    current: int | None,
    wait: bool,
    timeout: str,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Set the number of replicas of a Deployment, StatefulSet or ReplicaSet."""
    wait_seconds = duration_seconds(timeout)
    require_objects(what, selection.sources)
    items = selection.items(cluster, what)
    for item in items:
        sender.show(item, _scale(cluster, sender, item, replicas, current), f"scaled to {replicas}")
    if wait and not sender.is_dry:
        from orchestr8.cli import rollouts
        from orchestr8.cli.verbs.rollout import wait_rolled_out

        for item in items:
            if item.resource.kind in rollouts.KINDS:
                wait_rolled_out(cluster, item, item.namespace, wait_seconds)


def _scale(
    cluster: Cluster, sender: ChangeSender, item: ResourceRef, replicas: int, current: int | None
) -> dict[str, Any]:
    """Set the number of replicas. ``current`` is the number that must be there before.

    The status of a Deployment changes all the time while it rolls out. So after a conflict the object is read again,
    and only another number of replicas is an error.
    """
    path = cluster.path(item, "scale")
    body: dict[str, object] = {"spec": {"replicas": replicas}}
    for attempt in range(_TRIES):
        if current is not None:
            now = cluster.api.get(path)
            if now["spec"].get("replicas", 0) != current:
                raise Conflict(f"{item.text} has {now['spec'].get('replicas', 0)} replicas, not {current}")
            body["metadata"] = {"resourceVersion": now["metadata"]["resourceVersion"]}
        try:
            return sender.send(cluster, "PATCH", path, body, content_type=MERGE)
        except Conflict:
            if current is None or attempt == _TRIES - 1:
                raise
    raise AssertionError("unreachable: the last round returns or raises")


@click.command(
    epilog="""\b
Examples:
  orchestr8 autoscale deploy/web --min 2 --max 10 --cpu 80%    as many as keep them at 80 % of the CPU they ask for
  orchestr8 autoscale sts/db --max 5 --memory 500Mi
  orchestr8 get hpa
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME", shell_complete=complete_names())
@click.option("--min", "least", type=int, default=-1, metavar="N", help="Lowest number of replicas; default: 1.")
@click.option(
    "--max", "most", type=click.IntRange(min=1), required=True, metavar="N", help="Highest number of replicas."
)
@click.option(
    "--cpu",
    metavar="N%|AMOUNT",
    help="Target per pod: a share of its CPU request such as 80%, or an amount such as 500m.",
)
@click.option(
    "--memory",
    metavar="N%|AMOUNT",
    help="Target per pod: a share of its memory request such as 70%, or an amount such as 200Mi.",
)
@click.option("--cpu-percent", type=int, metavar="N", hidden=True)
@click.option("--name", metavar="NAME", help="Name of the autoscaler; default: the workload's name.")
@click.option("--save-config", is_flag=True, help="Save the configuration for a later `apply`.")
@with_file_selection
@with_change_options
@with_cluster
def autoscale(
    cluster: Cluster,
    what: tuple[str, ...],
    least: int,
    most: int,
    cpu: str | None,
    memory: str | None,
    cpu_percent: int | None,
    name: str | None,
    save_config: bool,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Let a HorizontalPodAutoscaler set the number of replicas by their load."""
    if least > most:
        raise BadRequest(f"--min {least} is more than --max {most}")
    if cpu_percent is not None and cpu:
        raise BadRequest("--cpu and --cpu-percent say the same: give one")
    for item, document in selection.objects(cluster, what):
        if "replicas" not in (document.get("spec") or {}):
            raise BadRequest(f"{item.text} has no number of replicas: name a Deployment, StatefulSet or ReplicaSet")
        target = {"apiVersion": document["apiVersion"], "kind": document["kind"], "name": item.name}
        usage_targets = {"cpu": f"{cpu_percent}%" if cpu_percent is not None else cpu, "memory": memory}
        metrics = [_metric(resource, amount) for resource, amount in usage_targets.items() if amount]
        spec = {
            "scaleTargetRef": target,
            **({"minReplicas": least} if least > 0 else {}),
            "maxReplicas": most,
            **({"metrics": metrics} if metrics else {}),
        }
        scaler = {
            "apiVersion": "autoscaling/v2",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": name or item.name},
            "spec": spec,
        }
        create_object(cluster, sender, scaler, "autoscaled", is_applied=save_config)


def _metric(resource: str, amount: str) -> dict[str, Any]:
    share = amount.removesuffix("%")
    if share != amount:
        if not share.isdecimal():
            raise BadRequest(f"--{resource} {amount}: write a share such as 80%")
        target: dict[str, Any] = {"type": "Utilization", "averageUtilization": int(share)}
    else:
        text = amount + _UNITS[resource] if amount.isdecimal() else amount
        target = {"type": "AverageValue", "averageValue": text}
    return {"type": "Resource", "resource": {"name": resource, "target": target}}
