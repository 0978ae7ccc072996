"""The `cluster set-address` and `cluster unset-address` commands, which edit ``spec.api`` of the ClusterSettings."""

from __future__ import annotations

import dataclasses
import shlex
import socket
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import click

from orchestr8.cli.options.arguments import parse_map
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster, duration_seconds
from orchestr8.cli.transport.http import MERGE
from orchestr8.client.access import ssl_context
from orchestr8.errors import NotFound
from orchestr8.util.addresses import parse_address
from orchestr8.util.dashboard_urls import page_address
from orchestr8.util.names import host_port

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_API_ENDPOINTS = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
_CONNECT_SECONDS = 1.0
_HANDSHAKE_SECONDS = 10.0
_POLL_SECONDS = 0.2


@dataclasses.dataclass(frozen=True, slots=True)
class _Settings:
    address: str
    names: tuple[str, ...]
    node_selector: dict[str, str]

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(filter(None, (*self.names, self.address)))


@click.command(
    "set-address",
    epilog="""\b
Examples:
  # Use a free address on the hosts' network, and a DNS name that points to it
  orchestr8 cluster set-address 192.0.2.10 --name cluster.example.org
  # Add only a name, for an external load balancer or a forwarded port
  orchestr8 cluster set-address --name cluster.example.org
""",
)
@click.argument("address", required=False)
@click.option("--name", "names", multiple=True, metavar="NAME", help="DNS name or IP to add to the certificates.")
@click.option("--node-selector", metavar="KEY=VALUE,...", help="Labels of the nodes that may announce the address.")
@click.option("--timeout", default="30s", show_default=True, metavar="TIME", help="How long to wait.")
@click.option(
    "--wait/--no-wait", default=True, show_default=True, help="Test the change from here, and undo it if it fails."
)
@with_cluster
def set_address(
    cluster: Cluster, address: str | None, names: tuple[str, ...], node_selector: str | None, timeout: str, wait: bool
) -> None:
    """Give sites, the API and the dashboard one address.

    ADDRESS is an unused IP address on the hosts' network. One node announces it, and another takes over if that node
    fails. Settings that you do not specify are kept.
    """
    if not (address or names) and node_selector is None:
        raise click.UsageError("specify an IP address, --name or both")
    wait_seconds, before = duration_seconds(timeout), _read_settings(cluster)
    desired = _Settings(
        _parse_floating_address(address) if address else before.address,
        tuple(dict.fromkeys((*map(_normalize, names), *before.names))),
        before.node_selector if node_selector is None else parse_map(node_selector),
    )
    _write_settings(cluster, before, desired, dry_run=True)
    port = cluster.api.get(_API_ENDPOINTS)["ports"][0]["port"]
    moves = bool(desired.address) and (bool(address) or desired.node_selector != before.node_selector)
    if moves:
        _bypass_floating_address(cluster, before)
    if wait and desired.address != before.address:
        _require_unused(desired.address, port)
    _write_settings(cluster, before, desired)
    if not wait:
        echo("The settings were saved. To test the address:  orchestr8 doctor --all")
        return
    deadline = time.monotonic() + wait_seconds
    problem = _wait_for(lambda: _certificate_problem(cluster, desired.hosts, port), deadline)
    if moves and not problem:
        problem = _wait_for(lambda: _address_problem(cluster, desired, port), deadline)
    if problem:
        _write_settings(cluster, desired, before)
        hint = "the previous settings were restored; to apply the change without testing it, add --no-wait"
        raise Failure(problem, hint, TIMED_OUT)
    _print_result(cluster, desired, port)


@click.command(
    "unset-address",
    epilog="""\b
Examples:
  orchestr8 cluster unset-address                         # Give up the address
  orchestr8 cluster unset-address --name old.example.org  # Remove only a name
""",
)
@click.option("--name", "names", multiple=True, metavar="NAME", help="Remove this name, and keep the address.")
@with_cluster
def unset_address(cluster: Cluster, names: tuple[str, ...]) -> None:
    """Remove the API's floating address, or a name."""
    before, names = _read_settings(cluster), tuple(map(_normalize, names))
    if unknown := [name for name in names if name not in before.names]:
        raise NotFound(f"{unknown[0]!r} is not in spec.api.names, which has: {', '.join(before.names) or 'no names'}")
    if names:
        desired = dataclasses.replace(before, names=tuple(name for name in before.names if name not in names))
    else:
        desired = _Settings("", before.names, {})
        _bypass_floating_address(cluster, before)
    _write_settings(cluster, before, desired)
    if removed := ", ".join(names) or before.address:
        echo(f"Removed {removed}. To replace kubeconfigs that use it, run on a master:  orchestr8 kubeconfig")
    else:
        echo("The cluster has no floating address.")
    if desired.names and not desired.address:
        name = shlex.quote(desired.names[0])
        echo(
            f"New kubeconfigs use {name}. To remove it too:  orchestr8 cluster unset-address --name {shlex.quote(name)}"
        )


def _normalize(name: str) -> str:
    with suppress(ValueError):
        return str(parse_address(name.strip()))
    return name.strip().lower().removesuffix(".")


def _parse_floating_address(text: str) -> str:
    try:
        return str(parse_address(text.strip()))
    except ValueError:
        raise click.UsageError(
            f"{text!r} is not an IP address: write it without a port or prefix length, and pass DNS names with --name"
        ) from None


