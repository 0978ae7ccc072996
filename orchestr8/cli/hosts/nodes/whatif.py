"""The `whatif` command. A master runs the simulation on a copy of the cluster state."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

import click

from orchestr8.cli.hosts.nodes.forecast import WHATIF
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.apply import apply_manifest
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest
from orchestr8.errors import Orchestr8Error
from orchestr8.util.terminal_text import sanitized

Document = dict[str, Any]
_nodes = click.argument("nodes", nargs=-1, required=True, metavar="NODE...", shell_complete=complete_names("nodes"))
_format = click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")


@click.group(
    epilog="""\b
Examples:
  orchestr8 whatif drain w1           # Where would each pod go, and which budgets would block it?
  orchestr8 whatif lose w1,w2         # Which Services would lose all endpoints?
  orchestr8 whatif add 20 web         # Would 20 more replicas fit?
  orchestr8 whatif apply -f web.yaml  # What would the rollout do?

The exit code is 11 if a pod would not run, a Service would be unreachable or the change would not complete.
"""
)
def whatif() -> None:
    """Simulate a drain, host failure, scale-up or apply.

    This shows what the scheduler and the controllers would do, without changing anything. It assumes that every
    scheduled pod becomes ready.
    """


@whatif.command()
@_nodes
@_format
@with_cluster
def drain(cluster: Cluster, nodes: tuple[str, ...], output_format: str | None) -> None:
    """Simulate draining nodes."""
    _simulate(cluster, {"action": "drain", "nodes": _names(nodes)}, output_format)


@whatif.command()
@_nodes
@_format
@with_cluster
def lose(cluster: Cluster, nodes: tuple[str, ...], output_format: str | None) -> None:
    """Simulate the simultaneous failure of nodes or masters."""
    _simulate(cluster, {"action": "lose", "nodes": _names(nodes)}, output_format)


@whatif.command()
@click.argument("replicas", type=click.IntRange(min=1))
@click.argument("workload", metavar="[KIND/]NAME", shell_complete=complete_names("deployments"))
@_format
@with_cluster
def add(cluster: Cluster, replicas: int, workload: str, output_format: str | None) -> None:
    """Simulate adding replicas to a workload."""
    kind, _, name = workload.rpartition("/")
    request = {"action": "add", "replicas": replicas, "namespace": cluster.namespace, "name": name}
    _simulate(cluster, request | {"kind": cluster.find(kind).kind if kind else ""}, output_format)


@whatif.command()
@files.with_file_options(required=True)
@_format
@with_cluster
def apply(cluster: Cluster, sources: tuple[str, ...], recursive: bool, output_format: str | None) -> None:
    """Simulate applying manifest files."""
    objects = [_as_applied(cluster, each) for each in manifests.read(sources, recursive=recursive)]
    _simulate(cluster, {"action": "apply", "namespace": cluster.namespace, "objects": objects}, output_format)


def _as_applied(cluster: Cluster, manifest: Manifest) -> Document:
    """Return the object as `apply` would leave it. A new object is returned as written."""
    if cluster.by_kind(manifest.api_version, manifest.kind) is None:  # an earlier object may define the kind
        return manifest.document
    placed = files.place(cluster, manifest)
    try:
        applied = apply_manifest(cluster.api, placed, dry_run=True) if manifest.name else None
    except Orchestr8Error:  # an earlier object may fix this; otherwise the simulation reports the error
        return placed.document
    return placed.document if applied is None or applied.verb == "created" else printing.without_managers(applied.value)


def _names(words: Sequence[str]) -> list[str]:
    return list(dict.fromkeys(name.removeprefix("node/") for word in words for name in word.split(",") if name))


def _simulate(cluster: Cluster, request: Document, output_format: str | None) -> None:
    outcome = cluster.api.request("POST", WHATIF, request).json()
    if output_format:
        printing.show_object(outcome, output_format)
    else:
        _show(outcome)
    if outcome["harmful"]:
        raise SystemExit(CHECK_FAILED)


def _show(outcome: Document) -> None:
    for each in outcome["objects"]:
        reason = f": {each['reason']}" if each["reason"] else ""
        _print(f"{each['kind'].lower()}/{each['name']} would be {each['result']}{reason}")
    pods = outcome["pods"]
    rows = Counter((_name(each), each["fate"], each["fromNode"] or "-", _destination(each)) for each in pods)
    if rows:
        table = printing.TextTable(("pod", "fate", "from", "to"))
        table.show([(f"{name} ({n})" if n > 1 else name, *rest) for (name, *rest), n in rows.items()])
        echo()
    reasons = Counter((each["owner"], each["reason"], *each["remedies"]) for each in pods if each["reason"])
    for (owner, reason, *remedies), count in reasons.items():
        _print(f"{owner} ({printing.format_count(count, 'pod')}): {reason}")
        if remedies:
            _print(f"  would fit if: {' | '.join(remedies)}")
    for each in outcome["refusals"]:
        _print(f"{each['kind'].lower()} {_name(each)} could not create its pods: {each['reason']}")
    for each in outcome["services"]:
        _print(f"service {_name(each)} would have no endpoints" + " until new pods are ready" * bool(each["after"]))
    for each in outcome["budgets"]:
        _print(f"budget {_name(each)} would {'block' if each['blocks'] else 'slow'} the drain: {each['reason']}")
    for note in outcome["notes"]:
        _print(f"{note}.")
    _print(
        outcome["summary"]
        + (", counting only the objects that you can read" if outcome["partial"] else "")
        + ". Nothing was changed."
    )


def _destination(pod: Document) -> str:
    return str(pod["node"] or ("nowhere" if pod["fate"] == "waits" else "-"))


def _name(item: Document) -> str:
    return f"{item['namespace']}/{item['name']}"


def _print(text: str) -> None:
    echo(sanitized(text))
