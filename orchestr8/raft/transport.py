"""Connections between masters: one outgoing connection per peer, with an ordered ``raft`` message stream.

Each master dials every other master, sends on its own connection, and receives on the peer's. Messages can therefore
flow in one direction as soon as one side can dial, and a peer's crash is detected immediately. The replica relies on
three guarantees: messages arrive in order and at most once, no message survives a reconnect, and a queue overflow
closes the connection (replication then resumes from the point where the logs match).

A peer's certificate proves that it is a master, and its handshake shows whether it is a member
(membership/handshake.py). A peer is dialed at its address in the membership, at the address that it announced, and at
the address in this host's settings. An invited member is not dialed: it asks for its place first.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Protocol

import structlog
import trio

from orchestr8 import __version__
from orchestr8.api import kinds
from orchestr8.errors import (
    CertificateRefused,
    Conflict,
    Forbidden,
    Orchestr8Error,
    OutcomeUnknown,
    RemoteProtocolError,
    Superseded,
    Unauthenticated,
    Unavailable,
)
from orchestr8.raft.core import messages
from orchestr8.raft.core.durability import LogEnd, LogEnds
from orchestr8.raft.core.messages import Message
from orchestr8.raft.membership.handshake import Hello, check_feature_level, check_membership, refusing_epoch
from orchestr8.raft.membership.members import Members, members_to_contact
from orchestr8.raft.membership.succession import Succession
from orchestr8.raft.peer_sender import PeerInbox, PeerSender
from orchestr8.release.manifest import check_supported
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.methods import Empty, Params, Response, RpcCall, TypedStream
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.util.retries import Backoff

LEVEL = RpcCall[Empty, int]("raft.level", MASTERS)  # the supported feature level
_DIAL_SECONDS = (0.1, 0.2)  # the range of the first pause between dials
_DIAL_BACKOFF = Backoff(_DIAL_SECONDS[0], 1.0)
_REFUSED_SECONDS = 5.0  # a rejection lasts until an operator fixes a certificate or a setting
_LINGER_SECONDS = 1.0

_log = structlog.get_logger("orchestr8.raft")


class LocalMembership(Protocol):
    """This master's identity and its view of the membership. The replica implements it."""

    id: str
    may_have_lost_data: bool

    @property
    def members(self) -> Members: ...
    @property
    def members_index(self) -> int: ...
    @property
    def committed_members(self) -> Members: ...
    @property
    def log_ends(self) -> LogEnds: ...
    @property
    def level(self) -> int: ...
    @property
    def leads(self) -> bool: ...


