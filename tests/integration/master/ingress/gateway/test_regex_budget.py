"""Tests that the regular expressions of routes cannot stall the proxy or use up another namespace's budget."""

from __future__ import annotations

from tests.support.ingress.gateway.manifests import ALL, gateway, listener, route, rule


def regex(value, **more):
    return {"type": "RegularExpression", "value": value, **more}


def test_only_the_first_value_of_a_repeated_parameter_or_header_is_compared(lab):
    by_query, by_header = ({field: [regex("(.*)(.*)(.*)(.*)[!b]", name="q")]} for field in ("queryParams", "headers"))
    lab.apply(gateway(), route(rule("v1", by_query), rule("v2", by_header), rule("v3", "/")))
    repeated = "/?" + "&".join(f"q={number:030}" for number in range(900))
    assert lab.reaches("/?q=b&q=a", "/?q=a&q=b", "/?x=b", repeated) == "v1 v3 v3 v3"
    assert [lab.reaches(headers=each) for each in ({"q": "a,b", "Q": "a"}, {"q": "a", "Q": "b"})] == ["v2", "v3"]


def test_route_beyond_the_load_of_its_namespace_is_not_accepted(lab):
    def costly(number):
        matches = [{"path": regex(f"/.*.*a*[!#]{number}-{each}")} for each in range(60)]
        return route(rule("far", *matches), name=f"other/costly-{number}")

    own = route(rule("v1", {"path": regex("/(.*)/end")}), hostnames=["own.test"])
    lab.apply(gateway(listener(allowedRoutes=ALL)), *map(costly, range(9)))
    lab.apply(own)
    accepted = [lab.parents(f"other/costly-{number}")[0]["Accepted"] for number in range(9)]
    assert accepted == ["Accepted"] * 8 + ["not UnsupportedValue"]
    assert lab.reaches("any.test/a!0-0", f"any.test/{'a' * 8000}", f"own.test/{'a' * 2000}/end") == "far 404 v1"
