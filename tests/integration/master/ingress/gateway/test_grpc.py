"""Tests of GRPCRoutes with a client and servers from the real gRPC library."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter

import pytest

from tests import ROOT
from tests.support.ingress.gateway.fixtures import own_address, service
from tests.support.ingress.gateway.manifests import backend, gateway, https, listener, route, rule, values
from tests.support.ingress.proxy.routes import TRUST

conformance = pytest.mark.conformance
NOTHING = "UNIMPLEMENTED"


@pytest.fixture(scope="module")
def peer():
    addresses = {name: own_address() for name in ("g1", "g2", "g3")}
    command = [
        sys.executable,
        ROOT / "tests/support/ingress/gateway/grpc_peer.py",
        *(f"{n}={a}:8080" for n, a in addresses.items()),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield process, addresses
        process.kill()


@pytest.fixture
def call(lab, peer):
    process, addresses = peer
    lab.apply(*(service(name, address, {"port": 8080}) for name, address in addresses.items()))

    def called(method="/shop.Cart/Add", host="any.test", port=80, trust="", **metadata):
        target = f"ipv4:{lab.proxy.address}:{lab.port(port)}"
        asked = {"target": target, "host": host, "method": method, "metadata": metadata, "trust": trust}
        print(json.dumps(asked), file=process.stdin, flush=True)
        return process.stdout.readline().strip()

    return called


def grpc_route(*rules, **more):
    return route(*rules, kind="GRPCRoute", **more)


def method(**named):
    return {"method": named}


@conformance("GRPCExactMethodMatching", "GRPCRouteNamedRule")
@pytest.mark.program("gRPC", "ran its main job", "called gRPC servers through a Gateway, in cleartext and over TLS")
def test_call_is_routed_by_service_and_method(lab, call):
    add, drop = (method(service="shop.Cart", method=name) for name in ("Add", "Drop"))
    lab.apply(gateway(listener(), https()), grpc_route(rule("g1", add, name="add"), rule("g2", drop)))
    assert lab.parents(kind="GRPCRoute") == [{"Accepted": "Accepted", "ResolvedRefs": "ResolvedRefs"}]
    assert [call(f"/shop.Cart/{name}") for name in ("Add", "Drop", "AddAll")] == ["g1", "g2", NOTHING]
    assert call(host="a.example.com", port=443, trust=TRUST) == "g1"


def test_service_method_or_regex_alone_can_match(lab, call):
    expression = method(type="RegularExpression", service="bank[.]v[0-9]", method="^Get.*")
    rules = rule("g1", method(service="shop.Cart")), rule("g2", method(method="Check")), rule("g3", expression)
    lab.apply(gateway(), grpc_route(*rules, rule("missing", method(service="shop.Gone"))))
    asked = (
        "/shop.Cart/Any",
        "/health.V1/Check",
        "/shop.Cart/Check",
        "/bank.v2/GetAll",
        "/bank.v2/Put",
        "/shop.Carts/Any",
    )
    assert [call(each) for each in asked] == ["g1", "g2", "g2", "g3", NOTHING, NOTHING]
    assert call("/shop.Gone/Any") == "UNAVAILABLE"


@conformance("GRPCRouteHeaderMatching")
def test_all_metadata_must_match_and_more_matches_win(lab, call):
    either = {"headers": values(hue="blue")}, {"headers": values(hue="green")}
    both = {"headers": values(size="big", hue="red")}
    lab.apply(gateway(), grpc_route(rule("g1", {"headers": values(size="big")}), rule("g2", both), rule("g3", *either)))
    asked = [{"size": "big"}, {"size": "big", "hue": "red"}, {"size": "big", "hue": "blue"}, {"hue": "green"}]
    assert [call(**each) for each in (*asked, {"hue": "red"}, {})] == ["g1", "g2", "g1", "g3", NOTHING, NOTHING]


@conformance("GRPCRouteListenerHostnameMatching")
def test_authority_selects_the_listener(lab, call):
    hosts = {"g1": "x.test", "g2": "b.x.test", "g3": "*.x.test"}
    lab.apply(gateway(*(listener(name, host) for name, host in hosts.items())))
    lab.apply(*(grpc_route(rule(name), name=name, parents=[f"main#{name}"]) for name in hosts))
    asked = "x.test", "b.x.test", "c.x.test", "a.b.x.test", "y.test"
    assert [call(host=each) for each in asked] == ["g1", "g2", "g3", "g3", NOTHING]


@conformance("GRPCRouteWeight")
def test_calls_are_split_by_weight(lab, call):
    lab.apply(
        gateway(), grpc_route(rule([backend("g1", weight=70), backend("g2", weight=30), backend("g3", weight=0)]))
    )
    counts = Counter(call() for _ in range(100))
    assert counts.keys() == {"g1", "g2"} and 65 <= counts["g1"] <= 75
