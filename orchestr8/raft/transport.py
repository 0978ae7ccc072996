"""Connect the masters: one outgoing connection to each peer, and on it a stream ``raft`` with messages in order.

Each master dials every other one and sends on its own connection; it receives on the peer's. So messages pass one way
as soon as one side can dial, and a peer's death shows at once. The replica relies on this: messages arrive in order and
once, nothing survives a reconnect, and a queue that overflows ends the connection (the peer is then caught up from what
both logs hold).

Peers are masters by certificate, and members by what they say of themselves (membership/hello.py). A peer is dialed at
the address in the members, at the one it announced, and at the one in this host's settings.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Protocol

import msgspec
import structlog
import trio

from orchestr8 import __version__
from orchestr8.api import kinds
from orchestr8.errors import (
    CertificateRefused,
    Forbidden,
    NotFound,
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
from orchestr8.raft.membership.hello import Hello, check_feature_level, check_membership, refusing_epoch
from orchestr8.raft.membership.members import Members, members_to_contact
from orchestr8.raft.membership.replaced import Replacement
from orchestr8.raft.peer_sender import PeerInbox, PeerSender
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer

LEVEL = "raft.level"  # asks for the feature level that a master knows; older versions do not know the method
_DIAL_SECONDS = (0.1, 0.2)  # first pause before dialing again, doubled up to:
_DIAL_SECONDS_MAX = 1.0
_REFUSED_SECONDS = 5.0  # somebody has to correct a certificate or a setting first
_GOODBYE_SECONDS = 1.0

_log = structlog.get_logger("orchestr8.raft")


class LocalMembership(Protocol):
    """Describe what this master knows of itself and the members: the replica."""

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
    """Keep one connection to every other member, and know who may connect to this master."""

    def __init__(
        self,
        me: str,
        hints: Mapping[str, str],
        network: Network,
        inbox: PeerInbox,
        membership: LocalMembership,
        random: Random,
    ) -> None:
        """Start without connections.

        ``hints`` maps names, ``me`` included, to ``host:port`` as in this host's settings.
        """
        self.announced_addresses: dict[str, str] = {}  # addresses that peers announced and the log does not have
        self.on_address_announced: Callable[[], None] = lambda: None
        # Gets the name of a peer, and the end of the local log as that peer remembers it.
        self.on_log_end_reported: Callable[[str, LogEnd], None] = lambda _peer, _end: None
        self.refusal_reasons: dict[str, str] = {}  # why peers do not let this master take part
        self.superseded_by: set[str] = set()  # peers that offer this master a fresh copy, or are of a later epoch
        self.replacement: Replacement | None = None  # set once a peer of a later epoch is known
        self.replacement_found = trio.Event()
        self.versions = {me: __version__}  # of the masters' programs, as far as known
        self.own_address = hints[me]
        self.level = kinds.LEVEL  # the feature level that this master knows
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
        now = self._known.members
        for name, member in before.items():
            if name not in now:
                self.announced_addresses.pop(name, None)
            elif now[name].id != member.id:
                self.announced_addresses.pop(name, None)
                self._end(name)
            elif self.announced_addresses.get(name) in (member.address, now[name].address):
                del self.announced_addresses[name]  # the log has this address, or a newer one
        if self._nursery is not None:
            for name in sorted(self._senders.keys() - self._peers_to_connect() - self._leaving):
                self._leaving.add(name)
                self._nursery.start_soon(self._close_later, name)
            for name in sorted(self._peers_to_connect() - self._senders.keys()):
                self._senders[name] = sender = PeerSender(name)
                self._nursery.start_soon(self._keep, sender)

    def _peers_to_connect(self) -> set[str]:
        return (self._known.members.keys() | self.announced_addresses.keys()) - {self._me}

    async def _close_later(self, name: str) -> None:
        """Disconnect from a removed member after a moment, in which it hears of its removal and gets its answers."""
        await trio.sleep(_GOODBYE_SECONDS)
        self._leaving.discard(name)
        self._end(name)
        self.refresh()  # it may have been added again, as another incarnation

    def _end(self, name: str) -> None:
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
        # Replaced masters that return together must not elect a leader: its writes would be lost when they rejoin.
        if sender is not None and self.replacement is None:
            sender.put(message)

    def flush(self) -> None:
        """Send what was queued since the last call."""
        for sender in self._senders.values():
            sender.flush()

    def connection(self, peer: str) -> RpcConnection | None:
        """Return the connection for calls to ``peer``, or None while there is none."""
        sender = self._senders.get(peer)
        return None if sender is None else sender.connection

    async def call_all(
        self,
        method: str,
        params: Any,
        seconds: float,
        answered: Callable[[str, Any], None] = lambda _peer, _answer: None,
    ) -> None:
        """Call every other member at once, and return when all have answered, or after ``seconds``.

        Members that are away, refuse, or answer what ``answered`` cannot take (msgspec.ValidationError) are passed
        over.
        """

        async def ask(peer: str) -> None:
            connection = self.connection(peer)
            if connection is None:
                return
            try:
                answered(peer, await connection.call(method, msgspec.to_builtins(params)))
            except (Orchestr8Error, msgspec.ValidationError) as error:
                _log.debug("no answer", method=method, peer=peer, reason=str(error))

        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                for peer in sorted(self._membership.members.members.keys() - {self._me}):
                    nursery.start_soon(ask, peer)

    async def serve_level(self, _peer: RpcPeer, _params: Any) -> int:
        """Tell any master the feature level that this one knows; the stream tells it if it is no member."""
        return self.level

    async def serve(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        """Take the messages that a peer sends on its stream ``raft``."""
        name = peer.short_name
        hello = Hello() if params is None else msgspec.convert(params, Hello)
        if MASTERS not in peer.roles or name == self._me:
            raise Forbidden(f"{peer.name or peer.address} is not a member of this store")
        if hello.members.epoch > self._membership.members.epoch:
            self._note_superseded(name, hello.members.epoch)
        membership = self._membership
        known = (membership.members, membership.members_index)
        check_membership(self._me, *known, name, hello, membership.committed_members, leads=membership.leads)
        check_feature_level(self._me, membership.level, name, hello.level)
        if hello.members.is_member(self._me, membership.id):  # else it speaks of a former incarnation
            self.on_log_end_reported(name, hello.yours)
        self.versions[name] = hello.version
        self._record_address(name, hello.address)
        if name in self._senders:
            self._senders[name].hurry()
        self._end_session(name)  # it has dialed again: messages of the old stream must not mix with the new one's
        session = self._sessions[name] = trio.CancelScope()

        def counts(message: Message) -> bool:
            """Tell whether to take a message: what a replaced master holds says nothing of its successor's log."""
            member = membership.members.members.get(name)
            return member is None or member.id == hello.id or message["type"] != "next_node_idx"

        def take(batch: Any) -> bool:
            if self._sessions.get(name) is not session or not self._inbox.has_capacity:
                return False
            try:
                parsed = [messages.parse(value) for value in batch]
            except (RemoteProtocolError, TypeError):
                return False  # the loop below parses them again and tells the peer
            self.refusal_reasons.pop(name, None)  # it answers, so it listens
            self._inbox.receive(name, [message for message in parsed if counts(message)])
            return True

        stream.handle_immediately(take)
        with session:
            async for batch in stream:
                if not isinstance(batch, list):
                    raise RemoteProtocolError("raft: a stream message is a list of messages")
                self.refusal_reasons.pop(name, None)  # it answers, so it listens
                for message in filter(counts, map(messages.parse, batch)):
                    await self._inbox.received(name, message)

    def _record_address(self, name: str, address: str) -> None:
        """Record the address at which ``name`` says it is reached ("" from an older version).

        It is news unless the log has it: this host's settings may know it, but workers and clients are told what the
        log says.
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
        """Raise Forbidden unless ``peer`` is a fellow master."""
        if MASTERS not in peer.roles or peer.short_name not in self._senders:
            raise Forbidden(f"{peer.name or peer.address} is not a member of this store")

    async def _keep(self, sender: PeerSender) -> None:
        """Dial the peer, use the connection until it ends, and dial again."""
        pause = self._random.uniform(*_DIAL_SECONDS)
        attempt = 0
        with sender.scope:
            while True:
                addresses = self.addresses(sender.name)
                try:
                    if addresses:
                        await self._use(sender, addresses[attempt % len(addresses)])
                        attempt = 0
                        pause = self._random.uniform(*_DIAL_SECONDS)
                except CertificateRefused as error:
                    self._note_refusal(sender.name, error)  # a clock may be corrected at any time: dial again soon
                except (Unavailable, OutcomeUnknown):
                    pass  # expected: the peer is down, restarts, or the network is cut
                except Orchestr8Error as error:
                    self._note_refusal(sender.name, error)
                    if isinstance(error, Superseded):
                        self._note_superseded(sender.name, refusing_epoch(error))
                    if attempt + 1 >= len(addresses):
                        pause = _REFUSED_SECONDS
                attempt = (attempt + 1) % max(1, len(addresses))
                await sender.pause(pause)
                pause = min(2 * pause, _DIAL_SECONDS_MAX)

    def _note_superseded(self, peer: str, epoch: int) -> None:
        self.superseded_by.add(peer)
        # A master with an empty directory is joining: it has no state that could be obsolete.
        is_obsolete = epoch > self._membership.members.epoch and not self._membership.may_have_lost_data
        if is_obsolete and self.replacement is None:
            self.replacement = Replacement(peer, epoch)
            self.replacement_found.set()

    def _note_refusal(self, peer: str, error: Orchestr8Error) -> None:
        if error.message != self.refusal_reasons.get(peer):
            _log.warning("peer refused", peer=peer, reason=error.message)
        self.refusal_reasons[peer] = error.message

    async def _use(self, sender: PeerSender, address: str) -> None:
        async with connect(self._network, address) as connection:
            if connection.peer.short_name != sender.name or MASTERS not in connection.peer.roles:
                raise Unauthenticated(f"{address} is {connection.peer.name!r}, not master {sender.name!r}")
            membership = self._membership
            if membership.level:
                check_feature_level(self._me, membership.level, sender.name, await _known_level(connection))
            local_members = (membership.members, membership.members_index)
            member = membership.members.members.get(sender.name)
            log_end = membership.log_ends.end_of(sender.name, member.id) if member is not None else (0, 0)
            hello = Hello(membership.id, self.own_address, *local_members, self.level, __version__, log_end)
            await sender.use(connection, hello, self._inbox)


async def _known_level(connection: RpcConnection) -> int:
    try:
        return msgspec.convert(await connection.call(LEVEL, {}), int)
    except (NotFound, Forbidden):  # older versions forbid methods that they do not know
        return 0
