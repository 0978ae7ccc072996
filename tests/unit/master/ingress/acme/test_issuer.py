"""Tests of when the issuer contacts the CA: after failures, after Retry-After and for renewals. Time is virtual."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Mapping
from email.utils import format_datetime
from typing import Any

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.master.ingress.acme.certificate_orders import RENEW_AT_ANNOTATION
from orchestr8.master.ingress.acme.client import WebResponse
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.pki import ca, certificates
from orchestr8.pki.acme import certificate_id
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.ingress.acme.client import BASE, Authority, plain
from tests.support.ingress.acme.issuer import cluster_with, proxy_answer
from tests.support.ingress.classic.objects import AUTHORITY, NOW, tls

MINUTE, HOUR = 60, 3_600


class World(Authority):
    """A fake CA, proxy and DNS. ``orders`` records the orders. If ``refusal`` is set, it is their response."""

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


async def test_order_is_retried_soon_after_a_dns_change(autojump_clock: trio.abc.Clock, world: World) -> None:
    world.invalid, world.addresses = True, ["127.0.0.8"]
    await trio.sleep(10 * HOUR)
    attempts, world.invalid = len(world.orders), False
    await trio.sleep(HOUR)
    assert len(world.orders) == attempts <= 10 and world.secret is None
    world.addresses = ["127.0.0.9"]
    await trio.sleep(2 * MINUTE)
    assert world.secret is not None


async def test_constant_dns_changes_do_not_flood_the_ca(autojump_clock: trio.abc.Clock, world: World) -> None:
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
async def test_retry_after_header_is_honoured(
    autojump_clock: trio.abc.Clock, world: World, headers: dict[str, str]
) -> None:
    world.refusal = WebResponse(503, headers, b"<html>")
    await trio.sleep(HOUR)
    world.refusal, world.addresses = None, ["127.0.0.9"]
    await trio.sleep(2 * HOUR - MINUTE)
    assert len(world.orders) == 1
    await trio.sleep(3 * MINUTE)
    assert world.secret is not None


async def test_certificate_is_renewed_in_the_window_that_the_ca_suggests(
    autojump_clock: trio.abc.Clock, world: World
) -> None:
    world.window_days = (60, 62)
    await trio.sleep(2 * MINUTE)
    first, revision = certificate_id(world.secret.data["tls.crt"]), world.store.revision
    renew_at = dt.datetime.fromisoformat(world.secret.metadata.annotations[RENEW_AT_ANNOTATION])
    assert 60 <= (renew_at - NOW).days < 62
    await trio.sleep(2.5 * HOUR)
    assert world.asked_about == [first] * 3 and world.store.revision == revision
    world.window_days = (-2, -1)  # the CA is about to revoke the certificate
    await trio.sleep(3 * HOUR)
    assert [order.get("replaces") for order in world.orders] == [None, first]
    assert certificate_id(world.secret.data["tls.crt"]) not in ("", first)


async def test_secret_that_a_user_creates_during_an_order_is_kept(autojump_clock: trio.abc.Clock, world: World) -> None:
    own, answer = codec.from_builtins("Secret", tls("t")), world.web

    async def create_secret(method: str, url: str, *arguments: Any, **how: Any) -> WebResponse:
        if url == f"{BASE}/certificate":
            world.store.put(own)
        return await answer(method, url, *arguments, **how)

    world.web = create_secret
    await trio.sleep(HOUR)
    assert len(world.orders) == 1 and world.secret.data == own.data
