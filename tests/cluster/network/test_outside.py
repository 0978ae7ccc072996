"""Tests of address announcement with real ARP, and of health check ports."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

import pytest

from orchestr8.worker.network.base import HealthCheck
from tests.cluster.api import until
from tests.cluster.network.conftest import Network, Nodes
from tests.support.cluster.network.services import names, service

VIP = "10.77.0.222"


@pytest.fixture
def vip(nodes: Nodes) -> Iterator[str]:
    """Yield a virtual IP of a Service, which either node can announce."""
    nodes.serve(service(nodes.a, nodes.c, external_ips=(VIP,)))
    yield VIP
    for network in nodes.networks:
        network.outside([], [], True)
    _flush_neighbour(nodes)


def _mac(network: Network) -> str:
    (link,) = json.loads(network.host.run(["ip", "-j", "link", "show", "dev", "eth0"]).stdout)
    return str(link["address"])


def _cached_mac(nodes: Nodes, address: str = VIP) -> str:
    """Return the MAC that a host on the segment has for the address."""
    listed = json.loads(nodes.lab.outside(["ip", "-j", "neigh", "show", address]) or "[]")
    return next((str(each["lladdr"]) for each in listed if "lladdr" in each), "")


def _flush_neighbour(nodes: Nodes) -> None:
    nodes.lab.outside(["ip", "neigh", "flush", "to", VIP])


def _wait_for_move(nodes: Nodes, network: Network) -> None:
    until("the neighbour cache has the new MAC", lambda: _cached_mac(nodes), holds=lambda mac: mac == _mac(network))


def test_announcing_node_answers_arp_and_serves_the_address(nodes: Nodes, vip: str) -> None:
    assert names(nodes.ask_from_outside(vip, 80)) <= {"no", "error"}, "no node announces the address yet"
    nodes.w1.outside([vip], [], True)
    until(
        "the address responds",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    assert _cached_mac(nodes) == _mac(nodes.w1)
    assert names(nodes.w2.ask(vip, 80, count=40)) == {"a", "c"}, "nodes translate the address locally"
    shown = nodes.lab["w1"].run(["ip", "addr"]).stdout
    assert vip not in shown, "the address must not be assigned to an interface"


def test_moved_address_updates_neighbour_caches_immediately(nodes: Nodes, vip: str) -> None:
    nodes.w1.outside([vip], [], True)
    until(
        "the address responds",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    assert _cached_mac(nodes) == _mac(nodes.w1)
    nodes.w1.outside([], [], True)
    nodes.w2.outside([vip], [], True)
    _wait_for_move(nodes, nodes.w2)
    assert names(nodes.ask_from_outside(vip, 80, count=40)) == {"a", "c"}


def test_disconnected_node_yields_its_address_until_reassigned(nodes: Nodes, vip: str) -> None:
    nodes.w1.outside([vip], [], True)
    until(
        "the address responds",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    nodes.w1.outside([vip], [], False)
    _flush_neighbour(nodes)
    assert names(nodes.ask_from_outside(vip, 80)) <= {"a", "c"}, (
        "the node must keep responding, because all masters may be down"
    )
    nodes.w2.outside([vip], [], True)
    _wait_for_move(nodes, nodes.w2)
    nodes.w1.catch_up()
    for _ in range(5):
        _flush_neighbour(nodes)
        assert names(nodes.ask_from_outside(vip, 80)) <= {"a", "c"}
        assert _cached_mac(nodes) == _mac(nodes.w2), "only w2 may respond to ARP"
    nodes.w2.outside([], [], True)
    nodes.w1.outside([vip], [], True)
    _wait_for_move(nodes, nodes.w1)


def test_node_without_masters_probes_before_announcing(nodes: Nodes, vip: str) -> None:
    nodes.w2.outside([vip], [], True)
    nodes.lab.outside(["ip", "neigh", "flush", "to", vip])
    until(
        "the address responds",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    nodes.w1.outside([vip], [], False)
    deadline = time.monotonic() + 2
    while time.monotonic() < deadline:
        assert _cached_mac(nodes) == _mac(nodes.w2)
        nodes.ask_from_outside(vip, 80)
    nodes.w2.outside([], [], True)
    nodes.w1.outside([], [], False)
    for network in nodes.networks:
        network.catch_up()
    _flush_neighbour(nodes)
    nodes.w1.outside([vip], [], False)  # announce again, now that no node has the address
    until(
        "the address responds",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    assert _cached_mac(nodes) == _mac(nodes.w1)


def test_health_check_port_reports_local_endpoints(nodes: Nodes) -> None:
    def check(endpoints: int) -> list[object]:
        return [HealthCheck(port=32_000, namespace="default", service="web", endpoints=endpoints)]

    def health_check() -> list[str]:
        ask = ["curl", "-s", "-w", "\n%{http_code}", f"http://{nodes.w1.node_ip}:32000/healthz"]
        return nodes.lab.outside(ask, check=False).splitlines()

    nodes.w1.outside([], check(2), True)
    body, code = until("the port is open", health_check, holds=lambda lines: lines[-1:] != ["000"])
    assert code == "200"
    assert json.loads(body)["localEndpoints"] == 2
    nodes.w1.outside([], check(0), True)
    body, code = until("the health check reports no endpoints", health_check, holds=lambda lines: lines[-1:] != ["200"])
    assert code == "503"
    assert json.loads(body)["service"] == {"namespace": "default", "name": "web"}
    nodes.w1.outside([], [], True)
    until("the port is closed", health_check, holds=lambda lines: lines[-1:] == ["000"])
