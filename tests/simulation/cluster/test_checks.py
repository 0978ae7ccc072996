"""Tests that each cluster invariant check detects an injected violation."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.network.allowed_traffic import PodPolicies
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client, deployment, network_policy, service, stateful_set
from tests.simulation.cluster.run import _raise
from tests.simulation.cluster.world import World, world_of
from tests.simulation.story import Violation


async def settle(world: World) -> None:
    with trio.fail_after(60):
        while await checks.converged(world):  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.2)


async def test_a_pod_that_runs_twice_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        await client.create(deployment("web", 2))
        await client.create(service("web"))
        await settle(world)
        one, other = world.workers.values()
        await other.kill()
        other.runtime._sandboxes.update(one.runtime._sandboxes)
        other.runtime._containers.update(one.runtime._containers)
        assert await checks.no_pod_on_two_nodes(world)


async def test_duplicate_stateful_set_ordinal_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        await client.create(stateful_set(checks.ORDERED, 1))
        await settle(world)
        assert not await checks.no_name_twice(world)
        for worker in world.workers.values():
            for sandbox in await checks.live_sandboxes(worker):
                again = msgspec.structs.replace(sandbox, id=f"{sandbox.id}-2", pod_uid="another")
                worker.runtime._sandboxes[again.id] = again
                for container in list(worker.runtime._containers.values()):
                    copied = msgspec.structs.replace(container.state, id=f"{container.state.id}-2")
                    twin = type(container)(again.id, container.spec, copied)
                    worker.runtime._containers[copied.id] = twin
        assert await checks.no_name_twice(world)


async def test_duplicate_pod_ip_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        await client.create(deployment("web", 4))
        await client.create(service("web"))
        await settle(world)
        for worker in world.workers.values():
            worker.kernel.addresses = dict.fromkeys(worker.kernel.addresses, ("10.70.0.9",))
        assert await checks.no_address_twice(world)


async def test_a_pod_without_its_policy_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        await client.create(network_policy(checks.GUARDED, "nobody"))
        await client.create(deployment(checks.GUARDED, 2))
        await client.create(service(checks.GUARDED))
        await settle(world)
        assert not await checks.no_pod_without_its_policy(world)
        for worker in world.workers.values():
            worker.kernel.policies = PodPolicies()
        assert await checks.no_pod_without_its_policy(world)
        with trio.fail_after(1):  # converged() skips this comparison while a write is in progress
            while not any("policies in force" in line for line in await checks.converged(world)):  # noqa: ASYNC110
                await trio.sleep(0.01)


async def test_a_lost_write_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        client.acknowledged["never-written"] = "1"
        await settle(world)
        assert checks.nothing_acknowledged_is_lost(world, client)


async def test_a_container_without_a_pod_is_found(autojump_clock: MockClock) -> None:
    async with world_of(1) as world:
        client = Client(world)
        await client.create(deployment("web", 1))
        await client.create(service("web"))
        await settle(world)
        for worker in world.workers.values():
            for sandbox in await checks.live_sandboxes(worker):
                await worker.kill()
                worker.runtime._sandboxes[sandbox.id] = type(sandbox)(
                    id=sandbox.id,
                    pod_uid="stranger",
                    labels=sandbox.labels,
                    netns=sandbox.netns,
                    created_at=sandbox.created_at,
                )
        assert [line for line in await checks.converged(world) if "which no pod owns" in line]


async def test_violation_includes_the_replay_command(autojump_clock: MockClock) -> None:
    async with world_of(7) as world:
        with pytest.raises(Violation, match=r"python -m tests\.simulation cluster 7 --story"):
            _raise(world, ["something is wrong"])
