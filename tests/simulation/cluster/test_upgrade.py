"""Tests of upgrades through the API, with real masters and workers in virtual time. The root helper is faked."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node, NodeSystemInfo
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Container, Pod, PodSpec
from orchestr8.errors import BadRequest, Conflict, Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.messages import Query, Request
from orchestr8.master.state.batches import put
from orchestr8.master.status import report
from orchestr8.master.status.problems.stale import version_skew
from orchestr8.master.upgrade import endpoints, record
from orchestr8.store.command import Txn
from tests.fakes.upgrade_host import CONTENT, FakeInbox, FakeUpgradeHost
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, stateful_set
from tests.simulation.cluster.world import World
from tests.support.problems.advice import fixes
from tests.support.problems.operator import Operator
from tests.support.volumes.objects import volume
from tests.support.volumes.replicated_states import frozen_in_state

OLD, NEW = "1.0", "2.0"
ADMIN = Identity("admin", ("system:masters",))


class Upgrading:
    """A simulated cluster whose hosts restart their master or worker when their version changes."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.roles = {**world.masters, **world.workers}
        self.hosts = {name: FakeUpgradeHost(name, OLD, lambda name=name: self._restart(name)) for name in self.roles}
        world.inbox = lambda role, name: FakeInbox(self.hosts[name], role)

    def _restart(self, name: str) -> None:
        async def restart() -> None:
            if self.roles[name].running:
                await self.roles[name].kill()
                await trio.sleep(1)
                await self.roles[name].start()

        self.world.nursery.start_soon(restart)

    async def run_hosts(self) -> None:
        while True:
            await trio.sleep(0.5)
            for host in self.hosts.values():
                host.tick(trio.current_time())

    async def ask(self, method: str, path: str, body: Any = None, *, query: str = "", who: Identity = ADMIN) -> Any:
        data = body if isinstance(body, bytes) else json.dumps(body or {}).encode()
        request = Request(method, path, Query(parse_qsl(query)), body=data)
        deps, call = self.world.api()[-1], SimpleNamespace(request=request, rest=path.split(), identity=who)
        return json.loads((await deps.routes["upgrade"].answer(deps, call)).body)

    async def start(self, **params: Any) -> Any:
        for offset, piece in ((0, CONTENT), (len(CONTENT), b"")):
            await self.ask("PUT", "file", piece, query=f"version={NEW}&offset={offset}")
        return await self.ask("POST", "start", {"version": NEW, **params})

    async def until(self, holds: Callable[[record.Upgrade], object]) -> record.Upgrade:
        with trio.fail_after(600):
            while True:
                await trio.sleep(0.2)
                newest = max(self.world.stores(), key=lambda store: store.revision, default=None)
                if newest and (upgrade := record.read(newest.view())[0]) and holds(upgrade):
                    return upgrade

    def leader(self) -> str:
        return next(store.node_id for store in self.world.stores() if store.leads)

    def old_hosts(self) -> list[str]:
        return [name for name, host in self.hosts.items() if host.version == OLD]


@asynccontextmanager
async def upgrading(masters: int = 3) -> AsyncIterator[Upgrading]:
    async with trio.open_nursery() as nursery:
        made = Upgrading(World(1, nursery, masters, 2))
        await made.world.start()
        nursery.start_soon(made.run_hosts)
        await trio.sleep(10)
        yield made
        nursery.cancel_scope.cancel()


async def test_upgrade_survives_leader_loss_without_restarting_pods(autojump_clock: MockClock) -> None:
    async with upgrading(masters=5) as cluster:
        world = cluster.world
        await Client(world).create(stateful_set(checks.ORDERED, 2))
        await trio.sleep(10)
        pods = {pod.metadata.uid: pod.status.container_statuses for pod in world.stores()[0].view().list(Pod)}
        assert (await cluster.start())["obstacles"] == []
        await cluster.until(lambda upgrade: upgrade.having(record.DONE))
        dead = cluster.leader()
        await world.masters[dead].kill()
        await cluster.until(lambda upgrade: upgrade.state == record.DONE)
        assert cluster.old_hosts() == [dead]
        await world.masters[dead].start()
        await cluster.until(lambda upgrade: upgrade.state == record.DONE and not upgrade.having(record.AWAY))
        assert all(
            host.history == [OLD, NEW] and host.bytes_received == len(CONTENT) for host in cluster.hosts.values()
        )
        assert len(pods) == 2
        assert pods == {pod.metadata.uid: pod.status.container_statuses for pod in world.stores()[0].view().list(Pod)}


