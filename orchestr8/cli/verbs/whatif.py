"""Ask a master what would happen, for `orchestr8 whatif`. It works that out on a copy of the state."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

import click

from orchestr8.cli import files, output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.evictions import WHATIF
from orchestr8.cli.failures import CHECK_FAILED
from orchestr8.cli.verbs.apply import apply_manifest
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest
from orchestr8.errors import Orchestr8Error
from orchestr8.terminal_text import sanitized

Document = dict[str, Any]
_nodes = click.argument("nodes", nargs=-1, required=True, metavar="NODE...", shell_complete=complete_names("nodes"))
_format = click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Print the answer.")


@click.group(
    epilog="""\b
Examples:
  orchestr8 whatif drain w1             where each pod would go, and which budgets block
  orchestr8 whatif lose w1,w2           which Services would be without endpoints
  orchestr8 whatif add 20 web           do 20 more replicas fit, and what would make them fit?
  orchestr8 whatif apply -f web.yaml    what its roll-out would do

It ends with 11 if something would not run, not be reachable or not be done.
"""
)
def whatif() -> None:
    """Show what the scheduler and the controllers would do, and change nothing.

    Every pod that finds a node is taken to become ready.
    """


@whatif.command()
@_nodes
@_format
@with_cluster
def drain(cluster: Cluster, nodes: tuple[str, ...], output_format: str | None) -> None:
    """Suppose that nodes are drained."""
    _ask(cluster, {"action": "drain", "nodes": _names(nodes)}, output_format)


@whatif.command()
@_nodes
@_format
@with_cluster
def lose(cluster: Cluster, nodes: tuple[str, ...], output_format: str | None) -> None:
    """Suppose that the hosts of nodes or masters fail at the same moment."""
    _ask(cluster, {"action": "lose", "nodes": _names(nodes)}, output_format)


@whatif.command()
@click.argument("replicas", type=click.IntRange(min=1))
@click.argument("workload", metavar="[KIND/]NAME", shell_complete=complete_names("deployments"))
@_format
@with_cluster
def add(cluster: Cluster, replicas: int, workload: str, output_format: str | None) -> None:
    """Suppose that a Deployment, StatefulSet or ReplicaSet gets more replicas."""
    kind, _, name = workload.rpartition("/")
    question = {"action": "add", "replicas": replicas, "namespace": cluster.namespace, "name": name}
    _ask(cluster, question | {"kind": cluster.find(kind).kind if kind else ""}, output_format)


@whatif.command()
@files.with_file_options(required=True)
@_format
@with_cluster
def apply(cluster: Cluster, sources: tuple[str, ...], recursive: bool, output_format: str | None) -> None:
    """Suppose that the objects in files are applied."""
    objects = [_as_applied(cluster, each) for each in manifests.read(sources, recursive=recursive)]
    _ask(cluster, {"action": "apply", "namespace": cluster.namespace, "objects": objects}, output_format)


def _as_applied(cluster: Cluster, manifest: Manifest) -> Document:
    """Return an existing object as `apply` would leave it, and a new one as the file has it."""
    if cluster.by_kind(manifest.api_version, manifest.kind) is None:  # an earlier object may define the kind
        return manifest.document
    placed = files.place(cluster, manifest)
    try:
        applied = apply_manifest(cluster.api, placed, dry_run=True) if manifest.name else None
    except Orchestr8Error:  # an earlier object may mend that; else the answer has the refusal
        return placed.document
    return placed.document if applied is None or applied.verb == "created" else output.without_managers(applied.value)


def _names(words: Sequence[str]) -> list[str]:
    return list(dict.fromkeys(name.removeprefix("node/") for word in words for name in word.split(",") if name))


def _ask(cluster: Cluster, question: Document, output_format: str | None) -> None:
    outcome = cluster.api.request("POST", WHATIF, question).json()
    if output_format:
        output.show_object(outcome, output_format)
    else:
        _show(outcome)
    if outcome["harmful"]:
        raise SystemExit(CHECK_FAILED)


def _show(outcome: Document) -> None:
    for each in outcome["objects"]:
        reason = f": {each['reason']}" if each["reason"] else ""
        _say(f"{each['kind'].lower()}/{each['name']} would be {each['result']}{reason}")
    pods = outcome["pods"]
    rows = Counter((_name(each), each["fate"], each["fromNode"] or "-", _where(each)) for each in pods)
    if rows:
        table = output.TextTable(("pod", "fate", "from", "to"))
        table.show([(f"{name} ({n})" if n > 1 else name, *rest) for (name, *rest), n in rows.items()])
        click.echo()
    reasons = Counter((each["owner"], each["reason"], *each["remedies"]) for each in pods if each["reason"])
    for (owner, reason, *remedies), count in reasons.items():
        _say(f"{owner} ({output.format_count(count, 'pod')}): {reason}")
        if remedies:
            _say(f"  would fit if: {' | '.join(remedies)}")
    for each in outcome["refusals"]:
        _say(f"{each['kind'].lower()} {_name(each)} could not create its pods: {each['reason']}")
    for each in outcome["services"]:
        _say(f"service {_name(each)} would be without endpoints" + " until new pods are ready" * bool(each["after"]))
    for each in outcome["budgets"]:
        _say(f"budget {_name(each)} would {'block' if each['blocks'] else 'slow'} the drain: {each['reason']}")
    for note in outcome["notes"]:
        _say(f"{note}.")
    _say(outcome["summary"] + (", of what you may read" if outcome["partial"] else "") + ". Nothing was changed.")


def _where(pod: Document) -> str:
    return str(pod["node"] or ("nowhere" if pod["fate"] == "waits" else "-"))


def _name(item: Document) -> str:
    return f"{item['namespace']}/{item['name']}"


def _say(text: str) -> None:
    click.echo(sanitized(text))
