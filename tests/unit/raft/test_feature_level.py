"""Tests that a new kind is written only once every master supports it, so that states cannot diverge."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8 import __version__, limits
from orchestr8.api import kinds
from orchestr8.errors import Forbidden, OlderMasters
from orchestr8.raft import transport, write_admission
from orchestr8.raft.membership.handshake import check_feature_level
from orchestr8.store.command import Key, Put, StageChunk, Txn, encode_batch
from tests.simulation.raft.cluster import Cluster, put, running

NEW = Key("StatefulSet", "default", "db")


@pytest.fixture
def first_kinds_are_new(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate a release that adds kinds."""
    monkeypatch.setattr(kinds, "BASE_LEVEL", 0)


def new_kind(request_id: str) -> Txn:
    data = msgspec.json.encode({"kind": NEW.kind, "metadata": {"name": NEW.name, "namespace": NEW.namespace}})
    return Txn(request_id, (), (Put(NEW, data),))


def levels(cluster: Cluster) -> set[int]:
    return {store._driver.replica.state.level for store in cluster.stores.values()}


def make_older(cluster: Cluster, name: str, *, older: bool = True) -> None:
    """Make a master report that it supports only the kinds of the previous level."""
    cluster.stores[name]._transport.level = 0 if older else kinds.LEVEL


async def until_level(cluster: Cluster, level: int, seconds: float) -> None:
    with trio.fail_after(seconds):
        while levels(cluster) != {level}:  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.1)


async def test_a_leader_has_the_base_level_although_a_master_is_absent(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.kill("m3")
        leader = await cluster.wait_leader()
        await cluster.propose(leader, new_kind("1"))
        assert levels(cluster) <= {0, kinds.BASE_LEVEL} and cluster.stores[leader].view().stored(*NEW) is not None


@pytest.mark.parametrize("version", ["", "0.2.0+20261231231734.gfeb1bfb6"])
async def test_a_master_older_than_the_previous_release_is_rejected(autojump_clock, monkeypatch, version) -> None:
    monkeypatch.setattr(transport, "__version__", version)
    async with running() as cluster:
        await trio.sleep(20)
        assert cluster.leader() is None
        assert "upgrade every host to 0.3.0 first" in cluster.stores["m1"].status().refusal_reasons["m2"]


@pytest.mark.usefixtures("first_kinds_are_new")
async def test_new_cluster_supports_every_kind_immediately(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        await until_level(cluster, kinds.LEVEL, 10)
        await cluster.propose("m1", new_kind("1"))
        await cluster.converge()
        for store in cluster.stores.values():
            assert store.status().versions == dict.fromkeys(cluster.members, __version__)


@pytest.mark.usefixtures("first_kinds_are_new")
async def test_new_kinds_are_rejected_while_a_master_is_older(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        for name in cluster.members:
            make_older(cluster, name)
        if await cluster.wait_leader() == "m3":  # it imitates the older version only towards the other masters
            await cluster.converge()
            assert await cluster.stores["m3"].transfer_leadership()
        for name in ("m1", "m2"):
            make_older(cluster, name, older=False)
        await cluster.propose("m1", put("known"))
        with pytest.raises(OlderMasters, match=r"kind StatefulSet .* an older version is running on m3"):
            await cluster.propose("m2", new_kind("1"), seconds=10)
        assert levels(cluster) == {0}
        assert all(store.view().stored(*NEW) is None for store in cluster.stores.values())
        make_older(cluster, "m3", older=False)
        await cluster.propose("m2", new_kind("2"), seconds=20)
        await cluster.converge()
        assert levels(cluster) == {kinds.LEVEL}


@pytest.mark.slow
@pytest.mark.usefixtures("first_kinds_are_new")
async def test_level_is_raised_only_after_a_rollback_window(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        for name in cluster.members:
            make_older(cluster, name)
        first = await cluster.wait_leader()
        await cluster.propose("m1", put("known"))
        await cluster.stores[first].transfer_leadership()  # like a rolling upgrade: ends the founding term
        with trio.fail_after(10):
            while cluster.leader() in (None, first):  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        await cluster.propose("m1", put("more"))
        for name in cluster.members:
            make_older(cluster, name, older=False)
        await trio.sleep(limits.LEVEL_SETTLE_SECONDS - 60)
        assert levels(cluster) == {0}
        await until_level(cluster, kinds.LEVEL, 120)


async def test_master_downgraded_after_the_level_was_raised_is_rejected(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        await until_level(cluster, kinds.LEVEL, 10)
        make_older(cluster, "m3")
        cluster.network.isolate("m3", list(cluster.members))
        await trio.sleep(20)
        cluster.network.heal()
        others = [cluster.stores[name] for name in ("m1", "m2")]
        with trio.fail_after(60):
            while not all("older version" in each.status().refusal_reasons.get("m3", "") for each in others):  # noqa: ASYNC110
                await trio.sleep(0.1)
            while "older version" not in str(cluster.stores["m3"].status().refusal_reasons):  # noqa: ASYNC110 - virtual
                await trio.sleep(0.1)
        await cluster.propose("m1", new_kind("1"))
        assert cluster.stores["m3"].view().stored(*NEW) is None


def test_peer_must_support_the_current_level() -> None:
    check_feature_level("a", 1, "b", 1)
    check_feature_level("a", 0, "b", 0)
    with pytest.raises(Forbidden, match="upgrade b"):
        check_feature_level("a", 1, "b", 0)


@pytest.mark.parametrize(
    ("command", "level", "refused"),
    [
        (put("known"), 0, False),
        (new_kind("1"), 0, True),
        (new_kind("1"), kinds.LEVEL, False),
        (StageChunk("1", "r", 0, b""), 0, True),
        (StageChunk("1", "r", 0, b""), kinds.LEVEL, False),
    ],
)
def test_admission_rejects_writes_above_the_level(command: Txn | StageChunk, level: int, refused: bool) -> None:
    encoded = encode_batch([command])[1:]
    answer = write_admission.refusal(encoded, "", "", level, "m3 of an older version")
    assert (answer is not None and answer.error == OlderMasters.code) is refused


def test_leader_only_writes_do_not_trigger_a_level_raise() -> None:
    assert write_admission.is_user_command(encode_batch([new_kind("1")])[1:])
    assert not write_admission.is_user_command(encode_batch([msgspec.structs.replace(new_kind("1"), claim=3)])[1:])
