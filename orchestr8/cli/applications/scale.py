"""The `scale` and `autoscale` commands."""

from __future__ import annotations

import contextlib
from shlex import quote
from typing import Any

import click

from orchestr8.cli.objects.change.data_loss import announce_scale_down
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.create.new_objects import create_object
from orchestr8.cli.objects.selection import (
    SelectionOptions,
    require_objects,
    with_file_selection,
    with_selection_options,
)
from orchestr8.cli.objects.workloads.applications import main_workload
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.printing import print_warnings
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error
from orchestr8.util.retries import Attempts

_MAX_ATTEMPTS = 10
_UNITS = {"cpu": "m", "memory": "Mi"}


@click.command(
    epilog="""\b
Examples:
  orchestr8 scale app/shop --replicas 5
  orchestr8 scale deploy/web --replicas 5 --current 3  # Scale only if there are 3 replicas
  orchestr8 scale deploy/web --replicas 5 --wait       # Wait until all 5 are running
"""
)
@click.argument("what", nargs=-1, metavar="KIND/NAME...", shell_complete=complete_names())
@click.option("--replicas", type=click.IntRange(min=0), required=True, help="Number of replicas.")
@click.option(
    "--current",
    "--current-replicas",
    "current",
    type=click.IntRange(min=0),
    help="Scale only if this is the current number of replicas.",
)
@click.option("--wait", is_flag=True, help="Wait until all replicas are running.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="Timeout for --wait.")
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
    items = [main_workload(cluster, each) for each in selection.items(cluster, what)]
    for item in items:
        announce_scale_down(cluster, item, replicas)
        claim = _exclusive_claim(cluster, item) if replicas > 1 else ""
        sender.show(item, _scale(cluster, sender, item, replicas, current), f"scaled to {replicas}")
        if claim:
            problem = f"only one pod can use the claim {claim}, so the other pods of {item.text} stay Pending"
            print_warnings(
                [f"{problem}. To go back: orchestr8 scale {quote(item.text)} -n {item.namespace} --replicas 1"]
            )
    if wait and not sender.is_dry:
        from orchestr8.cli.objects.operations.rollout_waits import wait_rolled_out
        from orchestr8.cli.objects.workloads import rollouts

        for item in items:
            if item.resource.kind in rollouts.KINDS:
                wait_rolled_out(cluster, item, item.namespace, wait_seconds)


def _exclusive_claim(cluster: Cluster, item: ResourceRef) -> str:
    """Return a claim that all pods of the workload mount although only one can, or ""."""
    if item.resource.kind not in ("Deployment", "ReplicaSet"):
        return ""
    with contextlib.suppress(Orchestr8Error):  # scaling needs no permission to read the workload or its claims
        for volume in cluster.get(item)["spec"]["template"]["spec"].get("volumes") or ():
            if name := volume.get("persistentVolumeClaim", {}).get("claimName"):
                claim = cluster.get(ResourceRef(cluster.find("persistentvolumeclaims"), name, item.namespace))
                if "ReadWriteOncePod" in claim["spec"]["accessModes"]:
                    return str(name)
    return ""


def _scale(
    cluster: Cluster, sender: ChangeSender, item: ResourceRef, replicas: int, current: int | None
) -> dict[str, Any]:
    """Set the number of replicas. If ``current`` is given, it must match the existing number.

    A Deployment's status changes constantly during a rollout, so a conflict is retried. Only a different number of
    replicas is an error.
    """
    path = cluster.path(item, "scale")
    body: dict[str, object] = {"spec": {"replicas": replicas}}
    attempts = Attempts(1 if current is None else _MAX_ATTEMPTS)
    while True:
        if current is not None:
            now = cluster.api.get(path)
            if now["spec"].get("replicas", 0) != current:
                raise Conflict(f"{item.text} has {now['spec'].get('replicas', 0)} replicas, not {current}")
            body["metadata"] = {"resourceVersion": now["metadata"]["resourceVersion"]}
        with attempts:
            return sender.send(cluster, "PATCH", path, body, content_type=MERGE)


@click.command(
    epilog="""\b
Examples:
  orchestr8 autoscale deploy/web --min 2 --max 10 --cpu 80%  # Target 80% of the requested CPU
  orchestr8 autoscale sts/db --max 5 --memory 500Mi          # Target 500Mi of memory per pod
  orchestr8 get hpa                                          # List the autoscalers
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME", shell_complete=complete_names())
@click.option("--min", "minimum", type=int, default=-1, metavar="N", help="Minimum number of replicas; default: 1.")
@click.option(
    "--max", "maximum", type=click.IntRange(min=1), required=True, metavar="N", help="Maximum number of replicas."
)
@click.option(
    "--cpu",
    metavar="N%|AMOUNT",
    help="Target usage per pod: a percentage of its CPU request, such as 80%, or an amount, such as 500m.",
)
@click.option(
    "--memory",
    metavar="N%|AMOUNT",
    help="Target usage per pod: a percentage of its memory request, such as 70%, or an amount, such as 200Mi.",
)
@click.option("--cpu-percent", type=int, metavar="N", hidden=True)
@click.option("--name", metavar="NAME", help="Name of the autoscaler; default: the workload's name.")
@click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
@with_file_selection
@with_change_options
@with_cluster
def autoscale(
    cluster: Cluster,
    what: tuple[str, ...],
    minimum: int,
    maximum: int,
    cpu: str | None,
    memory: str | None,
    cpu_percent: int | None,
    name: str | None,
    save_config: bool,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Scale a workload automatically with a HorizontalPodAutoscaler."""
    if minimum > maximum:
        raise BadRequest(f"--min {minimum} is greater than --max {maximum}")
    if cpu_percent is not None and cpu:
        raise BadRequest("--cpu cannot be combined with --cpu-percent")
    for item, document in selection.workloads(cluster, what):
        if "replicas" not in (document.get("spec") or {}):
            raise BadRequest(f"{item.text} cannot be scaled: specify a Deployment, StatefulSet or ReplicaSet")
        target = {"apiVersion": document["apiVersion"], "kind": document["kind"], "name": item.name}
        usage_targets = {"cpu": f"{cpu_percent}%" if cpu_percent is not None else cpu, "memory": memory}
        metrics = [_metric(resource, amount) for resource, amount in usage_targets.items() if amount]
        spec = {
            "scaleTargetRef": target,
            **({"minReplicas": minimum} if minimum > 0 else {}),
            "maxReplicas": maximum,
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
    percentage = amount.removesuffix("%")
    if percentage != amount:
        if not percentage.isdecimal():
            raise BadRequest(f"--{resource} {amount}: expected a percentage such as 80%")
        target: dict[str, Any] = {"type": "Utilization", "averageUtilization": int(percentage)}
    else:
        text = amount + _UNITS[resource] if amount.isdecimal() else amount
        target = {"type": "AverageValue", "averageValue": text}
    return {"type": "Resource", "resource": {"name": resource, "target": target}}
