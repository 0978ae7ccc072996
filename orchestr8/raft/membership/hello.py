"""Decide whether a connecting master may take part, from what it says about itself.

It names its history, its incarnation and its address. A removed master, one with a disk from before its loss, and a
member of a cluster that was founded again elsewhere are refused here, so they can neither vote nor campaign nor raise
anybody's term. Safety does not rest on this check: a master that is wrongly let in only makes noise. Versions that say
nothing are founders. Everything here is pure.
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.errors import Forbidden, Superseded
from orchestr8.raft.membership.members import INVITED, Members


class Hello(msgspec.Struct, frozen=True):
    """Introduce a master to another one.

    ``address`` is that of its rpc server; ``members_index`` is the log index of ``members``; ``level`` is the feature
    level that it knows (api/kinds.py); ``version`` is that of its program, for people, "" from an older one; ``yours``
    is the end of the greeted master's log as the sender remembers it (raft/core/durability.py).
    """

    id: str = ""
    address: str = ""
    members: Members = Members()
    members_index: int = 0
    level: int = 0
    version: str = ""
    yours: tuple[int, int] = (0, 0)


def check_feature_level(me: str, level: int, peer: str, known: int) -> None:
    """Raise Forbidden if ``peer`` knows fewer kinds (``known``) than the state here may hold (``level``)."""
    if known < level:
        raise Forbidden(
            f"{peer} runs an older version, which does not know every kind of object that {me} holds: upgrade {peer}"
        )


def refusing_epoch(refusal: Superseded) -> int:
    """Return the epoch of the peer that refused this master, or 0 if the refusal is not about epochs.

    Released masters state their epoch only in the text, so ``check_membership`` must keep its wording.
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
    """Return if ``peer`` may take part, else raise Superseded or Forbidden with what its operator can do.

    ``committed`` are the last committed members here. Whoever is among them takes part, although a newer entry that may
    yet be overruled says otherwise. Only a master that ``leads`` tells an invited one to set its data aside: any other
    may not have heard yet that this very incarnation has taken the invitation.
    """
    theirs = hello.members
    if theirs.epoch < mine.epoch:
        raise Superseded(
            f"{me} is of epoch {mine.epoch}, founded anew after {peer} was lost: what {peer} holds is of epoch"
            f" {theirs.epoch}; remove its data and let it join again"
        )
    if theirs.epoch > mine.epoch:
        raise Forbidden(f"{me} is still of epoch {mine.epoch}, before that of {peer}")
    if theirs.cluster != mine.cluster:
        raise Forbidden(f"{peer} belongs to another history than {me}: both were founded anew in epoch {mine.epoch}")
    if mine.is_member(peer, hello.id) or (committed is not None and committed.is_member(peer, hello.id)):
        return
    if me not in mine.members:
        return  # the members known here are old: a leader knows better
    if hello.members_index > mine_index and theirs.is_member(peer, hello.id):
        return
    if mine.is_member(peer, INVITED):
        if not leads:
            raise Forbidden(f"{me} has not heard yet that {peer} has joined")
        raise Superseded(f"{peer} was added again: its old data is not used, it takes a fresh copy")
    raise Forbidden(
        f"{peer} is no member of this cluster (any more): it was removed, or came back without its data;"
        f" let it join again with a token"
    )
