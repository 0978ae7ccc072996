"""Tests of which routes are dropped when the proxy configuration reaches its size limit."""

from __future__ import annotations

import random

import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.master.ingress.proxy import secret
from orchestr8.master.ingress.proxy.event_dedup import RECORDED_EVENTS_BYTES_MAX
from orchestr8.master.status.problems.proxies import ingress_problems
from tests.support.ingress.gateway.lab import POOL
from tests.support.ingress.gateway.manifests import ALL, gateway, ingress, listener, route, rule

ROOM_BYTES = 12_000


@pytest.fixture
def leave_little_room(lab, monkeypatch):
    """Set the limit just above the size of a configuration with one route, which is mostly the proxy's own scripts."""

    def leave(manifest):
        lab.apply(manifest)
        stored = (each.data for each in lab.view.list(Secret) if secret.ARCHIVE_KEY in each.data)
        used_bytes = max(sum(map(len, data.values())) for data in stored)
        monkeypatch.setattr(secret, "CONFIG_BYTES_MAX", used_bytes + RECORDED_EVENTS_BYTES_MAX + ROOM_BYTES)

    yield leave
    secret.fitting.cache_clear()


def heavy(number):
    """Return five paths that compress to about 2,600 bytes."""
    return [f"/{random.Random(5 * number + each).randbytes(450).hex()}" for each in range(5)]


def heavy_route(number):
    return route(rule("far", *heavy(number), "/"), name=f"other/big-{number}", hostnames=[f"big-{number}.test"])


def heavy_ingress(number, host=""):
    manifest = ingress(f"other/big-{number}", host or f"big-{number}.test", "far")
    paths = manifest["spec"]["rules"][0]["http"]["paths"]
    paths += [{**paths[0], "path": each} for each in heavy(number)]
    return manifest


def dropped_routes(lab):
    return [each.regarding.metadata.name for each in lab.events if each.reason == "TooMuch"]


@pytest.mark.parametrize("pools", [POOL, {}], ids=["own address", "on the nodes"])
def test_namespace_that_fills_the_configuration_loses_only_its_newest_routes(lab, leave_little_room, pools):
    port = 80 if pools else 8088
    lab.configure(gateway={"enabled": True}, loadBalancer=pools, ingress={"httpPort": 8088})
    lab.apply(gateway(listener(port=port, allowedRoutes=ALL)))
    leave_little_room(route(rule("v2"), name="early", hostnames=["early.test"]))
    lab.apply(*map(heavy_route, range(8)))
    lab.apply(route(rule("v1"), hostnames=["late.test"]))
    *big, late = lab.reaches(*(f"big-{number}.test" for number in range(8)), "late.test", port=port).split()
    kept = big.count("far")
    assert (late, big) == ("v1", ["far"] * kept + ["404"] * (8 - kept)) and 3 <= kept < 8
    assert sorted(dropped_routes(lab)) == [f"big-{number}" for number in range(kept, 8)]
    assert [each.hurts for each in ingress_problems(lab.view)] == ["namespace other"]
    lab.delete("HTTPRoute", "other/big-0")
    assert lab.reaches(f"big-{kept}.test", port=port) == "far"


def test_oversized_ingresses_on_a_shared_host_do_not_affect_its_owner(lab, leave_little_room):
    lab.configure(ingress={"enabled": True, "httpPort": 8088, "httpsPort": 8444})
    leave_little_room(ingress("shop", "shop.test", "v1"))
    lab.apply(*(heavy_ingress(number, "shop.test") for number in range(8)))
    lab.apply(ingress("late", "late.test", "v2"))
    assert lab.reaches("shop.test", f"shop.test{heavy(0)[0]}", "late.test", port=8088) == "v1 v1 v2"
    assert sorted(dropped_routes(lab)) == [f"big-{number}" for number in range(8)]
    for number in range(1, 8):
        lab.delete("Ingress", f"other/big-{number}")
    assert lab.reaches(f"shop.test{heavy(0)[0]}", port=8088) == "far"
    assert "TooMuch" not in {each.reason for each in ingress_problems(lab.view)}
