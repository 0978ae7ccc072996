"""Tests of the agent's overlay network: status reports, required encryption, and operation without masters."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.network_settings import NetworkSettings, NetworkStatus, NodeOverlay, WireGuardKey
from orchestr8.api.cluster.node import Node, NodeAddress, NodeSpec, NodeStatus
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec, ClusterSettingsStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.doctor.model import ProbedPath
from orchestr8.errors import NotFound
from orchestr8.worker.network.base import NodeRoute, PeerKey
from orchestr8.worker.network.host.problems import HostProblem, RequiredPort
from tests.support.agent.world import pod, world

KEY = "A" * 43 + "="


def settings(status: NetworkStatus | None = None, **spec: str) -> ClusterSettings:
    return ClusterSettings(
        metadata=ObjectMeta(name="cluster"),
        spec=ClusterSettingsSpec(network=NetworkSettings(**spec)),
        status=ClusterSettingsStatus(network=status or NetworkStatus()),
    )


def other() -> Node:
    output = NodeOverlay(keys=(WireGuardKey(generation=3, public_key=KEY, port=51821),), settled_generation=3)
    return Node(
        metadata=ObjectMeta(name="w2"),
        spec=NodeSpec(pod_cidr="10.70.2.0/24", pod_cidrs=("10.70.2.0/24", "fd00:70:0:2::/64")),
        status=NodeStatus(addresses=(NodeAddress(type="InternalIP", address="10.0.0.8"),), overlay=output),
    )


ROUTE = NodeRoute(
    node="w2", node_ips=("10.0.0.8",), pod_cidrs=("10.70.2.0/24", "fd00:70:0:2::/64"),
    keys=(PeerKey(generation=3, public_key=KEY, port=51821),), settled_generation=3,
)  # fmt: skip


async def test_no_pod_starts_until_required_encryption_is_available(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.network.problem = "no module"
        w.cluster.put(settings(encrypt="required"))
        await w.cluster.until(lambda: w.cluster.condition("NetworkUnavailable") == "True")
        w.cluster.put(pod())
        await trio.sleep(30)
        assert not w.cluster.ready("uid-web") and w.network.addresses == {}
        w.network.problem = ""
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.cluster.until(lambda: w.cluster.condition("NetworkUnavailable") == "False")
        assert w.cluster.condition("TrafficEncrypted") == "True"


async def test_running_pods_survive_network_unavailable(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.network.problem = "no module"
        w.cluster.put(settings(encrypt="required"))
        await w.cluster.until(lambda: w.cluster.condition("NetworkUnavailable") == "True")
        await trio.sleep(30)
        assert w.cluster.ready("uid-web") and len(w.network.addresses) == 1


async def test_node_reports_overlay_status_and_path_mtu_probes(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: w.cluster.condition("PathMTUVerified") == "True")
        output = w.cluster.node_status.overlay
        assert output is not None and output.wireguard is True and output.mode == "direct"
        w.network.paths = (ProbedPath(node="w2", packet_bytes=1450, passing_bytes=1400),)
        await w.cluster.until(lambda: w.cluster.condition("PathMTUVerified") == "False")
        w.network.paths = ()
        await w.cluster.until(lambda: w.cluster.condition("PathMTUVerified") == "True")


async def test_routes_keys_and_encryption_are_restored_without_masters(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.network.problem = ""
        w.cluster.put(other())
        w.cluster.put(settings(NetworkStatus(mode="wireguard", encrypted=True)))
        await w.cluster.until(lambda: w.cluster.condition("TrafficEncrypted") == "True")
        assert w.network.routes == (ROUTE,)
        await trio.sleep(2)
        await w.kill_agent()
        await w.stop_master("m1")
        await w.stop_master("m2")
        w.network.routes, w.network.overlay = (), msgspec.structs.replace(w.network.overlay, mode="direct")
        await w.start_agent()
        await trio.sleep(5)
        assert w.network.routes == (ROUTE,)
        assert w.network.overlay.mode == "wireguard"


async def test_node_reports_host_problems(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: w.cluster.condition("HostFitsPods") == "True")
        w.network.findings = (HostProblem("FirewallClosesPort", "mend this"), HostProblem("LowLimit", "and this"))
        await w.cluster.until(lambda: w.cluster.condition("HostFitsPods") == "False")
        (output,) = [each for each in w.cluster.node_status.conditions if each.type == "HostFitsPods"]
        assert (output.reason, output.message) == ("FirewallClosesPort", "mend this\nand this")
        w.network.moved_to = ("m1",)  # a master runs on this host, so other nodes must reach its port
        await w.cluster.until(
            lambda: w.network.doors == (RequiredPort(protocol="tcp", port=7443, purpose="the master on this host"),)
        )


async def test_node_reports_an_address_change(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: w.cluster.node_status.addresses != ())
        w.network.moved_to = ("10.0.0.77", "fd00::77")
        await w.cluster.until(
            lambda: [each.address for each in w.cluster.node_status.addresses[:2]] == ["10.0.0.77", "fd00::77"]
        )
        assert w.network.node_ips == ("10.0.0.77", "fd00::77")


async def test_dual_stack_pod_and_host_have_an_address_of_each_family(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.network.moved_to = ("10.0.0.9", "fd00::9")
        ranges = ("10.70.1.0/24", "fd00:70:0:1::/64")
        w.cluster.put(settings(pod_cidr_v6="fd00:70::/48"))
        w.cluster.put(Node(metadata=ObjectMeta(name="w1"), spec=NodeSpec(pod_cidr=ranges[0], pod_cidrs=ranges)))
        await trio.sleep(2)
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        status = w.cluster.statuses["uid-web"]
        assert [each.ip for each in status.pod_ips] == ["10.70.1.1", "fd00:70:0:1::1"]
        assert [each.ip for each in status.host_ips] == ["10.0.0.9", "fd00::9"]
        assert w.network.addresses == {"uid-web": ("10.70.1.1", "fd00:70:0:1::1")}
        await w.kill_agent()
        await w.start_agent()
        await trio.sleep(5)
        assert [each.ip for each in w.cluster.statuses["uid-web"].pod_ips] == ["10.70.1.1", "fd00:70:0:1::1"]


async def test_host_ping_reports_whether_another_node_is_reachable(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.reaches = {"10.0.0.10": True, "10.0.0.11": False}.__getitem__
        for number in (10, 11):
            status = NodeStatus(addresses=(NodeAddress(type="InternalIP", address=f"10.0.0.{number}"),))
            w.cluster.put(Node(metadata=ObjectMeta(name=f"n{number}"), status=status))
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > 1)
        received = {}
        for name in ("n10", "n11", "10.0.0.10"):
            async with w.connection().stream("host.ping", {"node": name}) as stream:
                if name.startswith("n"):
                    received[name] = await stream.receive()
                    continue
                with pytest.raises(NotFound, match="has no address for"):
                    await stream.receive()
        assert received == {"n10": {"answers": True}, "n11": {"answers": False}}
