"""Tests of ListenerSets: attachment to a Gateway, conflicts and routes."""

from __future__ import annotations

import pytest

from tests.support.ingress.gateway.manifests import (
    ALL,
    gateway,
    grant,
    https,
    listener,
    listener_set,
    passthrough,
    ref,
    route,
    rule,
)
from tests.support.ingress.proxy.routes import TRUST

conformance = pytest.mark.conformance
WELL = {"Accepted": "Accepted", "Programmed": "Programmed"}
OWN = listener("own", "own.test")


def of_set(name, **more):
    return ref(name, kind="ListenerSet", **more)


def refused(reason):
    return dict.fromkeys(WELL, f"not {reason}")


def attached(lab):
    return lab.get("Gateway", "main")["status"]["attachedListenerSets"]


def only(namespace):
    return {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}}


@conformance(
    "ListenerSetDefaultNotAllowed",
    "ListenerSetAllowedNamespaceNone",
    "ListenerSetAllowedNamespaceSame",
    "ListenerSetAllowedNamespaceSelector",
)
@pytest.mark.parametrize(
    ("allowed", "taken"),
    [
        (None, ""),
        ({"namespaces": {"from": "None"}}, ""),
        ({"namespaces": {"from": "Same"}}, "default"),
        (only("other"), "other"),
    ],
)
def test_gateway_accepts_sets_only_from_allowed_namespaces(lab, allowed, taken):
    lab.apply(gateway(OWN, **({"allowedListeners": allowed} if allowed else {})))
    for namespace, to in (("default", "v1"), ("other", "far")):
        name = f"{namespace}/more"
        lab.apply(
            listener_set(name, listener(hostname=f"{namespace}.test")),
            route(rule(to), name=name, parents=[of_set("more")]),
        )
        assert lab.says("ListenerSet", name) == (WELL if namespace == taken else refused("NotAllowed"))
        assert lab.reaches(f"{namespace}.test") == (to if namespace == taken else "404")
    assert attached(lab) == bool(taken)


@conformance("ListenerSetAllowedRoutesNamespaces", "ListenerSetAllowedRoutesSupportedKinds")
def test_allowed_routes_are_relative_to_the_namespace_of_the_set(lab):
    allowed = {"all": ALL, "same": {}, "chosen": only("default")}
    listeners = [listener(name, f"{name}.test", allowedRoutes=each) for name, each in allowed.items()]
    odd = passthrough(allowedRoutes={"kinds": [{"kind": "HTTPRoute"}]})
    lab.apply(gateway(OWN, allowedListeners=ALL), listener_set("other/more", *listeners, odd))
    lab.apply(route(rule("far", "/far"), name="other/web", parents=[of_set("more")]))
    lab.apply(route(rule("v1", "/v1"), parents=[of_set("other/more"), of_set("other/more") | {"kind": "Gateway"}]))
    assert [lab.reaches(f"{name}.test/far", f"{name}.test/v1") for name in allowed] == ["far v1", "far 404", "404 v1"]
    statuses = lab.listeners("other/more", "ListenerSet")
    assert [each["routes"] for each in statuses.values()] == [2, 1, 1, 0]
    assert statuses["tls"]["ResolvedRefs"] == "not InvalidRouteKinds"


@conformance(
    "ListenerSetHTTPRouting",
    "ListenerSetDualParentRefIndependence",
    "ListenerSetGatewayParentSectionNameNotFound",
    "ListenerSetRouteStatusScopedToParentRef",
)
def test_route_attaches_only_to_listeners_of_its_parents(lab):
    lab.apply(
        gateway(OWN, allowedListeners=ALL),
        listener_set("more", listener("a", "a.test"), listener("b", "b.test")),
        route(rule("v1", "/both"), name="both", parents=["main", of_set("more")]),
        route(rule("v2", "/own"), name="own"),
        route(rule("v2", "/set"), name="set", parents=[of_set("more")]),
        route(rule("v3", "/a"), name="a", parents=["main#a", of_set("more", sectionName="a")]),
    )
    reached = [
        lab.reaches(*(f"{host}.test/{path}" for path in ("both", "own", "set", "a"))) for host in ("own", "a", "b")
    ]
    assert reached == ["v1 v2 404 404", "v1 404 v2 v3", "v1 404 v2 404"]
    assert [each["Accepted"] for each in lab.parents("a")] == ["not NoMatchingParent", "Accepted"]
    named = {name: lab.get("HTTPRoute", name)["status"]["parents"] for name in ("both", "own", "set")}
    assert [[each["parentRef"]["kind"] for each in parents] for parents in named.values()] == [
        *(["Gateway", "ListenerSet"], ["Gateway"], ["ListenerSet"])
    ]
    assert [each["routes"] for each in lab.listeners("more", "ListenerSet").values()] == [3, 2]


@conformance("ListenerSetHostnameConflict", "ListenerSetProtocolConflict")
@pytest.mark.parametrize(
    ("rival", "reason"),
    [
        (listener("rival", "own.test"), "HostnameConflict"),
        (listener("rival", "first.test"), "HostnameConflict"),
        (listener("rival", protocol="TCP"), "ProtocolConflict"),
        (https("rival", "new.test", 80), "ProtocolConflict"),
    ],
)
def test_the_gateway_and_then_the_older_set_win_a_conflict(lab, rival, reason):
    lab.apply(
        gateway(OWN, allowedListeners=ALL),
        listener_set("z-first", listener(hostname="first.test")),
        listener_set("partly", listener(hostname="partly.test"), rival),
        listener_set("wholly", rival),
        route(rule("v2"), name="late", parents=[of_set("partly"), of_set("wholly")]),
        route(parents=["main", of_set("z-first")]),
    )
    assert lab.says("ListenerSet", "partly") == {**WELL, "Accepted": "ListenersNotValid"}
    assert lab.says("ListenerSet", "wholly") == refused("ListenersNotValid")
    for name in ("partly", "wholly"):
        assert lab.listeners(name, "ListenerSet")["rival"].items() >= {**refused(reason), "Conflicted": reason}.items()
    assert (attached(lab), lab.says("Gateway", "main")["Accepted"]) == (2, "Accepted")
    assert lab.reaches("own.test", "first.test", "partly.test") == "v1 v1 v2"


@conformance("ListenerSetReferenceGrant")
def test_a_set_needs_a_grant_of_its_own_for_a_certificate(lab):
    lab.apply(
        grant("other/gateways", "Gateway", "Secret"),
        gateway(OWN, allowedListeners=ALL),
        listener_set("more", https(hostname="a.example.com", secret="other/site")),
        route(parents=[of_set("more")]),
    )
    assert lab.says("ListenerSet", "more") == refused("ListenersNotValid")
    assert lab.listeners("more", "ListenerSet")["https"]["ResolvedRefs"] == "not RefNotPermitted"
    lab.apply(grant("other/sets", "ListenerSet", "Secret"))
    assert (lab.says("ListenerSet", "more"), lab.reaches("a.example.com", port=443, trust=TRUST)) == (WELL, "v1")
