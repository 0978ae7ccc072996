"""Tests that masters detect diverged state, and that a master that differs from the majority stops."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import Diverged, Unavailable
from orchestr8.raft.health.audit import AuditResult, MasterDigest, compare_digests
from orchestr8.store.command import encode_batch
from tests.simulation.raft.cluster import Cluster, put, running

VOTERS = ("a", "b", "c")


@pytest.mark.parametrize(
    ("digests", "odd", "undecided", "silent"),
    [
        ("x x x", "", "", ""),
        ("x x y", "c", "", ""),
        ("y x x", "a", "", ""),
        ("x y z", "", "abc", ""),
        ("x y -", "", "ab", "c"),
        ("x x -", "", "", "c"),
        ("x - -", "", "", "bc"),
        ("x x y/2", "", "", ""),  # another version may encode objects differently
        ("x y y/2", "a", "", ""),  # ... but it counts if it agrees
        ("x y z/2", "", "ab", ""),
        ("x y/2 z/2", "", "bc", ""),
    ],
)
def test_master_that_differs_from_the_majority_is_flagged(digests: str, odd: str, undecided: str, silent: str) -> None:
    notes = {}
    for name, word in zip(VOTERS, digests.split(), strict=True):
        digest, _, version = word.partition("/")
        if digest != "-":
            notes[name] = MasterDigest(digest, version or "1")
    comparison = compare_digests(7, notes, VOTERS)
    assert (comparison.odd, comparison.undecided, comparison.silent) == (tuple(odd), tuple(undecided), tuple(silent))


def test_learner_can_be_flagged_but_does_not_count_towards_a_majority() -> None:
    notes = {name: MasterDigest("x", "1") for name in ("a", "b")} | {"l": MasterDigest("y", "1")}
    assert compare_digests(7, notes, VOTERS).odd == ("l",)
    assert compare_digests(7, {"a": MasterDigest("x", "1"), "l": MasterDigest("y", "1")}, VOTERS).undecided == (
        "a",
        "l",
    )


def plant(cluster: Cluster, name: str, what: str = "planted") -> None:
    """Change one master's state without a log entry."""
    (result,) = cluster.stores[name]._driver.replica.state.apply(encode_batch([put(what)]))
    assert not result.error


def failures(cluster: Cluster) -> dict[str, Exception]:
    """Collect the errors that would stop each store."""
    errors: dict[str, Exception] = {}
    for name, store in cluster.stores.items():
        store.auditor.fail = lambda error, name=name: errors.setdefault(name, error)  # type: ignore[assignment,misc]
    return errors


async def audited(cluster: Cluster, seconds: float = limits.AUDIT_SECONDS + 60) -> AuditResult:
    """Return the leader's next result."""
    leader = cluster.stores[await cluster.wait_leader()]
    with trio.fail_after(seconds):
        await leader.auditor.completed.wait()
    assert leader.auditor.result is not None
    return leader.auditor.result


@pytest.mark.slow
async def test_clean_audit_is_reported_to_all_masters(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        failed = failures(cluster)
        await cluster.propose(await cluster.wait_leader(), put("a"))
        verdict = await audited(cluster)
        assert verdict.clean and not verdict.silent and not failed
        await cluster.propose(cluster.leader() or "", put("b"))
        assert (await audited(cluster)).index > verdict.index
        for store in cluster.stores.values():
            status = store.status().audit
            assert status is not None and status.seconds_ago < limits.AUDIT_SECONDS and not status.differing


@pytest.mark.slow
async def test_diverged_follower_stops_and_the_others_continue(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        failed = failures(cluster)
        leader = await cluster.wait_leader()
        follower = next(name for name in cluster.members if name != leader)
        assert (await audited(cluster)).clean
        plant(cluster, follower)
        await cluster.propose(leader, put("a"))
        assert (await audited(cluster)).odd == (follower,)
        assert list(failed) == [follower] and isinstance(failed[follower], Diverged)
        assert follower in str(failed[follower]) and "fresh copy" in str(failed[follower])
        assert all(store.status().audit.differing == (follower,) for store in cluster.stores.values())  # type: ignore[union-attr]
        await cluster.propose(leader, put("b"))


async def test_diverged_leader_flags_itself(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        failed = failures(cluster)
        leader = await cluster.wait_leader()
        plant(cluster, leader)
        assert (await audited(cluster)).odd == (leader,)
        assert list(failed) == [leader]
        await cluster.kill(leader)
        await cluster.propose(await cluster.wait_leader(), put("a"))
        assert (await audited(cluster)).clean, "the rest agrees"


@pytest.mark.parametrize("leads", [True, False])
async def test_diverged_master_restarts_with_the_majority_state(autojump_clock: MockClock, leads: bool) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.propose(leader, put("a"))
        await cluster.converge()
        odd = next(name for name in cluster.members if (name == leader) == leads)
        before = cluster.stores[odd]
        plant(cluster, odd)
        with trio.fail_after(limits.AUDIT_SECONDS):
            while cluster.stores.get(odd) in (None, before):  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        await cluster.propose(odd, put("b"), seconds=30.0)
        await cluster.converge()
        assert cluster.stores[odd].view().stored("ConfigMap", "default", "planted") is None
        assert cluster.stores[odd].members().members[odd].id, "as another incarnation"
        with trio.fail_after(30):  # it becomes a voter again
            while not cluster.stores[odd].members().members[odd].voter:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)


async def test_writes_are_rejected_until_a_majority_agrees(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        failed = failures(cluster)
        leader = await cluster.wait_leader()
        one, other = (name for name in cluster.members if name != leader)
        await cluster.propose(leader, put("before"))
        await cluster.converge()
        await cluster.kill(one)
        plant(cluster, other)
        assert (await audited(cluster)).undecided == tuple(sorted((leader, other)))
        for name in (leader, other):
            with pytest.raises(Unavailable, match=r"no majority agrees.*what to do"):
                await cluster.propose(name, put("during"))
        assert not failed, "nobody knows who is right"
        await cluster.start(one)
        failed.update(failures(cluster))
        verdict = await audited(cluster)
        while not verdict.odd:
            verdict = await audited(cluster)
        assert verdict.odd == (other,)
        await cluster.propose(leader, put("after"))


@pytest.mark.slow
async def test_idle_cluster_writes_no_audit_entries(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        index = (await audited(cluster)).index
        assert (await audited(cluster)).index == index == cluster.stores["m1"].status().last_index


async def test_master_without_a_digest_is_not_flagged(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def knows_nothing(self: Any, index: int) -> MasterDigest:
        return MasterDigest("", "")

    async with running() as cluster:
        leader = await cluster.wait_leader()
        old = next(name for name in cluster.members if name != leader)
        monkeypatch.setattr(
            cluster.stores[old].auditor, "_local_digest", knows_nothing.__get__(cluster.stores[old].auditor)
        )
        verdict = await audited(cluster)
        assert verdict.clean and verdict.silent == (old,)
