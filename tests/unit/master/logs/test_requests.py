"""Tests of the route that merges the proxies' requests, with real agents on a virtual clock."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from orchestr8.api.access.rbac import PolicyRule
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.master.logs import requests
from tests.cluster.manifests import deployment
from tests.support.ingress.traffic import request_line
from tests.support.logs.two_nodes import LOGS, Reader, site, until

REQUESTS = f"{LOGS}/requests"
READER = (
    PolicyRule(api_groups=("",), resources=("pods/log",), verbs=("get",)),
    PolicyRule(api_groups=("",), resources=("pods",), verbs=("list",)),
)


@asynccontextmanager
async def _shop():
    """Yield two nodes with a proxy each, and a Deployment that has a Service but no pods."""
    async with site() as s:
        s.start_proxies()
        web = deployment("web", replicas=0)
        s.api.store.put(codec.from_builtins("Deployment", web | {"metadata": {"name": "web", "namespace": "default"}}))
        meta = ObjectMeta(name="web", namespace="default")
        s.api.store.put(Service(metadata=meta, spec=ServiceSpec(selector=web["spec"]["selector"]["matchLabels"])))
        yield s


def _log(s, node: str, *lines: bytes) -> None:
    s.worlds[node].host.volumes.logged[f"proxy-{node}"] = b"".join(lines)


async def _read(s, query: str = "", **how) -> Reader:
    answer, reader = await s.api.call("GET", f"{REQUESTS}?{query}", **how), Reader()
    assert answer.status == 200, answer.body
    await reader.take(answer.body)
    return reader


async def test_requests_of_all_proxies_are_merged_and_filtered(autojump_clock, monkeypatch):
    async with _shop() as s:
        _log(s, "w1", request_line("/a", at=1000), request_line("/c", at=3000, status=503, weight=7))
        slow = request_line("/b", at=2000, status=404, duration=900)
        socket = request_line("/d", at=4000, status=101, duration=60_000)
        _log(s, "w2", socket, slow, request_line("/blog", at=5000, site="default/b.lab/blog"))
        expected = {
            "": "/a /b /c /d /blog",
            "workload=Deployment/web": "/a /b /c /d",
            "selector=app%3Dweb&tailLines=2": "/c /d",
            "status=404,5xx": "/b /c",
            "slowerThanMilliseconds=500": "/b",
            "sinceTime=1970-01-01T00:00:04Z": "/d /blog",
            "match=0BB8": "/c",
            "tailLines=0": "",
        }
        assert {query: " ".join((await _read(s, query)).of("request", "path")) for query in expected} == expected
        assert (await _read(s, "status=503")).events[0] == {
            "type": "request",
            "time": "1970-01-01T00:00:03.000Z",
            "id": "00000000-0000-0000-0000-000000000bb8",
            "method": "GET",
            "host": "a.lab",
            "path": "/c",
            "status": 503,
            "durationMilliseconds": 1,
            "weight": 7,
            "node": "w1",
        }
        for query, status in {"status=5x": 400, "pod=web": 400, "selector=app%3Dnone": 404}.items():
            assert (await s.api.call("GET", f"{REQUESTS}?{query}")).status == status
        monkeypatch.setattr(requests, "REQUESTS_SHOWN_MAX", 2)
        cut = await _read(s)
        assert cut.of("request", "path") == ["/d", "/blog"] and "only the last 2" in cut.of("note", "message")[0]


async def test_following_survives_a_restart_of_a_worker_without_repeating_a_request(autojump_clock):
    async with _shop() as s:
        _log(s, "w1", request_line("/before"))
        response, reader = await s.api.ask("GET", f"{REQUESTS}?follow"), Reader()
        s.nursery.start_soon(response.run, reader.take)
        await until(lambda: {"type": "live"} in reader.events)
        await s.worlds["w1"].kill_agent()
        await trio.sleep(10)
        await s.worlds["w1"].start_agent()
        _log(s, "w1", request_line("/after"))
        await until(lambda: "/after" in reader.of("request", "path"))
        assert reader.of("request", "path") == ["/before", "/after"] and set(reader.of("note", "node")) == {"w1"}
        assert (await _read(s)).of("request", "path") == ["/before", "/after"]


async def test_a_user_needs_the_permission_for_logs_and_sees_only_their_namespace(autojump_clock):
    async with _shop() as s:
        _log(s, "w1", request_line("/own"), request_line("/foreign", site="other/a.lab/web"))
        member = s.user("member", *READER)
        s.away.add("w2")
        reader = await _read(s, who=member)
        assert reader.of("request", "path") == ["/own"] and len(reader.of("note", "code")) == 1
        assert "w1" not in str(reader.events) and "w2" not in str(reader.events)
        assert (await s.api.call("GET", REQUESTS.replace("default", "other"), who=member)).status == 403
        for number, rule in enumerate(READER):
            assert (await s.api.call("GET", REQUESTS, who=s.user(f"partial{number}", rule))).status == 403
        s.make_namespace("uid-successor")
        assert not (await _read(s)).of("request", "path")
