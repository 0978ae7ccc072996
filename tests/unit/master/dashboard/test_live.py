"""Tests of the live stream, which multiplexes a browser's watches with the user's own permissions."""

import json
import math
from contextlib import asynccontextmanager, suppress
from urllib.parse import urlencode

import pytest
import trio

from orchestr8 import limits
from orchestr8.errors import Unauthenticated
from orchestr8.master.apiserver.fairness.streams import RECHECK_SECONDS
from orchestr8.problems import Problem, RecentStatus, by_id
from tests.support.dashboard.masters import ROOT, SESSION, certificate, let_edit, log_in, masters

OWN, FOREIGN = (f"/api/v1/namespaces/{name}/configmaps" for name in ("other", "default"))


def live(*watches):
    return f"/orchestr8/v1/live?{urlencode([('watch', each) for each in watches])}"


@asynccontextmanager
async def stream(api, browser, *watches):
    """Yield a function that returns the next event with a given name, or None once the stream is closed."""
    response = await api.ask("GET", live(*watches), **browser.how)
    sender, events = trio.open_memory_channel(math.inf)

    async def send(data):
        for event in filter(None, data.decode().split("\n\n")):
            name, value = event.split("\n")
            sender.send_nowait((name.removeprefix("event: "), json.loads(value.removeprefix("data: "))))

    async def run():
        with sender, suppress(Unauthenticated):
            await response.run(send)

    async def next_event(wanted):
        async for name, value in events:
            if name == wanted:
                return value
        return None

    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.handler.run)
        nursery.start_soon(run)
        yield next_event
        nursery.cancel_scope.cancel()


async def test_each_watch_is_authorized_separately_and_resumes_from_its_revision(autojump_clock):
    m1, m2 = masters()
    binding = await let_edit(m1, "jo", "other")
    jo = await log_in(m1, who=certificate("jo"))
    seen = (await m1.request("POST", OWN, {"metadata": {"name": "seen"}}))["metadata"]["resourceVersion"]
    for path in (FOREIGN, OWN):
        await m1.request("POST", path, {"metadata": {"name": "missed"}, "data": {"a": "x\n\ndata: y\r"}})
    async with stream(m2, jo, f"{FOREIGN}?resourceVersion={seen}", f"{OWN}?resourceVersion={seen}") as next_event:
        refused, missed = sorted([await next_event("watch") for _ in range(2)], key=lambda each: each["index"])
        assert (refused["event"]["type"], refused["event"]["object"]["code"]) == ("ERROR", 403)
        assert missed["event"]["object"]["data"] == {"a": "x\n\ndata: y\r"}
        await m1.request("DELETE", binding)
        with trio.fail_after(RECHECK_SECONDS + 1):
            ended = await next_event("watch")
        assert (ended["index"], ended["event"]["object"]["code"]) == (missed["index"], 403)
        await m1.request("POST", OWN, {"metadata": {"name": "later"}})
        with trio.move_on_after(RECHECK_SECONDS):
            pytest.fail(f"the watch is still open: {await next_event('watch')}")


async def test_pulse_reports_the_quorum_and_logout_closes_the_stream(autojump_clock):
    has_quorum = True
    m1, _ = masters(quorum_fn=lambda: has_quorum)
    root = await log_in(m1, who=ROOT)
    async with stream(m1, root) as next_event:
        pulse = await next_event("pulse")
        assert (pulse["quorum"], pulse["revision"], pulse["time"][:10]) == (True, m1.store.revision, "2026-01-02")
        has_quorum = False
        assert (await next_event("pulse"))["quorum"] is False
        await m1.request("DELETE", SESSION, **root.how)
        with trio.fail_after(RECHECK_SECONDS + 1):
            assert await next_event("never") is None


async def test_namespace_user_receives_only_updates_of_their_own_problems(autojump_clock):
    hurt = ["pod other/a", "pod default/b", "node w1"]

    async def recent():
        problems = [Problem(reason="Error", cause="it ends", hurts=each, remedy="look") for each in hurt]
        return RecentStatus(m1.deps.clock.now(), {}, by_id(problems))

    m1, _ = masters(recent_status_fn=recent)
    await let_edit(m1, "jo", "other")
    async with stream(m1, await log_in(m1, who=certificate("jo"))) as next_event:
        report = await next_event("problems")
        assert ([each["hurts"] for each in report["problems"]], report["summary"]) == (["pod other/a"], None)
        hurt.remove("node w1")
        await trio.sleep(5)
        hurt.remove("pod other/a")
        assert (await next_event("problems"))["total"] == 0


async def test_missing_custom_kind_fails_only_its_own_watch(autojump_clock):
    m1, _ = masters()
    async with stream(m1, await log_in(m1, who=ROOT), "/apis/example.com/v1/pets") as next_event:
        assert (await next_event("watch"))["event"]["object"]["code"] == 404
        assert await next_event("pulse")


async def test_only_a_limited_number_of_collections_can_be_watched():
    m1, _ = masters()
    for watches in (["/orchestr8/v1/live"], [""], [f"{OWN}/a"], [OWN] * (limits.LIVE_WATCHES + 1)):
        assert (await m1.call("GET", live(*watches))).status == 400
