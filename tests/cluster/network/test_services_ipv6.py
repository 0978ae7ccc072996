"""Tests that Services work over IPv6 as they do over IPv4, with real packets."""

from __future__ import annotations

import json
from typing import Any

from orchestr8.worker.network.base import Backend, ProxyPort
from tests.cluster.api import until
from tests.cluster.network.conftest import NODES_V6, PODS_V6, Nodes
from tests.support.cluster.network.services import names

WEB, VIP = "fd00:96::10", "fd00:77::222"


def serve(nodes: Nodes, *pods: str, **changes: Any) -> None:
    backends = tuple(sorted(Backend(PODS_V6[name], 8080) for name in pods))
    fields: dict[str, Any] = {"name": "default/web/http", "cluster_ip": WEB, "protocol": "tcp", "port": 80, **changes}
    for network, prefix in ((nodes.w1, "fd00:70:0:1:"), (nodes.w2, "fd00:70:0:2:")):
        local = tuple(backend for backend in backends if backend.ip.startswith(prefix))
        network.sync_services([ProxyPort(family="IPv6", backends=backends, local_backends=local, **fields)])


def test_pods_and_nodes_reach_a_service_by_its_ipv6_address(dual: Nodes) -> None:
    serve(dual, "a", "c", "d")
    assert set(dual.b.ask(WEB, 80, count=60)) == {f"{name} {PODS_V6['b']}" for name in "acd"}
    assert names(dual.w2.ask(WEB, 80, count=60)) == {"a", "c", "d"}
    serve(dual, "a")
    assert names(dual.a.ask(WEB, 80, count=3)) == {"a"}, "a pod must reach itself"
    serve(dual)
    assert dual.a.ask(WEB, 80) == ["error Connection refused"]
    serve(dual, "c", protocol="udp")
    assert names(dual.a.ask(WEB, 80, protocol="udp", source_port=40_001)) == {"c"}
    serve(dual, "d", protocol="udp")
    assert names(dual.a.ask(WEB, 80, protocol="udp", source_port=40_001)) == {"d"}, "the old flow must be removed"


def test_node_port_works_and_local_policy_preserves_the_source_ip(dual: Nodes) -> None:
    serve(dual, "a", "c", node_port=30080)
    assert names(dual.ask_from_outside(NODES_V6["w2"], 30080, count=40)) == {"a", "c"}
    serve(dual, "a", node_port=30080, external_local_only=True)
    assert dual.ask_from_outside(NODES_V6["w1"], 30080, count=2) == ["a fd00:77::1"] * 2


def test_the_clients_of_a_service_that_may_sleep_are_recorded(dual: Nodes) -> None:
    def client(name: str, *, is_waiting: bool) -> dict[str, Any]:
        return {"address": PODS_V6[name], "cluster_ip": WEB, "is_waiting": is_waiting}

    serve(dual, "c", sleep="awake")
    assert names(dual.w1.ask(WEB, 80)) == {"c"} and dual.w1.service_clients() == [], "the proxy counts its own"
    with dual.a.continuous_requests(WEB, 80):
        until("a is seen", dual.w1.service_clients, holds=[client("a", is_waiting=False)].__eq__)
    serve(dual, "c", sleep="asleep")
    with dual.b.continuous_requests(WEB, 80) as answers:
        until("b is waiting", dual.w1.service_clients, holds=[client("b", is_waiting=True)].__eq__)
        serve(dual, "c", sleep="awake")
        until("b is served", dual.w1.service_clients, holds=[client("b", is_waiting=False)].__eq__)
    assert set(answers.failed) <= {"no answer"}, "a waiting client is never refused"
    serve(dual, "c")
    assert dual.w1.service_clients() == []


def test_session_affinity_keeps_the_backend(dual: Nodes) -> None:
    serve(dual, "a", "c", "d", affinity_seconds=600)
    assert len(names(dual.b.ask(WEB, 80, count=10))) == 1


def test_an_address_is_announced_by_neighbour_discovery_and_moves(dual: Nodes) -> None:
    def mac(name: str) -> str:
        (link,) = json.loads(dual.lab[name].run(["ip", "-j", "link", "show", "dev", "eth0"]).stdout)
        return str(link["address"])

    def known() -> str:
        listed = json.loads(dual.lab.outside(["ip", "-j", "neigh", "show", VIP]) or "[]")
        return next((str(each["lladdr"]) for each in listed if "lladdr" in each), "")

    serve(dual, "a", "c", external_ips=(VIP,))
    dual.w1.outside([VIP], [], True)
    until(
        "the address responds",
        lambda: dual.ask_from_outside(VIP, 80),
        holds=lambda answers: names(answers) <= {"a", "c"},
    )
    assert known() == mac("w1")
    dual.w1.outside([VIP], [], False)
    dual.w2.outside([VIP], [], True)
    until("the neighbour cache has the new MAC", known, holds=lambda known_mac: known_mac == mac("w2"))
    dual.w1.catch_up()
    dual.lab.outside(["ip", "neigh", "flush", "to", VIP])
    assert names(dual.ask_from_outside(VIP, 80, count=5)) <= {"a", "c"}
    assert known() == mac("w2"), "w1 must have yielded the address"
