"""Tests of an HTTPRoute's parent and backend references, and of its status when they are invalid."""

from __future__ import annotations

from collections import Counter

import pytest

from orchestr8 import limits
from tests.support.ingress.gateway.manifests import (
    ALL,
    GROUP,
    backend,
    core,
    custom,
    exact,
    filter_of,
    gateway,
    grant,
    listener,
    near_grants,
    passthrough,
    ref,
    route,
    rule,
)

conformance = pytest.mark.conformance
WELL = {"Accepted": "Accepted", "ResolvedRefs": "ResolvedRefs"}
MIRROR = filter_of("RequestMirror", backendRef=backend("v3"))


@conformance("HTTPRouteCrossNamespace", "HTTPRouteInvalidCrossNamespaceParentRef")
def test_a_route_of_another_namespace_is_attached_only_if_the_listener_allows(lab):
    lab.apply(gateway(), route(rule("far"), name="other/web"))
    assert lab.parents("other/web") == [{**WELL, "Accepted": "not NotAllowedByListeners"}]
    assert (lab.listeners()["http"]["routes"], lab.reaches()) == (0, "404")
    lab.apply(gateway(listener(allowedRoutes=ALL)))
    assert (lab.parents("other/web"), lab.reaches()) == ([WELL], "far")


@conformance("HTTPRouteDisallowedKind")
def test_tls_listener_rejects_http_routes(lab):
    lab.apply(gateway(passthrough()), route())
    assert lab.parents() == [{**WELL, "Accepted": "not NotAllowedByListeners"}]
    assert lab.listeners()["tls"]["routes"] == 0


@conformance(
    "HTTPRouteInvalidParentRefNotMatchingSectionName",
    "HTTPRouteInvalidParentRefNotMatchingListenerPort",
    "HTTPRouteInvalidParentRefSectionNameNotMatchingPort",
)
def test_parent_ref_must_match_a_listener(lab):
    wrong = {"a": {"sectionName": "web", "port": 80}, "b": {"port": 81}, "c": {"sectionName": "http", "port": 81}}
    lab.apply(gateway(), *(route(name=name, parents=[ref("main", **each)]) for name, each in wrong.items()))
    assert [lab.parents(name) for name in wrong] == 3 * [[{**WELL, "Accepted": "not NoMatchingParent"}]]
    assert (lab.listeners()["http"]["routes"], lab.reaches()) == (0, "404")


@conformance("HTTPRouteNoBackendRefs")
def test_rule_without_backends_returns_500(lab):
    lab.apply(gateway(), route({"matches": [exact("/omitted")]}, rule([], "/empty"), rule("v1")))
    assert (lab.reaches("/omitted", "/empty", "/"), lab.parents()) == ("500 500 v1", [WELL])


@conformance("HTTPRouteInvalidNonExistentBackendRef", "HTTPRouteInvalidBackendRefUnknownKind")
@pytest.mark.parametrize(
    ("to", "reason"),
    [
        (backend("missing"), "BackendNotFound"),
        (backend("v1", 1), "BackendNotFound"),
        (backend("v1", group="example.com", kind="Bucket"), "InvalidKind"),
        (backend("udp", 53), "UnsupportedProtocol"),
        (backend("outside"), "RefNotPermitted"),
    ],
)
def test_invalid_backend_returns_500(lab, to, reason):
    udp = core("Service", "udp", spec={"ports": [{"port": 53, "protocol": "UDP"}]})
    outside = core("Service", "outside", spec={"type": "ExternalName", "externalName": "localhost"})
    lab.apply(udp, outside, gateway(), route(rule([to])))
    assert (lab.parents(), lab.reaches()) == ([{**WELL, "ResolvedRefs": f"not {reason}"}], "500")


@conformance("HTTPRouteInvalidCrossNamespaceBackendRef", "HTTPRouteInvalidReferenceGrant", "HTTPRouteReferenceGrant")
def test_cross_namespace_backend_needs_a_matching_grant(lab):
    refused = ([{**WELL, "ResolvedRefs": "not RefNotPermitted"}], "500")
    lab.apply(gateway(), route(rule("other/far")))
    assert (lab.parents(), lab.reaches()) == refused
    lab.apply(*near_grants("HTTPRoute", "Service", "far"))
    assert (lab.parents(), lab.reaches()) == refused
    lab.apply(grant("other/fits", "HTTPRoute", "Service", name="far"))
    assert (lab.parents(), lab.reaches()) == ([WELL], "far")
    lab.delete("ReferenceGrant", "other/fits")
    assert (lab.parents(), lab.reaches()) == refused


@conformance("HTTPRoutePartiallyInvalidViaInvalidReferenceGrant")
def test_only_the_rule_without_a_grant_returns_500(lab):
    granted = grant("other/fits", "HTTPRoute", "Service", name="far")
    lab.apply(granted, gateway(), route(rule("other/secret", "/secret"), rule("other/far")))
    assert lab.parents() == [{**WELL, "ResolvedRefs": "not RefNotPermitted"}]
    assert lab.reaches("/secret", "/") == "500 far"


