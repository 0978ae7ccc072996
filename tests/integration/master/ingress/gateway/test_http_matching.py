"""Tests of matching requests to HTTPRoute rules."""

from __future__ import annotations

import pytest

from tests.support.ingress.gateway.manifests import (
    exact,
    gateway,
    https,
    listener,
    prefix,
    ref,
    route,
    rule,
    tls_secret,
    values,
)
from tests.support.ingress.proxy.routes import TRUST, certificate, shown

conformance = pytest.mark.conformance


@conformance("HTTPRouteSimpleSameNamespace", "HTTPRouteNamedRule", "HTTPRouteObservedGenerationBump")
def test_route_follows_its_backend_in_each_generation(lab):
    for name in ("v1", "v2"):
        lab.apply(gateway(), route(rule(name, "/named", name="first"), rule("v3", "/unnamed")))
        assert lab.reaches("/named", "/unnamed", "/") == f"{name} v3 404"
        assert lab.parents() == [{"Accepted": "Accepted", "ResolvedRefs": "ResolvedRefs"}]


@conformance("HTTPRouteExactPathMatching")
def test_exact_path_matches_only_that_path(lab):
    lab.apply(gateway(), route(rule("v1", exact("/tea")), rule("v2", exact("/milk"))))
    assert lab.reaches("/tea", "/milk", "/", "/tea/hot", "/milk/", "/Milk") == "v1 v2 404 404 404 404"


@conformance("HTTPRouteMatching")
def test_a_prefix_ends_at_a_slash_and_any_match_of_a_rule_is_enough(lab):
    lab.apply(gateway(), route(rule("v1", "/"), rule("v2", "/v2", {"headers": values(version="two")})))
    assert lab.reaches("/", "/v2", "/v2/", "/v2/a", "/v2example", "/a/v2") == "v1 v2 v2 v2 v1 v1"
    assert lab.reaches(headers={"Version": "two"}) == "v2"


@conformance("HTTPRoutePathMatchOrder")
def test_exact_paths_come_first_and_then_the_longest_prefix(lab):
    rules = (
        rule("v3", "/a/"),
        rule("v1", "/a/b/"),
        rule("v2", "/a/b/c"),
        rule("v1", exact("/a")),
        rule("v3", exact("/a/b")),
    )
    lab.apply(gateway(), route(*rules))
    assert lab.reaches("/a", "/a/b", "/a/b/c/d", "/a/b/x", "/a/x") == "v1 v3 v2 v1 v3"


def test_regex_ranks_between_exact_and_prefix_matches(lab):
    expression = {"path": {"type": "RegularExpression", "value": "/item/[0-9]+"}}
    lab.apply(gateway(), route(rule("v1", "/"), rule("v2", expression), rule("v3", exact("/item/1"))))
    assert lab.reaches("/item/1", "/item/22", "/item/22/x", "/x/item/22") == "v3 v2 v1 v1"


@conformance("HTTPRouteHeaderMatching")
def test_all_headers_must_match_and_more_headers_win(lab):
    lab.apply(
        gateway(),
        route(
            rule("v1", {"headers": values(size="big")}),
            rule("v2", {"headers": values(size="big", hue="red")}),
            rule("v3", {"headers": values(hue="blue")}, {"headers": values(Hue="green", hue="ignored")}),
        ),
    )
    asked = [{"Size": "big"}, {"Size": "big", "Hue": "red"}, {"Size": "big", "Hue": "blue"}, {"Hue": "green"}]
    asked += [{"Hue": "red"}, {"Other": "big"}, {"Size": "Big"}]
    assert [lab.reaches(headers=each) for each in asked] == ["v1", "v2", "v1", "v3", "404", "404", "404"]


