"""Minimal regression tests for bugs that the simulations found. Docstrings give the original level and seed."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import Conflict, Forbidden, OutcomeUnknown, StorageFull, Unavailable
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.files.log import MEMBERS_ENTRY
from orchestr8.raft.membership.handshake import Hello, check_membership
from orchestr8.raft.membership.members import (
    AddMember,
    DemoteMember,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    ReplicationState,
    apply_change,
    automatic_change,
    encode,
    founding_members,
    members_to_contact,
)
from orchestr8.store.state import State
from tests.simulation.raft.cluster import put, running
from tests.support.raft.manual_masters import ManualMasters


@pytest.fixture
def small_logs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 10)
    monkeypatch.setattr(limits, "LOG_ENTRIES_KEPT_AFTER_SNAPSHOT", 0)
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 200)


@pytest.mark.usefixtures("small_logs")
async def test_full_disk_during_snapshot_transfer_does_not_crash_the_master(autojump_clock: MockClock) -> None:
    """Store seed 49: ENOSPC while receiving a snapshot propagated through the RPC server and crashed the master."""
    async with running() as cluster:
        leader = await cluster.wait_leader()
        behind = next(name for name in cluster.members if name != leader)
        await cluster.kill(behind, tear=False)  # truncating a torn journal would need disk space
        for number in range(40):
            await cluster.propose(leader, put(f"w{number}"))
        cluster.disks[behind].full = True
        await cluster.start(behind)
        await trio.sleep(10)
        assert behind in cluster.stores, "the process ended"
        assert cluster.stores[behind].revision == 0
        cluster.disks[behind].full = False
        await cluster.converge()
        assert cluster.stores[behind].revision == 40


def test_invited_master_is_not_promoted_before_it_joins() -> None:
    """Store seed 54: the only remaining master promoted an invited member as soon as it was reachable.

    That member had acknowledged nothing, so the master permanently lost the quorum that it needed to admit it.
    """
    now = apply_change(
        founding_members({"m1": "m1:7443"}), AddMember("m2", "m2:7443"), ReplicationState("m1", frozenset(), {})
    )
    assert automatic_change(now, ReplicationState("m1", frozenset({"m2"}), {"m2": 5}), {}) is None
    come = apply_change(now, ReplaceMember("m2", "4711", "m2:7443"), ReplicationState("m1", frozenset(), {}))
    assert automatic_change(come, ReplicationState("m1", frozenset({"m2"}), {}), {}) is None, (
        "it has acknowledged nothing yet"
    )
    assert automatic_change(come, ReplicationState("m1", frozenset({"m2"}), {"m2": 5}), {}) == PromoteMember("m2")
    with pytest.raises(Conflict, match="is still missing the whole log"):
        apply_change(come, PromoteMember("m2"), ReplicationState("m1", frozenset({"m2"}), {}))


async def test_write_to_a_removed_master_fails_as_unavailable(autojump_clock: MockClock) -> None:
    """Store seed 68: the leader's Forbidden error for the removed master was passed on to the client."""
    async with running() as cluster:
        leader = await cluster.wait_leader()
        gone, other = (name for name in cluster.members if name != leader)
        await cluster.stores[other].change_members(RemoveMember(gone))
        for number in range(40):
            with pytest.raises((Unavailable, OutcomeUnknown)), trio.fail_after(0.2):
                await cluster.stores[gone].propose(put(f"w{number}"))


async def test_sole_voter_does_not_spin_on_a_full_disk(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Store seed 300: a sole voter with learners busy-looped while its journal was not synced.

    It kept waking for an overdue heartbeat without sending it. On a full disk it used a whole CPU indefinitely.
    """
    rounds: Counter[float] = Counter()
    work = Driver._round

    def counted(self: Driver, now: float, nursery: trio.Nursery) -> None:
        rounds[now] += 1
        assert rounds[now] < 1_000, "it spins"
        work(self, now, nursery)

    monkeypatch.setattr(Driver, "_round", counted)
    async with running() as cluster:
        leader = await cluster.wait_leader()
        for name in cluster.members:
            if name != leader:
                await cluster.stores[leader].change_members(DemoteMember(name))
        cluster.disks[leader].full = True
        with pytest.raises((OutcomeUnknown, StorageFull)), trio.fail_after(5):
            await cluster.stores[leader].propose(put("a"))
        cluster.disks[leader].full = False
        await cluster.converge()


async def test_message_after_a_failed_fsync_does_not_crash_the_master(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Store seed 432: a peer's message triggered another round while the master was handling a failed fsync.

    The round tried to start a snapshot in a closed nursery, so the process crashed instead of rejoining.
    """
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 2)
    async with running() as cluster:
        leader = await cluster.wait_leader()
        hit, other = (name for name in cluster.members if name != leader)
        await cluster.propose(leader, put("before"))
        driver, id = cluster.stores[hit]._driver, cluster.stores[hit].members().members[hit].id
        disk = cluster.disks[hit]
        disk.fail_next_sync = True
        with trio.fail_after(3):
            while driver._nursery is not None:
                await cluster.propose(other, put(f"w{trio.current_time()}"))
        driver.run_round_now()
        with trio.fail_after(60):
            while cluster.stores[other].members().members[hit].id == id:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        await cluster.converge()


