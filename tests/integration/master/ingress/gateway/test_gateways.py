"""Tests of GatewayClasses, Gateways and listeners: their status and their addresses."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from orchestr8.master.ingress.gateway.status import SUPPORTED_FEATURES
from orchestr8.master.ingress.proxy import secret
from orchestr8.master.status.problems.listing import state_problems
from tests.support.controllers.cluster import node
from tests.support.ingress.gateway.fixtures import SITE
from tests.support.ingress.gateway.lab import POOL
from tests.support.ingress.gateway.manifests import (
    GROUP,
    core,
    custom,
    exact,
    filter_of,
    gateway,
    grant,
    https,
    listener,
    near_grants,
    passthrough,
    ref,
    route,
    rule,
    tls_secret,
)
from tests.support.ingress.proxy.routes import TRUST, certificate, shown

conformance = pytest.mark.conformance
HTTP_KINDS = ["HTTPRoute", "GRPCRoute"]
WELL = {"Accepted": "Accepted", "Programmed": "Programmed", "ResolvedRefs": "ResolvedRefs"}
GOOD_LISTENER = {**WELL, "Conflicted": "not NoConflicts", "routes": 0, "kinds": HTTP_KINDS}
PARAMETERS = {"group": "example.com", "kind": "Tuning", "name": "fast"}


@conformance("GatewayClassObservedGenerationBump")
def test_a_class_of_our_controller_is_accepted_in_each_generation(lab):
    lab.apply(custom("GatewayClass", "second", controllerName="orchestr8.io/gateway"))
    lab.patch("GatewayClass", "second", {"spec": {"description": "changed"}})
    found = lab.get("GatewayClass", "second")
    assert found["metadata"]["generation"] == 2
    assert lab.says("GatewayClass", "second") == {"Accepted": "Accepted", "SupportedVersion": "SupportedVersion"}
    assert [each["name"] for each in found["status"]["supportedFeatures"]] == sorted(SUPPORTED_FEATURES)


@conformance("GatewayInvalidParametersRef")
def test_parameters_ref_is_rejected_on_gateway_and_class(lab):
    tuned = custom("GatewayClass", "tuned", controllerName="orchestr8.io/gateway", parametersRef=PARAMETERS)
    lab.apply(gateway(infrastructure={"parametersRef": PARAMETERS}), tuned, gateway(name="b", gatewayClassName="tuned"))
    assert lab.says("GatewayClass", "tuned")["Accepted"] == "not InvalidParameters"
    for name in ("main", "b"):
        assert lab.says("Gateway", name) == {**WELL, "Accepted": "not InvalidParameters", "Programmed": "not Invalid"}
    assert not lab.exists("Service", "main-orchestr8")


@conformance("GatewayObservedGenerationBump", "GatewayModifyListeners")
def test_listener_changes_update_routes_and_status(lab):
    lab.apply(gateway(https()), route(), route(rule("v2", "/plain"), name="plain", parents=["main#http"]))
    assert lab.parents("plain")[0]["Accepted"] == "not NoMatchingParent"
    lab.apply(gateway(https(), listener()))
    assert lab.listeners() == {"https": {**GOOD_LISTENER, "routes": 1}, "http": {**GOOD_LISTENER, "routes": 2}}
    assert lab.parents("plain")[0]["Accepted"] == "Accepted"
    assert lab.reaches("/", "/plain") == "v1 v2"
    port = lab.port(80)
    lab.apply(gateway(listener()))
    assert (list(lab.listeners()), lab.port(80)) == (["http"], port)
    assert [each["port"] for each in lab.get("Service", "main-orchestr8")["spec"]["ports"]] == [80]
    assert (lab.says("Gateway", "main"), lab.get("Gateway", "main")["metadata"]["generation"]) == (WELL, 3)


@conformance("GatewayInvalidRouteKind")
def test_unknown_route_kinds_are_reported_and_known_ones_are_kept(lab):
    unknown, both = [{"kind": "FtpRoute"}], [{"kind": "FtpRoute"}, {"kind": "HTTPRoute"}]
    lab.apply(
        gateway(listener("a", allowedRoutes={"kinds": unknown}), listener("b", port=81, allowedRoutes={"kinds": both}))
    )
    wrong = {**GOOD_LISTENER, "ResolvedRefs": "not InvalidRouteKinds"}
    assert lab.listeners() == {"a": {**wrong, "kinds": []}, "b": {**wrong, "kinds": ["HTTPRoute"]}}


@conformance("GatewayListenerUnsupportedProtocol")
def test_unknown_protocol_affects_only_its_listener(lab):
    odd = listener("odd", port=1111, protocol="GOPHER")
    lab.apply(gateway(odd, name="alone"), gateway(listener(), odd, listener("sctp", protocol="SCTP")), route())
    assert lab.says("Gateway", "alone")["Accepted"] == "not ListenersNotValid"
    assert lab.says("Gateway", "main") == {**WELL, "Accepted": "ListenersNotValid"}
    refused = {**GOOD_LISTENER, "Accepted": "not UnsupportedProtocol", "Programmed": "not Invalid", "kinds": []}
    assert lab.listeners() == {"http": {**GOOD_LISTENER, "routes": 1}, "odd": refused, "sctp": refused}
    assert lab.reaches() == "v1"


def test_conflicting_listeners_are_all_rejected(lab):
    same = (https("ends", "a.example.com"), passthrough("passes", "a.example.com"))
    lab.apply(gateway(listener(), listener("plain", port=81), https("secure", port=81), *same), route())
    assert {name: each["Conflicted"] for name, each in lab.listeners().items()} == {
        "http": "not NoConflicts",
        **dict.fromkeys(("plain", "secure"), "ProtocolConflict"),
        **dict.fromkeys(("ends", "passes"), "HostnameConflict"),
    }
    assert lab.reaches() == "v1"


@conformance("GatewayInvalidTLSConfiguration")
def test_invalid_certificate_ref_affects_only_its_listener(lab):
    wrong = ["missing", "broken", ref("site", group="example.com"), ref("site", kind="Vault")]
    listeners = [https(f"l{index}", f"l{index}.example.com", secret=each) for index, each in enumerate(wrong)]
    broken = tls_secret("broken", msgspec.structs.replace(SITE, chain="no PEM"))
    lab.apply(broken, gateway(*listeners, https("good", "good.example.com")), route())
    statuses = lab.listeners()
    assert statuses.pop("good")["Programmed"] == "Programmed"
    assert {(each["ResolvedRefs"], each["Programmed"]) for each in statuses.values()} == {
        ("not InvalidCertificateRef", "not Invalid")
    }
    assert (
        lab.reaches("good.example.com", "l0.example.com", "l1.example.com", port=443, trust=TRUST) == "v1 closed closed"
    )


@conformance("GatewaySecretMissingReferenceGrant", "GatewaySecretInvalidReferenceGrant")
def test_cross_namespace_certificate_needs_a_matching_grant(lab):
    lab.apply(gateway(https(secret="other/site")))
    assert lab.listeners()["https"]["ResolvedRefs"] == "not RefNotPermitted"
    lab.apply(*near_grants("Gateway", "Secret", "site"))
    assert lab.listeners()["https"]["ResolvedRefs"] == "not RefNotPermitted"
    assert not any("PRIVATE KEY" in text for text in lab.configuration().values())


@conformance("GatewaySecretReferenceGrantSpecific", "GatewaySecretReferenceGrantAllInNamespace")
@pytest.mark.parametrize("to", [{}, {"name": "site"}])
def test_granted_certificate_is_served_until_the_grant_is_deleted(lab, to):
    lab.apply(gateway(https(secret="other/site")), grant("other/sites", "Gateway", "Secret", **to))
    assert lab.listeners() == {"https": GOOD_LISTENER}
    assert shown(lab.proxy, "a.example.com", lab.port(443)) == "site"
    lab.delete("ReferenceGrant", "other/sites")
    assert lab.listeners()["https"]["ResolvedRefs"] == "not RefNotPermitted"
    assert not any("PRIVATE KEY" in text for text in lab.configuration().values())


@conformance("GatewayWithAttachedRoutes", "GatewayWithAttachedRoutesWithPort8080")
def test_attached_routes_are_counted_despite_broken_references(lab):
    chosen = {"from": "Selector", "selector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}}}
    lab.apply(
        gateway(
            listener("named", "a.example.com", allowedRoutes={"namespaces": chosen}),
            listener("high", port=8080),
            listener("idle", port=8081),
            https(secret="missing"),
        ),
        route(name="a", parents=["main#named"]),
        route(name="b", parents=["main#named", "main#high"]),
        route(name="elsewhere", parents=["main#named"], hostnames=["b.example.com"]),
        route(name="other/foreign", parents=["default/main#named"]),
        route(rule("missing"), name="broken", parents=["main#https"]),
    )
    counts = {name: each["routes"] for name, each in lab.listeners().items()}
    assert counts == {"named": 2, "high": 1, "idle": 0, "https": 1}
    assert lab.parents("broken") == [{"Accepted": "Accepted", "ResolvedRefs": "not BackendNotFound"}]
    assert lab.reaches(port=8080) == "v1"


def test_namespace_label_change_updates_the_allowed_routes(lab):
    chosen = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"web": "yes"}}}}
    odd = {"namespaces": {"from": "Selector", "selector": {"matchExpressions": [{"key": "a", "operator": "Near"}]}}}
    listeners = listener(allowedRoutes=chosen), listener("odd", port=81, allowedRoutes=odd)
    lab.apply(gateway(*listeners), route(rule("far"), name="other/web"))
    assert lab.reaches() == "404"
    lab.patch("Namespace", "other", {"metadata": {"labels": {"web": "yes"}}})
    assert (lab.reaches(), lab.reaches(port=81)) == ("far", "404")


@conformance("GatewayHTTPListenerIsolation")
@pytest.mark.parametrize("routes_name_hosts", [False, True])
def test_request_matches_only_routes_of_the_most_specific_listener(lab, routes_name_hosts):
    hosts = ["", "*.example.com", "*.deep.example.com", "one.deep.example.com"]
    named = ["b.org", *hosts[1:]] if routes_name_hosts else ()
    lab.apply(
        gateway(*(listener(f"l{index}", host) for index, host in enumerate(hosts))),
        *(route(rule("v1", f"/{n}"), name=f"r{n}", parents=[f"main#l{n}"], hostnames=named) for n in range(4)),
    )
    for own, host in enumerate(("b.org", "a.example.com", "a.deep.example.com", "one.deep.example.com")):
        assert lab.reaches(*(f"{host}/{n}" for n in range(4))).split() == [
            "v1" if n == own else "404" for n in range(4)
        ]


@conformance("GatewayInfrastructure", "GatewayOptionalAddressValue")
def test_a_gateway_gets_a_service_with_its_labels_and_an_address(lab):
    infrastructure = {"labels": {"team": "web"}, "annotations": {"note": "mine"}}
    lab.apply(gateway(infrastructure=infrastructure, addresses=[{"type": "IPAddress"}]))
    lab.patch(
        "Service", "main-orchestr8", {"metadata": {"annotations": {"dns": "seen"}}, "spec": {"selector": {"a": "b"}}}
    )
    created = lab.get("Service", "main-orchestr8")
    assert created["metadata"]["labels"].items() >= {"team": "web", f"{GROUP}/gateway-name": "main"}.items()
    assert created["metadata"]["annotations"].items() >= {"note": "mine", "dns": "seen"}.items()
    assert "selector" not in created["spec"]
    assert lab.get("Gateway", "main")["status"]["addresses"] == [{"type": "IPAddress", "value": "192.0.2.10"}]
    lab.apply(gateway())
    assert "team" not in lab.get("Service", "main-orchestr8")["metadata"]["labels"]
    lab.delete("Gateway", "main")
    left = [key.name for key in lab.stored() if "main" in key.name or key.kind == "Pod" or "haproxy" in key.name]
    assert left == []


@conformance("GatewayStaticAddresses")
def test_static_address_is_assigned_if_it_is_in_a_pool(lab):
    wished = [{"type": "Hostname", "value": "a.example.com"}, {"value": "198.51.100.1"}, {"value": "192.0.2.33"}]
    lab.apply(gateway(addresses=wished))
    assert lab.says("Gateway", "main")["Accepted"] == "not UnsupportedAddress"
    lab.apply(gateway(addresses=wished[1:]))
    assert lab.says("Gateway", "main") == {**WELL, "Programmed": "not AddressNotUsable"}
    lab.apply(gateway(addresses=wished[2:]))
    assert (lab.says("Gateway", "main"), lab.listeners()) == (WELL, {"http": GOOD_LISTENER})
    assert [each["value"] for each in lab.get("Gateway", "main")["status"]["addresses"]] == ["192.0.2.33"]


def test_failed_service_creation_is_reported_and_blocks_no_other_gateway(lab):
    quota = core("ResourceQuota", "other/none", spec={"hard": {"services.loadbalancers": "0"}})
    taken = core("Service", "taken-orchestr8", spec={"ports": [{"port": 1}]})
    lab.apply(quota, taken, gateway(name="other/poor"), gateway(name="taken"), gateway(name=f"7.{'long' * 40}"))
    assert lab.says("Gateway", "other/poor")["Programmed"] == "not NoResources"
    assert lab.says("Gateway", "taken")["Programmed"] == "not AddressNotAssigned"
    assert lab.says("Gateway", f"7.{'long' * 40}") == WELL
    assert lab.get("Service", "taken-orchestr8")["spec"]["type"] == "ClusterIP"
    lab.delete("ResourceQuota", "other/none")
    lab.delete("Service", "taken-orchestr8")
    assert lab.says("Gateway", "other/poor") == lab.says("Gateway", "taken") == WELL


def test_endpoint_slice_of_a_user_is_not_overwritten(lab):
    name, endpoints = "main-orchestr8-ipv4", [{"addresses": ["192.0.2.9"]}]
    own = core("EndpointSlice", name, apiVersion="discovery.k8s.io/v1", addressType="IPv4", endpoints=endpoints)
    lab.apply(own, gateway())
    assert lab.says("Gateway", "main")["Programmed"] == "not AddressNotAssigned"
    assert lab.get("EndpointSlice", name)["endpoints"][0]["addresses"] == ["192.0.2.9"]
    lab.delete("EndpointSlice", name)
    assert lab.says("Gateway", "main") == WELL


def test_nothing_is_programmed_when_no_node_matches_the_selector(lab):
    lab.apply(gateway())
    lab.patch("ClusterSettings", "cluster", {"spec": {"gateway": {"nodeSelector": {"edge": "yes"}}}})
    assert lab.says("Gateway", "main")["Programmed"] == "not NoResources"
    assert lab.listeners()["http"]["Programmed"] == "not Pending"


def test_cert_manager_can_supply_the_certificate_later(lab):
    """cert-manager's solver is a route for the token's exact path, which takes precedence over a catch-all redirect."""
    redirect = rule([], filters=[filter_of("RequestRedirect", scheme="https")])
    token = "/.well-known/acme-challenge/Zm9v-_"
    lab.apply(
        gateway(listener(), https(hostname="a.example.com", secret="later")),
        route(redirect, name="redirect", parents=["main#http"]),
        route(parents=["main#https"]),
        route(rule("v2", exact(token)), name="cm-acme-http-solver-x", hostnames=["a.example.com"]),
    )
    assert lab.says("Gateway", "main")["Programmed"] == "Programmed"
    assert lab.reaches(f"a.example.com{token}", "a.example.com/") == "v2 302"
    for name in ("first", "renewed"):
        lab.apply(tls_secret("later", certificate(name, "a.example.com")))
        assert shown(lab.proxy, "a.example.com", lab.port(443)) == name
    assert lab.says("Gateway", "main") == WELL


def problems(lab):
    return {(each.reason, each.hurts) for each in state_problems(lab.view, lab.now.wall)}


def test_status_reports_missing_haproxy_and_an_expiring_certificate(lab):
    lab.apply(gateway(https()))
    ending = ("IngressCertificateEnds", "secret default/site")
    later = dt.datetime.now(dt.UTC) + dt.timedelta(days=20 * 365)
    assert ending in {(each.reason, each.hurts) for each in state_problems(lab.view, later)} - problems(lab)
    lab.api.store.put(node("n1"))
    lab.settle()
    assert problems(lab) >= {("HAProxyMissing", "node n1"), ("NotServed", "gateway default/main")}
    assert all(each.since for each in state_problems(lab.view, later) if each.reason == "NotServed")


@pytest.mark.parametrize("pools", [POOL, None])
def test_oversized_configuration_keeps_the_previous_one_and_is_reported(lab, monkeypatch, pools):
    lab.patch("ClusterSettings", "cluster", {"spec": {"loadBalancer": pools, "ingress": {"httpPort": 8080}}})
    lab.apply(gateway(listener(port=8080)), route())
    monkeypatch.setattr(secret, "CONFIG_BYTES_MAX", 100)
    lab.apply(route(rule("v2")))
    assert (lab.says("Gateway", "main")["Programmed"], lab.reaches(port=8080)) == ("not NoResources", "v1")
    monkeypatch.undo()
    lab.apply(route(rule("v3")))
    assert (lab.says("Gateway", "main")["Programmed"], lab.reaches(port=8080)) == ("Programmed", "v3")


def test_dual_stack_gateway_gets_an_address_and_a_slice_per_family(lab):
    network = {"podCIDRv6": "fd00:70::/48", "serviceCIDRv6": "fd00:96::/112"}
    pools = [{"name": "lab", "addresses": ["192.0.2.10", "2001:db8::10"]}]
    lab.patch("ClusterSettings", "cluster", {"spec": {"network": network, "loadBalancer": {"pools": pools}}})
    lab.apply(gateway())
    assert [each["value"] for each in lab.get("Gateway", "main")["status"]["addresses"]] == [
        "192.0.2.10",
        "2001:db8::10",
    ]
    lab.patch(
        "Pod", "kube-system/gateway-n1", {"status": {"podIPs": [{"ip": "10.70.0.9"}, {"ip": "fd00:70::9"}]}}, "/status"
    )
    slices = [lab.get("EndpointSlice", f"main-orchestr8-{family}") for family in ("ipv4", "ipv6")]
    assert [[each["addresses"] for each in part["endpoints"]] for part in slices] == [[["10.70.0.9"]], [["fd00:70::9"]]]
