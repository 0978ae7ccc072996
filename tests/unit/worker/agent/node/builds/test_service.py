"""Tests of concurrent builds in the real agent, on a virtual clock. A Dockerfile is the build's duration in seconds."""

from __future__ import annotations

import datetime as dt
import hashlib
from contextlib import asynccontextmanager
from functools import partial

import msgspec
import pytest
import trio

from orchestr8 import limits
from orchestr8.api.images.builds import BUILD_LABEL, BuildEvent, BuildParams
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import ResourceRequirements
from orchestr8.applications.build_objects import build_pod
from orchestr8.errors import BadRequest
from orchestr8.master.notifications.decide import next_notice
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.problems import by_id
from orchestr8.worker.agent.agent import run_on
from orchestr8.worker.agent.node.builds.files import BuildFiles
from orchestr8.worker.agent.node.builds.service import BuildService, BuildTools
from tests.support.agent.world import WAIT_SECONDS, container, pod, world
from tests.support.master.status import holding

CONTEXT, HUNG = f"sha256:{hashlib.sha256(b'x').hexdigest()}", 100_000
NODE = {"metadata": {"name": "w1"}, "status": {"allocatable": {"cpu": "1", "memory": "2Gi"}}}


class BuildingNode:
    def __init__(self, files):
        self.files, self.started, self.events, self.pods, self.removed = files, {}, {}, {}, []

    async def remove_container(self, namespace):
        self.removed.append(namespace)

    async def build(self, service, task, seconds):
        self.service, self.started[task.pod.metadata.name] = service, trio.current_time()
        self.files.workspace(task.pod.metadata.namespace).mkdir(parents=True)
        await trio.sleep(seconds)
        raise BadRequest("done")

    async def request(self, name, namespace, seconds, preview_of=""):
        """Return once the node has started or queued the build."""
        limited = container(resources=ResourceRequirements(limits={"cpu": "1", "memory": "1Gi"}, requests={"cpu": "0"}))
        deadline = build_pod(NODE, ())["spec"]["activeDeadlineSeconds"]
        new = pod(name, containers=(limited,), active_deadline_seconds=deadline)
        self.pods[name], self.events[name] = with_metadata(new, namespace=namespace, labels={BUILD_LABEL: ""}), []
        self.world.cluster.put(self.pods[name])
        await self.files.contexts.of(namespace).append(CONTEXT, 0, b"x", 1)
        params = BuildParams(pod_uid=f"uid-{name}", context=CONTEXT, dockerfile=str(seconds), preview_of=preview_of)
        await self.world.cluster.until(lambda: self.world.cluster.ready(params.pod_uid))
        self.nursery.start_soon(self._follow, name, params)
        await self.until(lambda: name in self.started or self.events[name])

    async def _follow(self, name, params):
        async with self.world.connection().stream("image.build", msgspec.to_builtins(params)) as stream:
            while not self.error(name):
                self.events[name].append(msgspec.convert(await stream.receive(), BuildEvent))

    async def until(self, condition):
        with trio.fail_after(WAIT_SECONDS):
            while not condition():  # noqa: ASYNC110
                await trio.sleep(1)

    def error(self, name):
        return "".join(each.error for each in self.events[name])

    def problems(self):
        statuses = self.world.cluster.statuses
        pods = (msgspec.structs.replace(each, status=statuses[each.metadata.uid]) for each in self.pods.values())
        found = state_problems(holding(*pods), self.world.clock.now())
        return {each.hurts: each for each in found if each.reason.startswith("Build")}


@pytest.fixture
def building_node(monkeypatch, tmp_path):
    async def run_inline(function, *arguments, **_):
        await trio.lowlevel.checkpoint()  # the virtual clock would jump while a thread runs
        return function(*arguments)

    @asynccontextmanager
    async def start():
        async with world() as node.world, trio.open_nursery() as node.nursery:
            yield node
            node.nursery.cancel_scope.cancel()

    node = BuildingNode(BuildFiles(tmp_path))
    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr(
        BuildService, "_build", lambda service, request, task, _: node.build(service, task, int(request.dockerfile))
    )
    monkeypatch.setattr("tests.support.agent.world.run_on", partial(run_on, build_tools=BuildTools(node, node.files)))
    return start


async def test_build_starts_beside_a_hung_one_and_says_what_it_waits_for(autojump_clock, building_node):
    async with building_node() as node:
        await node.request("stuck", "bank", HUNG)
        since = f"running since {node.world.clock.now():%H:%M}"
        await node.request("branch", "shop-branch", 10, preview_of="shop")
        await node.request("fix", "shop", 10)
        await node.until(lambda: len(node.problems()) == 3)
        problems, shown = node.problems(), node.events["fix"][0]
        waiting = problems["pod shop/fix"]
        assert shown.output == f"Waiting for {shown.waits_for}\n"
        wait, limit = shown.waits_for.split(". ")
        text = waiting.text(waiting.since + dt.timedelta(seconds=23))
        assert f"{wait}, for 23 s. Next" in text and text.endswith(f". {limit}")
        assert f"another namespace ({since}" in waiting.cause and waiting.since is not None
        assert "bank" not in waiting.text() and "stuck" not in waiting.text()
        assert problems["pod bank/stuck"].reason == "BuildBlocking" and "shop" not in problems["pod bank/stuck"].text()
        await trio.sleep(60)
        assert next_notice(NotificationRecord(), by_id(node.problems().values()), {}, node.world.clock.now()) is None

        await node.until(lambda: node.error("fix") == node.error("branch") == "done")
        assert list(node.started) == ["stuck", "fix", "branch"]
        assert node.started["branch"] - node.started["stuck"] < 120
        assert node.files.list_workspaces() == {"bank"} and not node.error("stuck")
        await node.until(lambda: not node.problems())


