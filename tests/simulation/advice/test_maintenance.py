"""Drains with reboots and the maintenance window, on simulated hosts with real masters and agents."""

from __future__ import annotations

import datetime as dt
import json
import shlex
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.operation import FAILED, SUCCEEDED
from orchestr8.api.pods.pod import Pod
from orchestr8.distributions.updates import UpdaterProblem
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request
from orchestr8.master.drain.records import stored_drains
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.status.reboot_check import Rebooter
from orchestr8.rpc.methods.workers import HOST_CONTROL
from orchestr8.rpc.service import RpcService
from tests.support.apiserver.local_api import ADMIN
from tests.support.problems.advice import fixes

NAMES = ["m1", "m2", "m3"]
SERVER = "trap 'exit 0' TERM; serve"  # otherwise each eviction would simulate 30 idle seconds


class Hosts:
    """Hosts with both roles that reboot on request. ``reboots`` lists them in order, and ``leaders`` those that led."""

    def __init__(self):
        self.reboots, self.leaders, self.down = [], [], set()
        self.boots, self.keeps_old_kernel, self.boot_seconds = True, False, 10

    def prepare(self, world):
        self.world = world
        for name, worker in zip(world.masters, list(world.workers.values()), strict=True):
            world.workers[name] = world.workers.pop(worker.name)
            worker.name = name
            worker.host_services.append(RpcService(HOST_CONTROL.answered_by(self._control(worker))))

    def _control(self, worker):
        async def control(action):
            if action.boot_id == worker.host.boot_id and worker.name not in self.down:
                assert not self.down, "two hosts are down at once"
                self.down.add(worker.name)
                self.reboots.append(worker.name)
                deps = self.world.masters[worker.name].deps
                self.leaders += [worker.name] if deps is not None and deps.store.leads else []
                self.world.nursery.start_soon(self._reboot, worker)

        return control

    async def _reboot(self, worker):
        await trio.sleep(2)
        await self.world.masters[worker.name].kill()
        await worker.lose_power()
        if self.keeps_old_kernel:
            worker.host.updated_in_boot = worker.host.boot_id
        await trio.sleep(self.boot_seconds)
        if self.boots:
            await self.world.masters[worker.name].start()
            await worker.start()
            self.down.remove(worker.name)

    @property
    def view(self):
        return max((store.view() for store in self.world.stores()), key=lambda view: view.revision)

    def cordoned(self):
        return [node.metadata.name for node in self.view.list(Node) if node.spec.unschedulable]

    def phases(self):
        return [each.operation.status.phase for each in stored_drains(self.view)] if self.world.stores() else []

    async def until(self, holds):
        for _ in range(400):
            if holds():
                return
            if FAILED in self.phases():
                break
            await trio.sleep(1)
        raise AssertionError([each.operation.status for each in stored_drains(self.view)])

    async def install_updates(self, *names):
        for worker in (self.world.workers[name] for name in names):
            worker.host.updated_in_boot = worker.host.boot_id
        await trio.sleep(12)

    def window(self, opens_in_minutes, minutes):
        start = self.world.clock.now() + dt.timedelta(minutes=opens_in_minutes)
        return f"cluster maintenance set '{start:%a %H:%M}-{start + dt.timedelta(minutes=minutes):%H:%M}'"


@pytest.fixture
def running(operating, monkeypatch):
    monkeypatch.setattr("orchestr8.worker.agent.node.updates._CHECK_SECONDS", 1.0)

    @asynccontextmanager
    async def start(count=3):
        hosts = Hosts()
        async with operating(masters=count, workers=count, prepare=hosts.prepare) as operator:
            await operator.run(f"create deployment web --image=web --replicas=1 -- sh -c {shlex.quote(SERVER)}")
            await operator.run("rollout status deploy/web")
            yield operator, hosts

    return start


