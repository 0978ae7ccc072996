"""Tests of canary Ingresses with real HAProxy."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.master.ingress.classic import routing
from tests.support.ingress.classic.annotated import A, B, endpoints, read_manifests, web
from tests.support.ingress.classic.objects import view_of
from tests.support.ingress.classic.other_namespaces import of
from tests.support.ingress.proxy.routes import HTTP

MAIN, CANARY = "10.96.0.1:80", "10.96.0.2:80"


def canary(options, path="/", *, more=None, **how):
    annotations = {"canary": "true", **{f"canary-{name}": value for name, value in options.items()}, **(more or {})}
    return web(annotations, path, **{"name": "canary", "target": "b:80", "minute": -1, **how})


def test_older_canary_with_weight_zero_gets_no_traffic(serve):
    view = view_of(*read_manifests(Path(__file__).with_name("manifests") / "canary.yaml"))
    proxy = serve(view)
    assert {proxy.ask(HTTP, "shop.test").backend for _ in range(50)} == {MAIN}
    assert routing.ingress_routes(view).problems == {}


@pytest.mark.parametrize(
    ("options", "least", "most"),
    [({"weight": "100"}, 400, 400), ({"weight": "25"}, 45, 165), ({"weight": "750", "weight-total": "1000"}, 235, 355)],
)
def test_weight_selects_a_share_of_the_requests_for_one_path(asking, options, least, most):
    """The bounds are more than six standard deviations from the mean."""
    ask = asking(web({}), web({}, "/other", name="other"), canary(options))
    assert least <= sum(ask().backend == CANARY for _ in range(400)) <= most
    assert {ask("/other").backend for _ in range(20)} == {MAIN}


@pytest.mark.parametrize(
    ("options", "headers", "expected"),
    [
        ({}, {"X-Try": "always", "Cookie": "try=never"}, CANARY),
        ({"weight": "100"}, {"X-Try": "never", "Cookie": "try=always"}, MAIN),
        ({}, {"X-Try": "other", "Cookie": "a=b; try=always"}, CANARY),
        ({"weight": "100"}, {"Cookie": "try=never"}, MAIN),
        ({"weight": "100"}, {"Cookie": "try=other"}, CANARY),
        ({"by-header-value": "v2"}, {"X-Try": "v2"}, CANARY),
        ({"by-header-value": "v2"}, {"X-Try": "always"}, MAIN),
        ({"by-header-pattern": "^v[23]"}, {"X-Try": "v3.1"}, CANARY),
        ({"by-header-pattern": "^v[23]"}, {"X-Try": "xv3"}, MAIN),
    ],
)
def test_header_precedes_cookie_and_cookie_precedes_weight(asking, options, headers, expected):
    ask = asking(web({}), canary({"by-header": "X-Try", "by-cookie": "try", **options}))
    assert ask(headers=headers).backend == expected


def test_canary_inherits_the_restrictions_and_rewrites_of_the_main_ingress(asking):
    guard = {"whitelist-source-range": "192.0.2.1"}
    mains = web(guard), web({"rewrite-target": "/new"}, "/old", name="old")
    ask = asking(*mains, canary({"weight": "100"}, more=guard), canary({"weight": "100"}, "/old", name="second"))
    assert (ask().status, ask("/old").backend, ask("/old").seen["path"]) == (403, CANARY, "/new")


def test_session_stays_on_its_side_until_the_weight_is_zero(asking):
    objects = web({"affinity": "cookie"}), endpoints("a", "10.70.1.2"), endpoints("b", "10.70.2.2")
    ask = asking(*objects, canary({"weight": "50"}))
    cookies = {(each := ask()).backend: each.headers["set-cookie"].partition(";")[0] for _ in range(40)}
    assert len(cookies) == 2
    for pod, cookie in cookies.items():
        assert {ask(headers={"Cookie": cookie}).backend for _ in range(20)} == {pod}
    ask = asking(*objects, canary({"weight": "0"}))
    assert ask(headers={"Cookie": cookies["10.70.2.2:8080"]}).backend == "10.70.1.2:8080"


@pytest.mark.parametrize(
    ("other", "path", "problem"),
    [
        (canary({"weight": "100"}, "/new"), "/new", "no ordinary Ingress"),
        (of("thief", canary({"weight": "100"})), "/", "no ordinary Ingress in namespace thief"),
        (canary({"weight": "100"}, target="gone:80"), "/", "does not exist"),
        (canary({"weight": "100", "by-header": "no token"}), "/", "not a valid HTTP token"),
        (canary({"weight": "100"}, more={"whitelist-source-range": "192.0.2.1"}), "/", "restrictions differ"),
    ],
)
def test_unusable_canary_is_reported_and_the_main_ingress_keeps_serving(serve, other, path, problem):
    view = view_of(web({}), other, A, B, of("thief", B))
    ((name, (text,)),) = routing.ingress_routes(view).problems.items()
    assert name.endswith("/canary") and problem in text
    assert serve(view).ask(HTTP, "h.com", path).backend == MAIN
