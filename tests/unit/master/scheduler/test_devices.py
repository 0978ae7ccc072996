"""Tests of scheduling with ResourceClaims: no device is allocated twice, and pending pods get freed devices."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest
import trio

from orchestr8.api.devices.claims import ResourceClaim, ResourceClaimStatus
from orchestr8.api.devices.node_devices import class_name
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.errors import Conflict, OutcomeUnknown
from orchestr8.master.controllers.devices import resource_slices
from orchestr8.master.scheduler.explain import explain
from tests.support.controllers.cluster import World
from tests.support.nodes.fakes import FakeStore
from tests.support.scheduler.cluster import NOON, node, pod
from tests.support.scheduler.devices import claim, claiming_pod, device_class, exactly, manifest, resource_slice, stored
from tests.support.scheduler.loop import get, nodes_of, scheduled, scheduler
from tests.support.seeds import seeds

GPU, OTHER = "example.com/gpu", "other.example.com"


def with_gpus(name: str, count: int) -> list[Any]:
    """Return a node with its slices and their class, as the masters publish them."""
    plain, world = node(name, extended={GPU: str(count)}), World()
    devices = {GPU: tuple(map(str, range(count)))}
    world.put(change(plain, status=change(plain.status, devices=devices)))
    for key in list(resource_slices.all_keys(world.view)):
        world.step(resource_slices.decide, key)
    return [each.obj for kind in ("Node", *resource_slices.WATCHED_KINDS[1:]) for each in world.view.stored_list(kind)]


def by_claim(name: str, *expressions: str, **fields: Any) -> list[Any]:
    return [
        stored(claim(name, exactly("r", class_name(GPU), *expressions, **fields))),
        stored(claiming_pod(name, name)),
    ]


def claim_of(store: FakeStore, name: str) -> ResourceClaim:
    found = store.view().get(ResourceClaim, "default", name)
    assert found is not None
    return found


def given(store: FakeStore) -> list[tuple[str, str]]:
    allocations = (each.status.allocation for each in store.view().list(ResourceClaim))
    return [(result.pool, result.device) for each in allocations if each for result in each.devices.results]


def end(store: FakeStore, name: str) -> None:
    store.delete(get(store, name))
    if (its_claim := store.view().get(ResourceClaim, "default", name)) is not None:
        store.put(change(its_claim, status=ResourceClaimStatus()))


async def test_concurrent_pods_get_different_devices_and_the_last_one_waits(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with scheduler(*with_gpus("a", 2), *by_claim("p"), *by_claim("q"), *by_claim("r")) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a", "q": "a", "r": None}
        assert len(set(given(store))) == 2
        assert scheduled(store, "r").message == "0/1 nodes are available: 1 cannot allocate all claims."
        end(store, "p")
        await trio.sleep(1)
        assert nodes_of(store) == {"q": "a", "r": "a"}
        assert len(set(given(store))) == 2


async def test_pods_that_share_a_claim_follow_it_to_its_node(autojump_clock: trio.abc.Clock) -> None:
    sharers = [stored(claiming_pod(name, "p")) for name in "qrs"]
    async with scheduler(*with_gpus("a", 1), *with_gpus("b", 1), *by_claim("p"), *sharers) as store:
        await trio.sleep(1)
        ((pool, _),) = given(store)
        assert nodes_of(store) == dict.fromkeys("pqrs", pool)
        assert [user.name for user in claim_of(store, "p").status.reserved_for] == list("pqrs")


async def test_claimed_device_is_unavailable_as_an_extended_resource(autojump_clock: trio.abc.Clock) -> None:
    counted = [pod(name, requests={GPU: "1"}) for name in "xy"]
    async with scheduler(*with_gpus("a", 2), *by_claim("p"), *counted) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a", "x": "a", "y": None}
        assert scheduled(store, "y").message == f"0/1 nodes are available: 1 Insufficient {GPU}."
        end(store, "p")
        await trio.sleep(1)
        assert nodes_of(store) == {"x": "a", "y": "a"}


async def test_devices_used_as_an_extended_resource_are_unavailable_to_claims(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with scheduler(*with_gpus("a", 2), pod("x", requests={GPU: "1"}, priority=1), *by_claim("p")) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"p": None, "x": "a"}
        (hint,) = explain(store.view(), "default", "p", NOON).hints
        assert hint == "no pod requested these devices on a as an extended resource"
        end(store, "x")
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a"}


async def test_commit_with_unknown_outcome_cannot_allocate_a_device_twice(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with scheduler(*with_gpus("a", 1)) as store:
        store.failures.append(OutcomeUnknown("the leader's answer was lost"))
        store.put(*by_claim("p"))
        await trio.sleep(0.1)
        (late,) = store.proposals
        its_claim, urgent = by_claim("q")
        store.put(its_claim, change(urgent, spec=change(urgent.spec, priority=1)))

        def arrive_first() -> None:
            store.before_apply = lambda: None
            store._apply(late)

        store.before_apply = arrive_first
        await trio.sleep(2)
        assert nodes_of(store) == {"p": "a", "q": None}
        assert len(given(store)) == 1


async def test_new_leader_respects_existing_allocations(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(*with_gpus("a", 2), *by_claim("p")) as store:
        await trio.sleep(1)
    state = [each.obj for kind in store.view().kinds() for each in store.view().stored_list(kind)]
    async with scheduler(*state, *by_claim("q", count=2), pod("x", requests={GPU: "2"})) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a", "q": None, "x": None}


@pytest.mark.parametrize("seed", seeds(5))
async def test_random_churn_never_overallocates_devices(seed: int, autojump_clock: trio.abc.Clock) -> None:
    rng = random.Random(seed)
    async with scheduler(*with_gpus("a", 3), *with_gpus("b", 2)) as store:
        most = 0
        for number in range(40):
            name, count = f"p{number}", rng.randint(1, 2)
            counted = [pod(name, requests={GPU: str(count)})]
            store.put(*(by_claim(name, count=count) if rng.random() < 0.6 else counted))
            if rng.random() < 0.7:
                end(store, rng.choice(list(nodes_of(store))))
            store.failures += [Conflict("overtaken")] * (rng.random() < 0.2)
            await trio.sleep(rng.choice((0, 0, 1)))
            used = Counter(pool for pool, _ in given(store))
            for placed in (get(store, each) for each, on in nodes_of(store).items() if on):
                resources = placed.spec.containers[0].resources
                used[placed.spec.node_name] += int(resources.requests.get(GPU, 0)) if resources else 0
            assert len(set(given(store))) == len(given(store)) and used["a"] <= 3 and used["b"] <= 2
            most = max(most, used.total())
        assert most >= 4


async def test_pod_reports_the_missing_object_and_is_scheduled_once_it_exists(autojump_clock: trio.abc.Clock) -> None:
    its_claim, its_pod = by_claim("p")
    its_node, its_slice, its_class = with_gpus("a", 1)
    async with scheduler(its_node, its_pod) as store:
        for missing, reason in (
            (with_metadata(its_claim, deletion_timestamp=NOON), 'could not find ResourceClaim "default/p"'),
            (its_claim, 'resourceclaim "p" is being deleted'),
            (its_class, "request r: device class gpu.example.com does not exist"),
            (its_slice, "cannot allocate all claims"),
        ):
            await trio.sleep(5.5)
            assert scheduled(store, "p").message == f"0/1 nodes are available: 1 {reason}."
            store.put(missing)
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a"}


async def test_a_tainted_device_goes_only_to_a_claim_that_tolerates_it(autojump_clock: trio.abc.Clock) -> None:
    taint = {"key": "broken", "effect": "NoSchedule"}
    rule = stored(manifest("DeviceTaintRule", "broken", {"deviceSelector": {"pool": "a"}, "taint": taint}))
    tolerant = by_claim("q", tolerations=[{"key": "broken", "operator": "Exists"}])
    async with scheduler(*with_gpus("a", 2), rule, *by_claim("p"), *tolerant) as store:
        await trio.sleep(1)
        assert nodes_of(store) == {"p": None, "q": "a"}
        store.delete(rule)
        await trio.sleep(1)
        assert nodes_of(store) == {"p": "a", "q": "a"}


async def test_only_the_complete_newest_generation_of_a_pool_is_used(autojump_clock: trio.abc.Clock) -> None:
    def part(name: str, generation: int, count: int) -> Any:
        pool = {"name": "pool", "generation": generation, "resourceSliceCount": count}
        return stored(resource_slice(name, OTHER, [{"name": name}], allNodes=True, pool=pool))

    asked = stored(claim("p", exactly("r", OTHER))), stored(claiming_pod("p", "p")), stored(device_class(OTHER))
    async with scheduler(*with_gpus("a", 1), part("d0", 1, 1), part("d2", 2, 2), *asked) as store:
        await trio.sleep(1)
        assert given(store) == []
        store.put(part("d1", 2, 2))
        await trio.sleep(1)
        assert given(store) == [("pool", "d1")]


async def test_allocation_search_times_out_on_too_many_combinations(autojump_clock: trio.abc.Clock) -> None:
    requests = exactly("a", class_name(GPU), count=16), exactly("b", class_name(GPU), count=16)
    async with scheduler(*with_gpus("a", 31), stored(claim("p", *requests)), stored(claiming_pod("p", "p"))) as store:
        await trio.sleep(1)
        assert scheduled(store, "p").message.endswith("1 timed out trying to allocate devices.")


async def test_expensive_selectors_hit_the_cost_limit(autojump_clock: trio.abc.Clock) -> None:
    costly = f"'{'x' * 8000}'.split('').all(each, each == 'x')"
    async with scheduler(*with_gpus("a", 128), *by_claim("p", costly)) as store:
        await trio.sleep(1)
        assert "the selectors exceed the cost limit for this many devices" in scheduled(store, "p").message


async def test_distinct_attribute_and_capacity_requests_are_honoured(autojump_clock: trio.abc.Clock) -> None:
    devices = [
        {"name": f"d{number}", "attributes": {"bus": {"int": bus}}, "capacity": {"memory": {"value": memory}}}
        for number, (bus, memory) in enumerate(((0, "1Gi"), (1, "8Gi"), (1, "8Gi"), (2, "4Gi")))
    ]
    request = exactly("r", OTHER, count=2, capacity={"requests": {"memory": "4Gi"}})
    asked = claim("p", request, constraints=[{"distinctAttribute": f"{OTHER}/bus"}])
    written = (resource_slice("s", OTHER, devices, nodeName="a"), device_class(OTHER), asked, claiming_pod("p", "p"))
    async with scheduler(*with_gpus("a", 1), *map(stored, written)) as store:
        await trio.sleep(1)
        assert given(store) == [("s", "d1"), ("s", "d3")]