async def test_three_masters_reboot_although_the_command_ends_with_the_first(running, autojump_clock):
    async with running() as (operator, hosts):
        body = json.dumps({"nodes": NAMES, "reboot": True}).encode()
        request = Request("POST", "/orchestr8/v1/drains", Query.parse(""), {}, body, ADMIN)
        response = await ApiHandler(hosts.world.masters["m1"].deps).handle(request)
        async with trio.open_nursery() as terminal:
            terminal.start_soon(response.run, AsyncMock())
            await hosts.until(lambda: hosts.reboots)
            terminal.cancel_scope.cancel()
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        assert (hosts.reboots, hosts.leaders, hosts.cordoned()) == (NAMES, [], [])
        printed = await operator.run("rollout follow node/m2")
        assert [line for line in printed.splitlines() if "rebooted" in line] == [
            f"node/{name} rebooted and uncordoned" for name in NAMES
        ]
        assert " is now the leader" in printed
        assert [pod.is_ready for pod in hosts.view.list(Pod, "default")] == [True]


@pytest.mark.parametrize("is_stored", [False, True])
async def test_the_leader_changes_at_every_step(running, autojump_clock, monkeypatch, is_stored):
    """The leader is deposed just before or after it first stores each stage of each host."""
    save, seen = DrainSession.save, set()

    async def save_and_step_down(session, **changes):
        step = session.state.position, changes["stage"]
        if step in seen or changes["stage"] == "HandingOver":
            await save(session, **changes)
            return
        seen.add(step)
        if is_stored:
            await save(session, **changes)
        await session.deps.masters.hand_over("")
        await trio.sleep_forever()

    monkeypatch.setattr(DrainSession, "save", save_and_step_down)
    async with running() as (operator, hosts):
        await hosts.install_updates(*NAMES)
        await operator.run(hosts.window(0, 60))
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        assert (hosts.reboots, hosts.cordoned(), len(seen)) == (NAMES, [], 12)
        assert not any(node.metadata.annotations.get("orchestr8.io/cordoned-by") for node in hosts.view.list(Node))


async def test_the_window_reboots_only_while_it_is_open_and_finishes_its_host(running, autojump_clock):
    async with running() as (operator, hosts):
        await hosts.install_updates(*NAMES)
        assert "Maintenance window: off\nm1 needs a reboot" in await operator.run("cluster maintenance show")
        await operator.run("cordon m1")
        assert "UTC (opens " in await operator.run(hosts.window(2, 1))
        await trio.sleep(30)
        assert hosts.phases() == []
        hosts.boot_seconds = 70
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        assert (hosts.reboots, hosts.cordoned()) == (["m2"], ["m1"])
        assert (
            "skipping node m3, because the maintenance window has closed"
            in (await operator.attempt("rollout follow node/m2")).stderr
        )


async def test_nodes_report_on_their_updates_as_soon_as_a_window_is_set(running, autojump_clock, monkeypatch):
    async with running(1) as (operator, hosts):
        monkeypatch.setattr("orchestr8.worker.agent.node.status.STATUS_SECONDS", 86_400.0)
        await hosts.install_updates()  # outlasts the last periodic status
        await operator.run(hosts.window(120, 60))
        (node,) = hosts.view.list(Node)
        assert "AutomaticUpdates" in {each.type for each in node.status.conditions}


async def open_window_during_build(operator, hosts):
    """Return once the window waits for a build on m2, which needs a reboot."""
    (container, *_) = hosts.view.list(Pod, "default")[0].spec.containers
    spec = {
        "nodeName": "m2",
        "containers": [{"name": "build", "image": container.image, "command": container.command}],
    }
    metadata = {"name": "build", "labels": {BUILD_LABEL: "true"}}
    await operator.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    await hosts.install_updates("m2")
    await operator.run(hosts.window(0, 60))
    await hosts.until(lambda: any("the build" in each.operation.status.step for each in stored_drains(hosts.view)))


@pytest.mark.parametrize(("ending", "reboots"), [("delete pod build", ["m2"]), ("cluster maintenance off", [])])
async def test_the_window_waits_for_a_build_while_it_is_open(running, autojump_clock, ending, reboots):
    async with running() as (operator, hosts):
        await open_window_during_build(operator, hosts)
        assert hosts.cordoned() == []
        await operator.run(ending)
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        assert (hosts.reboots, hosts.cordoned()) == (reboots, [])


async def test_the_window_returns_to_a_node_that_was_cordoned_during_its_turn(running, autojump_clock):
    async with running() as (operator, hosts):
        await open_window_during_build(operator, hosts)
        await operator.run("cordon m2")
        await operator.run("delete pod build")
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        await trio.sleep(30)
        assert (hosts.phases(), hosts.reboots) == ([SUCCEEDED], [])
        await operator.run("uncordon m2")
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED, SUCCEEDED])
        assert (hosts.reboots, hosts.cordoned()) == (["m2"], [])


