"""The order of holds and evictions in a drain, with the real state and a node that records the leader's calls."""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, owner_reference, with_metadata
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX, HOLDS_SITES
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.errors import Conflict
from orchestr8.master.drain.holds import PodMove, move_pods, plan_holds
from orchestr8.master.drain.session import DrainState
from orchestr8.master.ingress.holds import holding_namespace
from orchestr8.master.operations.requested import OperationFailed
from tests.support.controllers.cluster import World, pod, replica_set, template

INGRESS = b"""{"metadata": {"name": "web", "namespace": "default"},
    "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}"""


class Drain:
    """Stands in for the session of a drain of n1, on which the site ``web`` and its database ``db`` run."""

    def __init__(self) -> None:
        self.world, self.state, self.log, self.refusals = World(), DrainState(), [], 0
        self.in_flight, self.stop_seconds = [2, 1], 0
        self.deps = SimpleNamespace(
            sessions=self, store=SimpleNamespace(view=lambda: self.view, read_barrier=trio.lowlevel.checkpoint)
        )
        self.deps.check_restart, self.options = AsyncMock(), SimpleNamespace(nodes=("n1",), window=None)
        self.deps.wait_for_rules = AsyncMock()
        self.run = SimpleNamespace(print=lambda *_: None, operation=SimpleNamespace(id="drain"), requester=None)
        self.world.put(Namespace(metadata=ObjectMeta(name="kube-system")))
        self.world.put(codec.decode("Ingress", INGRESS))
        proxy = with_metadata(pod("proxy", on="n1", labels={PROXY_LABEL: "proxy"}), namespace="kube-system")
        self.world.set_ready(self.world.put(proxy))
        for app in ("web", "db"):
            meta = ObjectMeta(name=app, namespace="default")
            self.world.put(Service(metadata=meta, spec=ServiceSpec(selector={"app": app})))
            owner = self.world.put(replica_set(app, 1, template=template(app=app)))
            owned = pod(app, on="n1", labels={"app": app}, owner_references=(owner_reference(owner),))
            self.world.set_ready(self.world.put(owned))

    @property
    def view(self):
        return self.world.view

    async def save(self, **changes):
        self.state = replace(self.state, **changes)

    def record(self, entry):
        self.log += [entry] if self.log[-1:] != [entry] else []

    @asynccontextmanager
    async def open_stream(self, node, method, params):
        async def receive():
            return {"is_in_force": True, "in_flight": self.in_flight.pop(0) if self.in_flight else 0}

        self.record("hold" if params.get("seconds") else "release")
        yield SimpleNamespace(receive=receive)

    async def start_successor(self, old, node, task_status):
        """Replace a pod. As with a real eviction, the first change is visible when the request returns."""
        task_status.started()
        app = old.metadata.name
        if self.stop_seconds:  # the successor cannot be scheduled while the old pod has the volume
            self.world.put(with_metadata(self.world.get(Pod, app), deletion_timestamp=self.world.now.wall))
            pending = self.world.put(pod(f"{app}-2", labels={"app": app}))
            await trio.sleep(self.stop_seconds)
            self.world.remove(pending)
        self.world.remove(self.world.get(Pod, app))
        started = self.world.put(pod(f"{app}-2", on=node, labels={"app": app}))
        await trio.sleep(0.5)
        if node:
            self.world.set_ready(started)
            self.record(f"{app} is ready")

    async def perform(self, nursery, destination="n2"):
        async def evict(each, dry_run):
            self.refusals -= 1
            if self.refusals < 0 and not dry_run:
                assert each.metadata.name != "db" or not self.in_flight
                self.record(f"evict {each.metadata.name}")
                await nursery.start(self.start_successor, each, destination)
            return self.refusals < 0

        pods = [each for each in self.view.list(Pod, "default") if each.spec.node_name == "n1"]
        planned = await plan_holds(self, "n1", pods)
        moves = [PodMove(each, partial(evict, each), lambda: None) for each in pods]
        await move_pods(self, "default", planned["default"], moves)


@pytest.mark.parametrize("stop_seconds", [0, 25])
async def test_site_moves_first_and_is_held_while_its_database_moves(nursery, autojump_clock, stop_seconds):
    drain = Drain()
    drain.stop_seconds = stop_seconds
    drain.refusals = 6  # a disruption budget, during which nothing may be held
    await drain.perform(nursery)
    steps = list(dict.fromkeys(drain.log))  # without the renewals of the hold
    assert steps == ["evict web", "web is ready", "hold", "evict db", "db is ready", "release"]
    assert drain.log[-1] == "release" and drain.log.count("release") == 1


async def test_hold_ends_early_if_the_database_cannot_move(nursery, autojump_clock):
    drain = Drain()
    drain.world.change(drain.world.get(Pod, "web"), spec={"node_name": "n2"})
    with trio.fail_after(HOLD_SECONDS_MAX / 4):
        await drain.perform(nursery, destination=None)
    assert drain.log == ["hold", "evict db", "hold", "release"]


async def test_nothing_is_held_for_a_database_whose_volume_cannot_move(nursery, autojump_clock, monkeypatch):
    monkeypatch.setattr("orchestr8.master.drain.holds.is_pinned", lambda view, pod, nodes: pod.metadata.name == "db")
    drain = Drain()
    drain.world.change(drain.world.get(Pod, "web"), spec={"node_name": "n2"})
    drain.in_flight = []
    await drain.perform(nursery, destination=None)
    assert drain.log == ["evict db"]


async def test_nothing_is_held_for_a_service_that_has_opted_out(nursery, autojump_clock):
    drain = Drain()
    drain.world.change(drain.world.get(Pod, "web"), spec={"node_name": "n2"})
    drain.world.put(with_metadata(drain.world.get(Service, "db"), annotations={HOLDS_SITES: "false"}))
    drain.in_flight = []
    await drain.perform(nursery)
    assert drain.log == ["evict db"]


async def test_new_leader_continues_the_hold(nursery, autojump_clock):
    drain = Drain()
    drain.world.change(drain.world.get(Pod, "web"), spec={"node_name": "n2"})
    with trio.move_on_after(0.4):
        await drain.perform(nursery)
    assert drain.log == ["hold", "evict db"]
    await drain.perform(nursery)
    assert drain.log[2:4] == ["hold", "db is ready"] and drain.log[-1] == "release"


async def test_failure_releases_the_hold(autojump_clock):
    drain = Drain()
    with pytest.raises(Conflict):
        async with holding_namespace(drain.deps, "default", "upgrade"):
            raise Conflict("failed")
    assert drain.log == ["hold", "release"]


async def test_hold_ends_while_a_long_step_continues(autojump_clock):
    drain = Drain()
    async with holding_namespace(drain.deps, "default", "upgrade"):
        await trio.sleep(HOLD_SECONDS_MAX + 1)
        assert drain.log == ["hold", "release"]


async def test_drain_does_not_hold_sites_for_a_pod_that_could_not_return(nursery, autojump_clock):
    drain = Drain()
    drain.deps.check_restart.side_effect = OperationFailed("it could not start again")
    with pytest.raises(OperationFailed):
        await drain.perform(nursery)
    assert drain.log == ["evict web", "web is ready"]
    assert [each.metadata.name for each in drain.deps.check_restart.call_args.args[1].pods] == ["db"]


async def test_maintenance_window_waits_until_the_pod_could_return(nursery, autojump_clock):
    drain = Drain()
    drain.options.window = "open"
    drain.deps.check_restart.side_effect = [OperationFailed("it could not start again"), None]
    await drain.perform(nursery)
    assert drain.deps.check_restart.call_count == 2 and "db is ready" in drain.log
