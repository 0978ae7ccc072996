"""Nodes on two subnets, with a router between them that can inspect their packets.

The hosts share one bridge, but their addresses are in different subnets, so the host ``r`` forwards every packet
between them. The lab has no uplink.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from orchestr8.worker.network.base import NodeRoute, OverlaySpec, PeerKey
from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Lab
from tests.cluster.network.conftest import SERVICE_CIDR, Network, Pod

SNIFF = str(Path(__file__).with_name("sniff.py"))
WIREGUARD_GO = "wireguard-go"
VXLAN = OverlaySpec(mode="vxlan")
WIREGUARD = OverlaySpec(mode="wireguard", generation=1)


class Node:
    """One node: its KernelNetwork, one dual-stack pod and its last report."""

    def __init__(self, lab: Lab, name: str, number: int) -> None:
        self.lab, self.name, self.number = lab, name, number
        self.host = lab[name]
        self.ips = (f"10.78.{number}.11", f"fd00:78:{number}::11")
        self.pod_cidrs = (f"10.70.{number}.0/24", f"fd00:70:0:{number}::/64")
        self.report: dict[str, Any] = {}
        self.move(self.ips)
        self.start()
        self.pod = Pod(self.host, name, f"10.70.{number}.5")
        self.pod_v6 = f"fd00:70:0:{number}::5"

    def move(self, ips: tuple[str, str]) -> None:
        """Set the host's addresses and its route to the other subnet."""
        self.host.run(["ip", "-4", "addr", "flush", "dev", "eth0"])
        self.host.run(["ip", "-6", "addr", "flush", "dev", "eth0", "scope", "global"])
        for ip in ips:
            length = ["/64", "nodad"] if ":" in ip else ["/24"]
            self.host.run(["ip", "addr", "add", f"{ip}{length[0]}", "dev", "eth0", *length[1:]])
        for gateway in (f"10.78.{self.number}.1", f"fd00:78:{self.number}::1"):
            self.host.run(["ip", "route", "replace", "default", "via", gateway, "dev", "eth0"])
        self.ips = ips

    def start(self, program: str = WIREGUARD_GO) -> None:
        self.network = Network(self.host, self.ips[0], program)
        self.open()

    def open(self) -> None:
        self.network.open(list(self.ips), list(self.pod_cidrs), [SERVICE_CIDR])

    def route(self) -> NodeRoute:
        """Return the route that the other nodes get for this one."""
        keys = msgspec.convert(self.report.get("keys", []), tuple[PeerKey, ...])
        return NodeRoute(
            node=self.name, node_ips=self.ips, pod_cidrs=self.pod_cidrs, keys=keys,
            settled_generation=self.report.get("settled_generation", 0),
        )  # fmt: skip

    def shown(self, *arguments: str) -> str:
        return self.host.run(["ip", *arguments]).stdout


class Far:
    """The nodes ``a`` and ``b``, each on its own subnet."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        router = lab["r"]
        for number in (1, 2):
            router.run(["ip", "addr", "add", f"10.78.{number}.1/24", "dev", "eth0"])
            router.run(["ip", "addr", "add", f"fd00:78:{number}::1/64", "dev", "eth0", "nodad"])
        for name in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
            router.run(["sh", "-c", f"echo 1 >/proc/sys/net/{name}"])
        # All hosts share one bridge, so the router would otherwise redirect them to each other.
        router.run(["sh", "-c", "for f in /proc/sys/net/ipv4/conf/*/send_redirects; do echo 0 >$f; done"])
        router.run(["nft", "-f", "-"], input=NO_REDIRECTS)
        self.a, self.b = Node(lab, "w1", 1), Node(lab, "w2", 2)
        self.nodes = (self.a, self.b)
        self.settle(VXLAN)
        for node in self.nodes:
            node.network.attach(f"uid-{node.name}", node.pod.pid, [node.pod.ip, node.pod_v6])

    def record(self, spec: OverlaySpec) -> None:
        """Sync each node once with its own and the other's last report."""
        for node, other in ((self.a, self.b), (self.b, self.a)):
            node.report = node.network.sync_routes([other.route()], spec)

    def settle(self, spec: OverlaySpec) -> None:
        def sync_and_report() -> list[dict[str, Any]]:
            self.record(spec)
            return [node.report for node in self.nodes]

        until(
            f"both nodes have applied {spec}", sync_and_report,
            holds=lambda reports: all(
                not report["pending"] and not report["unreachable"] and report["mode"] == spec.mode
                and (spec.mode != "wireguard" or report["settled_generation"] == spec.generation)
                for report in reports
            ),
        )  # fmt: skip

    def assert_pods_talk(self) -> None:
        a, b = self.a, self.b
        assert a.pod.ask(b.pod.ip) == [f"w2 {a.pod.ip}"]
        assert b.pod.ask(a.pod_v6) == [f"w1 {b.pod_v6}"]
        assert a.pod.ask(b.pod_v6, protocol="udp") == [f"w2 {a.pod_v6}"]

    @contextmanager
    def sniffing(self, needle: str) -> Iterator[dict[str, int]]:
        """Count the packets that pass the router. The result is complete at the end of the block."""
        counts: dict[str, int] = {}
        process = self.lab["r"].popen(
            [sys.executable, SNIFF, needle], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )  # fmt: skip
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stdout.readline() == b"listening\n"
        yield counts
        process.stdin.close()
        counts.update(json.loads(process.stdout.readline()))
        process.wait(timeout=30)
        process.stdout.close()


NO_REDIRECTS = """
table ip6 lab_router {
    chain out {
        type filter hook output priority 0
        icmpv6 type nd-redirect drop
    }
}
"""


@pytest.fixture(scope="package")
def shared_far(session_lab_of: MakeLab) -> Iterator[Far]:
    with session_lab_of("w1", "w2", "r") as lab:
        far = Far(lab)
        yield far
        for node in far.nodes:
            node.network.end()


@pytest.fixture
def far(shared_far: Far) -> Iterator[Far]:
    """Yield the nodes as the previous test left them, and remove the router's faults afterwards."""
    yield shared_far
    shared_far.lab.heal()
