import random
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from orchestr8.errors import Unavailable
from orchestr8.master.history import recorder
from orchestr8.master.history.recorder import History
from orchestr8.master.state.protocols import MasterStreams
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.store.state import State
from tests.support.history.cluster import HistoryApi
from tests.support.rpc.memory import MASTER, pair

ALONE = MasterStreams(tuple, None)


@pytest.fixture(autouse=True)
def time_for_the_last_write(monkeypatch):
    """The recorder abandons its last write after a second, and an fsync on a busy disk can take longer."""
    monkeypatch.setattr(recorder, "_WRITE_SECONDS", 60)


@pytest.fixture
def keys(tmp_path):
    keys = EncryptionKeys(tmp_path, random.Random(1))
    keys.ensure_generation(1)
    return keys


@asynccontextmanager
async def running(api, directory, keys, others=ALONE):
    async with DirectoryDisk(directory / "history") as plain, trio.open_nursery() as nursery:
        disk = EncryptedDisk(plain, keys)
        history = History(api.store, api.deps.clock, disk)
        nursery.start_soon(history.run, others)
        await history.catch_up()
        yield history, disk
        await history.catch_up()
        nursery.cancel_scope.cancel()


async def write(api, *names):
    for name in names:
        await api.request("POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"name": name}})


def compact(api):
    """Drop the store's recent changes, as loading a snapshot does."""
    api.store._local = State.load(api.store._local.dump())


def names(history):
    return [entry.key.name for entry in history.revisions]


async def test_history_is_encrypted_and_survives_restart_and_key_rotation(api, tmp_path, keys):
    for name in ("telltale", "second"):
        async with running(api, tmp_path, keys):
            await write(api, name)
        compact(api)
    async with running(api, tmp_path, keys) as (history, disk):
        keys.ensure_generation(2)
        await history.reencrypt(disk.outdated)
        keys.remove_older()
    (file,) = (tmp_path / "history").iterdir()
    assert b"telltale" not in file.read_bytes() and file.stat().st_mode & 0o777 == 0o600
    async with running(api, tmp_path, keys) as (history, _):
        assert names(history) == ["telltale", "second"]


async def test_torn_write_is_recovered_from_the_log(api, tmp_path, keys):
    async with running(api, tmp_path, keys):
        await write(api, "a")
    compact(api)
    async with running(api, tmp_path, keys):
        await write(api, "b")
    (file,) = (tmp_path / "history").iterdir()
    file.write_bytes(file.read_bytes()[:-3])
    for _ in range(2):
        async with running(api, tmp_path, keys) as (history, _):
            assert names(history) == ["a", "b"]
        compact(api)


async def test_history_of_an_earlier_cluster_is_discarded(api, tmp_path, keys):
    async with running(api, tmp_path, keys):
        await write(api, "a", "b")
    fresh = HistoryApi()
    await write(fresh, "c")
    async with running(fresh, tmp_path, keys) as (history, _):
        await trio.testing.wait_all_tasks_blocked()
        assert names(history) == ["c"]


async def test_corrupt_history_is_recovered_from_another_master(api, tmp_path, keys):
    async with running(api, tmp_path, keys):
        await write(api, "a", "b")
    await api.history.catch_up()
    compact(api)
    (file,) = (tmp_path / "history").iterdir()
    file.write_bytes(file.read_bytes()[:530] + b"damage" + file.read_bytes()[536:])
    await write(api, "c")
    served = trio.Event()

    @asynccontextmanager
    async def open_stream(master, method, params):
        if master == "down":
            raise Unavailable("down")
        method = method if master == "whole" else f"{method}.of_tomorrow"
        async with pair(api.history.service(), asker=MASTER) as (connection, _):
            async with connection.stream(method, params) as stream:
                yield stream
        served.set()

    async with running(api, tmp_path, keys, MasterStreams(lambda: ("down", "old", "whole"), open_stream)) as (
        history,
        _,
    ):
        await served.wait()
        await api.history.catch_up()
        assert (list(history.revisions), history.gaps) == (list(api.history.revisions), [])
    compact(api)
    async with running(api, tmp_path, keys) as (history, _):
        assert names(history) == ["a", "b", "c"]


async def test_leases_are_skipped_without_a_timer_and_later_writes_are_recorded(api, tmp_path, keys, mock_clock):
    async with running(api, tmp_path, keys) as (history, _):
        await trio.testing.wait_all_tasks_blocked()
        lease = {"metadata": {"name": "leader"}}
        await api.request("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", lease)
        await trio.testing.wait_all_tasks_blocked()
        assert history.revision == api.store.revision
        await write(api, "a")
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(1)
        await trio.testing.wait_all_tasks_blocked()
        assert names(history) == ["a"]