async def test_wait_does_not_count_towards_the_builds_deadline(autojump_clock, building_node, monkeypatch):
    monkeypatch.setattr(limits, "BUILD_SECONDS", 100)  # simulating the agent for hours would be slow
    monkeypatch.setattr(limits, "BUILD_WAIT_SECONDS", 200)
    async with building_node() as node:
        await node.request("stuck", "shop", HUNG)
        await node.request("next", "shop", limits.BUILD_SECONDS - 10)
        await trio.sleep(10)
        assert "this namespace's build in pod stuck" in node.problems()["pod shop/next"].cause
        later = node.world.clock.now() + dt.timedelta(minutes=10)
        assert next_notice(NotificationRecord(), by_id(node.problems().values()), {}, later)
        await node.until(lambda: node.error("next"))
        assert "deadline of 100 s" in node.error("stuck") and node.error("next") == "done"
        assert node.world.cluster.phase("uid-next") == "Running"


async def test_wait_ends_with_its_pod_and_is_bounded(autojump_clock, building_node, monkeypatch):
    monkeypatch.setattr(limits, "BUILDS_WAITING", 2)
    monkeypatch.setattr(limits, "BUILD_WAIT_SECONDS", 100)
    async with building_node() as node:
        for name in ("stuck", "deleted", "patient", "surplus"):
            await node.request(name, "shop", HUNG)
        node.world.cluster.delete(node.pods["deleted"], node.world.clock, 0)
        await node.until(lambda: node.error("patient"))
        assert "it was deleted" in node.error("deleted") and "2 builds of this namespace" in node.error("surplus")
        assert "it waited 100 s" in node.error("patient") and list(node.started) == ["stuck"]


async def test_pod_of_a_build_that_fails_before_its_start_is_stopped_too(autojump_clock, building_node):
    async with building_node() as node:
        limited = container(resources=ResourceRequirements(limits={"cpu": "1", "memory": "1Gi"}, requests={"cpu": "0"}))
        early = pod("early", containers=(limited,), restart_policy="Never")
        node.world.cluster.put(with_metadata(early, labels={BUILD_LABEL: ""}))
        node.events["early"] = []
        await node._follow("early", BuildParams(pod_uid="uid-early", context=CONTEXT, dockerfile="0"))
        assert node.error("early") == "done"
        await node.until(lambda: node.world.cluster.phase("uid-early") in ("Succeeded", "Failed"))


async def test_leftovers_are_removed_and_disk_pressure_stops_every_build(autojump_clock, building_node):
    async with building_node() as node:
        await trio.sleep(10)
        for namespace in ("", "killed"):
            node.files.workspace(namespace).mkdir(parents=True)
        for namespace in ("shop", "bank"):
            await node.request(namespace, namespace, HUNG)
        await node.until(lambda: len(node.started) == 2)
        assert node.removed == [""]
        node.world.host.storage_available_bytes = 0
        await node.until(lambda: all("out of disk space" in node.error(each) for each in node.started))
        assert node.removed == ["", "killed"] and not node.files.list_workspaces()


async def test_rejected_build_says_why_after_its_pod_is_gone_and_can_be_repeated(autojump_clock, building_node):
    async with building_node() as node:
        cluster, host = node.world.cluster, node.world.host
        plenty, host.storage_available_bytes = host.storage_available_bytes, 0
        await cluster.until(lambda: cluster.condition("DiskPressure") == "True")
        cluster.put(rejected := with_metadata(pod("full"), labels={BUILD_LABEL: ""}))
        await cluster.until(lambda: cluster.phase("uid-full") == "Failed")
        cluster.delete(rejected, node.world.clock, 0)
        await cluster.until(lambda: "uid-full" in cluster.finished)
        node.events["full"] = []
        await node._follow("full", BuildParams(pod_uid="uid-full", context=CONTEXT, dockerfile="1"))
        assert "The node had condition: [DiskPressure]" in node.error("full")

        await cluster.until(lambda: cluster.condition("DiskFilling") == "True")  # it is reported after DiskPressure
        host.storage_available_bytes = plenty
        await cluster.until(lambda: cluster.condition("DiskFilling") != "True")
        await node.request("again", "shop", 1)
        assert "again" in node.started and cluster.condition("DiskPressure") == "True"
