"""Tests of random routes: real HAProxy must agree with a reference matcher for Ingress and Gateway API."""

from __future__ import annotations

import itertools
import random
import re

import pytest

from orchestr8.master.ingress.routes.model import (
    HostPattern,
    Listener,
    Match,
    Redirect,
    Routes,
    Rule,
    ValueMatch,
    VirtualHost,
)
from tests.support.ingress.proxy.routes import HTTP
from tests.support.seeds import seeds

HOSTS = [
    HostPattern(),
    HostPattern("a.x.com"),
    HostPattern("b.a.x.com"),
    HostPattern("*.x.com"),
    HostPattern("*.x.com", one_label=True),
    HostPattern("*.a.x.com"),
]
ASKED_HOSTS = ["a.x.com", "A.X.com:8080", "b.a.x.com", "c.a.x.com", "c.x.com", "d.c.x.com", "x.com", "ax.com", "y.org"]
PATHS = ["/", "/a", "/a/", "/ab", "/a/b", "/a/b/", "/a/b/c", "/A", "/b", "/a%20b"]
EXPRESSIONS = ["/a.*", "/[ab]", "/a/b|/b", "(?i)/a"]
VALUES = [
    ValueMatch(name="one", value="1"),
    ValueMatch(name="two", value="2"),
    ValueMatch(name="two", value="2+", regex=True),
]


def random_match(rng: random.Random) -> Match:
    kind = rng.choice(["Prefix", "Prefix", "Prefix", "Exact", "Exact", "Regex"])
    path = rng.choice(EXPRESSIONS if kind == "Regex" else PATHS)
    if rng.random() < 0.6:
        return Match(path=path, path_type=kind)
    headers, query = (tuple(rng.sample(VALUES, rng.randrange(3))) for _ in range(2))
    return Match(path=path, path_type=kind, method=rng.choice(["", "", "POST"]), headers=headers, query=query)


def random_listeners(rng: random.Random, port: int) -> list[Listener]:
    numbers = itertools.count()

    def rule() -> Rule:  # redirects to its own number, so it needs no backend
        matches = tuple(random_match(rng) for _ in range(rng.randint(1, 2)))
        return Rule(matches=matches, redirect=Redirect(host=f"rule{next(numbers)}"))

    def virtual(host: HostPattern) -> VirtualHost:
        rules = tuple(rule() for _ in range(rng.randrange(6)))
        return VirtualHost(host=host, rules=rules, default=rule() if rng.random() < 0.15 else None)

    return [
        Listener(port=port, host=host, virtual_hosts=tuple(map(virtual, rng.sample(HOSTS, 3))))
        for host in rng.sample(HOSTS, rng.randint(1, 3))
    ]


def covering(candidates, name: str) -> list:
    def covers(host: HostPattern) -> bool:
        star = "[^.]+" if host.one_label else ".+"
        return not host.name or re.fullmatch(re.escape(host.name).replace(r"\*", star), name) is not None

    found = [each for each in candidates if covers(each.host)]
    return sorted(found, key=lambda each: (-len(each.host.name.lstrip("*")), not each.host.one_label))


def holds(match: Match, method: str, path: str, headers: dict, query: dict) -> bool:
    by_path = {
        "Exact": path == match.path,
        "Prefix": f"{path}/".startswith(match.path.rstrip("/") + "/"),
        "Regex": re.fullmatch(match.path, path),
    }
    asked = [(each, headers) for each in match.headers] + [(each, query) for each in match.query]
    values = all(re.fullmatch(each.value, given.get(each.name, "")) for each, given in asked)
    return bool(by_path[match.path_type]) and match.method in ("", method) and values


def expected(listeners: list[Listener], host: str, *request) -> str:
    def strength(match: Match) -> tuple:
        length = len(match.path.rstrip("/")) if match.path_type == "Prefix" else 0
        kind = (match.path_type == "Exact", match.path_type == "Regex")
        return *kind, length, bool(match.method), len(match.headers), len(match.query)

    name = host.lower().partition(":")[0]
    for listener in covering(listeners, name)[:1]:
        for virtual in covering(listener.virtual_hosts, name):
            found = [(strength(m), rule) for rule in virtual.rules for m in rule.matches if holds(m, *request)]
            if rule := max(found, key=lambda each: each[0], default=(0, virtual.default))[1]:
                return rule.redirect.host
    return "404"


@pytest.mark.parametrize("seed", seeds(3))
def test_haproxy_chooses_the_rule_that_the_apis_prescribe(proxy, seed):
    rng = random.Random(seed)
    ports = {HTTP + number: random_listeners(rng, HTTP + number) for number in range(15)}
    proxy.serve(Routes(listeners=tuple(itertools.chain(*ports.values()))))
    outcomes = set()
    for _ in range(1000):
        port, host, method = rng.choice(list(ports)), rng.choice(ASKED_HOSTS), rng.choice(["GET", "POST"])
        path = rng.choice([*PATHS, "/a/bc", "/c"])
        headers, query = ({name: rng.choice(["1", "2", "22"]) for name in ("one", "two")} for _ in range(2))
        target = f"{path}?{'&'.join(map('='.join, query.items()))}"
        answer = proxy.ask(port, host, target, method=method, headers=headers)
        chosen = re.search(r"rule\d+", answer.headers["location"])[0] if answer.status == 302 else str(answer.status)
        assert chosen == expected(ports[port], host, method, path, headers, query), (
            port,
            host,
            method,
            target,
            headers,
        )
        outcomes.add((port, chosen))
    assert len(outcomes) > 60