async def test_turning_the_window_off_and_a_users_cordon_are_respected(running, autojump_clock):
    async with running() as (operator, hosts):
        await hosts.install_updates("m2", "m3")
        await operator.run(hosts.window(0, 60))
        await hosts.until(lambda: hosts.reboots)
        await operator.run("cordon m2")
        assert "window: off" in await operator.run("cluster maintenance off")
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        assert (hosts.reboots, hosts.cordoned()) == (["m2"], ["m2"])


@pytest.mark.parametrize(
    ("fault", "words", "reboots", "cordoned"),
    [
        ("budget", "The disruption budget web needs", [], []),
        ("kernel", "m1 has rebooted, but still needs a reboot", ["m1"], []),
        ("boot", "m1 has not come back yet", ["m1"], ["m1"]),
        ("quorum", "would lose the quorum: first bring back m3", [], []),
    ],
)
async def test_the_window_stops_at_the_first_failure(
    running, autojump_clock, monkeypatch, fault, words, reboots, cordoned
):
    monkeypatch.setattr("orchestr8.master.drain.window._TIMEOUT_SECONDS", 40.0)
    async with running() as (operator, hosts):
        hosts.boots, hosts.keeps_old_kernel = fault != "boot", fault == "kernel"
        if fault == "budget":
            await operator.run("scale deploy/web --replicas=6")
            await operator.run("create poddisruptionbudget web --selector=app=web --min-available=6")
        if fault == "quorum":
            await hosts.world.masters["m3"].kill()
        await hosts.install_updates(*NAMES)
        await operator.run(hosts.window(0, 60))
        problem = await operator.problem("RebootFailed")
        assert words in problem["cause"] and "Not started: m2, m3" in problem["cause"]
        assert (problem["severity"], problem["outage"]) == ("failure", False)  # every channel sends these
        await trio.sleep(20)
        assert (hosts.phases(), hosts.reboots, hosts.cordoned()) == ([FAILED], reboots, cordoned)


@fixes("RebootFailed")
async def test_the_window_tries_again_once_its_failure_is_dismissed(running, autojump_clock):
    async with running(1) as (operator, hosts):
        await operator.run("run alone --image=web")
        await hosts.install_updates("m1")
        warnings = (await operator.attempt(hosts.window(0, 60))).stderr
        assert "the window would fail" in warnings and "all applications are down while it reboots" in warnings
        problem = await operator.problem("RebootFailed")
        await operator.run("delete pod alone")
        await operator.follow(problem)
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        await operator.until_healthy()


@fixes("RebootRequired")
async def test_status_shows_a_required_reboot_and_a_disabled_updater(running, autojump_clock):
    async with running() as (operator, hosts):
        hosts.world.workers["m3"].host.updater_faults = [UpdaterProblem("the updater is not enabled", "enable it")]
        await hosts.install_updates("m2")
        await operator.problem("RebootRequired")
        assert "node m2 needs a reboot" in (await operator.attempt("status")).stderr
        await operator.fix("RebootRequired")
        result = await operator.attempt(hosts.window(600, 60))
        assert "on m3, the updater is not enabled. Next: enable it" in result.stderr
        assert (await operator.problem("UpdatesMisconfigured"))["hosts"] == ["m3"]


async def test_status_shows_the_reboot_of_a_master_without_a_worker(operating, autojump_clock):
    def prepare(world):
        world.workers["m3"] = world.workers.pop("w1")
        world.workers["m3"].name = "m3"
        for master in world.masters.values():
            master.reboot_reason = "kernel 7 is installed"

    async with operating(masters=3, prepare=prepare) as operator:
        found = {each["hurts"]: each for each in await operator.problems() if each["reason"] == "RebootRequired"}
        assert found.keys() == {"master m1", "master m2"}
        problem = found["master m2"]
        assert "kernel 7 is installed. It has no worker" in problem["cause"]
        assert problem["remedy"].startswith("systemctl reboot") and problem["hosts"] == ["m2"]
        assert "skips it, because it does not run as" in problem["cause"]
        assert "Masters without a worker: m1, m2" in await operator.run("cluster maintenance show")
        assert "not rebooted by a drain: m1" in " ".join((await operator.attempt("drain m1 --reboot")).stderr.split())
        for master in operator.world.masters.values():
            master.reboot_reason = ""
        await operator.until_healthy()


