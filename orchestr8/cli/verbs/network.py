"""Show the network between nodes, and rotate its keys, for `orchestr8 network`."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, duration_seconds, with_cluster
from orchestr8.cli.failures import CHECK_FAILED, Failure
from orchestr8.cli.http import MERGE
from orchestr8.cli.pods import find_pod
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.verbs.secrets import SETTINGS, wait_rotated


@click.group(
    epilog="""\b
Examples:
  orchestr8 network reach deploy/db  who may talk to these pods, and to whom they may talk
  orchestr8 network show             how nodes reach each other, node by node
  orchestr8 network rotate-keys      new WireGuard keys on every node; no traffic is interrupted
"""
)
def network() -> None:
    """Show the network between nodes, rotate its keys, and tell who may talk to whom."""


@network.command()
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def show(cluster: Cluster, output_format: str | None) -> None:
    """Show how nodes reach each other, and the state of each node."""
    status = cluster.api.get("/orchestr8/v1/status")["network"]
    nodes = [_node(node) for node in cluster.api.get("/api/v1/nodes")["items"]]
    if output_format:
        output.show_object({**status, "nodes": nodes}, output_format)
        return
    click.echo(f"Network: {status['line']}\n")
    output.TextTable(["Node", "Mode", "WireGuard", "Keys", "MTU", "Encrypted"]).show(
        [
            each["name"],
            each["mode"] or "?",
            "yes" if each["wireguard"] else "no",
            ", ".join(map(str, each["keyGenerations"])) or "-",
            str(each["mtu"] or "?"),
            each["encrypted"],
        ]
        for each in nodes
    )


@network.command("rotate-keys")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until every node uses only new keys.")
@with_cluster
def rotate_keys(cluster: Cluster, timeout: str, wait: bool) -> None:
    """Make a new WireGuard key on every node, and delete old ones when nobody uses them any more."""
    wait_seconds = duration_seconds(timeout)
    status = cluster.api.get("/orchestr8/v1/status")
    current, nodes = status["network"], len(status["nodes"])
    if not current["encrypted"]:
        raise Failure("traffic between nodes is not encrypted: there are no keys in use", "orchestr8 network show")
    if current["keysSettled"] < nodes:
        raise Failure(
            f"the previous rotation is not complete: {current['keysSettled']} of {nodes} nodes use the keys of"
            f" generation {current['keyGeneration']}",
            "see which with `orchestr8 network show`; a node that is lost for good: orchestr8 delete node NAME",
            CHECK_FAILED,
        )
    generation = current["keyGeneration"] + 1
    settings = cluster.api.get(SETTINGS)
    body = {
        "metadata": {"resourceVersion": settings["metadata"]["resourceVersion"]},
        "spec": {"network": {"keyGeneration": generation}},
    }
    cluster.api.request("PATCH", SETTINGS, body, content_type=MERGE)
    if wait:
        wait_rotated(cluster, wait_seconds, lambda status: _nodes_behind(status, generation), "orchestr8 network show")
        click.echo(f"every node uses keys of generation {generation} alone")
    else:
        click.echo(f"generation {generation} was requested: see `orchestr8 network show`")


def _nodes_behind(status: dict[str, Any], generation: int) -> str:
    done, nodes = status["network"]["keysSettled"], len(status["nodes"])
    is_done = status["network"]["keyGeneration"] >= generation and done == nodes
    return "" if is_done else f"{done} of {nodes} nodes use new keys alone"


def _node(node: dict[str, Any]) -> dict[str, Any]:
    overlay = node["status"].get("overlay") or {}
    conditions = {each["type"]: each["status"] for each in node["status"].get("conditions", ())}
    return {
        "name": node["metadata"]["name"],
        "mode": overlay.get("mode"),
        "wireguard": bool(overlay.get("wireguard")),
        "problem": overlay.get("problem", ""),
        "keyGenerations": [key.get("generation", 0) for key in overlay.get("keys", ())],
        "mtu": overlay.get("mtu"),
        "encrypted": {"True": "yes", "False": "no"}.get(conditions.get("TrafficEncrypted", ""), "?"),
    }


@network.command()
@click.argument("what", metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def reach(cluster: Cluster, what: str, output_format: str | None) -> None:
    """Show who may talk to a pod and to whom it may talk, by the NetworkPolicies of both sides."""
    name = find_pod(cluster, what)[0]["metadata"]["name"]
    answer = cluster.api.get(f"/orchestr8/v1/reach/{quote(cluster.namespace)}/{quote(name)}")
    if output_format:
        output.show_object(answer, output_format)
        return
    click.echo(f"Policies of pod {name}: {', '.join(answer['policies']) or 'none'}")
    for heading, direction in (("From", answer["ingress"]), ("To", answer["egress"])):
        rows = [
            [each["workload"], each["pods"], ", ".join(each["ports"]) or f"closed by {each['closedBy']}"]
            for each in direction["peers"]
        ]
        rows += [
            [", ".join(each["networks"]) or "any address outside", "-", ", ".join(each["ports"])]
            for each in direction["outside"]
        ]
        click.echo()
        output.TextTable([heading, "Pods", "Ports"]).show(rows)
    if not answer["allNamespaces"]:
        click.echo("\nOnly namespaces whose pods and policies you may list are shown.")
