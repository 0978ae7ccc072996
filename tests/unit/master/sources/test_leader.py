"""Tests of how failing and slow sources affect the others. Commits are made up, and the clock is virtual."""

import json
from collections import defaultdict
from itertools import pairwise

import pytest
import trio
from structlog.testing import capture_logs

from orchestr8 import limits
from orchestr8.master.sources import record, route
from orchestr8.master.sources.applier import Applier
from orchestr8.master.sources.git import Commit
from orchestr8.master.sources.leader import run_sources
from orchestr8.master.sources.render.messages import Rendered, RenderedObject
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import config_map
from tests.support.sources import SOURCES

pytestmark = pytest.mark.usefixtures("inline_threads")
BUG = "an internal error occurred in a sync ({}); see the server's log for details"


class Cluster(Api):
    """``commits`` has the names of each source's ConfigMaps, or the exception that reading them raises."""

    def __init__(self):
        super().__init__()
        object.__setattr__(self.deps, "routes", {"sources": route.answer})
        self.commits, self.reads = {}, defaultdict(list)

    async def read_commit(self, spec, _secret, _known, _guard, context):
        self.reads[context.release].append(trio.current_time())
        if isinstance(names := self.commits[context.release], Exception):
            raise names
        fields = {"where": "a.yaml", "api_version": "v1", "kind": "ConfigMap", "namespace": ""}
        objects = (RenderedObject(**fields, name=n, document=json.dumps(config_map(n)).encode()) for n in names)
        return Commit("a" * 40, "", ("", ""), Rendered(objects=tuple(objects)))

    async def add(self, name, commit, namespace="default"):
        self.commits[name] = commit
        await self.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        spec = {"url": f"https://git.example.org/{name}", "everySeconds": 10}
        await self.request("PUT", f"{SOURCES}/{namespace}/{name}", spec)

    def status(self, name, namespace="default"):
        return record.read(self.store.view(), record.key_of(namespace, name)).status


@pytest.fixture
async def cluster(nursery):
    cluster = Cluster()
    await cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "kube-system"}})
    nursery.start_soon(run_sources, cluster.store, cluster.deps, cluster.read_commit, ())
    with capture_logs():  # formatting tracebacks is slow
        yield cluster


@pytest.mark.parametrize("error", [RecursionError(), ExceptionGroup("", [RecursionError()])])
async def test_unexpected_error_is_reported_on_its_source_and_retried_with_backoff(
    cluster, autojump_clock, unexpected_errors, error
):
    await cluster.add("broken", error)
    await cluster.add("working", ["a"])
    await trio.sleep(1_000)
    delays = [round(after - before) for before, after in pairwise(cluster.reads["broken"])]
    assert delays == [5, 10, 20, 40, 80, 160, 300, 300]
    assert (cluster.status("broken").error, cluster.status("working").error) == (BUG.format("RecursionError"), "")
    assert set(unexpected_errors.take()) == {"a sync"}
    cluster.commits["broken"] = ["b"]
    await trio.sleep(300)
    assert not cluster.status("broken").error and round(cluster.reads["broken"][-1] - cluster.reads["broken"][-2]) == 10


async def test_error_while_writing_the_status_stays_with_its_source(
    cluster, autojump_clock, monkeypatch, unexpected_errors
):
    def write(view, source, uid, real=record.write):
        assert source.name != "broken" or not source.status.commit
        return real(view, source, uid)

    monkeypatch.setattr(record, "write", write)
    await cluster.add("broken", ["a"])
    await cluster.add("working", ["b"])
    await trio.sleep(60)
    assert (cluster.status("broken").error, cluster.status("working").commit) == (
        BUG.format("AssertionError"),
        "a" * 40,
    )
    assert set(unexpected_errors.take()) == {"a sync"}


async def test_error_in_a_neighbour_does_not_fail_a_source_that_consults_it(cluster, autojump_clock, unexpected_errors):
    await cluster.add("broken", KeyError("a"))
    await cluster.add("working", ["a", "b"])
    await trio.sleep(5)
    cluster.commits["working"] = ["a"]
    await trio.sleep(10)
    status = cluster.status("working")
    assert (status.error, [each.name for each in status.objects]) == ("", ["a"])
    assert set(unexpected_errors.take()) == {"a sync", "reading another source"}


@pytest.mark.parametrize("namespace", ["slow-0", "other"])
async def test_slow_sources_do_not_starve_the_others(cluster, autojump_clock, monkeypatch, namespace):
    async def apply(self, resolved, claims, real=Applier.apply):
        await trio.sleep(20 if resolved.target.name.startswith("slow") else 0)  # as behind a slow webhook
        return await real(self, resolved, claims)

    monkeypatch.setattr(Applier, "apply", apply)
    for number in range(limits.SOURCES_AT_ONCE):
        await cluster.add("slow", [f"slow-{each}" for each in range(10)], f"slow-{number}")
    await cluster.add("quick", ["a"], namespace)
    await trio.sleep(90)
    assert cluster.status("quick", namespace).commit and not cluster.status("slow", "slow-0").commit
    await trio.sleep(200)
    assert cluster.status("slow", "slow-0").commit