def test_member_is_accepted_until_its_removal_is_committed() -> None:
    """Replica seed 1752: a partitioned leader had removed a master only in its own log.

    That master was then elected, and the old leader rejected it for its entire term.
    """
    now = founding_members({"a": "a:1", "b": "b:1", "c": "c:1"})
    own = apply_change(now, RemoveMember("c"), ReplicationState("a", frozenset({"b", "c"}), {}))
    hello = Hello(members=now, members_index=1)
    check_membership("a", own, 9, "c", hello, committed=now)
    with pytest.raises(Forbidden):
        check_membership("a", own, 9, "c", hello, committed=own)
    assert members_to_contact(own, now).voters == ("a", "b", "c")


def test_voter_may_campaign_until_its_removal_is_committed() -> None:
    """Replica seed 1881: one of two voters was removed, and the other lost that entry in a crash.

    The remaining voter needed the vote of the removed one, which had the longer log but no longer acted as a voter.
    """
    now = founding_members({"c": "c:1", "d": "d:1"})
    journal = Journal()
    journal.members.set_base(1, now)
    after = apply_change(now, RemoveMember("d"), ReplicationState("c", frozenset({"d"}), {}))
    journal.add(MEMBERS_ENTRY + encode(after), 2, 1)
    replica = Replica("d", journal, State(), 1, Random(0).uniform, 1.0)
    assert (replica.is_voter, replica.may_campaign) == (False, True)
    replica.core.commit_index = 2
    assert not replica.may_campaign


@pytest.mark.parametrize(("yes", "leads"), [("d", False), ("b", False), ("bd", True)])
def test_voter_being_demoted_does_not_count_its_own_vote(yes: str, leads: bool) -> None:
    """Replica seed 12292: two leaders were active at the same time.

    Of three voters, c was demoted. b and d committed that change, and b then removed d and continued alone. c did not
    know that its demotion was committed, so it campaigned and won by counting its own vote and d's.
    """
    before = founding_members({"b": "b:1", "c": "c:1", "d": "d:1"})
    journal = Journal()
    journal.members.set_base(1, before)
    after = apply_change(before, DemoteMember("c"), ReplicationState("b", frozenset("cd"), {}))
    journal.add(MEMBERS_ENTRY + encode(after), 2, 1)
    journal.segment_created(0)
    replica = Replica("c", journal, State(), 1, Random(0).uniform, 1.0)
    for peer in "bd":
        replica.connect(peer, 1.0)
    replica.core.election_deadline = 1.5

    def step(now: float) -> list[Message]:
        replica.tick(now)
        replica.journal.take_block()
        replica.journal.block_flushed()
        replica.journal_flushed(now)
        return [message for _, message in replica.take_messages()]

    (asked, *_) = [each for each in step(2.0) if each["type"] == "pre_vote"]
    for peer in "bd":
        answer = {"type": "pre_vote_answer", "term": 0, "round": asked["round"], "granted": True}
        replica.receive(peer, answer, 2.0)
    (campaign, *_) = [each for each in step(2.1) if each["type"] == "request_vote"]
    for peer in yes:
        replica.receive(peer, {"type": "response_vote", "term": campaign["term"]}, 2.2)
    assert replica.leads is leads


def test_ack_from_a_previous_incarnation_is_ignored() -> None:
    """A master that was replaced while the cluster was being re-created was still connected.

    Its acknowledgement was credited to its successor, which was promoted with an empty log and then reported as having
    a stale disk.
    """
    hand = ManualMasters("abc")
    hand.elect("a")
    hand.settle()
    hand.propose("a", "w1")
    hand.flush("a")
    hand.deliver("a", "c")
    hand.flush("c")
    replica = hand["a"]
    after = apply_change(replica.members, ReplaceMember("c", "4711", "c:1"), ReplicationState("a", frozenset("bc"), {}))
    replica.propose(MEMBERS_ENTRY + encode(after), lambda _: None)
    hand.tick("a")
    assert replica.members.members["c"].id == "4711" and hand.wire["c", "a"]
    hand.deliver("c", "a")
    assert replica.core.match_index("c") == 0
    replica.disconnect("c", hand.now)
    assert replica.log_ends.end_of("c", "4711") == (0, 0)
    replica.connect("c", hand.now)
    hand.settle()
    assert replica.core.match_index("c") == replica.journal.last_index


async def test_two_empty_masters_do_not_bootstrap_while_the_third_responds(autojump_clock: MockClock) -> None:
    """Store seed 11: the two empty masters formed a majority without asking the master that had the data."""
    async with running() as cluster:
        await cluster.wait_leader()
        revision = await cluster.propose("m3", put("kept"))
        await cluster.converge()
        await cluster.kill("m1", "m2")
        for name in ("m1", "m2"):
            cluster.disks[name].lose()
        await trio.sleep(2 * limits.LEADER_FALLBACK_SECONDS)  # virtual time for m3 to step down
        cluster.launch("m1", "m2")
        with pytest.raises(trio.TooSlowError):
            await cluster.wait_leader(30.0)
        assert cluster.stores["m3"].revision == revision