class PeerTransport:
    """Maintains one connection to every other member, and decides which peers may connect to this master."""

    def __init__(
        self,
        me: str,
        hints: Mapping[str, str],
        network: Network,
        inbox: PeerInbox,
        membership: LocalMembership,
        succession: Succession,
        random: Random,
    ) -> None:
        """Start without connections.

        ``hints`` maps names, ``me`` included, to ``host:port`` as in this host's settings.
        """
        self.announced_addresses: dict[str, str] = {}  # announced by peers but not yet in the log
        self.on_address_announced: Callable[[], None] = lambda: None
        # Called with the name of a peer and the last position of the local log that the peer remembers.
        self.on_log_end_reported: Callable[[str, LogEnd], None] = lambda _peer, _disconnect: None
        self.refusal_reasons: dict[str, str] = {}  # why each peer rejects this master
        self.superseded_by: set[str] = set()  # peers that offer this master a fresh copy, or have replaced it
        self.succession = succession
        self.versions = {me: __version__}  # program version of each master, where known
        self.own_address = hints[me]
        self.level = kinds.LEVEL  # the feature level that this master supports
        self._me = me
        self._hints = hints
        self._network = network
        self._inbox = inbox
        self._membership = membership
        self._random = random
        self._senders: dict[str, PeerSender] = {}
        self._known: Members = Members()
        self._sessions: dict[str, trio.CancelScope] = {}
        self._leaving: set[str] = set()
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self.refresh()
            await trio.sleep_forever()

    def refresh(self) -> None:
        """Connect to new members and disconnect from former ones. Call this whenever the members may have changed."""
        before, self._known = (
            self._known.members,
            members_to_contact(self._membership.members, self._membership.committed_members),
        )
        current = self._known.members
        for name, member in before.items():
            if name not in current:
                self.announced_addresses.pop(name, None)
            elif current[name].id != member.id:
                self.announced_addresses.pop(name, None)
                self._disconnect(name)
            elif self.announced_addresses.get(name) in (member.address, current[name].address):
                del self.announced_addresses[name]  # the log has this address, or a newer one
        if self._nursery is not None:
            for name in sorted(self._senders.keys() - self._peers_to_connect() - self._leaving):
                self._leaving.add(name)
                self._nursery.start_soon(self._close_later, name)
            for name in sorted(self._peers_to_connect() - self._senders.keys()):
                self._senders[name] = sender = PeerSender(name)
                self._nursery.start_soon(self._maintain_connection, sender)

    def _peers_to_connect(self) -> set[str]:
        return (self._known.joined_addresses.keys() | self.announced_addresses.keys()) - {self._me}

    async def _close_later(self, name: str) -> None:
        """Disconnect from a removed member after a delay, so that it can receive its removal and pending responses."""
        await trio.sleep(_LINGER_SECONDS)
        self._leaving.discard(name)
        self._disconnect(name)
        self.refresh()  # it may have been added again, as another incarnation

    def _disconnect(self, name: str) -> None:
        self._end_session(name)
        sender = self._senders.pop(name, None)
        if sender is not None:
            sender.scope.cancel()

    def addresses(self, peer: str) -> list[str]:
        member = self._known.members.get(peer)
        candidates = [
            member.address if member is not None else "",
            self.announced_addresses.get(peer),
            self._hints.get(peer),
        ]
        return list(dict.fromkeys(address for address in candidates if address))

    def send(self, peer: str, message: Message) -> None:
        sender = self._senders.get(peer)
        if sender is not None and self.succession.may_take_part:
            sender.put(message)

    def flush(self) -> None:
        """Send the messages that were queued since the last call."""
        for sender in self._senders.values():
            sender.flush()

    def connection(self, peer: str) -> RpcConnection | None:
        """Return the connection for calls to ``peer``, or None while there is none."""
        sender = self._senders.get(peer)
        return None if sender is None else sender.connection

    async def call_all(
        self,
        method: RpcCall[Params, Response],
        params: Params,
        seconds: float,
        answered: Callable[[str, Response], None] = lambda _peer, _answer: None,
    ) -> None:
        """Call all other members concurrently, and return when all have responded or after ``seconds``.

        A member is skipped if it is unreachable, returns an error, or sends an invalid response.
        """

        async def call_peer(peer: str) -> None:
            connection = self.connection(peer)
            if connection is None:
                return
            try:
                answered(peer, await method.call(connection, params))
            except Orchestr8Error as error:
                _log.debug("no response", method=method.name, peer=peer, reason=str(error))

        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                for peer in sorted(self._membership.members.members.keys() - {self._me}):
                    nursery.start_soon(call_peer, peer)

    async def serve_level(self, _peer: RpcPeer, _params: None) -> int:
        """Return the supported feature level to any master. Membership is checked later, when it opens its stream."""
        return self.level

    async def serve(self, peer: RpcPeer, hello: Hello, stream: TypedStream[None, list[Message]]) -> None:
        """Receive the messages that a peer sends on its ``raft`` stream."""
        name = peer.short_name
        if MASTERS not in peer.roles or name == self._me:
            raise Forbidden(f"{peer.name or peer.address} is not a member of this store")
        membership = self._membership
        known = (membership.members, membership.members_index)
        check_membership(self._me, *known, name, hello, membership.committed_members, leads=membership.leads)
        check_supported(name, hello.version or "0.1.0")  # the only release that states none
        check_feature_level(self._me, membership.level, name, hello.level)
        if hello.members.is_member(self._me, membership.id):  # otherwise the report is about a former incarnation
            self.on_log_end_reported(name, hello.yours)
        self.versions[name] = hello.version
        self._record_address(name, hello.address)
        if name in self._senders:
            self._senders[name].hurry()
        self._end_session(name)  # the peer has reconnected; the old stream's messages must not mix with the new ones
        session = self._sessions[name] = trio.CancelScope()

        def is_relevant(message: Message) -> bool:
            """Return whether to accept a message. An old incarnation's acknowledgements do not apply to the new one."""
            member = membership.members.members.get(name)
            return member is None or member.id == hello.id or message["type"] != "next_node_idx"

        def handle_batch(batch: Any) -> bool:
            if self._sessions.get(name) is not session or not self._inbox.has_capacity:
                return False
            try:
                parsed = [messages.parse(value) for value in batch]
            except (RemoteProtocolError, TypeError):
                return False  # the loop below parses the batch again and reports the error to the peer
            self.refusal_reasons.pop(name, None)  # the peer is sending, so it accepts this master
            self._inbox.receive(name, [message for message in parsed if is_relevant(message)])
            return True

        stream.raw.handle_immediately(handle_batch)
        with session:
            async for batch in stream.raw:
                if not isinstance(batch, list):
                    raise RemoteProtocolError("raft: a stream message must be a list of messages")
                self.refusal_reasons.pop(name, None)  # the peer is sending, so it accepts this master
                for message in filter(is_relevant, map(messages.parse, batch)):
                    await self._inbox.received(name, message)

    def _record_address(self, name: str, address: str) -> None:
        """Record the address that ``name`` announced.

        An address counts as new unless it is in the log. It is not enough for this host's settings to have it, because
        workers and clients are given the addresses in the log.
        """
        member = self._known.members.get(name)
        if member is not None and member.address == address:
            self.announced_addresses.pop(name, None)
        elif address and self.announced_addresses.get(name) != address:
            self.announced_addresses[name] = address
            self.refresh()
            self.on_address_announced()

    def _end_session(self, name: str) -> None:
        session = self._sessions.pop(name, None)
        if session is not None:
            session.cancel()

    def check_is_member(self, peer: RpcPeer) -> None:
        """Raise Forbidden unless ``peer`` is another master of this cluster."""
        if MASTERS not in peer.roles or peer.short_name not in self._senders:
            raise Forbidden(f"{peer.name or peer.address} is not a member of this store")

    async def _maintain_connection(self, sender: PeerSender) -> None:
        """Dial the peer, use the connection until it closes, and redial."""
        pause = self._random.uniform(*_DIAL_SECONDS)
        attempt = 0
        with sender.scope:
            while True:
                addresses = self.addresses(sender.name)
                try:
                    if addresses:
                        await self._connect_and_send(sender, addresses[attempt % len(addresses)])
                        attempt = 0
                        pause = self._random.uniform(*_DIAL_SECONDS)
                except CertificateRefused as error:
                    # may be clock skew that is corrected soon, so keep dialing
                    self._record_rejection(sender.name, error)
                except (Unavailable, OutcomeUnknown):
                    pass  # expected: the peer is down or restarting, or the network is partitioned
                except Orchestr8Error as error:
                    if isinstance(error, Superseded):
                        error = await self._consider_yielding(sender.name, error)
                    self._record_rejection(sender.name, error)
                    if attempt + 1 >= len(addresses):
                        pause = _REFUSED_SECONDS
                attempt = (attempt + 1) % max(1, len(addresses))
                await sender.pause(pause)
                pause = _DIAL_BACKOFF.following(pause)

    async def _consider_yielding(self, peer: str, refusal: Superseded) -> Orchestr8Error:
        """Accept the offer of a fresh copy unless this cluster is alive, and return the reason to report."""
        epoch, members = refusing_epoch(refusal), self._membership.members
        others = {name: at for name, at in members.joined_addresses.items() if name not in (self._me, peer)}
        # A master with an empty directory is joining: it has no state that could be obsolete.
        has_older_state = epoch > members.epoch and not self._membership.may_have_lost_data
        if has_older_state and not await self.succession.yields_to(peer, epoch, others):
            return Conflict(
                f"{peer} runs a recovered or restored copy of this cluster (epoch {epoch}), but this cluster has kept "
                "its quorum. Stop the masters of the cluster that you do not want"
            )
        self.superseded_by.add(peer)
        return refusal

    def _record_rejection(self, peer: str, error: Orchestr8Error) -> None:
        if error.message != self.refusal_reasons.get(peer):
            _log.warning("the peer rejected this master", peer=peer, reason=error.message)
        self.refusal_reasons[peer] = error.message

    async def _connect_and_send(self, sender: PeerSender, address: str) -> None:
        async with connect(self._network, address) as connection:
            if connection.peer.short_name != sender.name or MASTERS not in connection.peer.roles:
                raise Unauthenticated(f"{address} is {connection.peer.name!r}, not master {sender.name!r}")
            membership = self._membership
            if membership.level:
                check_feature_level(self._me, membership.level, sender.name, await LEVEL.call(connection, None))
            local_members = (membership.members, membership.members_index)
            member = membership.members.members.get(sender.name)
            log_end = membership.log_ends.end_of(sender.name, member.id) if member is not None else (0, 0)
            hello = Hello(membership.id, self.own_address, *local_members, self.level, __version__, log_end)
            await sender.use(connection, hello, self._inbox)