@conformance("HTTPRouteWeight")
def test_requests_are_split_by_weight(lab):
    lab.apply(gateway(), route(rule([backend("v1", weight=70), backend("v2", weight=30), backend("v3", weight=0)])))
    counts = Counter(lab.reaches(*100 * ["/"]).split())
    assert counts.keys() == {"v1", "v2"} and 65 <= counts["v1"] <= 75


def test_missing_backend_fails_only_its_share_of_requests(lab):
    lab.apply(gateway(), route(rule([backend("v1"), backend("missing")])))
    assert set(lab.reaches(*50 * ["/"]).split()) == {"v1", "500"}


def test_invalid_rule_does_not_affect_other_rules(lab):
    unreadable = {"path": {"type": "RegularExpression", "value": "/(open"}}
    guarded = rule("v2", "/guarded", filters=[filter_of("ExtensionRef", group="example.com", kind="Login", name="sso")])
    lab.apply(
        gateway(),
        route(rule("v2", "/mirrored", filters=[MIRROR]), rule("v2", unreadable), rule("v1")),
        route(guarded, name="guarded"),
        route(rule("v2", "/useless", filters=[MIRROR]), name="useless"),
    )
    assert lab.parents() == [{**WELL, "PartiallyInvalid": "UnsupportedValue"}]
    assert lab.parents("guarded") == [{**WELL, "ResolvedRefs": "not InvalidKind"}]
    assert lab.parents("useless") == [{**WELL, "Accepted": "not UnsupportedValue"}]
    assert lab.reaches("/mirrored", "/guarded", "/open", "/") == "500 500 v1 v1"


def test_proxy_configuration_lists_endpoints_only_for_headless_services(lab):
    """This test only reads the configuration, because endpoints cannot have loopback addresses."""

    def endpoints(service, address):
        part = core("EndpointSlice", service, addressType="IPv4", endpoints=[{"addresses": [address]}])
        part["metadata"]["labels"] = {"kubernetes.io/service-name": service}
        return part | {"apiVersion": "discovery.k8s.io/v1", "ports": [{"name": "http", "port": 3000}]}

    headless = core("Service", "headless", spec={"clusterIP": "None", "ports": [{"name": "http", "port": 8080}]})
    lab.apply(headless, gateway(), route(rule("v1"), rule("headless", "/headless")))
    assert (lab.parents(), lab.reaches("/headless")) == ([WELL], "503")
    before = lab.configuration()
    lab.apply(endpoints("v1", "10.70.0.20"))
    assert lab.configuration() == before
    lab.apply(endpoints("headless", "10.70.0.21"))
    assert "10.70.0.21:3000" in lab.configuration()["haproxy.cfg"]


def test_objects_of_another_controller_are_left_alone(lab):
    theirs = custom("GatewayClass", "theirs", controllerName="example.com/gateway")
    lab.apply(theirs, gateway(name="theirs", gatewayClassName="theirs"), route(name="only", parents=["theirs"]))
    lab.apply(route(parents=["theirs", "main", ref("main", group="", kind="Service")]))
    condition = {"type": "Accepted", "status": "True", "reason": "Fine", "message": "", "observedGeneration": 1}
    entry = {
        "parentRef": {"group": GROUP, "kind": "Gateway", "name": "theirs"},
        "controllerName": "example.com/gateway",
        "conditions": [{**condition, "lastTransitionTime": "2026-01-01T00:00:00Z"}],
    }
    lab.patch("HTTPRoute", "web", {"status": {"parents": [entry]}}, "/status")
    foreign = [("GatewayClass", "theirs"), ("Gateway", "theirs"), ("HTTPRoute", "only")]
    before = [lab.get(*each) for each in foreign]
    assert "status" not in before[2]
    lab.apply(gateway())
    assert lab.parents() == [{"Accepted": "Fine"}, WELL]
    lab.delete("Gateway", "main")
    assert lab.get("HTTPRoute", "web")["status"]["parents"] == [entry]
    assert [lab.get(*each) for each in foreign] == before
    assert not lab.exists("Service", "theirs-theirs")


def test_only_the_route_that_exceeds_the_match_limit_is_rejected(monkeypatch, lab):
    monkeypatch.setattr(limits, "GATEWAY_MATCHES", 100)
    many = [rule("v2", *(f"/{number}/{each}" for each in range(8))) for number in range(2)]
    hosts = [f"h{number}.test" for number in range(4)]
    lab.apply(gateway(*(listener(f"l{number}", port=80 + number) for number in range(2))))
    lab.apply(route(*many, name="wide", hostnames=hosts), route(rule("v1", "/a"), hostnames=hosts))
    lab.apply(route(*many, name="any"), route(rule("v3"), name="small"))
    reasons = [lab.parents(name)[0]["Accepted"] for name in ("wide", "web", "any", "small")]
    assert reasons == ["not UnsupportedValue", "Accepted", "not UnsupportedValue", "Accepted"]
    assert lab.reaches("h1.test/a", "h1.test/0/0") == "v1 v3"
    lab.apply(route(rule("v1"), hostnames=hosts))  # this update frees enough of the limit for the route "any"
    assert (lab.parents("any")[0]["Accepted"], lab.reaches("h1.test/0/0", "/0/0")) == ("Accepted", "v1 v2")
