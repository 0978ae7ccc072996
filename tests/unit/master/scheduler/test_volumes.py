"""Tests of scheduling pods with claims: volume node affinity, free storage and ReadWriteOncePod."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.pod import Container, Pod, ResourceRequirements
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import THIN_FEATURE
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.scheduler.explain import explain
from orchestr8.master.scheduler.loop import run_scheduler
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.nodes.fakes import EPOCH_SECONDS, FakeStore
from tests.support.volumes.objects import claim, local_class, node, pod, volume
from tests.support.volumes.replication import protected


async def placed(*objects: Any) -> FakeStore:
    """Run the scheduler on a store with ``objects`` and return the store."""
    store = FakeStore()
    store.put(Namespace(metadata=ObjectMeta(name="default")), *objects)
    await look(store)
    return store


async def look(store: FakeStore, *changes: Any) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_scheduler, store, Clock(EPOCH_SECONDS), system_name_generator())
        await trio.sleep(1)
        for change in changes:
            store.put(change)
            await trio.sleep(10)
        nursery.cancel_scope.cancel()


def on(store: FakeStore, name: str = "web") -> str:
    pod = store.view().get(Pod, "default", name)
    assert pod is not None
    return pod.spec.node_name or ""


def why(store: FakeStore, name: str = "web") -> str:
    pod = store.view().get(Pod, "default", name)
    assert pod is not None
    return next(each.message or "" for each in pod.status.conditions if each.type == "PodScheduled")


def bound(made: PersistentVolumeClaim, to: PersistentVolume) -> tuple[Any, Any]:
    """Return the claim and the volume, bound to each other."""
    made = with_metadata(made, uid="uid-claim")
    reference = ObjectReference(namespace="default", name=made.metadata.name, uid="uid-claim")
    spec = msgspec.structs.replace(made.spec, volume_name=to.metadata.name)
    status = msgspec.structs.replace(made.status, phase="Bound")
    return (
        msgspec.structs.replace(made, spec=spec, status=status),
        msgspec.structs.replace(to, spec=msgspec.structs.replace(to.spec, claim_ref=reference)),
    )


NODES = (node("w1"), node("w2"))


@pytest.mark.parametrize(("features", "count"), [((THIN_FEATURE,), 30), ((), 2)])
async def test_claims_that_will_grow_reserve_their_size_only_without_thin_volumes(features, count, autojump_clock):
    small = node("w1", "20Gi")
    small = msgspec.structs.replace(small, status=msgspec.structs.replace(small.status, declared_features=features))
    disk = msgspec.structs.replace(
        with_metadata(local_class("disk"), annotations={}), provisioner=storage.DISK_PROVISIONER
    )
    sizes = {f"app-{number}": "8Gi" for number in range(30)} | {"huge": "21Gi"}
    claims = (claim(name, size, of=None) for name, size in sizes.items())
    store = await placed(small, local_class(), disk, *claims, *(pod(name, name) for name in sizes))
    assert sum(bool(on(store, name)) for name in sizes) == count and not on(store, "huge")


async def test_pod_is_scheduled_on_the_node_of_its_volume(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, *bound(claim(), volume("one", on="w2")), pod("web", "data"))
    assert on(store) == "w2"


async def test_pod_with_a_volume_on_a_lost_node_stays_pending(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, *bound(claim(), volume("one", on="w3")), pod("web", "data"))
    assert on(store) == "" and "2 node(s) had volume node affinity conflict" in why(store)


async def test_first_consumer_selects_the_node_of_its_claim(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, local_class(), claim(), pod("web", "data"))
    stored_claim = store.view().get(PersistentVolumeClaim, "default", "data")
    assert stored_claim is not None and stored_claim.metadata.annotations[storage.SELECTED_NODE] == on(store) != ""


async def test_external_provisioner_gets_a_node_regardless_of_disk_size(autojump_clock: trio.abc.Clock) -> None:
    theirs = msgspec.structs.replace(local_class(), provisioner="rancher.io/local-path")
    store = await placed(*NODES, theirs, claim(size="9Ti"), pod("web", "data"))
    stored_claim = store.view().get(PersistentVolumeClaim, "default", "data")
    assert stored_claim is not None and stored_claim.metadata.annotations[storage.SELECTED_NODE] in ("w1", "w2")
    assert on(store) == "", "the pod must stay free to move until its claim is bound"


async def test_existing_volume_is_reserved_only_if_its_node_is_chosen(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, local_class(), volume("one", of="local", on="w2"), claim(), pod("web", "data"))
    taken = store.view().get(PersistentVolume, "", "one")
    assert taken is not None
    if on(store) == "w2":
        assert taken.spec.claim_ref is not None and taken.spec.claim_ref.name == "data"
    else:
        assert taken.spec.claim_ref is None


async def test_two_pods_in_a_cycle_do_not_get_the_same_volume(autojump_clock: trio.abc.Clock) -> None:
    none_made = msgspec.structs.replace(local_class(), provisioner="kubernetes.io/no-provisioner")
    store = await placed(
        *NODES, none_made, volume("one", of="local"), claim("a"), claim("b"), pod("pa", "a"), pod("pb", "b")
    )
    assert sorted([on(store, "pa") == "", on(store, "pb") == ""]) == [False, True]


async def test_claims_fill_the_disks_without_overcommitting(autojump_clock: trio.abc.Clock) -> None:
    claims = [claim(f"c{i}", "4Gi") for i in range(5)]
    pods = [pod(f"p{i}", f"c{i}") for i in range(5)]
    store = await placed(*NODES, local_class(), *claims, *pods)
    homes = sorted(on(store, f"p{i}") for i in range(5))
    assert homes == ["", "w1", "w1", "w2", "w2"]
    waiting = next(f"p{i}" for i in range(5) if not on(store, f"p{i}"))
    assert "2 node(s) did not have enough free storage" in why(store, waiting)


async def test_ephemeral_storage_and_volumes_share_the_disk_capacity(
    autojump_clock: trio.abc.Clock,
) -> None:
    scratch = ResourceRequirements(requests={"ephemeral-storage": "7Gi"})
    takes = pod("takes", on="w1", phase="Running")
    takes = msgspec.structs.replace(
        takes,
        spec=msgspec.structs.replace(takes.spec, containers=(Container(name="main", image="i", resources=scratch),)),
    )
    store = await placed(node("w1"), local_class(), takes, claim("fits", "2Gi"), claim("not", "4Gi"), pod("not", "not"))
    assert "1 node(s) did not have enough free storage" in why(store, "not")
    await look(store, pod("fits", "fits"))
    assert on(store, "fits") == "w1"


@pytest.mark.parametrize(
    ("objects", "reason"),
    [
        ([], 'persistentvolumeclaim "data" not found'),
        ([claim(of="")], "pod has unbound immediate PersistentVolumeClaims"),
        ([claim(volume="gone")], 'bound to non-existent persistentvolume "gone"'),
    ],
)
async def test_pod_with_an_unusable_claim_stays_pending_with_a_reason(
    objects: list[Any], reason: str, autojump_clock: trio.abc.Clock
) -> None:
    store = await placed(*NODES, *objects, pod("web", "data"))
    assert on(store) == "" and reason in why(store)


async def test_pending_pod_is_scheduled_once_its_claim_exists(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, local_class(), pod("web", "data"))
    assert on(store) == ""
    await look(store, claim())
    assert on(store) != ""


async def test_pod_waits_while_its_volume_is_being_moved(autojump_clock: trio.abc.Clock) -> None:
    held, data = bound(claim(), volume("one", on="w2"))
    busy = with_metadata(data, annotations={storage.BUSY: "2030-01-01T00:00:00+00:00 move"})
    store = await placed(*NODES, held, busy, pod("web", "data"))
    assert on(store) == "" and "is being moved or restored" in why(store)
    await look(store, data)
    assert on(store) == "w2"


async def test_read_write_once_pod_claim_is_not_shared(autojump_clock: trio.abc.Clock) -> None:
    held, data = bound(claim(modes=["ReadWriteOncePod"]), volume("one", modes=["ReadWriteOncePod"]))
    store = await placed(*NODES, held, data, pod("first", "data", on="w1", phase="Running"), pod("second", "data"))
    assert on(store, "second") == "" and "in use by another pod" in why(store, "second")
    await look(store, pod("first", "data", on="w1", phase="Succeeded"))
    assert on(store, "second") != ""


async def test_two_pods_of_one_claim_placed_together_share_its_node(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, local_class(), claim(), pod("a", "data"), pod("b", "data"))
    assert on(store, "a") == on(store, "b") != ""


async def test_why_reports_a_volume_on_another_node(autojump_clock: trio.abc.Clock) -> None:
    store = await placed(*NODES, *bound(claim(), volume("one", on="w3")), pod("web", "data"))
    answer = explain(store.view(), "default", "web", Clock(EPOCH_SECONDS).now())
    assert [cell.detail for each in answer.nodes for cell in each.cells if cell.column == "volumes"] == [
        "elsewhere",
        "elsewhere",
    ]
    assert any("orchestr8 volume move" in hint for hint in answer.hints)


async def test_pod_is_bound_to_the_second_copy_while_the_primary_is_cordoned(
    autojump_clock: trio.testing.MockClock,
) -> None:
    world = protected()
    world.change(world.get(Node, "w1", ""), spec={"unschedulable": True})
    store = await placed(*world.list(Node), *world.list(PersistentVolumeClaim), world.volume(), pod("web", "data"))
    assert on(store) == "w2"