def _read_settings(cluster: Cluster) -> _Settings:
    api = cluster.api.get(_SETTINGS)["spec"]["api"]
    return _Settings(api.get("address", ""), tuple(api.get("names") or ()), api.get("nodeSelector") or {})


def _write_settings(cluster: Cluster, before: _Settings, after: _Settings, *, dry_run: bool = False) -> None:
    """Patch only the fields that differ, so that another administrator's changes to the others survive."""
    patch: dict[str, Any] = {}
    if after.address != before.address:
        patch["address"] = after.address or None
    if after.names != before.names:
        patch["names"] = after.names
    if after.node_selector != before.node_selector:
        patch["nodeSelector"] = {**dict.fromkeys(before.node_selector), **after.node_selector}
    path = f"{_SETTINGS}?dryRun=All" if dry_run else _SETTINGS
    cluster.api.request("PATCH", path, {"spec": {"api": patch}}, content_type=MERGE)


def _connected_masters(cluster: Cluster) -> list[dict[str, Any]]:
    return [each for each in cluster.api.get(MASTERS_PATH)["masters"] if each["connected"]]


def _bypass_floating_address(cluster: Cluster, settings: _Settings) -> None:
    """Connect to a master directly, because the change can break a connection through the floating address."""
    if settings.address and urlsplit(cluster.api.server).hostname in settings.hosts:
        cluster.use_masters(_connected_masters(cluster))


def _announcer(cluster: Cluster) -> str:
    return str(cluster.api.get(_SETTINGS).get("status", {}).get("api", {}).get("node", ""))


def _require_unused(address: str, port: int) -> None:
    """Raise Failure if a device responds at the address, because announcing it would take that device offline."""
    try:
        socket.create_connection((address, port), _CONNECT_SECONDS).close()
    except ConnectionRefusedError:
        pass
    except OSError:
        return
    raise Failure(
        f"{address} is already in use by another device, so nothing was changed",
        f"choose an unused address; if that device forwards to the masters, use --name {shlex.quote(address)} instead",
        CHECK_FAILED,
    )


def _wait_for(find_problem: Callable[[], str], deadline: float) -> str:
    """Poll until there is no problem, and return the problem that remains at the deadline."""
    with printing.ProgressLine() as progress:
        while (problem := find_problem()) and time.monotonic() < deadline:
            progress.update("testing the new settings")
            time.sleep(_POLL_SECONDS)
    return problem


def _handshake(cluster: Cluster, host: str, port: int, name: str) -> str:
    """Verify that a server has the cluster's certificate for ``name``, and return our own address. Raises OSError."""
    with socket.create_connection((host, port), _CONNECT_SECONDS) as plain:
        plain.settimeout(_HANDSHAKE_SECONDS)
        with ssl_context(cluster.access).wrap_socket(plain, server_hostname=name) as connection:
            return str(connection.getsockname()[0])


def _certificate_problem(cluster: Cluster, names: Sequence[str], port: int) -> str:
    for master in _connected_masters(cluster):
        for name in names:
            try:
                _handshake(cluster, master["address"].rpartition(":")[0].strip("[]"), port, name)
            except ssl.SSLCertVerificationError:
                return (
                    f"master {master['name']} did not add {name} to its certificate: "
                    "it may be unable to write to its disk"
                )
            except OSError:
                break  # a client outside the masters' network cannot check every master
    return ""


def _address_problem(cluster: Cluster, settings: _Settings, port: int) -> str:
    from orchestr8.api.cluster.api_settings import NO_ANNOUNCER

    address, name = settings.address, _announcer(cluster)
    node = cluster.api.get(f"/api/v1/nodes/{name}") if name else None
    if node is None or not settings.node_selector.items() <= node["metadata"].get("labels", {}).items():
        return f"no node can announce {address}: {NO_ANNOUNCER}"
    try:
        source = _handshake(cluster, address, port, address)
        if any(each["address"] == source for each in node["status"]["addresses"]):
            _require_on_link(address, port)
    except OSError as error:
        return (
            f"node {name} announces {address}, but it is not reachable from here ({error.strerror or error}): the "
            "address must be on that node's subnet, and most cloud networks block addresses that they did not assign"
        )
    return ""


def _require_on_link(address: str, port: int) -> None:
    """Raise OSError unless the address is on a local subnet. The announcer itself reaches it even if no client can."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
        probe.connect((address, port))  # only looks up the route


def _print_result(cluster: Cluster, settings: _Settings, port: int) -> None:
    if not settings.hosts:
        echo("The settings were saved. The cluster has no floating address yet.")
        return
    server = f"https://{host_port(settings.address or settings.names[0], port)}"
    echo(f"API: {server}" + (f" (announced by node {_announcer(cluster)})" if settings.address else ""))
    echo(f"Dashboard: {page_address(server)}")
    if settings.address:
        echo(f"Sites: point the host names of Ingresses at {settings.address}.")
    if settings.names:
        target = settings.address or "the masters"
        echo(f"The certificates include {', '.join(settings.names)}. Make sure that each name leads to {target}.")
    echo("For a kubeconfig that uses it, run on a master:  orchestr8 kubeconfig --admin NAME")
