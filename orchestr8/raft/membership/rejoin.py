"""Rejoins a master that has lost its data, under a new id and with a fresh copy from the leader.

Such a master has forgotten its votes and acknowledgements. Under its old id it could vote twice in a term, or help
elect a leader that lacks acknowledged writes. The leader therefore first replaces it in the membership: the old id is
no longer valid, and the new id is a learner until it has caught up.

An empty directory can also mean a first start, so the master asks its peers. If any peer has ever recorded a vote or an
entry, the cluster exists and this master has lost its data. If it has asked all peers and a majority of the masters,
including itself, are empty, the cluster is new.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from random import Random

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Forbidden, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.membership.founding import Founding, ReopenStore, new_id
from orchestr8.raft.membership.members import MemberChange, Members, ReplaceMember, checked_address
from orchestr8.rpc.connection import connect
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup

_REQUEST_TIMEOUT_SECONDS = 5.0
_FIRST_PAUSE_SECONDS = (0.2, 0.5)
_REPLACEMENT_BACKOFF, _POLL_BACKOFF = Backoff(0.2, 5.0), Backoff(0.2, 2.0)

_log = structlog.get_logger("orchestr8.raft")


async def run_and_reopen(serve: Callable[[], Awaitable[None]]) -> None:
    """Run ``serve``, which opens the store and keeps running, and restart it whenever the store must be reopened."""
    reopen = True
    while reopen:
        reopen = False
        try:
            await serve()
        except* ReopenStore as reasons:
            _log.warning("reopening the store", reason=str(reasons.exceptions[0]))
            reopen = True


class ReplacementRequest(msgspec.Struct, frozen=True):
    id: str  # of the new incarnation; the requester chooses it, so a retry is idempotent
    address: str


FOUNDED = RpcCall[None, bool]("raft.founded", MASTERS)
REPLACE = RpcCall[ReplacementRequest, Members]("raft.replace", MASTERS)


class EmptyPeers:
    """The peers whose directories have been empty at some time since this master started."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.peer_started = Wakeup()


class RejoinService:
    """RPC service for rejoining masters. ``change`` works like ReplicatedStore.change_members."""

    def __init__(
        self,
        founded: Callable[[], bool],
        members: Callable[[], Members],
        change: Callable[[MemberChange], Awaitable[Members]],
    ) -> None:
        self.empty_peers = EmptyPeers()
        self._founded = founded
        self._members = members
        self._change = change

    async def serve_founded(self, peer: RpcPeer, _params: None) -> bool:
        # Only an empty master asks. By our next poll it may have voted, which would look as if we had lost our data.
        self.empty_peers.names.add(peer.short_name)
        self.empty_peers.peer_started.set()
        return self._founded()

    async def serve_replace(self, peer: RpcPeer, request: ReplacementRequest) -> Members:
        name = peer.short_name
        if not self._founded():
            raise Unavailable("this master has no data either")
        if name not in self._members().members:
            raise Forbidden(f"{name} is not a member of this cluster: let it join with a token")
        if not request.id:
            raise Forbidden("the id of a founding member cannot be reused")
        return await self._change(ReplaceMember(name, request.id, checked_address(request.address)))


async def request_replacement(network: Network, address: str, own_address: str, id: str) -> Founding:
    """Ask the master at ``address`` to replace this master in the membership. Raise an Orchestr8Error."""
    with trio.move_on_after(_REQUEST_TIMEOUT_SECONDS):
        async with connect(network, address) as connection:
            return Founding(id=id, members=await REPLACE.call(connection, ReplacementRequest(id, own_address)))
    raise Unavailable(f"{address} is not responding")


async def retry_replacement(network: Network, others: Mapping[str, str], own_address: str, random: Random) -> Founding:
    """Try each master in turn until one has replaced this master. Raises Forbidden if it is no longer a member."""
    id = new_id(random)
    backoff = random.uniform(*_FIRST_PAUSE_SECONDS)
    last_reason = ""
    while True:
        for name, address in sorted(others.items()):
            try:
                return await request_replacement(network, address, own_address, id)
            except Forbidden:
                raise
            except Orchestr8Error as error:
                if error.message != last_reason:
                    _log.warning("cannot get a fresh copy yet", asked=name, reason=error.message)
                last_reason = error.message
        await trio.sleep(backoff)
        backoff = _REPLACEMENT_BACKOFF.following(backoff)


async def has_lost_data(network: Network, others: Mapping[str, str], random: Random, empty: EmptyPeers) -> bool:
    """Return whether a master with an empty directory has lost its data.

    This keeps polling the peers until their responses settle the question.
    """
    backoff = random.uniform(*_FIRST_PAUSE_SECONDS)
    while True:
        for name, address in sorted(others.items()):
            founded = None if name in empty.names else await _is_founded(network, address)
            if founded and name not in empty.names:
                return True
            if founded is False:
                empty.names.add(name)
        if is_majority(len(empty.names & others.keys()) + 1, len(others) + 1):
            return False
        with trio.move_on_after(backoff):
            while not empty.names >= others.keys():
                await empty.peer_started.wait()
            await trio.sleep(_FIRST_PAUSE_SECONDS[0])  # let the last peer ask the others before any of them votes
        backoff = _POLL_BACKOFF.following(backoff)


async def _is_founded(network: Network, address: str) -> bool | None:
    """Ask a master whether it has ever recorded a vote or an entry. Return None if it does not respond."""
    try:
        with trio.move_on_after(_REQUEST_TIMEOUT_SECONDS):
            async with connect(network, address) as connection:
                return await FOUNDED.call(connection, None)
    except (Unavailable, OutcomeUnknown):
        return None
    except Orchestr8Error as error:
        _log.warning("cannot check whether the cluster already exists", address=address, reason=error.message)
    return None


assert _FIRST_PAUSE_SECONDS[1] < limits.ELECTION_SECONDS_MIN
