"""Tests of TLSRoutes, client certificates and TLS to backends."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.master.ingress.routes.model import Certificate
from orchestr8.pki import ca, certificates
from tests.support.ingress.gateway.fixtures import BACKEND, own_address, service
from tests.support.ingress.gateway.manifests import (
    authorities,
    backend,
    core,
    custom,
    gateway,
    https,
    listener,
    near_grants,
    passthrough,
    ref,
    route,
    rule,
    tls_route,
    tls_secret,
)
from tests.support.ingress.proxy.routes import AUTHORITY, TRUST, shown

conformance = pytest.mark.conformance
WELL = {"Accepted": "Accepted", "ResolvedRefs": "ResolvedRefs"}
STRANGER = ca.create(dt.datetime.now(dt.UTC))
STRANGE_TRUST = STRANGER.certificate_pem.decode()
SECURE = {"port": 443, "trust": TRUST}


def client_of(authority):
    key = ca.new_key()
    chain = certificates.issue(
        authority, key.public_key(), certificates.person("ada", ["staff"]), dt.datetime.now(dt.UTC)
    )
    return Certificate(secret="", chain=chain.decode(), key=ca.key_to_pem(key).decode())


def trusting(*names, kind="ConfigMap", **more):
    return {"caCertificateRefs": [ref(name, group="", kind=kind) for name in names], **more}


def policy(name, target, hostname="backend.test", **validation):
    service_name, _, section = target.partition("#")
    to = {"group": "", "kind": "Service", "name": service_name, **({"sectionName": section} if section else {})}
    checks = {"hostname": hostname, **({} if "wellKnownCACertificates" in validation else trusting("ca")), **validation}
    return custom("BackendTLSPolicy", name, targetRefs=[to], validation=checks)


def over_tls(*names):
    return route(*(rule([backend(name, 8443)], f"/{name}") for name in names))


def policy_status(lab, name):
    (only,) = lab.parents(name, "BackendTLSPolicy")
    return only


@conformance("TLSRouteSimpleSameNamespace")
def test_a_connection_is_passed_through_by_its_server_name(lab):
    lab.apply(gateway(passthrough(hostname="*.example.com")), tls_route("v1", "a.example.com"), policy("unused", "v1"))
    assert lab.parents(kind="TLSRoute") == [WELL]
    assert lab.ask("a.example.com", **SECURE).seen["server_name"] == "a.example.com"
    assert [shown(lab.proxy, f"{name}.example.com", lab.port(443)) for name in "ab"] == ["backend", ""]


@conformance("TLSRouteHostnameIntersection")
@pytest.mark.parametrize(
    ("host", "reached"),
    [("a.example.com", "v1 closed closed"), ("*.example.com", "v1 v2 closed"), ("*.com", "v1 v2 v2"), ("", "v1 v2 v2")],
)
def test_tls_route_hostnames_are_intersected_with_the_listener(lab, host, reached):
    lab.apply(
        gateway(passthrough(hostname=host)), tls_route("v1", "a.example.com"), tls_route("v2", "*.com", name="wide")
    )
    assert lab.reaches("a.example.com", "b.example.com", "b.com", "a.org", port=443, tls=True) == f"{reached} closed"


@conformance(
    "TLSRouteInvalidBackendRefNonexistent", "TLSRouteInvalidBackendRefUnknownKind", "TLSRouteInvalidReferenceGrant"
)
def test_connection_to_an_invalid_backend_is_closed(lab):
    wrong = {
        "BackendNotFound": backend("missing", 8443),
        "InvalidKind": backend("v1", 8443, group="example.com", kind="Bucket"),
        "RefNotPermitted": backend("other/far", 8443),
    }
    routes = [tls_route([to], f"{reason.lower()}.test", name=reason.lower()) for reason, to in wrong.items()]
    lab.apply(gateway(passthrough()), *near_grants("TLSRoute", "Service", "far"), *routes, tls_route("v2", "*.test"))
    for reason in wrong:
        assert lab.parents(reason.lower(), "TLSRoute") == [{**WELL, "ResolvedRefs": f"not {reason}"}]
        assert lab.reaches(f"{reason.lower()}.test", "good.test", port=443, tls=True) == "closed v2"


@conformance("TLSRouteInvalidNoMatchingListener", "TLSRouteInvalidNoMatchingListenerHostname")
def test_tls_route_needs_a_tls_listener_with_a_matching_hostname(lab):
    reasons = {"http": "NotAllowedByListeners", "https": "NotAllowedByListeners", "none": "NoMatchingParent"}
    reasons |= dict.fromkeys(("one", "many"), "NoMatchingListenerHostname")
    listeners = listener(), https(port=8443), passthrough("one", "a.x.test"), passthrough("many", "*.x.test")
    lab.apply(gateway(*listeners), tls_route("v1", "y.test", "*.y.test", parents=[f"main#{name}" for name in reasons]))
    assert [each["Accepted"] for each in lab.parents(kind="TLSRoute")] == [f"not {each}" for each in reasons.values()]
    assert [each["routes"] for each in lab.listeners().values()] == [0, 0, 0, 0]


@conformance("TLSRouteListenerPassthroughSupportedKinds", "TLSRouteListenerTerminateSupportedKinds")
def test_tls_listener_accepts_only_tls_routes(lab):
    kinds = {"kinds": [{"kind": "TCPRoute"}, {"kind": "TLSRoute"}]}
    lab.apply(gateway(passthrough(allowedRoutes=kinds), https("ends", port=8443, protocol="TLS")))
    assert [(each["Accepted"], each["ResolvedRefs"], each["kinds"]) for each in lab.listeners().values()] == [
        ("Accepted", "not InvalidRouteKinds", ["TLSRoute"]),
        ("Accepted", "ResolvedRefs", ["TLSRoute"]),
    ]


@conformance("TLSRouteTerminateSimpleSameNamespace", "TLSRouteMixedTerminationSameNamespace")
def test_one_port_mixes_tls_termination_and_passthrough(lab):
    ending = [https(name, f"{name}.example.com", protocol="TLS") for name in ("ends", "again")]
    lab.apply(
        gateway(*ending, passthrough(hostname="passes.example.com"), https(hostname="web.example.com")),
        tls_route([backend("v1")], "ends.example.com", name="ends"),
        tls_route("v2", "passes.example.com", "again.example.com"),
        policy("again", "v2"),
        route(rule("v3")),
    )
    names = [f"{name}.example.com" for name in ("ends", "passes", "again", "web")]
    assert lab.reaches(*names, **SECURE) == "v1 v2 v2 v3"
    assert [shown(lab.proxy, name, lab.port(443)) for name in names] == ["site", "backend", "site", "site"]
    assert [lab.ask(name, **SECURE).seen["server_name"] for name in names[:3]] == ["", names[1], "backend.test"]


@conformance("GatewayFrontendClientCertificateValidation", "GatewayFrontendClientCertificateValidationInsecureFallback")
@pytest.mark.parametrize(("mode", "without"), [("AllowValidOnly", "closed"), ("AllowInsecureFallback", "v1")])
def test_each_port_has_its_own_client_ca(lab, mode, without):
    per_port = [{"port": 8443, "tls": {"validation": trusting("strangers", mode=mode)}}]
    tls = {"frontend": {"default": {"validation": trusting("ca", mode=mode)}, "perPort": per_port}}
    lab.apply(authorities("strangers", STRANGE_TRUST), gateway(https(), https("high", port=8443), tls=tls), route())
    clients = client_of(AUTHORITY), client_of(STRANGER), None

    def let_in(port):
        return [lab.reaches("a.example.com", port=port, trust=TRUST, client=each) for each in clients]

    assert (let_in(443), let_in(8443)) == (["v1", without, without], [without, "v1", without])
    warned = lab.says("Gateway", "main").get("InsecureFrontendValidationMode")
    assert warned == ("ConfigurationChanged" if without == "v1" else None)


@conformance(
    "GatewayInvalidFrontendClientCertificateValidation", "GatewayFrontendInvalidDefaultClientCertificateValidation"
)
def test_listener_with_an_invalid_client_ca_is_not_served(lab):
    validations = {1: trusting("ca"), 2: trusting("v1", kind="Service"), 3: trusting("other/ca")}
    per_port = [{"port": port, "tls": {"validation": each}} for port, each in validations.items()]
    tls = {"frontend": {"default": {"validation": trusting("missing")}, "perPort": per_port}}
    lab.apply(gateway(listener(), https(), *(https(f"p{port}", port=port) for port in validations), tls=tls), route())
    refused = ("not NoValidCACertificate", "not Invalid")
    assert {
        name: (each["ResolvedRefs"], each["Accepted"], each["Programmed"]) for name, each in lab.listeners().items()
    } == {
        **dict.fromkeys(("http", "p1"), ("ResolvedRefs", "Accepted", "Programmed")),
        "https": ("not InvalidCACertificateRef", *refused),
        "p2": ("not InvalidCACertificateKind", *refused),
        "p3": ("not RefNotPermitted", *refused),
    }
    assert lab.reaches() == "v1"
    assert [each["port"] for each in lab.get("Service", "main-orchestr8")["spec"]["ports"]] == [1, 80]


@conformance("BackendTLSPolicy", "BackendTLSPolicyObservedGenerationBump")
def test_backend_is_verified_by_hostname_and_ca(lab):
    lab.apply(gateway(listener(), https()), over_tls("v1", "v2", "v3"), authorities("own", STRANGE_TRUST))
    lab.apply(policy("good", "v1#tls"), policy("name", "v2", "wrong.test"), policy("own", "v3", **trusting("own")))
    assert [policy_status(lab, name) for name in ("good", "name", "own")] == [WELL, WELL, WELL]
    assert lab.ask("a.example.com/v1", **SECURE).seen["server_name"] == "backend.test"
    assert lab.reaches("/v1", "/v2", "/v3") == "v1 503 503"
    lab.apply(policy("name", "v2"), authorities("own", TRUST))
    assert (policy_status(lab, "name"), lab.reaches("/v2", "/v3")) == (WELL, "v2 v3")
    lab.delete("HTTPRoute", "web")
    assert lab.parents("good", "BackendTLSPolicy") == []


@conformance("BackendTLSPolicyInvalidCACertificateRef", "BackendTLSPolicyInvalidKind")
def test_invalid_backend_tls_policy_never_falls_back_to_cleartext(lab):
    wrong = {"v1": trusting("missing"), "v2": trusting("empty"), "v3": trusting("ca", kind="Vault")}
    lab.apply(core("ConfigMap", "empty"), gateway(), route(*(rule(name, f"/{name}") for name in wrong)))
    lab.apply(*(policy(name, name, **each) for name, each in wrong.items()))
    assert [policy_status(lab, name) for name in wrong] == [
        {"Accepted": "not NoValidCACertificate", "ResolvedRefs": f"not {reason}"}
        for reason in ("InvalidCACertificateRef", "InvalidCACertificateRef", "InvalidKind")
    ]
    assert lab.reaches("/v1", "/v2", "/v3") == "500 500 500"


@conformance("BackendTLSPolicyConflictResolution")
def test_port_specific_policy_wins_and_then_the_older_policy(lab):
    targets = {"f": "v1", "e": "v1", "d": "v2", "c": "v2#tls", "b": "v2#tls", "a": "v2#none"}
    lab.apply(
        gateway(), over_tls("v1", "v2"), *(policy(name, to, f"{name}.example.com") for name, to in targets.items())
    )
    assert [policy_status(lab, name)["Accepted"] for name in targets] == [
        *("Accepted", "not Conflicted", "Accepted", "Accepted", "not Conflicted", "not TargetNotFound")
    ]
    assert [lab.ask(path).seen["server_name"] for path in ("/v1", "/v2")] == ["f.example.com", "c.example.com"]


def test_sans_must_include_the_hostname_and_system_cas_reject_a_private_ca(lab):
    def named(*hosts):
        return [{"type": "Hostname", "hostname": host} for host in hosts]

    lab.apply(gateway(), over_tls("v1", "v2", "v3"), policy("system", "v3", wellKnownCACertificates="System"))
    lab.apply(policy("among", "v1", subjectAltNames=named("x.test", "backend.test")))
    lab.apply(policy("apart", "v2", subjectAltNames=named("x.test")))
    assert [policy_status(lab, name)["Accepted"] for name in ("among", "apart", "system")] == [
        "Accepted",
        "not Invalid",
        "Accepted",
    ]
    assert lab.reaches("/v1", "/v2", "/v3") == "v1 500 503"


@conformance("GatewayTLSBackendClientCertificate")
def test_gateway_presents_its_client_certificate_to_the_backend(lab, echoes):
    address = own_address()
    echoes.start("strict", address=(address, 8443), tls=BACKEND, clients=STRANGE_TRUST)
    lab.apply(service("strict", address, {"port": 8443}), policy("strict", "strict"), gateway(), over_tls("strict"))
    assert lab.reaches("/strict") in ("502", "503")
    lab.apply(tls_secret("own", client_of(STRANGER)), gateway(tls={"backend": {"clientCertificateRef": ref("own")}}))
    assert (lab.says("Gateway", "main")["ResolvedRefs"], lab.reaches("/strict")) == ("ResolvedRefs", "strict")


@conformance("GatewayInvalidTLSBackendConfiguration")
def test_invalid_client_certificate_ref_is_reported(lab):
    lab.apply(core("Secret", "empty"))
    wrong = [
        ref("missing"),
        ref("empty"),
        ref("site", group="example.com"),
        ref("site", kind="Vault"),
        ref("other/site"),
    ]
    reasons = []
    for each in wrong:
        lab.apply(gateway(tls={"backend": {"clientCertificateRef": each}}))
        reasons.append((lab.says("Gateway", "main")["Accepted"], lab.says("Gateway", "main")["ResolvedRefs"]))
    assert reasons == [*4 * [("Accepted", "not InvalidClientCertificateRef")], ("Accepted", "not RefNotPermitted")]
