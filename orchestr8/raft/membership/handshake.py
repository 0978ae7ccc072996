"""The handshake that decides whether a connecting master may participate. Pure.

A master states its history, its incarnation and its address. The handshake rejects a removed master, an old incarnation
of a master, and a member of a cluster that was recovered separately. They can therefore neither vote, nor start
elections, nor raise another master's term. Safety does not depend on this check: a master that is wrongly admitted can
only cause disruption.
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.errors import Forbidden, Superseded
from orchestr8.raft.membership.members import INVITED, Members


class Hello(msgspec.Struct, frozen=True):
    """The handshake that one master sends to another.

    ``address`` is the sender's RPC address. ``members_index`` is the log index of ``members``. ``level`` is the feature
    level that the sender supports (api/kinds.py). ``version`` is its program version. ``yours``
    is the last position of the receiver's log that the sender remembers (raft/core/durability.py).
    """

    id: str = ""
    address: str = ""
    members: Members = Members()
    members_index: int = 0
    level: int = 0
    version: str = ""
    yours: tuple[int, int] = (0, 0)


def check_feature_level(me: str, level: int, peer: str, known: int) -> None:
    """Raise Forbidden if the level that ``peer`` supports (``known``) is below the state's ``level``."""
    if known < level:
        raise Forbidden(
            f"{peer} runs an older version that does not support every kind of object stored on {me}: upgrade {peer}"
        )


def refusing_epoch(refusal: Superseded) -> int:
    """Return the epoch of the peer that rejected this master, or 0 if the rejection is not about epochs.

    The epoch is stated only in the text, so the message in ``check_membership`` must keep its opening words.
    """
    match = re.match(r"\S+ is of epoch (\d+),", refusal.message)
    return int(match[1]) if match else 0


def check_membership(
    me: str,
    mine: Members,
    mine_index: int,
    peer: str,
    hello: Hello,
    committed: Members | None = None,
    *,
    leads: bool = False,
) -> None:
    """Raise Superseded or Forbidden, with advice for the operator, unless ``peer`` may participate.

    ``committed`` is the last committed membership. Its members may participate even if a newer entry removes them,
    because that entry may still be overwritten. Only the leader (``leads``) instructs an invited master to discard its
    data, because a follower may not know yet that this incarnation has already accepted the invitation.
    """
    theirs = hello.members
    if theirs.epoch < mine.epoch:
        raise Superseded(
            f"{me} is of epoch {mine.epoch}, because the cluster was recovered or restored after {peer} was lost. "
            f"The data of {peer} is from epoch {theirs.epoch}: delete it and let {peer} join again"
        )
    if theirs.epoch > mine.epoch:
        raise Forbidden(f"{me} is still in epoch {mine.epoch}, which is older than the epoch of {peer}")
    if theirs.cluster != mine.cluster:
        raise Forbidden(
            f"{peer} and {me} have different histories: they were recovered or restored separately in epoch "
            f"{mine.epoch}"
        )
    if mine.is_member(peer, hello.id) or (committed is not None and committed.is_member(peer, hello.id)):
        return
    if me not in mine.members:
        return  # the local membership is outdated, and a leader will update it
    if hello.members_index > mine_index and theirs.is_member(peer, hello.id):
        return
    if mine.is_member(peer, INVITED):
        if not leads:
            raise Forbidden(f"{me} does not know yet that {peer} has joined")
        raise Superseded(f"{peer} was added again: it discards its old data and fetches a fresh copy")
    raise Forbidden(
        f"{peer} is not a member of this cluster: it was removed, or restarted without its data; let it join again "
        "with a token"
    )
