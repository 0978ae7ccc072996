"""Bring a master back that has lost its data: under a new id, with a fresh copy from the leader.

It has forgotten what it voted and acknowledged. Under its old id it could vote twice in a term, or help a leader into
office that lacks acknowledged writes. So the leader first replaces it in the members: the old id counts no more, and
the new one is a learner until it has caught up.

An empty folder may also be a first start, so its owner asks the others. If one of them has ever promised anything, the
cluster exists and this folder has lost its data. If all were asked, and a majority of them, this one included, are as
empty, the cluster is new.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from random import Random
from typing import Any

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.membership.founding import Founding, ReopenStore, new_id
from orchestr8.raft.membership.members import MemberChange, Members, ReplaceMember, checked_address
from orchestr8.rpc.connection import connect
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService

FOUNDED = "raft.founded"
REPLACE = "raft.replace"
_ASK_SECONDS = 5.0
_PAUSE_SECONDS = (0.2, 0.5)
_PAUSE_SECONDS_MAX = 5.0

_log = structlog.get_logger("orchestr8.raft")


async def run_and_reopen(serve: Callable[[], Awaitable[None]]) -> None:
    """Run ``serve``, which opens the store and stays, and run it again each time the store has to be opened anew."""
    reopen = True
    while reopen:
        reopen = False
        try:
            await serve()
        except* ReopenStore as reasons:
            _log.warning("the store is opened again", reason=str(reasons.exceptions[0]))
            reopen = True


class ReplacementRequest(msgspec.Struct, frozen=True):
    """Ask to be replaced under ``id``. The asking master chooses it, so that asking again changes nothing."""

    id: str
    address: str


class RejoinService:
    """Answer masters that come back. ``change`` works like ReplicatedStore.change_members."""

    def __init__(
        self,
        founded: Callable[[], bool],
        members: Callable[[], Members],
        change: Callable[[MemberChange], Awaitable[Members]],
    ) -> None:
        self._founded = founded
        self._members = members
        self._change = change

    def service(self) -> RpcService:
        return RpcService(methods={FOUNDED: self._answer_founded, REPLACE: self._replace}, roles=(MASTERS,))

    async def _answer_founded(self, _peer: RpcPeer, _params: Any) -> bool:
        return self._founded()

    async def _replace(self, peer: RpcPeer, params: Any) -> Any:
        request = msgspec.convert(params, ReplacementRequest)
        name = peer.short_name
        if not self._founded():
            raise Unavailable("this master is empty itself")
        if name not in self._members().members:
            raise Forbidden(f"{name} is no member of this cluster: let it join with a token")
        if not request.id:
            raise Forbidden("a founder's id is never given again")
        members = await self._change(ReplaceMember(name, request.id, checked_address(request.address)))
        return msgspec.to_builtins(members)


async def request_replacement(network: Network, address: str, own_address: str, id: str) -> Founding:
    """Ask the master at ``address`` to replace this one in the members. Raise an Orchestr8Error."""
    with trio.move_on_after(_ASK_SECONDS):
        async with connect(network, address) as connection:
            answer = await connection.call(REPLACE, msgspec.to_builtins(ReplacementRequest(id, own_address)))
            return Founding(id=id, members=msgspec.convert(answer, Members))
    raise Unavailable(f"{address} does not answer")


async def retry_replacement(network: Network, others: Mapping[str, str], own_address: str, random: Random) -> Founding:
    """Ask one master after the other until one has replaced this one. Raise Forbidden if it is no longer a member."""
    id = new_id(random)
    pause = random.uniform(*_PAUSE_SECONDS)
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
        await trio.sleep(pause)
        pause = min(2 * pause, _PAUSE_SECONDS_MAX)


async def has_lost_data(network: Network, others: Mapping[str, str], random: Random) -> bool:
    """Tell whether a master with an empty folder has lost its data.

    Return once the answers of the others prove it either way.
    """
    empty: set[str] = set()
    pause = random.uniform(*_PAUSE_SECONDS)
    while True:
        for name, address in sorted(others.items()):
            founded = None if name in empty else await _is_founded(network, address)
            if founded:
                return True
            if founded is False:
                empty.add(name)
        if is_majority(len(empty) + 1, len(others) + 1):
            return False
        await trio.sleep(pause)
        pause = min(2 * pause, 2.0)


async def _is_founded(network: Network, address: str) -> bool | None:
    """Ask a master whether it has ever promised anything; None means that it did not answer.

    A version that does not know the question cannot tell, and counts as empty, as it did then.
    """
    try:
        with trio.move_on_after(_ASK_SECONDS):
            async with connect(network, address) as connection:
                return msgspec.convert(await connection.call(FOUNDED), bool)
    except NotFound:
        return False
    except (Unavailable, OutcomeUnknown):
        return None
    except Orchestr8Error as error:
        _log.warning("cannot ask whether the cluster exists", address=address, reason=error.message)
    return None


assert _PAUSE_SECONDS[1] < limits.ELECTION_SECONDS_MIN
