"""One cluster simulation: run a workload, inject seeded faults, heal them, and check that the cluster converges."""

from __future__ import annotations

import functools

import trio

from orchestr8.raft.store import ReplicatedStore
from tests.simulation import steady
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, network_policy, service, stateful_set
from tests.simulation.cluster.fault_injection import ClusterFaults
from tests.simulation.cluster.world import World, world_of
from tests.simulation.raft import clients
from tests.simulation.story import Violation

_THINK_SECONDS = (0.1, 1.0)
FAULTS = 6
HEAL_SECONDS = 90.0
_POLL_SECONDS = 0.25


def simulate(seed: int) -> World:
    """Run one seed, or raise Violation. The same seed gives the same run in every process."""
    return steady.run(functools.partial(_life, seed), seed)


async def _life(seed: int) -> World:
    async with world_of(seed) as world:
        client, seen, masters = Client(world), world.seen, _Masters(world)
        await client.create(network_policy(checks.GUARDED, checks.ORDERED))
        await client.create(deployment(checks.GUARDED, 3))
        await client.create(service("web"))
        await client.create(stateful_set(checks.ORDERED, 2))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.write_for_ever)
            nursery.start_soon(_watch, world)
            for number in range(2):
                nursery.start_soon(clients.Client(masters, number, seen, _THINK_SECONDS).run)
            for name in world.masters:
                nursery.start_soon(clients.watch, masters, name, seen)
                nursery.start_soon(clients.lead, masters, name, seen)
            nursery.start_soon(clients.watch, masters, "", seen)
            await _until_converged(world, "after the start")
            mischief = ClusterFaults(world, client)
            for _ in range(FAULTS):
                await mischief.one()
                await trio.sleep(world.random.uniform(0.2, 12.0))
            await mischief.repair()
            await _until_converged(world, "after everything was mended")
            nursery.cancel_scope.cancel()
        assert client.acknowledged and seen.answered, "the run wrote nothing: it tested nothing"
        await _until_converged(world, "after all clients stopped")
        _raise(world, checks.nothing_acknowledged_is_lost(world, client))
        _raise(world, checks.masters_agree(world))
        try:
            if not seen.judge(world.api()[0].store.view(), trio.current_time()).holds:
                world.happened["gave up"] += 1
        except Violation as violation:
            _raise(world, [str(violation)])
        return world


class _Masters:
    """Adapter that exposes the masters' stores to the clients in tests/simulation/raft."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.random = world.random
        self.members = world.members

    @property
    def stores(self) -> dict[str, ReplicatedStore]:
        by_master = {name: master.deps.store for name, master in self._world.masters.items() if master.deps is not None}
        return {name: store for name, store in by_master.items() if isinstance(store, ReplicatedStore)}


async def _watch(world: World) -> None:
    while True:
        violations = await checks.no_pod_on_two_nodes(world) + await checks.no_name_twice(world)
        violations += await checks.no_pod_without_its_policy(world)
        _raise(world, violations + await checks.no_address_twice(world) + checks.masters_agree(world))
        await trio.sleep(_POLL_SECONDS)


async def _until_converged(world: World, when: str) -> None:
    with trio.move_on_after(HEAL_SECONDS) as patience:
        while await checks.converged(world):  # noqa: ASYNC110 - time is virtual
            await trio.sleep(_POLL_SECONDS)
    if patience.cancelled_caught:
        _raise(world, [f"{when}, within {HEAL_SECONDS} s: {line}" for line in await checks.converged(world)])


def _raise(world: World, complaints: list[str]) -> None:
    if complaints:
        world.record("VIOLATION: " + "; ".join(complaints))
        raise Violation(
            f"seed {world.seed}\n{world.story.text()}\n"
            f"replay: .venv/bin/python -m tests.simulation cluster {world.seed} --story"
        )
