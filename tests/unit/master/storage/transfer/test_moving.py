"""Tests of volume moves and restores on in-memory nodes.

After any failure, one node has the complete data and the volume is no longer held.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest
import trio

from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, OwnerReference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.errors import BadRequest, Conflict, NotFound, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.master.operations.progress import Progress
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.store.command import Key, Result, Txn
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.controllers.cluster import World
from tests.support.nodes.fakes import EPOCH_SECONDS, FakeStore
from tests.support.volumes.objects import claim, local_class, node, pod


class Nodes:
    """Fake nodes. ``data`` maps node -> volume -> bytes, and ``broken`` maps (node, method) to a stream error."""

    def __init__(self) -> None:
        self.data: dict[str, dict[str, bytes]] = {"w1": {}, "w2": {}}
        self.broken: dict[tuple[str, str], Orchestr8Error] = {}

    @asynccontextmanager
    async def open_stream(self, name: str, method: str, params: dict[str, Any]) -> AsyncIterator[Stream]:
        await trio.lowlevel.checkpoint()
        yield Stream(self, name, method, params.get("name", ""))


class Stream:
    def __init__(self, nodes: Nodes, node_name: str, method: str, volume: str) -> None:
        self._there, self._method, self._volume = nodes.data[node_name], method, volume
        self._broken = nodes.broken.get((node_name, method))
        self._come, self._pieces = b"", [b"some ", b"data"]

    async def send(self, value: Any) -> None:
        await trio.lowlevel.checkpoint()
        if isinstance(value, bytes):
            self._come += value

    async def send_eof(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive(self) -> Any:
        await trio.lowlevel.checkpoint()
        if self._method == "volume.read" and len(self._pieces) > 1:
            return self._pieces.pop(0)
        if self._broken is not None:
            raise self._broken
        match self._method:
            case "volume.read" if self._pieces:
                return self._pieces.pop(0)
            case "volume.write":
                self._there[self._volume] = self._come
                return {"bytes": len(self._come)}
            case "volume.remove":
                self._there.pop(self._volume, None)
                return {}
            case "volume.usage":
                return {name: len(data) for name, data in self._there.items()}
            case "volume.space":
                raise NotFound("volume.space is not supported here")  # as a worker of 0.3.0 responds
        raise trio.EndOfChannel


class Ground:
    """A cluster with a claim whose data is on w1, and an empty node w2."""

    def __init__(self) -> None:
        made = World()
        for each in (local_class(mode="Immediate"), node("w1", "9Gi"), claim(size="4Gi")):
            made.put(each)
        made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
        self.store, self.nodes = FakeStore(), Nodes()
        self.store.put(Namespace(metadata=ObjectMeta(name="default")), node("w2", "9Gi"))
        for kind in ("Node", "StorageClass", "PersistentVolume", "PersistentVolumeClaim"):
            self.store.put(*(stored.obj for stored in made.view.stored_list(kind)))
        self.work = VolumeDataManager(self.store, self.nodes, Clock(EPOCH_SECONDS), system_name_generator())
        self.name = self.bound.volume.metadata.name
        self.nodes.data["w1"][self.name] = b"some data"

    @property
    def bound(self) -> listing.BoundClaim:
        return listing.find(self.store.view(), "default", "data")

    async def move(self, tell: Callable[[int], Awaitable[None]] | None = None) -> int:
        class Reported(Progress):
            async def report(self, done_bytes: int, total_bytes: int) -> None:
                await (tell or quietly)(done_bytes)

        return await self.work.move(self.bound, self.to("w2"), Reported(), stop_pods=False)

    def to(self, name: str = "") -> placement.Destination:
        return placement.destination(self.store.view(), self.bound.volume, name)

    async def restore(self, *chunks: bytes, stop_pods: bool = False) -> int:
        remaining = list(chunks)

        async def read_chunk() -> bytes | None:
            await trio.lowlevel.checkpoint()
            return remaining.pop(0) if remaining else None

        return await self.work.restore_archive(self.bound.volume, self.to(), read_chunk, stop_pods=stop_pods)

    def add_pod(self, owner: str) -> None:
        owners = (OwnerReference(api_version="apps/v1", kind=owner, name="db", uid="1", controller=True),)
        self.store.put(with_metadata(pod("db-0", "data", on="w1", phase="Running"), owner_references=owners))

    def power_off(self, name: str) -> None:
        self.store.put(msgspec.structs.replace(node(name, "9Gi"), status=NodeStatus()))

    def is_as_it_was(self) -> bool:
        bound = self.bound
        free = storage.BUSY not in bound.volume.metadata.annotations
        only_here = self.nodes.data == {"w1": {self.name: b"some data"}, "w2": {}}
        return bound.node.metadata.name == "w1" and free and only_here


async def quietly(sent_bytes: int) -> None:
    await trio.lowlevel.checkpoint()


async def test_move_copies_the_data_and_repins_the_volume(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    assert (await ground.move()).bytes == 9
    bound = ground.bound
    assert bound.node.metadata.name == "w2" and ground.nodes.data["w2"] == {ground.name: b"some data"}
    assert bound.volume.metadata.annotations[storage.STALE_ON] == "w1"
    assert storage.BUSY not in bound.volume.metadata.annotations


async def test_directory_that_exceeds_its_claim_becomes_a_larger_growing_volume(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.nodes.data["w1"][ground.name] = range(5 << 30)  # type: ignore[assignment]  # only its length is read
    to = placement.Destination(ground.to("w2").node, VolumeLayout(fs_type=BTRFS, size_bytes=4 << 30))
    await ground.work.move(ground.bound, to, Progress(), stop_pods=False)
    assert ground.bound.volume.spec.capacity == {"storage": "6400Mi"} and growth.grows(ground.bound.claim)


@pytest.mark.parametrize("broken", [("w1", "volume.read"), ("w2", "volume.write")])
async def test_node_failure_during_a_move_changes_nothing(
    broken: tuple[str, str], autojump_clock: trio.abc.Clock
) -> None:
    ground = Ground()
    ground.nodes.broken[broken] = Unavailable("the node is gone")
    with pytest.raises(Unavailable, match="the node is gone"):
        await ground.move()
    assert ground.is_as_it_was()


async def test_client_disconnect_aborts_the_move(autojump_clock: trio.abc.Clock) -> None:
    async def gone(sent_bytes: int) -> None:
        raise Unavailable("the client left")

    ground = Ground()
    with pytest.raises(Unavailable, match="the client left"):
        await ground.move(gone)
    assert ground.is_as_it_was()


async def test_cancelled_move_releases_the_hold(autojump_clock: trio.abc.Clock) -> None:
    async def for_ever(sent_bytes: int) -> None:
        await trio.sleep_forever()

    ground = Ground()
    with trio.move_on_after(100):
        await ground.move(for_ever)
    assert ground.is_as_it_was()


async def test_hold_is_renewed_during_a_long_move(autojump_clock: trio.abc.Clock) -> None:
    held: list[str] = []

    async def slowly(sent_bytes: int) -> None:
        await trio.sleep(60)
        held.append(ground.bound.volume.metadata.annotations[storage.BUSY])

    ground = Ground()
    await ground.move(slowly)
    assert len(set(held)) == 2


async def test_commit_with_unknown_outcome_is_verified_in_the_store(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    propose = ground.store.propose

    async def done_and_lost(txn: Txn) -> Result:
        done = await propose(txn)
        if len(txn.writes) == 2:  # the transaction that commits the move writes the volume and its claim
            raise OutcomeUnknown("the connection broke")
        return done

    ground.store.propose = done_and_lost  # type: ignore[method-assign]
    assert (await ground.move()).bytes == 9
    assert ground.bound.node.metadata.name == "w2" and ground.name in ground.nodes.data["w2"]


async def test_pod_scheduled_just_before_the_hold_aborts_the_move(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()

    def slips_in() -> None:
        ground.store.before_apply = lambda: None
        ground.store.put(pod("user", "data", on="w1", phase="Running"))

    ground.store.before_apply = slips_in
    with pytest.raises(Conflict, match=r"in use by user.* or add --stop-pods"):
        await ground.move()
    assert ground.is_as_it_was()


async def test_restore_replaces_the_data_or_reports_the_error(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    assert (await ground.restore(b"new", b"er")).bytes == 5
    assert ground.nodes.data["w1"] == {ground.name: b"newer"}
    ground.nodes.broken[("w1", "volume.write")] = BadRequest("the checksum does not match")
    with pytest.raises(BadRequest, match="checksum"):
        await ground.restore(b"bad")
    assert storage.BUSY not in ground.bound.volume.metadata.annotations


async def test_restore_switches_only_after_the_pods_have_stopped(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.add_pod("StatefulSet")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: ground.restore(b"new", stop_pods=True))
        await trio.sleep(25)
        (stopping,) = ground.store.view().list(Pod)
        assert stopping.metadata.deletion_grace_period_seconds == 30
        assert ground.nodes.data["w1"] == {ground.name: b"some data"}
        ground.store.put(msgspec.structs.replace(stopping, status=pod("db-0", phase="Succeeded").status))
    assert ground.nodes.data["w1"] == {ground.name: b"new"}
    assert storage.BUSY not in ground.bound.volume.metadata.annotations


async def test_pod_that_never_stops_fails_the_restore(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.add_pod("StatefulSet")
    with pytest.raises(Conflict, match="in use by db-0"):
        await ground.restore(b"new", stop_pods=True)
    assert ground.is_as_it_was()


async def test_restore_does_not_delete_the_pod_of_a_job(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.add_pod("Job")
    with pytest.raises(Conflict, match="db-0, which no workload would start again"):
        await ground.restore(b"new", stop_pods=True)
    assert ground.is_as_it_was() and ground.store.view().list(Pod)[0].metadata.deletion_timestamp is None


async def test_restore_leaves_a_dead_node_and_its_pod_behind(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.add_pod("StatefulSet")
    ground.power_off("w1")
    with pytest.raises(BadRequest, match="orchestr8 volume restore data -n default --from latest"):
        placement.move_destination(ground.store.view(), ground.bound, "w2", "")
    await ground.restore(b"new", stop_pods=True)
    assert ground.bound.node.metadata.name == "w2" and not ground.store.view().list(Pod)
    assert ground.nodes.data == {"w1": {ground.name: b"some data"}, "w2": {ground.name: b"new"}}
    assert storage.stale_nodes(ground.bound.volume) == {"w1"}


async def test_lost_lock_cancels_the_move(autojump_clock: trio.abc.Clock) -> None:
    async def expire(sent_bytes: int) -> None:
        ground.store.put(lock_steps.without_lock(ground.bound.volume))
        await trio.sleep_forever()

    ground = Ground()
    with pytest.raises(Conflict, match="was lost"):
        await ground.move(expire)
    assert ground.is_as_it_was()


async def test_list_reports_usage_and_unavailable_nodes(autojump_clock: trio.abc.Clock) -> None:
    ground = Ground()
    ground.nodes.broken[("w2", "volume.usage")] = Unavailable("node w2 is not connected")
    listed = await ground.work.list_volumes()
    (entry,) = listed["volumes"]
    assert (entry.used_bytes, entry.allocated_bytes) == (9, None)
    assert {room.node: room.problem for room in listed["nodes"]} == {"w1": "", "w2": "node w2 is not connected"}
    assert {each.metadata.name for each in ground.store.view().list(Node)} == {"w1", "w2"}