@conformance("HTTPRouteMethodMatching")
def test_method_ranks_after_path_and_before_headers(lab):
    marked = values(mark="yes")
    rules = rule("v3", {"headers": marked}), rule("v2", {"method": "PATCH"}), rule("v1", "/long")
    lab.apply(gateway(), route(*rules, rule("v1", prefix("/both", method="PUT", headers=marked))))
    assert lab.reaches("/", "/long", method="PATCH", headers={"mark": "yes"}) == "v2 v1"
    assert lab.reaches("/", "/both", method="PUT", headers={"mark": "yes"}) == "v3 v1"
    assert (lab.reaches("/both", method="PUT"), lab.reaches(method="HEAD")) == ("404", "404")


@conformance("HTTPRouteQueryParamMatching")
def test_query_parameters_are_case_sensitive_and_rank_last(lab):
    lab.apply(
        gateway(),
        route(
            rule("v1", {"queryParams": values(q="a")}),
            rule("v2", {"queryParams": values(q="a", page="2")}, {"queryParams": values(Q="A")}),
            rule("v3", {"headers": values(mark="yes")}, "/long"),
        ),
    )
    assert lab.reaches("/?q=a", "/?x=1&q=a", "/?q=a&page=2", "/?Q=A", "/long?q=a") == "v1 v1 v2 v2 v3"
    assert lab.reaches("/", "/?q=ab", "/?page=2", "/?Q=a") == "404 404 404 404"
    assert lab.reaches("/?q=a&page=2", headers={"mark": "yes"}) == "v3"


@conformance("HTTPRouteMatchingAcrossRoutes")
def test_rules_are_ranked_across_routes_and_the_older_route_wins_ties(lab):
    lab.apply(
        gateway(),
        route(rule("v1", "/"), name="z-older", hostnames=["a.test", "b.test"]),
        route(
            rule("v2", "/v2", {"headers": values(version="two")}), rule("v3", "/"), name="a-newer", hostnames=["a.test"]
        ),
    )
    assert lab.reaches("a.test/", "a.test/v2/x", "b.test/v2", "c.test/") == "v1 v2 v1 404"
    assert lab.reaches("a.test/", "b.test/", headers={"version": "two"}) == "v2 v1"


@conformance("HTTPRouteListenerHostnameMatching")
def test_most_specific_listener_wins_and_wildcards_cover_many_labels(lab):
    listeners = listener("a", "x.test"), listener("b", "b.x.test"), listener("c", "*.x.test"), listener("d", "*.y.test")
    lab.apply(
        gateway(*listeners),
        route(rule("v1"), name="a", parents=["main#a"]),
        route(rule("v2"), name="b", parents=["main#b"]),
        route(rule("v3"), name="c", parents=["main#c", "main#d"]),
    )
    assert lab.reaches("x.test", "b.x.test", "c.x.test", "a.b.x.test", "a.b.y.test") == "v1 v2 v3 v3 v3"
    assert lab.reaches("y.test", "z.test") == "404 404"


@conformance("HTTPRouteHostnameIntersection")
def test_route_hostnames_are_intersected_with_the_listener(lab):
    lab.apply(
        gateway(listener("one", "one.x.test"), listener("many", "*.y.test")),
        route(rule("v1", "/1"), name="same", hostnames=["z.test", "*.z.test", "one.x.test"]),
        route(rule("v2", "/2"), name="narrower", hostnames=["y.test", "a.y.test", "a.b.y.test"]),
        route(rule("v3", "/3"), name="wider", hostnames=["*.x.test"]),
        route(rule("v1", "/4"), name="star", hostnames=["*.y.test"]),
        route(rule("v2", "/5"), name="apart", hostnames=["two.x.test", "y.test"]),
    )
    assert (
        lab.reaches("one.x.test/1", "one.x.test:1234/1", "z.test/1", "a.z.test/1", "a.y.test/1") == "v1 v1 404 404 404"
    )
    assert lab.reaches("a.y.test/2", "a.b.y.test/2", "y.test/2", "c.y.test/2") == "v2 v2 404 404"
    assert lab.reaches("one.x.test/3", "two.x.test/3", "a.y.test/4", "c.d.y.test/4", "y.test/4") == "v3 404 v1 v1 404"
    assert lab.reaches("two.x.test/5", "y.test/5") == "404 404"
    assert lab.parents("apart")[0]["Accepted"] == "not NoMatchingListenerHostname"
    assert [each["routes"] for each in lab.listeners().values()] == [2, 2]


