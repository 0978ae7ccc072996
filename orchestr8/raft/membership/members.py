"""The cluster membership, which is stored in the log, and the rules for changing it. Pure.

Voters elect the leader and count towards majorities; learners only receive the log. A change adds or removes at most
one voter, and the next change starts only after the previous one is committed, so any two majorities overlap
(single-server changes: Raft thesis, 4.1 and 4.2). A change takes effect on a master as soon as it is appended to that
master's log, and is reverted if the entry is truncated.

A master is identified by its name and by an incarnation ``id`` that is unique to its disk. A master that returns
without its data, or after its removal, is therefore a different member and cannot vote twice in a term. ``epoch`` and
``cluster`` identify the history. They change when a cluster is recovered or restored, and masters with different
histories reject each other.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from orchestr8 import limits
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, NotFound
from orchestr8.raft.core.quorum import is_majority
from orchestr8.rpc.methods.nodes import RaftHistory
from orchestr8.util.digits import is_whole_number

INVITED = "?"  # id of a member that may join with an empty disk but has not joined yet


class Member(msgspec.Struct, frozen=True, array_like=True):
    """One master. ``id`` is "" for founding members. A ``held`` learner is not promoted automatically."""

    id: str
    address: str
    voter: bool = True
    held: bool = False


class Members(msgspec.Struct, frozen=True, array_like=True):
    """The members by name, each with the ``host:port`` of its RPC server, and the history that they belong to."""

    members: dict[str, Member] = {}
    epoch: int = 0
    cluster: str = ""

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(sorted(name for name, member in self.members.items() if member.voter))

    @property
    def learners(self) -> tuple[str, ...]:
        return tuple(sorted(name for name, member in self.members.items() if not member.voter))

    @property
    def addresses(self) -> dict[str, str]:
        return {name: member.address for name, member in sorted(self.members.items())}

    @property
    def joined_addresses(self) -> dict[str, str]:
        """Omit the invited members. After a restore, their addresses may still be those of the original cluster."""
        return {name: address for name, address in self.addresses.items() if self.members[name].id != INVITED}

    @property
    def history(self) -> RaftHistory:
        return RaftHistory(self.epoch, self.cluster)

    def is_member(self, name: str, id: str) -> bool:
        return name in self.members and self.members[name].id == id


def founding_members(addresses: Mapping[str, str]) -> Members:
    """Return the initial membership of a new cluster, in which every master is a voter."""
    return Members({name: Member("", address) for name, address in sorted(addresses.items())})


def members_to_contact(newest: Members, committed: Members) -> Members:
    """Return the members to connect to, including those whose removal is not yet committed."""
    return msgspec.structs.replace(newest, members={**committed.members, **newest.members})


# -- changes ----------------------------------------------------------------------------------------------------


class AddMember(msgspec.Struct, frozen=True, tag="add"):
    """Add a master as a learner, which is promoted when it has caught up unless it is ``held``."""

    name: str
    address: str
    held: bool = False


class RemoveMember(msgspec.Struct, frozen=True, tag="remove"):
    """Remove a master. With ``force``, do so even if too few of the remaining voters are connected."""

    name: str
    force: bool = False


class PromoteMember(msgspec.Struct, frozen=True, tag="promote"):
    """Make a learner a voter."""

    name: str


class DemoteMember(msgspec.Struct, frozen=True, tag="demote"):
    """Make a voter a learner. With ``force``, do so even if too few of the remaining voters are connected."""

    name: str
    force: bool = False


class MoveMember(msgspec.Struct, frozen=True, tag="move"):
    """Record the master's new address."""

    name: str
    address: str


class ReplaceMember(msgspec.Struct, frozen=True, tag="replace"):
    """Replace the incarnation of a member that has lost its data: it continues as the learner ``id``."""

    name: str
    id: str
    address: str


MemberChange = AddMember | RemoveMember | PromoteMember | DemoteMember | MoveMember | ReplaceMember


@dataclass(frozen=True, slots=True)
class ReplicationState:
    """The view of the leader ``me``: which peers are connected, and how many entries each is behind.

    ``lag`` contains only peers that have acknowledged an entry.
    """

    me: str
    connected: frozenset[str]
    lag: Mapping[str, int]


def apply_change(current: Members, change: MemberChange, replication: ReplicationState) -> Members:
    """Return the membership after the change, or ``current`` itself if there is nothing to change.

    Raises NotFound, AlreadyExists or BadRequest, or Conflict if the change would lose the quorum or is premature.
    """
    match change:
        case AddMember(name, address, held):
            return _add(current, name, address, held)
        case ReplaceMember(name, id, address):
            old = _find(current, name)
            if old.id == id:
                return current
            held = old.held if not old.voter else False
            after = _with_member(current, name, Member(id, address, voter=False, held=held))
            return (
                _require_quorum(current, after, replication, force=True)
                if name != replication.me
                else _reject_leader_replacement(name)
            )
        case RemoveMember(name, force):
            _find(current, name)
            after = _with_member(current, name, None)
            return _require_quorum(current, after, replication, force=force)
        case PromoteMember(name):
            member = _find(current, name)
            _check_caught_up(name, member, replication)
            after = _with_member(current, name, msgspec.structs.replace(member, voter=True, held=False))
            return _require_quorum(current, after, replication, force=False)
        case DemoteMember(name, force):
            member = _find(current, name)
            after = _with_member(current, name, msgspec.structs.replace(member, voter=False, held=True))
            return _require_quorum(current, after, replication, force=force)
        case MoveMember(name, address):
            return _with_member(
                current, name, msgspec.structs.replace(_find(current, name), address=checked_address(address))
            )


