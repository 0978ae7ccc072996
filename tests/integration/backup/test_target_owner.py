"""Tests of two copies of a cluster that share one target, with the real restic and shortened waits."""

from __future__ import annotations

import datetime as dt
import os
import random
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.backup import ownership
from orchestr8.backup.cluster_repository import open_own_repository, read_owner_records, upload_state
from orchestr8.backup.ownership import FOREIGN, OWNED, PENDING
from orchestr8.backup.restic import image_messages, messages
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import ListRequest, Retention
from orchestr8.errors import Conflict
from orchestr8.master.cluster_backups import recovery, target, target_owner
from orchestr8.master.cluster_backups.drill_state import make_drill
from orchestr8.master.cluster_backups.target_copies import TargetCopier
from orchestr8.master.cluster_backups.target_owner import GuardedStreams, TargetOwner
from orchestr8.master.status.problems.backup_target import unowned_target
from orchestr8.master.volume_rules.backup_target import (
    TargetNotOwned,
    read_outage,
    read_ownership,
    target_repository,
    target_writes,
)
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.methods.nodes import RaftHistory
from orchestr8.store.command import Txn
from orchestr8.store.state import State
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.backup import master
from tests.support.backup.servers import RESTIC

pytestmark = pytest.mark.slow
STREAMS = [each for module in (messages, image_messages) for each in vars(module).values() if type(each) is RpcStream]
READING = {"backup.list", "backup.restore", "backup.refill", "backup.catalog", "wal.list", "image.backup.restore"}


class Copy:
    """The only master of one copy of the cluster."""

    def __init__(self, directory, nursery, state=None, epoch=0):
        self.directory, self.nursery, self.address = directory, nursery, f"file://{directory}/target"
        self.store, self.names = master.LocalStore(state), NameGenerator(random.Random(epoch))
        self.store.history = RaftHistory(epoch, "copy" if epoch else "")
        self.keeper = master.keeper(directory / str(epoch), self.store)
        self.owner = TargetOwner(self.keeper, self.names)
        self.copier = TargetCopier(self.keeper, self.owner, None, Clock())
        nursery.start_soon(self.keeper.key_sync.run)

    def restored(self):
        state = State.load(self.store.dump().chunks)
        assert recovery.await_target(state)
        return Copy(self.directory, self.nursery, state, self.store.history.epoch + 1)

    def start(self):
        self.nursery.start_soon(self.owner.run, Clock())
        self.nursery.start_soon(self.copier.run)

    async def set_target(self, **options):
        params = target.TargetParams(address=self.address, **options)
        return await target.set_target(self.keeper, self.owner, params, self.names, Clock())

    def repository(self):
        return open_own_repository(self.keeper, target_repository(self.store.view(), CLUSTER_REPOSITORY))

    async def backups(self):
        async with self.repository() as (_, backups):
            return backups

    async def becomes(self, state):
        await until(lambda: read_ownership(self.store.view()) == state)

    async def permitted_streams(self, remedy="--take-over"):
        """Return the backup streams that reach a node."""
        opened = set()

        class Nodes:
            @asynccontextmanager
            async def open_stream(self, host, method, params):
                opened.add(method)
                yield None

        request = ListRequest(repository=target_repository(self.store.view(), "volumes/shop/data"))
        for stream in STREAMS:
            try:
                async with stream.open_on(GuardedStreams(Nodes(), self.owner), "w1", request):
                    pass
            except TargetNotOwned as error:
                assert remedy in error.message
        return opened


async def until(holds):
    with trio.fail_after(180):
        while not holds():  # noqa: ASYNC110 - the state has no event
            await trio.sleep(0.1)


@pytest.fixture
async def production(tmp_path, nursery, monkeypatch):
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    monkeypatch.setattr(target_owner, "_POLL_SECONDS", 0.1)
    monkeypatch.setattr(ownership, "CHECK_SECONDS", 1.0)
    (tmp_path / "target").mkdir()
    return Copy(tmp_path, nursery)


