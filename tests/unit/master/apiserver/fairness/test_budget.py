"""Tests of each request's budget for CPU time and memory, and of each account's share of threads and bodies."""

from __future__ import annotations

import dataclasses
import threading

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.master.apiserver.fairness.budget import hold_memory
from orchestr8.master.apiserver.fairness.threads import run_in_thread, run_within_cpu_limit
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Response, StreamResponse
from orchestr8.master.apiserver.server import HttpServer
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, config_map

TRIAL = "/orchestr8/v1/trial"
ANN, BOB = ClientCertificate("ann", ()), ClientCertificate("bob", ())
ROBOTS = [ClientCertificate(f"system:serviceaccount:shop:robot{number}", ()) for number in range(4)]


def serving(route) -> Api:
    api = Api()
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes={"trial": route}))
    return api


async def test_request_is_stopped_when_its_cpu_time_is_used_up(mock_clock):
    steps = []

    async def spin(_deps, _call):
        while True:
            steps.append(mock_clock.jump(1))  # simulates CPU time
            await trio.lowlevel.checkpoint()

    answer = await serving(spin).call("GET", TRIAL)
    assert (answer.status, len(steps)) == (507, limits.ROUTE_CPU_SECONDS + 1)
    assert "CPU time limit of 10 s" in answer.value["message"]


async def test_waiting_and_streaming_do_not_use_the_budget(autojump_clock):
    async def stream(send):
        for _ in range(3):
            autojump_clock.jump(limits.HTTP_REQUEST_SECONDS)
            hold_memory(limits.HTTP_MEMORY_BYTES_PER_ACCOUNT)
            await send(await run_in_thread(lambda: b"x"))

    async def route(_deps, _call):
        await trio.sleep(5 * limits.ROUTE_CPU_SECONDS)
        return StreamResponse(stream)

    assert (await serving(route).call("GET", TRIAL)).body == b"xxx"


async def test_memory_is_limited_per_request_and_per_account(autojump_clock, nursery):
    async def hold(_deps, call):
        hold_memory(call.request.query.number("mib") * limits.MIB)
        await trio.sleep(1)
        return Response()

    api = serving(hold)
    answer = await api.call("GET", f"{TRIAL}?mib=321")
    assert answer.status == 507 and "memory limit of 320 MiB per request" in answer.value["message"]
    nursery.start_soon(lambda: api.call("GET", f"{TRIAL}?mib=200", who=ROBOTS[0]))
    await trio.sleep(0.5)
    answer = await api.call("GET", f"{TRIAL}?mib=200", who=ROBOTS[1])
    assert answer.status == 429 and "320 MiB per account" in answer.value["message"]
    assert [(await api.call("GET", f"{TRIAL}?mib=200", who=who)).status for who in (BOB, ROBOTS[1])] == [200, 200]


@pytest.mark.parametrize("attackers", [[ANN] * 4, ROBOTS])
@pytest.mark.parametrize("pool", [run_in_thread, lambda work: run_within_cpu_limit(lambda _: work(), "rules")])
async def test_one_account_occupies_only_one_thread(attackers, pool):
    release, started = threading.Event(), []

    async def route(_deps, call):
        if call.identity.user == "bob":
            await pool(lambda: None)
        else:
            await pool(lambda: (started.append(call), release.wait()))
        return Response()

    api = serving(route)
    async with trio.open_nursery() as nursery:
        try:
            for who in attackers:
                nursery.start_soon(lambda who=who: api.call("GET", TRIAL, who=who))
            await trio.testing.wait_all_tasks_blocked()
            assert (await api.call("GET", TRIAL, who=BOB)).status == 200
            await api.request("POST", CONFIG_MAPS, config_map(a="x" * 20_000))
            assert len(started) <= 1
        finally:
            release.set()
    assert len(started) == 4


async def test_route_gets_the_body_only_after_authorization_and_within_its_limit():
    async def route(_deps, call):
        if call.rest:
            call.require(Attributes("list", resource="pods"))
        assert call.request.body == b""
        return Response(body=str(len(call.request.json(str))).encode())

    api = serving(route)
    assert (await api.call("POST", TRIAL, "abc")).status == 500
    assert await api.request("POST", f"{TRIAL}/checked", "abc") == 3
    answer = await api.call("POST", f"{TRIAL}/checked", "x" * limits.ROUTE_BODY_BYTES)
    assert answer.status == 413 and "limit of 256 KiB" in answer.value["message"]


async def test_timeout_parameter_shortens_the_deadline(autojump_clock):
    async def route(_deps, _call):
        await trio.sleep_forever()

    api = serving(route)
    for timeout, seconds in (("1m", 60), ("1.5s", 1.5), ("2h", 60), ("0", 60), ("-1s", 60), ("", 60)):
        answer = await api.call("GET", f"{TRIAL}?timeout={timeout}")
        assert answer.status == 504 and f"timed out after {seconds} s" in answer.value["message"]
    for timeout in ("foo", "5", "9" * 400 + "h"):
        for path in (CONFIG_MAPS, "/version"):
            answer = await api.call("GET", f"{path}?timeout={timeout}")
            assert answer.status == 400 and "invalid timeout specified in the request URL" in answer.value["message"]
    assert isinstance(await api.ask("GET", f"{CONFIG_MAPS}?watch=true&timeout=foo"), StreamResponse)


async def test_slow_uploads_of_one_account_leave_room_for_others(nursery, monkeypatch):
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES", 250_000)
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES_PER_ACCOUNT", 150_000)
    handler = Api().handler
    server = HttpServer(handler.handle, handler.check_before_body, trio.Event(), handler.account)

    async def upload(who, missing_bytes):
        client, at_server = trio.testing.memory_stream_pair()
        nursery.start_soon(server.serve, at_server, who)
        head = b"POST /version HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (100_000 + missing_bytes)
        await client.send_all(head + b"x" * 100_000)
        await trio.testing.wait_all_tasks_blocked()
        return client

    slow = await upload(ROBOTS[0], 1)
    async with await upload(ROBOTS[1], 1) as rejected:
        assert (await rejected.receive_some()).startswith(b"HTTP/1.1 429")
    assert (await (await upload(BOB, 0)).receive_some()).startswith(b"HTTP/1.1 403")
    await slow.aclose()
    await trio.testing.wait_all_tasks_blocked()
    assert (await (await upload(ROBOTS[1], 0)).receive_some()).startswith(b"HTTP/1.1 403")
