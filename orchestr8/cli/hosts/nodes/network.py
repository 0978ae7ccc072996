"""The `network` command, which inspects the cluster network, rotates its keys and opens its ports."""

from __future__ import annotations

from itertools import combinations
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.access.secrets import SETTINGS, wait_rotated
from orchestr8.cli.objects.workloads.pods import find_pod
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, Failure, reporting_errors, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.cli.transport.http import MERGE

_PATH_TEXTS = {"local": "direct (local)", "direct": "direct", "relayed": "relayed by {}", "unrelayed": "needs a relay"}


@click.group(
    epilog="""\b
Examples:
  orchestr8 network reach deploy/db  # Show which traffic the network policies allow
  orchestr8 network show             # Show each node's network mode, keys and paths
  orchestr8 network rotate-keys      # Rotate the WireGuard keys without interrupting traffic
  orchestr8 network open-ports       # Open this host's ports in ufw or firewalld (as root)
"""
)
def network() -> None:
    """Inspect the network, rotate keys and open ports."""


@network.command()
@click.option(
    "--role",
    "roles",
    type=click.Choice(("master", "worker")),
    multiple=True,
    help="Open the ports of this role; default: the roles that this host has.",
)
@click.option(
    "--address",
    metavar="IP",
    help="IP address at which other hosts reach this one, which selects firewalld's zone; default: from the settings.",
)
def open_ports(roles: tuple[str, ...], address: str | None) -> None:
    """Open this host's ports in ufw or firewalld.

    `orchestr8 leave` and `orchestr8 uninstall --purge` close them again.
    """
    from orchestr8 import config
    from orchestr8.cli.hosts.firewall.ports import offer_to_open
    from orchestr8.cli.hosts.monitoring.diagnosis import roles_here
    from orchestr8.doctor.firewall import active_firewall

    require_root("network open-ports")
    with reporting_errors(api_hints=False):
        wanted = roles or roles_here()
        if not wanted:
            raise click.UsageError("this host is not part of a cluster: specify --role")
        worker = config.load_worker().worker
        saved = config.load_master().master.address if "master" in wanted else worker.address or worker.joined_address
        if offer_to_open(wanted, address or saved, consent=True):
            return
        if firewall := active_firewall():
            echo(f"{firewall} already has orchestr8's rules")
        else:
            echo("neither ufw nor firewalld is active on this host")


@network.command()
@output_option
@with_cluster
def show(cluster: Cluster, output_format: str | None) -> None:
    """Show each node's network state and the paths between sites."""
    status = cluster.api.get("/orchestr8/v1/status")["network"]
    objects = cluster.api.get("/api/v1/nodes")["items"]
    nodes, sites = [_node_summary(node) for node in objects], status.get("sites", ())
    paths = _paths(status, objects)
    if output_format:
        printing.show_object({**status, "nodes": nodes, "paths": paths}, output_format)
        return
    echo(f"Network: {status['line']}\n")
    printing.TextTable(["Node", "Mode", "WireGuard", "Keys", "MTU", "Encrypted"]).show(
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
    if not sites:
        echo("\nAll paths between nodes are direct.")
        return
    echo()
    printing.TextTable(["Node", "Site", "Public address"]).show(
        [each["node"], each["site"], each.get("publicAddress") or "-"] for each in sites
    )
    echo()
    printing.TextTable(["From", "To", "Path", "State"]).show(
        [each["from"], each["to"], _PATH_TEXTS[each["path"]].format(each["relay"]), each["state"] or "-"]
        for each in paths
    )
    if any(each["relay"] for each in paths):
        echo(f"\nThe relay {status['relay']} decrypts the traffic that it forwards, and can read it.")


def _paths(status: dict[str, Any], objects: list[dict[str, Any]]) -> list[dict[str, str]]:
    """Describe the path between every two nodes. Only paths across NAT have a state."""
    import msgspec

    from orchestr8.api.cluster.network_settings import NetworkStatus
    from orchestr8.api.cluster.node import Node
    from orchestr8.api.network.sites import Topology, silent_peers

    topology, paths = Topology(msgspec.convert(status, NetworkStatus)), []
    for a, b in combinations(msgspec.convert(objects, list[Node]), 2):
        source, target = a.metadata.name, b.metadata.name
        kind = topology.path(source, target)
        is_up = a.is_ready and b.is_ready and target not in silent_peers(a) and source not in silent_peers(b)
        state = "" if kind in ("local", "unrelayed") else "up" if is_up else "down"
        relay = topology.relay if kind == "relayed" else ""
        paths.append({"from": source, "to": target, "path": kind, "relay": relay, "state": state})
    return paths


@network.command("rotate-keys")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until all nodes use the new keys.")
@with_cluster
def rotate_keys(cluster: Cluster, timeout: str, wait: bool) -> None:
    """Rotate the WireGuard keys of all nodes.

    Each old key is deleted once no node uses it.
    """
    wait_seconds = duration_seconds(timeout)
    status = cluster.api.get("/orchestr8/v1/status")
    current, nodes = status["network"], len(status["nodes"])
    if not current["encrypted"]:
        raise Failure(
            "traffic between nodes is not encrypted, so there are no keys to rotate", "orchestr8 network show"
        )
    if current["keysSettled"] < nodes:
        raise Failure(
            f"the previous rotation is not complete: {current['keysSettled']} of {nodes} nodes use the keys of"
            f" generation {current['keyGeneration']}",
            "check the nodes with `orchestr8 network show`; if one is permanently lost: orchestr8 delete node NAME",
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
        echo(f"all nodes now use keys of generation {generation}")
    else:
        echo(f"generation {generation} was requested: see `orchestr8 network show`")


def _nodes_behind(status: dict[str, Any], generation: int) -> str:
    done, nodes = status["network"]["keysSettled"], len(status["nodes"])
    is_done = status["network"]["keyGeneration"] >= generation and done == nodes
    return "" if is_done else f"{done} of {nodes} nodes have switched to the new keys"


def _node_summary(node: dict[str, Any]) -> dict[str, Any]:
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
@output_option
@with_cluster
def reach(cluster: Cluster, what: str, output_format: str | None) -> None:
    """Show which traffic the NetworkPolicies allow for a pod."""
    name = find_pod(cluster, what)[0]["metadata"]["name"]
    response = cluster.api.get(f"/orchestr8/v1/reach/{quote(cluster.namespace)}/{quote(name)}")
    if output_format:
        printing.show_object(response, output_format)
        return
    echo(f"Policies of pod {name}: {', '.join(response['policies']) or 'none'}")
    for heading, direction in (("From", response["ingress"]), ("To", response["egress"])):
        rows = [
            [each["workload"], each["pods"], ", ".join(each["ports"]) or f"blocked by {each['closedBy']}"]
            for each in direction["peers"]
        ]
        rows += [
            [", ".join(each["networks"]) or "any external address", "-", ", ".join(each["ports"])]
            for each in direction["outside"]
        ]
        echo()
        printing.TextTable([heading, "Pods", "Ports"]).show(rows)
    if not response["allNamespaces"]:
        echo("\nShowing only namespaces whose pods and policies you are allowed to list.")
