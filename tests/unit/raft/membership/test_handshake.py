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


def test_who_is_known_to_have_been_added_since_is_let_in_by_one_who_lags_behind() -> None:
    for mine in (BEFORE, INVITING):
        check_membership("m1", mine, 10, "m3", Hello("new", "c:1", AFTER, 11))


def test_what_came_with_a_snapshot_counts_as_known_up_to_its_index() -> None:
    log = MembersHistory(Members())
    log.set_base(12, AFTER)
    check_membership("m1", INVITING, 10, "m3", Hello("new", "c:1", log.newest, log.newest_index))


def test_an_old_folder_of_who_was_added_anew_is_told_to_take_a_fresh_copy_by_the_leader_alone() -> None:
    hello = Hello("old", "c:1", founding_members({**BEFORE.addresses, "m3": "c:1"}), 0)
    with pytest.raises(Superseded, match="fresh copy"):
        check_membership("m1", INVITING, 10, "m3", hello, leads=True)
    with pytest.raises(Forbidden, match="does not know yet") as refused:
        check_membership("m1", INVITING, 10, "m3", hello)
    assert not isinstance(refused.value, Superseded)


def test_who_was_removed_is_refused() -> None:
    with pytest.raises(Forbidden, match="not a member"):
        check_membership(
            "m1", BEFORE, 10, "m3", Hello("", "c:1", founding_members({**BEFORE.addresses, "m3": "c:1"}), 0)
        )


def test_an_older_epoch_is_superseded_and_a_newer_one_is_not_joined_in_passing() -> None:
    newer = Members(BEFORE.members, epoch=1, cluster="x")
    with pytest.raises(Superseded, match="epoch 1"):
        check_membership("m1", newer, 10, "m2", Hello("", "b:1", BEFORE, 3))
    with pytest.raises(Forbidden, match="still in epoch 0"):
        check_membership("m1", BEFORE, 10, "m2", Hello("", "b:1", newer, 3))
    with pytest.raises(Forbidden, match="different histories"):
        check_membership("m1", newer, 10, "m2", Hello("", "b:1", Members(BEFORE.members, epoch=1, cluster="y"), 3))


def test_who_is_no_member_himself_listens_to_everybody_of_his_history() -> None:
    check_membership("m9", BEFORE, 10, "m3", Hello("new", "c:1", AFTER, 0))
