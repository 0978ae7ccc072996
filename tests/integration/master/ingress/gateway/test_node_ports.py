"""Tests of clusters without an address pool, where the oldest Gateway shares the nodes' ports with Ingress.

These tests use the ports 8080 and 8443.
"""

from __future__ import annotations

import pytest

from orchestr8.master.status.problems.listing import state_problems
from tests.support.ingress.gateway.lab import NODE_ADDRESS, POOL
from tests.support.ingress.gateway.manifests import (
    ALL,
    gateway,
    https,
    ingress,
    listener,
    passthrough,
    route,
    rule,
    tls_route,
    tls_secret,
)
from tests.support.ingress.proxy.routes import TRUST, certificate, shown

PLAIN = listener(port=8080, allowedRoutes=ALL)


@pytest.fixture
def lab(lab):
    lab.configure(gateway={"enabled": True}, ingress={"enabled": True, "httpPort": 8080, "httpsPort": 8443})
    return lab


def unserved(lab):
    return {each.hurts: each.cause for each in state_problems(lab.view, lab.now.wall) if each.reason == "NotServed"}


def test_oldest_gateway_gets_the_node_ports_and_the_next_takes_over(lab):
    lab.apply(gateway(PLAIN, listener("high", port=9000)), gateway(PLAIN, name="next"))
    lab.apply(route(), route(rule("v2"), name="b", parents=["next"]))
    assert lab.get("Gateway", "main")["status"]["addresses"] == [{"type": "IPAddress", "value": NODE_ADDRESS}]
    assert lab.listeners()["high"]["Accepted"] == "not PortUnavailable"
    assert lab.says("Gateway", "next")["Programmed"] == "not AddressNotAssigned"
    assert unserved(lab).keys() == {"gateway default/main", "gateway default/next"}
    assert lab.reaches(port=8080) == "v1"
    lab.delete("Gateway", "main")
    assert (lab.says("Gateway", "next")["Programmed"], lab.reaches(port=8080)) == ("Programmed", "v2")
    assert unserved(lab) == {}
    features = [each["name"] for each in lab.get("GatewayClass", "orchestr8")["status"]["supportedFeatures"]]
    assert "HTTPRoute" in features and "GatewayPort8080" not in features


def test_a_host_moves_to_the_gateway_when_its_ingress_is_deleted(lab):
    lab.apply(tls_secret("old", certificate("old", "a.example.com")), ingress("a", "a.example.com", secret="old"))
    lab.apply(ingress("b", "b.example.com"), gateway(PLAIN, https(hostname="*.example.com", port=8443)))
    lab.apply(route(rule("v1", "/", "/longer"), hostnames=["a.example.com", "c.example.com"]))
    urls = "a.example.com/longer", "b.example.com", "c.example.com"
    assert lab.reaches(*urls, port=8080) == "v3 v3 v1"
    assert [shown(lab.proxy, f"{name}.example.com") for name in "ac"] == ["old", "site"]
    assert lab.parents()[0]["HostConflict"] == "OlderIngress"
    assert "a.example.com is served by an older Ingress" in unserved(lab)["httproute default/web"]
    lab.delete("Ingress", "a")
    assert lab.reaches(*urls, port=8080) == "v1 v3 v1"
    assert (lab.reaches("a.example.com", port=8443, trust=TRUST), shown(lab.proxy, "a.example.com")) == ("v1", "site")
    assert unserved(lab) == {}


def test_newer_ingress_cannot_take_a_host_or_certificate_from_the_gateway(lab):
    lab.apply(gateway(PLAIN, https(port=8443)), route(hostnames=["a.example.com"]))
    lab.apply(tls_secret("other/mine", certificate("mine", "a.example.com", "*.example.com")))
    lab.apply(ingress("other/a", "a.example.com", "far", "mine"), ingress("other/star", "*.example.com", "far", "mine"))
    lab.apply(ingress("other/any", "", "far"))
    assert lab.reaches("a.example.com", "b.example.com", "c.test", port=8080) == "v1 far far"
    assert lab.reaches("a.example.com", "b.example.com", port=8443, trust=TRUST) == "v1 far"
    assert [shown(lab.proxy, f"{name}.example.com") for name in "ab"] == ["site", "mine"]
    why = "a.example.com belongs to HTTPRoute default/web, which is older"
    assert [(each.regarding.metadata.name, each.message) for each in lab.events if each.reason == "NotServed"] == [
        ("a", why)
    ]
    assert unserved(lab) == {"ingress other/a": why}


def test_catch_all_route_serves_hosts_that_no_ingress_claims(lab):
    lab.apply(gateway(PLAIN), route(), ingress("a", "a.test"), ingress("any", "", "v2"))
    assert lab.reaches("a.test", "b.test", port=8080) == "v3 v1"


def test_tls_passthrough_coexists_with_ingress_tls_termination(lab):
    lab.apply(ingress("a", "a.example.com", secret="site"), gateway(passthrough(port=8443)))
    lab.apply(tls_route("v1", "*.example.com"))
    assert lab.reaches("a.example.com", "b.example.com", port=8443, trust=TRUST) == "v3 v1"
    assert [shown(lab.proxy, f"{name}.example.com") for name in "ab"] == ["site", "backend"]


def test_gateway_uses_node_ports_without_ingress_until_a_pool_exists(lab):
    lab.patch("ClusterSettings", "cluster", {"spec": {"ingress": {"enabled": False}}})
    lab.apply(ingress("a", "a.test"))
    assert not lab.exists("Pod", "kube-system/ingress-n1")
    lab.apply(gateway(PLAIN, addresses=[{"value": "192.0.2.10"}]), route(hostnames=["b.test"]))
    assert lab.reaches("a.test", "b.test", port=8080) == "404 v1"
    assert lab.says("Gateway", "main")["Programmed"] == "not AddressNotUsable"
    lab.patch("ClusterSettings", "cluster", {"spec": {"loadBalancer": POOL}})
    assert (lab.says("Gateway", "main")["Programmed"], lab.reaches("b.test", port=8080)) == ("Programmed", "v1")
    assert not lab.exists("Pod", "kube-system/ingress-n1")