@conformance("HTTPRouteListenerPortMatching")
def test_a_route_may_choose_listeners_by_port(lab):
    listeners = (
        listener("a"),
        listener("b", "b.test", 8080),
        listener("c", "c.test", 8080),
        listener("d", "d.test", 8090),
    )
    lab.apply(
        gateway(*listeners, listener("e", "e.test", 8090)),
        route(rule("v1"), name="a", parents=[ref("main", port=80)]),
        route(rule("v2"), name="b", parents=[ref("main", port=8080)]),
        route(rule("v3"), name="c", parents=[ref("main", port=8090, sectionName="d")]),
    )
    assert (lab.reaches("b.test"), lab.reaches("b.test:8080", "c.test:8080", port=8080)) == ("v1", "v2 v2")
    assert lab.reaches("d.test:8090", "e.test:8090", port=8090) == "v3 404"


@conformance("HTTPRouteMultipleGateways")
def test_gateways_on_the_same_port_have_separate_addresses_and_routes(lab):
    lab.apply(
        gateway(),
        gateway(name="second"),
        route(rule("v1", "/both"), name="both", parents=["main", "second"]),
        route(rule("v2"), name="a"),
        route(rule("v3"), name="b", parents=["second"]),
    )
    assert (lab.reaches("/both", "/"), lab.reaches("/both", "/", gateway="second")) == ("v1 v2", "v1 v3")
    addresses = [lab.get("Gateway", name)["status"]["addresses"][0]["value"] for name in ("main", "second")]
    assert len(set(addresses)) == 2


@conformance("HTTPRouteHTTPSListener")
def test_the_server_name_chooses_listener_and_certificate(lab):
    lab.apply(
        tls_secret("shop", certificate("shop", "shop.test")),
        gateway(https(), https("shop", "shop.test", secret="shop")),
        route(rule("v1"), hostnames=["a.example.com"]),
        route(rule("v2"), name="shop", parents=["main#shop"]),
    )
    assert lab.reaches("a.example.com", "b.example.com", "shop.test", port=443, trust=TRUST) == "v1 404 v2"
    assert [shown(lab.proxy, name, lab.port(443)) for name in ("a.example.com", "shop.test")] == ["site", "shop"]


@conformance("HTTPRouteHTTPSListenerDetectMisdirectedRequests")
def test_misdirected_request_gets_421(lab):
    listeners = https("any"), https("one", "one.test"), https("star", "*.x.test"), https("in", "in.x.test")
    lab.apply(gateway(*listeners), route(hostnames=["a.test", "one.test", "*.x.test"]))
    assert {each["OverlappingTLSConfig"] for each in lab.listeners().values()} == {"OverlappingHostnames"}

    def by(server_name):
        hosts = "a.test", "b.test", "one.test", "a.x.test", "in.x.test"
        return lab.reaches(*hosts, port=443, tls=True, http2=True, server_name=server_name)

    assert by("a.test") == by("unknown.test") == "v1 404 421 421 421"
    assert by("one.test") == "421 421 v1 421 421"
    assert by("b.x.test") == "421 421 421 v1 421"
    assert by("in.x.test") == "421 421 421 421 v1"


def test_route_with_too_many_regex_characters_is_not_accepted(lab):
    matches = [{"path": {"type": "RegularExpression", "value": f"/{number}" + "x" * 1000}} for number in range(17)]
    lab.apply(gateway(), route(rule("v1", *matches)))
    assert lab.parents()[0]["Accepted"] == "not UnsupportedValue"