async def test_single_master_upgrade_resumes_pauses_and_rolls_back(autojump_clock: MockClock) -> None:
    async with upgrading(masters=1) as cluster:
        cluster.hosts["w2"].is_full = True
        await cluster.start()
        with pytest.raises(Conflict, match="an upgrade is in progress"):
            await cluster.ask("POST", "rollback")
        stopped = await cluster.until(lambda upgrade: not upgrade.is_busy)
        assert (stopped.message, cluster.old_hosts()) == ("worker w2: the disk is full", ["m1", "w1", "w2"])
        cluster.hosts["w2"].is_full = False
        await cluster.ask("POST", "resume")
        await cluster.until(lambda upgrade: cluster.hosts["w1"].trial)
        await cluster.ask("POST", "pause")
        assert (await cluster.until(lambda upgrade: not upgrade.is_busy)).state == record.PAUSED
        assert cluster.old_hosts() == ["w2"]
        status = await cluster.world.api()[0].status_fn()
        assert status["upgrade"]["line"] == "to 2.0: paused, 2 of 3 hosts"
        assert "UpgradePaused" in [each["reason"] for each in status["problems"]]
        await cluster.ask("POST", "rollback")
        await cluster.until(lambda upgrade: upgrade.state == record.DONE)
        assert [host.history for host in cluster.hosts.values()] == [[OLD, NEW, OLD], [OLD, NEW, OLD], [OLD]]


async def test_running_upgrade_can_be_told_to_ignore_a_degraded_volume(autojump_clock: MockClock) -> None:
    async with upgrading(masters=1) as cluster:
        # Simulated workers have no DRBD, so w2 is listed as current without being assigned the copy.
        degraded = frozen_in_state(volume("db", on="gone"), "Degraded", "gone", current="w2")
        await cluster.world.stores()[0].propose(Txn("volume", (), (put(with_metadata(degraded, uid="db")),)))
        await cluster.start()
        waiting = await cluster.until(lambda upgrade: "pv/db" in upgrade.message)
        assert (waiting.state, cluster.old_hosts()) == (record.RUNNING, ["w2"])
        await cluster.ask("POST", "resume", {"ignoreReplication": True})
        await cluster.until(lambda upgrade: upgrade.state == record.DONE)
        assert cluster.old_hosts() == []


async def test_upgrade_rejects_manual_hosts_unauthorised_users_and_bad_parameters(autojump_clock: MockClock) -> None:
    async with upgrading() as cluster:
        cluster.hosts["m1"].obstacle = cluster.hosts["w2"].obstacle = "it has no units"
        for answer in (await cluster.ask("GET", "hosts"), await cluster.start()):
            assert answer["byHand"] == ["m1", "w2"]
            assert answer["obstacles"][0].startswith("m1, w2: cannot upgrade itself because it has no units")
        for method, path in (("GET", ""), ("PUT", "file"), ("POST", "start"), ("POST", "rollback")):
            with pytest.raises(Forbidden):
                await cluster.ask(method, path, who=Identity("anna"))
        for query in ("version=../../x&offset=0", "version=2.0", "version=2.0&offset=-1"):
            with pytest.raises(BadRequest):
                await cluster.ask("PUT", "file", b"x", query=query)
        for params in ({"workersAtOnce": 0}, {"timeoutSeconds": 1}, {"pauseafter": "m1"}):
            with pytest.raises(BadRequest):
                await cluster.start(**params)
        assert await cluster.ask("GET", "") == {"upgrade": None}


