"""Tests of the volume restores that follow `master init --restore --with-volumes`, with fake nodes."""

from __future__ import annotations

import dataclasses
from contextlib import asynccontextmanager

import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage import volume as storage
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.master.leader_tasks import JOB_SOURCES
from orchestr8.master.storage.transfer import pending_restores
from orchestr8.master.storage.transfer.pending_restores import OWN_NODE_SECONDS
from tests.support.apiserver.local_api import Api
from tests.support.errors import Bug
from tests.support.operations import lead
from tests.support.problems.volumes import TARGET, claimed, node
from tests.support.volumes.replicated_states import in_state

PENDING = {storage.RESTORE_PENDING: "latest", storage.DIRECTORY_CREATED: "yes"}


class World:
    """A restored cluster with a claim on w1 and a spare node w2. It also plays the nodes."""

    def __init__(self, *, w1_ready: str = "True", has_data: bool = False, backups: tuple[str, ...] = ("pv-data",)):
        api = Api()
        self.store, self.deps = api.store, dataclasses.replace(api.deps, sessions=self)
        key = Secret(
            metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"),
            data={"key": RecoveryKey(bytes(32)).text().encode()},
        )
        shop = Namespace(metadata=ObjectMeta(name="shop"))
        for each in (key, shop, TARGET, node("w1", w1_ready), node("w2"), *claimed(annotations=PENDING)):
            self.store.put(each)
        uids = [self.volume.metadata.uid if each == "pv-data" else each for each in backups]
        records = [{"id": f"b{n}", "at": "2026-11-24T09:00:00Z", "volumeUid": uid} for n, uid in enumerate(uids)]
        self._responses = {
            "volume.usage": [{"pv-data": 1} if has_data else {}],
            "backup.list": [{"result": records}],
            "backup.restore": [{"staged": True}, {}],
        }
        self.restores: list[tuple[str, str]] = []

    @property
    def volume(self) -> storage.PersistentVolume:
        return self.store.view().get(storage.PersistentVolume, "", "pv-data")

    @property
    def is_pending(self) -> bool:
        return storage.RESTORE_PENDING in self.volume.metadata.annotations

    async def lead(self, seconds: float) -> None:
        await lead(self.deps, seconds, [each for each in JOB_SOURCES if each.task == "a pending restore"])

    @asynccontextmanager
    async def open_stream(self, name, method, params):
        if method == "backup.restore":
            self.restores.append((name, params["backup"]["id"]))
        responses, received = trio.open_memory_channel(5)
        for each in self._responses[method]:
            responses.send_nowait(each)
        yield _Stream(received)


class _Stream:
    def __init__(self, received: trio.MemoryReceiveChannel) -> None:
        self.receive = received.receive

    async def send(self, message: object) -> None:
        await trio.lowlevel.checkpoint()


async def test_data_that_the_node_still_has_is_not_replaced_by_an_older_backup(autojump_clock):
    world = World(has_data=True)
    await world.lead(5)
    assert (world.restores, world.is_pending) == ([], False)


async def test_data_on_the_second_copy_is_not_replaced_when_the_primary_is_lost(autojump_clock):
    world = World(w1_ready="Unknown", has_data=True)
    world.store.put(in_state(world.volume, "Protected"))
    await world.lead(OWN_NODE_SECONDS + 5)
    assert (world.restores, world.is_pending) == ([], False)


async def test_reinstalled_node_gets_the_newest_backup_of_the_volume_itself(autojump_clock):
    world = World(backups=("pv-data", "pv-data", "another volume"))
    await world.lead(5)
    assert (world.restores, world.is_pending) == ([("w1", "b1")], False)


async def test_volume_waits_for_its_own_node_before_it_moves(autojump_clock):
    world = World(w1_ready="Unknown")
    await world.lead(OWN_NODE_SECONDS - 5)
    assert (world.restores, world.is_pending) == ([], True)
    await world.lead(OWN_NODE_SECONDS + 5)
    assert (world.restores, world.is_pending) == ([("w2", "b0")], False)
    assert (storage.node_of(world.volume), storage.stale_nodes(world.volume)) == ("w2", {"w1"})


async def test_volume_does_not_wait_for_a_fenced_node(autojump_clock):
    world = World()
    world.store.put(node("w1", "Unknown", taints=[{"key": OUT_OF_SERVICE_TAINT, "effect": "NoExecute"}]))
    await world.lead(5)
    assert world.restores == [("w2", "b0")]


async def test_volume_without_a_backup_keeps_its_pods_waiting(autojump_clock):
    world = World(backups=())
    await world.lead(5)
    assert (world.restores, world.is_pending) == ([], True)
    assert [each.reason for each in world.store.view().list(Event)] == ["VolumeRestoreFailed"]


async def test_exception_is_reported_on_the_volume_and_retried(autojump_clock, monkeypatch, unexpected_errors):
    world, bug = World(), Bug(monkeypatch, pending_restores, "read_repository")
    await world.lead(45)
    assert [each.reason for each in world.store.view().list(Event)] == ["VolumeRestoreFailed"]
    assert len(bug.times) == 2 and set(unexpected_errors.take()) == {"a pending restore"}


async def test_backup_of_an_earlier_volume_is_never_restored_automatically(autojump_clock):
    world = World(backups=("a volume of an earlier namespace",))
    await world.lead(5)
    assert (world.restores, world.is_pending) == ([], True)
