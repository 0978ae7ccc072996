"""Benchmark of TCP throughput between pods in different sites, against plain WireGuard between their hosts.

    python -m tests.bench.nat [--rounds 7] [--seconds 2]

The direct path leads from a home to the rented host, and the relayed path through it to another home. The plain
tunnels use the same routers, WireGuard implementation and MTU. The two take turns going first, and the ratio is the
median of the rounds' ratios. Both sides may be limited by wireguard-go; with kernel WireGuard, the ratio may be lower.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections.abc import Sequence

from tests.bench.figures import Figure, Series, table
from tests.cluster import containers, sites
from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host, Lab, registry
from tests.cluster.manifests import container, pod
from tests.cluster.network.conftest import wait_listening
from tests.cluster.space import Space

TARGET_RATIO = 0.9
_PLAIN = {"rented": "10.99.0.1", "a": "10.99.0.2", "b": "10.99.0.3"}
_PLAIN_PORT = "51900"
_RECEIVER = """
import socket
server, buffer = socket.create_server(("", 5201)), bytearray(1 << 20)
print("listening", flush=True)
while True:
    with server.accept()[0] as connection:
        while connection.recv_into(buffer):
            pass
"""
# The clock stops when the receiver has read everything and closed the connection.
_SENDER = """
import socket, sys, time
connection, chunk, sent = socket.create_connection((sys.argv[1], 5201), timeout=40), bytes(1 << 17), 0
started = time.monotonic()
while time.monotonic() - started < float(sys.argv[2]):
    sent += connection.send(chunk)
connection.shutdown(socket.SHUT_WR)
connection.recv(1)
print(8e-6 * sent / (time.monotonic() - started))
"""


def _create_plain_tunnels(lab: Lab, program: str, mtu: int) -> None:
    keys = {}
    for name, address in _PLAIN.items():
        host = lab[name]
        host.run([program, "plain"] if program else ["ip", "link", "add", "plain", "type", "wireguard"])
        host.run(["sh", "-c", f"wg genkey | wg set plain private-key /dev/stdin listen-port {_PLAIN_PORT}"])
        sites.ip(host, f"addr add {address}/24 dev plain", f"link set plain mtu {mtu} up")
        keys[name] = host.run(["wg", "show", "plain", "public-key"]).stdout.strip()
    hub = f"{keys['rented']} endpoint {lab['rented'].ip}:{_PLAIN_PORT} allowed-ips 10.99.0.0/24 persistent-keepalive 5"
    for name in ("a", "b"):
        lab["rented"].run(["wg", "set", "plain", "peer", keys[name], "allowed-ips", _PLAIN[name]])
        lab[name].run(["wg", "set", "plain", "peer", *hub.split()])


def _send(host: Host, prefix: Sequence[str], address: str, seconds: float) -> float:
    return float(host.run([*prefix, sys.executable, "-c", _SENDER, address, str(seconds)]).stdout)


def _measure_paths(cluster: Cluster, rounds: int, seconds: float) -> list[Figure]:
    lab, space, figures = cluster.lab, Space(cluster.api, "default"), []
    space.create(*(pod(name, container("sleep 3600"), nodeName=name) for name in _PLAIN))
    pods = {name: space.pod_when(name, "runs", is_live) for name in _PLAIN}
    in_pod = {name: ["nsenter", f"--target={containers.only(lab[name], pods[name]).pid}", "--net"] for name in pods}
    for path, target in (("direct", "rented"), ("relayed", "b")):
        for prefix in ([], in_pod[target]):
            wait_listening(lab[target].popen([*prefix, sys.executable, "-c", _RECEIVER], stdout=subprocess.PIPE))
        senders = {"pods": (in_pod["a"], pods[target]["status"]["podIP"]), "plain": ([], _PLAIN[target])}
        rates: dict[str, list[float]] = {name: [] for name in senders}
        for sender in senders.values():
            _send(lab["a"], *sender, 0.5)  # warm up
        for index in range(rounds):
            for name in sorted(senders, reverse=bool(index % 2)):
                rates[name].append(_send(lab["a"], *senders[name], seconds))
        plain = Series("plain WireGuard", rates["plain"])
        figures.append(Figure(f"throughput across NAT, {path}", "Mbit/s", rates["pods"], at_least=True, peer=plain))
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2.0)
    options = parser.parse_args()
    with Lab(hosts=(*_PLAIN, "ra", "rb"), registry=True) as lab, Cluster(lab, ["rented"], list(_PLAIN)) as cluster:
        sites.build_home(lab, "ra", {"a": 10})
        sites.build_home(lab, "rb", {"b": 10}, random_ports=True)
        registry.start(lab)
        sites.start_cluster(cluster, lab["rented"].ip)
        overlays = until(
            "all nodes use WireGuard",
            lambda: [node["status"].get("overlay", {}) for node in cluster.api.items(NODES)],
            holds=lambda reports: all(each.get("mode") == "wireguard" for each in reports),
        )
        program = sites.wireguard_program(lab["rented"])
        _create_plain_tunnels(lab, program, overlays[0]["mtu"])
        figures = _measure_paths(cluster, options.rounds, options.seconds)
    print(table(figures))
    ratios = {figure.name: figure.ratio for figure in figures}
    print(json.dumps({"wireguard": program or "kernel", "ratios": ratios, "target_ratio": TARGET_RATIO}, indent=2))


if __name__ == "__main__":
    main()