def automatic_change(
    current: Members, replication: ReplicationState, announced: Mapping[str, str]
) -> MemberChange | None:
    """Return the next change that the leader makes automatically, if any.

    The leader promotes a learner that has caught up, and records the new address of a member that has moved.
    """
    for name in current.learners:
        member = current.members[name]
        if (
            not member.held
            and member.id != INVITED
            and name in replication.connected
            and _has_caught_up(name, replication)
        ):
            return PromoteMember(name)
    for name, address in sorted(announced.items()):
        if name in current.members and current.members[name].address != address:
            return MoveMember(name, address)
    return None


def checked_address(address: str) -> str:
    host, _, port = address.rpartition(":")
    if not host or not is_whole_number(port) or not 0 < int(port) < 65536 or len(address) > 255:
        raise BadRequest(f"invalid address {address!r}: write host:port, for example 10.0.0.14:7443")
    return address


def _add(current: Members, name: str, address: str, held: bool) -> Members:
    if name in current.members:
        if current.members[name] == Member(INVITED, address, voter=False, held=held):
            return current
        raise AlreadyExists(f"master {name} already exists: remove it first, or choose another name")
    if not 0 < len(name) <= 63:
        raise BadRequest(f"invalid name {name!r}: use the name in the new master's certificate")
    if len(current.members) >= limits.MASTERS:
        raise Conflict(f"the cluster already has the maximum of {limits.MASTERS} masters: remove one first")
    taken = [other for other, member in current.members.items() if member.address == address]
    if taken:
        raise Conflict(f"{address} is the address of master {taken[0]}: specify the address of the new master")
    return _with_member(current, name, Member(INVITED, checked_address(address), voter=False, held=held))


def _require_quorum(current: Members, after: Members, replication: ReplicationState, *, force: bool) -> Members:
    """Return ``after``, or raise Conflict if its voters would have no connected majority."""
    if replication.me not in after.voters:
        raise Conflict(f"{replication.me} is the leader and the last voter: promote or add another master first")
    if after.voters == current.voters or force:
        return after
    connected = [name for name in after.voters if name == replication.me or name in replication.connected]
    if not is_majority(len(connected), len(after.voters)):
        missing = ", ".join(sorted(set(after.voters) - set(connected)))
        raise Conflict(
            f"this change would leave {len(after.voters)} voters with only {len(connected)} connected, which is not "
            f"a majority: start {missing} first, or remove the masters that are permanently lost"
        )
    return after


def _reject_leader_replacement(name: str) -> Members:
    raise Conflict(f"{name} is the leader of this cluster, so it cannot have lost its data")


def _check_caught_up(name: str, member: Member, replication: ReplicationState) -> None:
    if member.voter:
        return
    if name not in replication.connected or member.id == INVITED:
        raise Conflict(f"{name} is not connected: start it first")
    if not _has_caught_up(name, replication):
        missing = f"{replication.lag[name]} entries of the log" if name in replication.lag else "the whole log"
        raise Conflict(f"{name} is still missing {missing}: try again when it has caught up")


def _has_caught_up(name: str, replication: ReplicationState) -> bool:
    return replication.lag.get(name, limits.MEMBER_LAG_ENTRIES + 1) <= limits.MEMBER_LAG_ENTRIES


def _find(current: Members, name: str) -> Member:
    if name not in current.members:
        raise NotFound(f"there is no master {name!r}; the masters are {', '.join(sorted(current.members))}")
    return current.members[name]


def _with_member(current: Members, name: str, member: Member | None) -> Members:
    members = {other: each for other, each in current.members.items() if other != name}
    if member is not None:
        members[name] = member
    return msgspec.structs.replace(current, members=dict(sorted(members.items())))


# -- encoding -----------------------------------------------------------------------------------------------------

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Members)


def encode(members: Members) -> bytes:
    """Encode the membership for a log entry."""
    return _encoder.encode(members)


def decode(data: bytes) -> Members:
    """Decode the output of ``encode``, or raise msgspec.MsgspecError."""
    return _decoder.decode(data)


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The name of this master, and the RPC ``host:port`` of all ``members``, including this one.

    These members found the cluster. Afterwards the log defines the membership, and these addresses are only hints for
    finding the peers.
    """

    node_id: str
    members: dict[str, str]

    @property
    def others(self) -> dict[str, str]:
        return {name: address for name, address in self.members.items() if name != self.node_id}
