"""Tests of the membership check when masters connect."""

from __future__ import annotations

import pytest

from orchestr8.errors import Forbidden, Superseded
from orchestr8.raft.files.log import MembersHistory
from orchestr8.raft.membership.handshake import Hello, check_membership
from orchestr8.raft.membership.members import INVITED, Member, Members, founding_members

BEFORE = founding_members({"m1": "a:1", "m2": "b:1"})
INVITING = Members({**BEFORE.members, "m3": Member(INVITED, "c:1", voter=False)})
AFTER = Members({**BEFORE.members, "m3": Member("new", "c:1")})


def test_lagging_master_accepts_a_newly_added_peer() -> None:
    for mine in (BEFORE, INVITING):
        check_membership("m1", mine, 10, "m3", Hello("new", "c:1", AFTER, 11))


def test_members_from_a_snapshot_are_known_up_to_its_index() -> None:
    log = MembersHistory(Members())
    log.set_base(12, AFTER)
    check_membership("m1", INVITING, 10, "m3", Hello("new", "c:1", log.newest, log.newest_index))


def test_only_the_leader_tells_a_readded_master_to_take_a_fresh_copy() -> None:
    hello = Hello("old", "c:1", founding_members({**BEFORE.addresses, "m3": "c:1"}), 0)
    with pytest.raises(Superseded, match="fresh copy"):
        check_membership("m1", INVITING, 10, "m3", hello, leads=True)
    with pytest.raises(Forbidden, match="does not know yet") as refused:
        check_membership("m1", INVITING, 10, "m3", hello)
    assert not isinstance(refused.value, Superseded)


def test_removed_master_is_rejected() -> None:
    with pytest.raises(Forbidden, match="not a member"):
        check_membership(
            "m1", BEFORE, 10, "m3", Hello("", "c:1", founding_members({**BEFORE.addresses, "m3": "c:1"}), 0)
        )


def test_peers_from_another_epoch_or_history_are_rejected() -> None:
    newer = Members(BEFORE.members, epoch=1, cluster="x")
    with pytest.raises(Superseded, match="epoch 1"):
        check_membership("m1", newer, 10, "m2", Hello("", "b:1", BEFORE, 3))
    with pytest.raises(Forbidden, match="still in epoch 0"):
        check_membership("m1", BEFORE, 10, "m2", Hello("", "b:1", newer, 3))
    with pytest.raises(Forbidden, match="different histories"):
        check_membership("m1", newer, 10, "m2", Hello("", "b:1", Members(BEFORE.members, epoch=1, cluster="y"), 3))


def test_non_member_accepts_any_peer_with_the_same_history() -> None:
    check_membership("m9", BEFORE, 10, "m3", Hello("new", "c:1", AFTER, 0))
