"""Stop an application for `export --stop`, so that it accepts no write that its export would lack."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

import click

from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.applications.objects import Document
from orchestr8.cli.exports.portable import STOPPED_BY_EXPORT, database_of, ref_of
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE

_SCALED_KINDS = ("Deployment", "StatefulSet")
_STOP_SECONDS, _POLL_SECONDS = 600.0, 0.2


def stop_application(cluster: Cluster, objects: Sequence[Document]) -> None:
    """Stop all workloads but the managed databases, and wait for their pods. ``objects`` are detached manifests."""
    workloads = [each for each in objects if each["kind"] in (*_SCALED_KINDS, "CronJob") and not database_of(each)]
    if others := [str(ref_of(each)) for each in objects if each["kind"] == "DaemonSet"]:
        raise Failure(f"--stop cannot stop {others[0]}, so nothing was changed", "export it without --stop")
    commands = []
    for each in workloads:
        ref, is_scaled = ref_of(each), each["kind"] in _SCALED_KINDS
        if not (before := each["spec"].get("replicas", 1) if is_scaled else int(not each["spec"].get("suspend"))):
            continue
        spec = {"replicas": 0} if is_scaled else {"suspend": True}
        change = {"metadata": {"annotations": {STOPPED_BY_EXPORT: str(before)}}, "spec": spec}
        path = cluster.path(ResourceRef(cluster.find(ref.kind.lower()), ref.name))
        cluster.api.request("PATCH", path, change, content_type=MERGE)
        where = f"{quote(str(ref))} -n {cluster.namespace}"
        resume = f"""orchestr8 patch {where} -p '{{"spec":{{"suspend":false}}}}'"""
        commands.append(f"orchestr8 scale {where} --replicas {before:d}" if is_scaled else resume)
    if commands:
        echo("The application stays stopped, even if the export fails. To start it again:", err=True)
        click.echo("\n".join(f"  {each}" for each in commands), err=True)
    deadline = cluster.clock.monotonic_seconds() + _STOP_SECONDS
    with printing.ProgressLine() as progress:
        while pods := _running_pods(cluster, objects):
            if cluster.clock.monotonic_seconds() >= deadline:
                hint = f"wait for it, or first run: orchestr8 delete pod {quote(pods[0])} -n {cluster.namespace}"
                raise Failure(f"pod {pods[0]} is still running", hint, TIMED_OUT)
            progress.update(f"waiting for pod {pods[0]} to stop")
            cluster.clock.sleep(_POLL_SECONDS)


def _running_pods(cluster: Cluster, objects: Sequence[Document]) -> list[str]:
    """Return the unfinished pods of the workloads, including those of their ReplicaSets and Jobs."""

    def is_owned(document: Document) -> bool:
        return any((each["kind"], each["name"]) in owners for each in document["metadata"].get("ownerReferences", ()))

    owners = {ref_of(each) for each in objects if not database_of(each)}
    for plural in ("replicasets", "jobs"):
        owners |= {ref_of(each) for each in cluster.list(cluster.find(plural), cluster.namespace) if is_owned(each)}
    pods = cluster.list(cluster.find("pods"), cluster.namespace)
    return [each["metadata"]["name"] for each in pods if is_owned(each) and not document_has_finished(each)]