async def test_an_offline_master_may_be_too_old(autojump_clock: MockClock) -> None:
    async with upgrading(masters=5) as cluster:
        await cluster.roles[name := next(each for each in cluster.world.masters if each != cluster.leader())].kill()
        await trio.sleep(10)
        (obstacle,) = (await cluster.start())["obstacles"]
        assert obstacle.startswith(f"{name}: offline, and may be older than 1.0")


@pytest.mark.parametrize("cause", ["an offline worker", "Caddy"])
async def test_the_first_new_master_refuses_what_the_old_ones_do_not_check(autojump_clock, monkeypatch, cause) -> None:
    async with upgrading() as cluster:
        store, lines = cluster.world.stores()[0], list[str]()
        if cause == "Caddy":
            # Today's controller deletes the pod, whereas that of 0.3.0 keeps it.
            spec = PodSpec(node_name="w1", containers=(Container(name="caddy", image="caddy"),))
            labels = {"orchestr8.io/ingress": "proxy"}
            meta = ObjectMeta(name="p", namespace="kube-system", uid="p", labels=labels, finalizers=("test/kept",))
            await store.propose(Txn("caddy", (), (put(Pod(metadata=meta, spec=spec)),)))
            expected = "w1: Caddy still serves"
        else:
            await cluster.roles["w2"].kill()
            node = store.view().get(Node, "", "w2")
            old = replace(node, status=replace(node.status, node_info=NodeSystemInfo(kubelet_version="v0.2.0")))
            await store.propose(Txn("old", (), (put(old),)))
            (obstacle,) = (await cluster.start())["obstacles"]
            assert obstacle.startswith("w2: offline with 0.2.0, but only 1.0 or later can be upgraded")
            monkeypatch.setattr(endpoints, "offline_obstacles", lambda *_: ())  # as in 0.3.0
            expected = "w2: offline with 0.2.0, but only 0.3.0 or later can be upgraded: start the host, upgrade to"
        monkeypatch.setattr(cluster.world, "record", lines.append)
        await cluster.start()
        assert (await cluster.until(lambda upgrade: not upgrade.is_busy)).state == record.STOPPED
        assert any(expected in each for each in lines)
        assert sorted(host.history for host in cluster.hosts.values()) == [[OLD]] * 4 + [[OLD, NEW, OLD]]


@fixes("VersionSkew", "UpgradeStopped", "UpgradePaused")
async def test_advice_completes_an_upgrade(autojump_clock, tmp_path, monkeypatch) -> None:
    (file := tmp_path / "orchestr8").write_bytes(CONTENT)
    monkeypatch.setattr("orchestr8.release.file.read_manifest", lambda path: SimpleNamespace(version=NEW))
    # Simulated masters would report the version of the source tree.
    monkeypatch.setattr(report, "version_skew", lambda view, _: version_skew(view, {"m1": NEW}))
    async with upgrading(masters=1) as cluster:
        operator = Operator(cluster.world, tmp_path, monkeypatch)
        cluster.hosts["w2"].is_full = True
        with pytest.raises(AssertionError, match="the disk is full"):
            await operator.follow(await operator.problem("VersionSkew"), FILE=f"{file} --skip-doctor")
        cluster.hosts["w2"].is_full = False
        await operator.follow(await operator.problem("UpgradeStopped"), **{"--resume": "--resume --pause-after w1"})
        await operator.fix("UpgradePaused")
        assert cluster.old_hosts() == []


async def test_master_that_an_upgrade_restarts_needs_no_action(autojump_clock: MockClock) -> None:
    async with upgrading() as cluster:
        await cluster.start()
        await cluster.until(lambda _: len(cluster.world.api()) == 2)
        status = await cluster.world.masters[cluster.leader()].deps.status_fn()
        (problem,) = (each for each in status["problems"] if each["reason"] == "MasterAway")
        assert problem["remedy"] == f"wait: {problem['subject']['name']} is restarting with version {NEW}"