async def test_an_unreachable_target_is_recorded_until_it_is_back(production, tmp_path, monkeypatch):
    monkeypatch.setattr(target_owner, "_OUTAGE_SECONDS", 0.5)
    monkeypatch.setattr(target_owner, "_RETRY_SECONDS", 0.1)
    await production.set_target()
    (tmp_path / "target").rename(tmp_path / "unmounted")
    production.nursery.start_soon(production.owner.run, Clock())
    await until(lambda: read_outage(production.store.view()))
    assert "cannot see the directory" in read_outage(production.store.view()).error
    (tmp_path / "unmounted").rename(tmp_path / "target")
    await until(lambda: not read_outage(production.store.view()))


async def test_a_drill_writes_nothing_to_a_writable_target_while_production_is_off(production, tmp_path):
    await production.set_target()
    files = set((tmp_path / "target").rglob("*"))
    state = State.load(production.store.dump().chunks)
    make_drill(state, production.names, Clock().now())
    drill = Copy(tmp_path, production.nursery, state, epoch=1)
    drill.start()

    assert await drill.permitted_streams(remedy="orchestr8 uninstall") == READING
    with pytest.raises(TargetNotOwned, match="this cluster is a drill"):
        await drill.set_target(take_over=True)
    assert read_ownership(drill.store.view()) != OWNED and set((tmp_path / "target").rglob("*")) == files


async def test_a_second_cluster_leaves_the_target_to_the_running_cluster(production):
    await production.set_target()
    second, before = production.restored(), await production.backups()
    production.nursery.start_soon(production.owner.run, Clock())
    second.start()

    async def has_answered():
        async with production.repository() as (restic, _):
            return len(await read_owner_records(restic)) == 3

    with trio.fail_after(180):
        while not await has_answered():
            pass
    with pytest.raises(Conflict, match="add --take-over"):
        await second.set_target()
    await second.becomes(FOREIGN)
    assert await second.permitted_streams() == READING
    assert await production.permitted_streams() == {each.name for each in STREAMS}
    assert await production.backups() == before and not list(unowned_target(production.store.view()))
    (problem,) = unowned_target(second.store.view())
    assert problem.remedy.startswith(f"orchestr8 backup target set {second.address} --take-over")
    assert target.describe_target(second.keeper)["ownership"]["remedy"] == problem.remedy

    with pytest.raises(TargetNotOwned), trio.fail_after(180):
        async with production.owner.writing(production.address):
            assert (await second.set_target(take_over=True))["ownership"] == PENDING
            await trio.sleep_forever()
    await production.becomes(FOREIGN)


async def test_a_restore_takes_over_and_the_returning_cluster_writes_nothing(production, monkeypatch):
    monkeypatch.setattr(ownership, "CONTEST_SECONDS", 3.0)
    await production.set_target()
    restored = production.restored()
    restored.start()
    await restored.becomes(OWNED)
    await until(lambda: restored.keeper.status.copies)
    assert await restored.copier.is_current()
    assert len(await restored.backups()) == 2
    async with restored.repository() as (restic, _):
        await restic.prune(restored.keeper.clusters[0], Retention(last=1, daily=0, weekly=0, monthly=0))

    assert read_ownership(production.store.view()) == OWNED, "its state does not know yet"
    assert await production.permitted_streams() == READING
    before = await restored.backups()
    production.start()
    await production.becomes(FOREIGN)
    assert await restored.backups() == before and read_ownership(restored.store.view()) == OWNED


async def test_a_target_without_records_belongs_to_the_first_cluster_that_uses_it(production):
    await production.keeper.key_sync.key()
    writes = target_writes(production.store.view(), production.address, "", production.names, dt.datetime.now(dt.UTC))
    await production.store.propose(Txn("", (), writes))
    async with production.repository() as (restic, _):
        await upload_state(production.keeper, restic)
    restored = production.restored()
    restored.start()
    await restored.becomes(OWNED)
    async with restored.repository() as (restic, _):
        assert [str(each) for each in await read_owner_records(restic)] == ["1:own:1-copy"]
