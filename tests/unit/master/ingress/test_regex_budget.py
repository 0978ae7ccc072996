"""Tests of the arithmetic that bounds the work of regular expressions for one request."""

from __future__ import annotations

import re

import pytest

from orchestr8.master.ingress.proxy import forward_auth, haproxy, quoting, regex_budget
from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.routes.model import AccessRules, Cors, Match, Rule, ValueMatch


def steps(namespace, *paths, **fields):
    return [(Match(path=path, path_type="Regex"), Rule(namespace=namespace, **fields)) for path in paths]


@pytest.mark.parametrize("load", [1, 7, 500, 10_000, 10**6])
def test_limits_stay_within_the_budget(load):
    assert all(load * length * count <= regex_budget.BUDGET_BYTES for length, count in regex_budget.step_limits(load))


def test_limits_cover_the_largest_request():
    assert regex_budget.step_limits(1)[-1][0] >= haproxy.HEADER_BYTES_MAX + forward_auth.ADDED_HEADER_BYTES


@pytest.mark.parametrize(
    ("text", "weight"),
    [
        *((each, 0) for each in (".*", "(?i)(?:/a.js).*", re.escape("/a|(b)*+{") + "(?:/.*)?")),
        *((each, 1) for each in ("/.*.*a*[!#]", "/a?a?", "/(a|a)", r"/\\.*.*")),
        ("/(a*b|a*c|a*d)", 3),
        ("/(?!a*b)(?!a*c).*", 3),
        ("/.*" + "a" * 640, 11),
    ],
)
def test_weight(text, weight):
    assert regex_budget.weight(text) == weight


@pytest.mark.parametrize(
    ("text", "prefix"),
    [("(?i)(?:^/API(/|$)).*", "/api"), ("/ab?", "/a"), ("/a|.*", ""), ("(/a)?/b", ""), ("^/a|/b", ""), ("/a(", "")],
)
def test_literal_prefix(text, prefix):
    assert quoting.regex_prefix(text) == prefix


def test_load_counts_the_expressions_that_one_path_can_meet():
    header = Match(headers=(ValueMatch(name="a", value="a+", regex=True),)), Rule(namespace="a")
    restricted = steps("a", "/a/b/.+", access=AccessRules(allowed=("10.0.0.0/8",)))
    assert regex_budget.namespace_loads([header, *restricted, *steps("a", "/a/.+", "/b/.+", "/c/.+")]) == {"a": 4}


@pytest.mark.parametrize("count", [1, 1000])
def test_namespace_keeps_its_share_whatever_a_neighbour_adds(count):
    site = [*steps("own", "/.+"), *steps("greedy", *["/.+"] * count), *steps("guest", "/a(?:/.*)?")]
    assert regex_budget.namespace_loads(site) == {"own": 2, "greedy": 2 * count, "guest": 0}


def test_too_many_wildcard_origins_are_reported():
    origins = tuple(f"https://*.{number}.com" for number in range(regex_budget.LOAD_MAX + 1))
    assert "origins with wildcards" in rule_problem(Rule(cors=Cors(origins=origins)))
    assert not rule_problem(Rule(cors=Cors(origins=origins[1:])))
