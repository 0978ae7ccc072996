"""Test when the issuer asks an authority: after failures, after Retry-After, and for renewals. Time is virtual."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Mapping
from email.utils import format_datetime
from typing import Any

import pytest
import trio

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.acme.certificate_orders import RENEW_AT_ANNOTATION
from orchestr8.master.ingress.acme.client import WebResponse
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.pki import ca, certificates
from orchestr8.pki.acme import certificate_id
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.unit.master.acme.test_client import BASE, Authority, plain
from tests.unit.master.controllers.ingress.objects import AUTHORITY, NOW, ingress
from tests.unit.master.nodes.fakes import FakeStore

MINUTE, HOUR = 60, 3_600
PROXY = {
    "kind": "Pod",
    "metadata": {"name": "proxy", "namespace": names.NAMESPACE, "labels": {names.POD_LABEL: "proxy"}},
    "status": {"hostIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
}


def cluster_with(acme: dict[str, Any], *more: dict[str, Any]) -> FakeStore:
    """Return a store with an Ingress that needs a certificate, and a proxy."""
    settings = {"kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    objects = [
        *({"kind": "Namespace", "metadata": {"name": name}} for name in ("shop", names.NAMESPACE)),
        {**settings, "spec": {"ingress": {"enabled": True, "acme": acme}}},
        ingress("web", ("h.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["h.com"], "secretName": "t"}]),
    ]
    store = FakeStore()
    store.put(*(apply_defaults(codec.from_builtins(each["kind"], each)) for each in (*objects, PROXY, *more)))
    return store


def proxy_answer(store: FakeStore, url: str) -> WebResponse:
    challenges = store.view().get(ConfigMap, names.NAMESPACE, names.CHALLENGES)
    assert challenges is not None
    return WebResponse(200, {}, challenges.data[url.rpartition("/")[2]].encode())


class World(Authority):
    """Play the authority, the proxy and DNS. ``orders`` has what was ordered; ``refusal`` answers orders if set."""

    def __init__(self, nursery: trio.Nursery) -> None:
        super().__init__()
        self.store = cluster_with({"directory": f"{BASE}/dir", "email": "ops@example.com", "caBundle": "PEM"})
        self.addresses: list[str] = []
        self.orders: list[dict[str, Any]] = []
        self.refusal: WebResponse | None = None
        self.window_days: tuple[int, int] | None = None
        self.asked_about: list[str] = []
        clock = Clock(NOW.timestamp() - trio.current_time())
        nursery.start_soon(run_issuer, self.store, self.store, clock, system_name_generator(), self.ask, self.resolve)

    @property
    def secret(self) -> Any:
        return self.store.view().get(Secret, "shop", "t")

    async def resolve(self, host: str) -> list[str]:
        return self.addresses

    async def ask(
        self, method: str, url: str, body: bytes | None = None, headers: Mapping[str, str] = {}, **how: Any
    ) -> WebResponse:
        if url.startswith("http://127.0.0.1"):
            answer = proxy_answer(self.store, url)
            self.published[url.rpartition("/")[2]] = answer.body.decode()
            return answer
        if url.startswith(f"{BASE}/renewal/") and self.window_days is not None:
            self.asked_about.append(url.rpartition("/")[2])
            start, end = ((NOW + dt.timedelta(days=days)).isoformat() for days in self.window_days)
            window = {"suggestedWindow": {"start": start, "end": end}}
            return WebResponse(200, {"retry-after": str(HOUR)}, json.dumps(window).encode())
        if url == f"{BASE}/newOrder":
            self.orders.append(json.loads(plain(json.loads(body or b"")["payload"])))
            self.csr, self._asked = None, set()
            if self.refusal is not None:
                return self.refusal
        response = await self.web(method, url, body, headers, **how)
        if url == f"{BASE}/dir" and self.window_days is not None:
            return self._says({**json.loads(response.body), "renewalInfo": f"{BASE}/renewal"})
        if url == f"{BASE}/certificate":
            chain = certificates.issue(AUTHORITY, ca.new_key().public_key(), certificates.master("h", ["h.com"]), NOW)
            return WebResponse(200, response.headers, chain)
        return response


@pytest.fixture
async def world(nursery: trio.Nursery) -> World:
    return World(nursery)


async def test_an_order_is_tried_again_soon_after_its_name_got_another_address(
    autojump_clock: trio.abc.Clock, world: World
) -> None:
    world.invalid, world.addresses = True, ["127.0.0.8"]
    await trio.sleep(10 * HOUR)
    attempts, world.invalid = len(world.orders), False
    await trio.sleep(HOUR)
    assert len(world.orders) == attempts <= 10 and world.secret is None
    world.addresses = ["127.0.0.9"]
    await trio.sleep(2 * MINUTE)
    assert world.secret is not None


async def test_a_name_whose_address_always_changes_does_not_flood_the_authority(
    autojump_clock: trio.abc.Clock, world: World
) -> None:
    world.invalid = True
    for minute in range(240):
        world.addresses = [f"127.0.0.{minute}"]
        await trio.sleep(MINUTE)
    assert len(world.orders) <= 15


@pytest.mark.parametrize(
    "headers",
    [
        {"retry-after": str(3 * HOUR)},
        {"retry-after": format_datetime(NOW + dt.timedelta(hours=3)), "date": format_datetime(NOW)},
    ],
    ids=["seconds", "date"],
)
async def test_an_authority_is_left_alone_for_as_long_as_it_asks(
    autojump_clock: trio.abc.Clock, world: World, headers: dict[str, str]
) -> None:
    world.refusal = WebResponse(503, headers, b"<html>")
    await trio.sleep(HOUR)
    world.refusal, world.addresses = None, ["127.0.0.9"]
    await trio.sleep(2 * HOUR - MINUTE)
    assert len(world.orders) == 1
    await trio.sleep(3 * MINUTE)
    assert world.secret is not None


async def test_a_certificate_is_renewed_when_the_authority_says_so(
    autojump_clock: trio.abc.Clock, world: World
) -> None:
    world.window_days = (60, 62)
    await trio.sleep(2 * MINUTE)
    first, revision = certificate_id(world.secret.data["tls.crt"]), world.store.revision
    renew_at = dt.datetime.fromisoformat(world.secret.metadata.annotations[RENEW_AT_ANNOTATION])
    assert 60 <= (renew_at - NOW).days < 62
    await trio.sleep(2.5 * HOUR)
    assert world.asked_about == [first] * 3 and world.store.revision == revision
    world.window_days = (-2, -1)  # it is about to revoke
    await trio.sleep(3 * HOUR)
    assert [order.get("replaces") for order in world.orders] == [None, first]
    assert certificate_id(world.secret.data["tls.crt"]) not in ("", first)
