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
    _forget(nodes)


def _mac(network: Network) -> str:
    (link,) = json.loads(network.host.run(["ip", "-j", "link", "show", "dev", "eth0"]).stdout)
    return str(link["address"])


def _known(nodes: Nodes, address: str = VIP) -> str:
    """Return the MAC that a host on the segment has for the address."""
    listed = json.loads(nodes.lab.outside(["ip", "-j", "neigh", "show", address]) or "[]")
    return next((str(each["lladdr"]) for each in listed if "lladdr" in each), "")


def _forget(nodes: Nodes) -> None:
    nodes.lab.outside(["ip", "neigh", "flush", "to", VIP])


def _moves_to(nodes: Nodes, network: Network) -> None:
    until("the segment knows", lambda: _known(nodes), holds=lambda mac: mac == _mac(network))


def test_announcing_node_answers_arp_and_serves_the_address(nodes: Nodes, vip: str) -> None:
    assert names(nodes.ask_from_outside(vip, 80)) <= {"no", "error"}, "nobody has the address"
    nodes.w1.outside([vip], [], True)
    until(
        "it is answered",
        lambda: nodes.ask_from_outside(vip, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    assert _known(nodes) == _mac(nodes.w1)
    assert names(nodes.w2.ask(vip, 80, count=40)) == {"a", "c"}, "nodes of the cluster translate it themselves"
    shown = nodes.lab["w1"].run(["ip", "addr"]).stdout
    assert vip not in shown, "it ends with the agent"


def test_moved_address_updates_neighbour_caches_immediately(nodes: Nodes, vip: str) -> None:
    nodes.w1.outside([vip], [], True)
    until("it is answered", lambda: nodes.ask_from_outside(vip, 80), holds=lambda answers: names(answers) <= {"a", "c"})
    assert _known(nodes) == _mac(nodes.w1)
    nodes.w1.outside([], [], True)
    nodes.w2.outside([vip], [], True)
    _moves_to(nodes, nodes.w2)
    assert names(nodes.ask_from_outside(vip, 80, count=40)) == {"a", "c"}


def test_disconnected_node_yields_its_address_until_reassigned(nodes: Nodes, vip: str) -> None:
    nodes.w1.outside([vip], [], True)
    until("it is answered", lambda: nodes.ask_from_outside(vip, 80), holds=lambda answers: names(answers) <= {"a", "c"})
    nodes.w1.outside([vip], [], False)
    _forget(nodes)
    assert names(nodes.ask_from_outside(vip, 80)) <= {"a", "c"}, "all masters may be down: it answers on"
    nodes.w2.outside([vip], [], True)
    _moves_to(nodes, nodes.w2)
    nodes.w1.catch_up()
    for _ in range(5):
        _forget(nodes)
        assert names(nodes.ask_from_outside(vip, 80)) <= {"a", "c"}
        assert _known(nodes) == _mac(nodes.w2), "only one of them answers"
    nodes.w2.outside([], [], True)
    nodes.w1.outside([vip], [], True)
    _moves_to(nodes, nodes.w1)


def test_node_without_masters_probes_before_announcing(nodes: Nodes, vip: str) -> None:
    nodes.w2.outside([vip], [], True)
    nodes.lab.outside(["ip", "neigh", "flush", "to", vip])
    until("it is answered", lambda: nodes.ask_from_outside(vip, 80), holds=lambda answers: names(answers) <= {"a", "c"})
    nodes.w1.outside([vip], [], False)
    deadline = time.monotonic() + 2
    while time.monotonic() < deadline:
        assert _known(nodes) == _mac(nodes.w2)
        nodes.ask_from_outside(vip, 80)
    nodes.w2.outside([], [], True)
    nodes.w1.outside([], [], False)
    for network in nodes.networks:
        network.catch_up()
    _forget(nodes)
    nodes.w1.outside([vip], [], False)  # announce again, now that no node has the address
    until("it is answered", lambda: nodes.ask_from_outside(vip, 80), holds=lambda answers: names(answers) <= {"a", "c"})
    assert _known(nodes) == _mac(nodes.w1)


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
    body, code = until("it has none", health_check, holds=lambda lines: lines[-1:] != ["200"])
    assert code == "503"
    assert json.loads(body)["service"] == {"namespace": "default", "name": "web"}
    nodes.w1.outside([], [], True)
    until("the port is closed", health_check, holds=lambda lines: lines[-1:] == ["000"])
