"""Tests of the traffic route, the sites' metrics and the error rate check with real agents, on a virtual clock."""

from __future__ import annotations

import dataclasses
import functools
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.access.rbac import PolicyRule
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Service
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.hosts import site_traffic
from orchestr8.master.ingress.traffic.error_rate import ErrorRateChecks, failing_since
from orchestr8.problems import FAILURE, WARNING
from orchestr8.worker.agent.node.traffic_history import SiteCounts
from tests.support.ingress.traffic import counts, line
from tests.support.logs.two_nodes import site, until
from tests.support.metrics.endpoint import samples

TRAFFIC = "/orchestr8/v1/traffic"
SITE = "default/a.lab/web"


async def _no_rollouts(workload, now):
    return []


@asynccontextmanager
async def _proxies(namespace: str = "kube-system"):
    """Yield two nodes with a proxy each."""
    async with site() as s:
        routes = {"traffic": functools.partial(site_traffic.answer, _no_rollouts)}
        s.api.handler = ApiHandler(dataclasses.replace(s.api.deps, routes=routes))
        s.start_proxies(namespace)
        yield s


async def _report(s, node: str, row: list[int], key: str = SITE) -> None:
    s.worlds[node].host.volumes.appended[f"proxy-{node}"] = line(key, int(s.clock.now().timestamp() // 60), row)
    await trio.sleep(10)


async def test_percentiles_are_those_of_all_requests_and_survive_a_restart(autojump_clock):
    async with _proxies() as s:
        await _report(s, "w1", counts(980, seconds=0.01))
        await _report(s, "w2", counts(20, 7, seconds=5.0))
        await s.worlds["w2"].kill_agent()
        await s.worlds["w2"].start_agent()
        await until(lambda: s.worlds["w2"].masters["m1"].connections)
        response = await s.api.request("GET", f"{TRAFFIC}/default?minutes=5")
        ((item,), missing) = response["items"], response["missing"]
        assert (item["host"], item["services"], sum(item["requests"]), missing) == ("a.lab", ["web"], 1000, [])
        latency = {"p50Seconds": 0.007551, "p95Seconds": 0.009847, "p99Seconds": 3.75}
        assert item["total"] == {"requests": 1000, "errors": 7, **latency}
        s.away.add("w2")
        response = await s.api.request("GET", f"{TRAFFIC}?minutes=5")
        assert response["items"][0]["total"]["requests"] == 980 and "not connected" in response["missing"][0]


async def test_a_user_sees_only_the_sites_of_their_namespace(autojump_clock):
    async with _proxies() as s:
        await _report(s, "w1", counts(1))
        await _report(s, "w1", counts(1), "other/secret.lab/web")
        member = s.user("member", PolicyRule(api_groups=("metrics.k8s.io",), resources=("pods",), verbs=("list",)))
        response = await s.api.call("GET", f"{TRAFFIC}/default", who=member)
        assert [each["host"] for each in response.value["items"]] == ["a.lab"]
        for path, status in {"": 403, "/other": 403, "/default?step=0": 400, "/default/x": 404}.items():
            assert (await s.api.call("GET", f"{TRAFFIC}{path}", who=member)).status == status


@pytest.mark.parametrize("has_uid", [True, False], ids=["uid", "proxy of an earlier release"])
async def test_a_recreated_namespace_does_not_see_its_predecessors_sites(autojump_clock, has_uid):
    async def report(uid: str, host: str) -> list[str]:
        minute = int(s.clock.now().timestamp() // 60)
        text = f"# {uid}\n".encode() * has_uid + line(f"shop/{host}/web", minute, counts(1))
        s.worlds["w1"].host.volumes.appended["proxy-w1"] = text
        await trio.sleep(10)
        return [each["host"] for each in (await s.api.request("GET", f"{TRAFFIC}/shop"))["items"]]

    def create(uid: str) -> None:
        s.api.store.put(Namespace(metadata=ObjectMeta(name="shop", uid=uid, creation_timestamp=s.clock.now())))

    async with _proxies() as s:
        create("first")
        await trio.sleep(60 - s.clock.now().second)
        assert await report("first", "old.lab") == ["old.lab"]
        create("second")
        assert await report("second", "new.lab") == ["new.lab"] * has_uid
        await trio.sleep(60)
        assert await report("second", "new.lab") == ["new.lab"]


async def test_a_pod_that_poses_as_a_proxy_is_ignored(autojump_clock):
    async with _proxies("default") as s:
        await _report(s, "w1", counts(1))
        assert (await s.api.request("GET", TRAFFIC))["items"] == []


async def test_a_high_error_rate_is_a_problem_until_the_errors_stop(autojump_clock):
    async with _proxies() as s:
        s.api.store.put(Service(metadata=ObjectMeta(name="web", namespace="default")))
        checks = ErrorRateChecks(s.api.deps.sessions)

        async def after_a_minute(errors: int):
            await _report(s, "w1", counts(50))
            await _report(s, "w2", counts(50, errors))
            found = await checks.problems(s.api.store.view(), s.clock.now())
            await trio.sleep(40)
            return found

        found = [await after_a_minute(20) for _ in range(4)]
        (problem,) = found[-1]
        assert found[:2] == [[], []] and (problem.reason, problem.hurts) == ("HighErrorRate", "service default/web")
        assert problem.cause.startswith("20% of the requests for a.lab failed: 80 of 400")
        s.silent.add("w2")
        assert await after_a_minute(0) == [problem]
        s.silent.clear()
        assert [await after_a_minute(0) for _ in range(5)][-1] == []


async def test_a_site_is_a_failure_only_while_nearly_all_requests_fail(autojump_clock):
    async with _proxies() as s:
        s.api.store.put(Service(metadata=ObjectMeta(name="web", namespace="default")))
        checks, severities = ErrorRateChecks(s.api.deps.sessions), []
        for errors in (48, 48, 48, 48, 0):
            await _report(s, "w1", counts(50, errors))
            severities += [each.severity for each in await checks.problems(s.api.store.view(), s.clock.now())]
            await trio.sleep(50)
        assert severities == [FAILURE, FAILURE, WARNING]


async def test_a_recreated_namespace_does_not_inherit_a_cached_problem(autojump_clock):
    async with _proxies() as s:
        s.api.store.put(Service(metadata=ObjectMeta(name="web", namespace="default")))
        checks = ErrorRateChecks(s.api.deps.sessions)
        for _ in range(4):
            await trio.sleep(50)
            await _report(s, "w1", counts(50, 20))
        assert await checks.problems(s.api.store.view(), s.clock.now())
        s.api.store.put(Namespace(metadata=ObjectMeta(name="default", uid="successor")))
        assert await checks.problems(s.api.store.view(), s.clock.now()) == []


@pytest.mark.parametrize(
    ("minutes", "expected"),
    [
        ([(3, 3)] * 12, "------------"),  # too little traffic
        ([(100, 0)] * 3 + [(100, 100)] * 2 + [(100, 0)] * 7, "------------"),  # one burst
        ([(100, 4)] * 12, "------------"),
        ([(100, 6)] * 3 + [(100, 3)] * 5 + [(100, 6)] * 4, "--XXXXXXXXXX"),  # a rate near the limit
        ([(100, 50)] * 4 + [(0, 0)] * 8, "--XXXXXX----"),
    ],
)
def test_the_error_rate_needs_traffic_and_does_not_flap(minutes, expected):
    rows = {10 + minute: counts(*each) for minute, each in enumerate(minutes)}
    assert "".join("-" if failing_since(rows, 11 + now) is None else "X" for now in range(12)) == expected


def test_metrics_count_requests_errors_and_latency():
    history = SiteCounts({})
    history.add_lines(line(SITE, 100, counts(5, 1)) + line(SITE, 101, counts(2, seconds=1.0)), 101)
    found = {(each.name, each.labels.pop("le", "")): each for each in samples(history.metrics())}
    assert all(each.labels == {"namespace": "default", "host": "a.lab", "service": "web"} for each in found.values())
    names = [("requests_total", ""), ("errors_total", ""), *(("latency_seconds_bucket", le) for le in ("0.5", "1"))]
    assert [found[f"orchestr8_site_{name}", le].value for name, le in names] == [7, 1, 5, 7]