class MasterHosts(Hosts):
    """Hosts with only a master, each of which needs a reboot."""

    def prepare(self, world):
        self.world = world
        for master in world.masters.values():
            master.reboot_reason = "kernel 7 is installed"
            master.rebooter = Rebooter("first boot", self._control(master))

    def _control(self, master):
        async def request():
            if master.name not in self.down:
                assert not self.down and not master.deps.store.leads
                assert all(each.running for each in self.world.masters.values())
                self.down.add(master.name)
                self.reboots.append(master.name)
                self.world.nursery.start_soon(self._reboot, master)

        return request

    async def _reboot(self, master):
        await trio.sleep(2)
        await master.kill()
        master.rebooter = master.rebooter._replace(boot_id=f"boot {len(self.reboots)}")
        master.reboot_reason = master.reboot_reason if self.keeps_old_kernel else ""
        await trio.sleep(self.boot_seconds)
        if self.boots:
            await master.start()
            self.down.remove(master.name)


@pytest.mark.parametrize("changes_leader", [False, True])
async def test_the_window_reboots_masters_without_a_worker(operating, autojump_clock, monkeypatch, changes_leader):
    hosts, save, seen = MasterHosts(), DrainSession.save, set()

    async def save_and_step_down(session, **changes):
        step = session.state.position, session.state.stage, changes["stage"]
        await save(session, **changes)
        if changes_leader and step not in seen:
            seen.add(step)
            await session.deps.masters.hand_over("")
            await trio.sleep_forever()

    monkeypatch.setattr(DrainSession, "save", save_and_step_down)
    async with operating(masters=3, prepare=hosts.prepare) as operator:
        assert "The maintenance window reboots it" in (await operator.problem("RebootRequired"))["cause"]
        assert not hosts.reboots
        await operator.run(hosts.window(0, 60))
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        printed = (await operator.run("rollout follow node/m2")).splitlines()
        assert [each for each in printed if "rebooted" in each] == [f"master/{name} rebooted" for name in NAMES]
        await operator.until_healthy()
        assert (hosts.reboots, hosts.phases()) == (NAMES, [SUCCEEDED])


@pytest.mark.parametrize(
    ("fault", "words", "reboots"),
    [
        ("kernel", "m1 has rebooted, but still needs a reboot", ["m1"]),
        ("boot", "m1 has not come back yet", ["m1"]),
        ("quorum", "would lose the quorum: first bring back m3", []),
        ("node", "node w1 is not Ready", []),
    ],
)
async def test_the_window_stops_at_the_first_failure_of_a_master(
    operating, autojump_clock, monkeypatch, fault, words, reboots
):
    monkeypatch.setattr("orchestr8.master.drain.window._TIMEOUT_SECONDS", 40.0)
    hosts = MasterHosts()
    hosts.boots, hosts.keeps_old_kernel = fault != "boot", fault == "kernel"
    async with operating(masters=3, prepare=hosts.prepare) as operator:
        if fault == "quorum":
            await hosts.world.masters["m3"].kill()
        if fault == "node":
            await hosts.world.workers["w1"].lose_power()
        await trio.sleep(10)
        await operator.run(hosts.window(0, 60))
        assert words in (await operator.problem("RebootFailed"))["cause"]
        await trio.sleep(40)
        assert (hosts.phases(), hosts.reboots) == ([FAILED], reboots)


async def test_the_window_says_why_it_skips_a_master(operating, autojump_clock):
    hosts = MasterHosts()
    async with operating(masters=1, prepare=hosts.prepare) as operator:
        assert "the window skips master m1" in (await operator.attempt(hosts.window(0, 60))).stderr
        await hosts.until(lambda: hosts.phases() == [SUCCEEDED])
        followed = await operator.attempt("rollout follow node/m1")
        assert "skipping master m1, because fewer than three masters" in followed.stderr
        await trio.sleep(40)
        assert (hosts.phases(), hosts.reboots) == ([SUCCEEDED], [])
