"""Submits commands to the log: directly on the leader, and by forwarding on any other master.

``LocalProposer`` proposes writes and confirms reads on the leader, both for local callers and for other masters.
``LeaderForwarder`` batches a follower's pending writes into calls to the leader, with a few calls in flight at a time.
A call is abandoned when its target is no longer the leader. Nothing here retries: the caller learns that the outcome
is unknown, and retries with the same request ID (store.py).
"""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import (
    Forbidden,
    NotLeader,
    Orchestr8Error,
    OutcomeUnknown,
    RemoteProtocolError,
    TooManyRequests,
    Unavailable,
)
from orchestr8.raft import faultpoints
from orchestr8.raft.core.messages import take_batch
from orchestr8.raft.core.proposals import BATCH_BYTES, AppliedEntry, LeadershipLost, Proposal, ProposalOutcome
from orchestr8.raft.driver import Driver
from orchestr8.raft.leader_probe import LeaderProbe
from orchestr8.raft.share_admission import ShareAdmission
from orchestr8.raft.timeouts import NO_LIMIT, Answer, TimeLimit, Waits
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import Params, Response, RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.store.command import Result, decode_command
from orchestr8.util.wakeup import Wakeup

_CALLS_IN_FLIGHT = 4


class LocalProposer:
    """Appends commands to this master's log while it is the leader."""

    def __init__(self, node_id: str, driver: Driver, transport: PeerTransport, waits: Waits) -> None:
        self._waits = waits
        self._node_id = node_id
        self._driver = driver
        self._transport = transport
        self._in_flight = 0
        self.refusal: Callable[[bytes], Result | None] = lambda _command: None  # see write_admission.py
        self._shares = ShareAdmission(lambda: driver.replica.state.view())

    async def commit(self, command: bytes, limit: TimeLimit = NO_LIMIT) -> tuple[int, Result]:
        """Return the index of the entry and the command's result.

        Raises NotLeader (not applied), OutcomeUnknown (leadership was lost) or trio.TooSlowError.
        """
        settled: Answer[tuple[ProposalOutcome, int]] = Answer()
        with ExitStack() as pending:
            if (refusal := self._admit(command, pending)) is not None:
                return 0, refusal
            proposal = Proposal(command, lambda outcome, position: settled.set((outcome, position)))
            self._driver.propose(proposal)
            try:
                await self._waits.wait(settled, limit)
            finally:
                if not settled.is_set:
                    self._driver.withdraw([proposal])
        match settled.value:
            case AppliedEntry(index, results), position:
                return index, results[position]
            case LeadershipLost(), _:
                raise OutcomeUnknown("this master lost leadership before the write was confirmed")
            case _:
                raise NotLeader(f"{self._node_id} is not the leader", self._driver.replica.leader)

    def _admit(self, command: bytes, pending: ExitStack) -> Result | None:
        """Return the command's rejection, or count it towards its namespaces' shares until ``pending`` is closed."""
        return self.refusal(command) or pending.enter_context(self._shares.admit(command))

    async def read_index(self, limit: TimeLimit = NO_LIMIT) -> int:
        """Return the index to apply before a linearizable read. Raises NotLeader or trio.TooSlowError."""
        answer: Answer[int | None] = Answer()
        self._driver.replica.read(answer.set)
        self._driver.wake()
        index = await self._waits.wait(answer, limit)
        if index is None:
            raise NotLeader(f"{self._node_id} is not the leader", self._driver.replica.leader)
        return index

    async def serve_propose(self, peer: RpcPeer, params: ForwardedCommands) -> ForwardedResults:
        """Commit the commands that another master forwards.

        Raises NotLeader, TooManyRequests or BadRequest, in which case none of the commands was accepted.
        """
        self._transport.check_is_member(peer)
        waiting = self._driver.replica.pacing.waiting
        waiting.append(peer.short_name)
        try:
            answers = await self.commit_all(params.commands)
        finally:
            waiting.remove(peer.short_name)
        await faultpoints.reach("before_forwarded_answer", self._node_id)
        return answers

    async def commit_all(self, commands: Sequence[bytes]) -> ForwardedResults:
        """Commit encoded commands and return one result for each. Raise the same errors as ``serve_propose``."""
        if not self._driver.replica.leads:
            raise NotLeader(f"{self._node_id} is not the leader", self._driver.replica.leader)
        for command in commands:
            decode_command(command)  # one malformed command would invalidate the whole batch
        answers: ForwardedResults = [None] * len(commands)
        unsettled = len(commands)
        all_settled = trio.Event()

        def settle(number: int, outcome: ProposalOutcome, position: int) -> None:
            nonlocal unsettled
            match outcome:
                case AppliedEntry(index, results):
                    answers[number] = (index, results[position])
                case LeadershipLost():
                    answers[number] = False
            unsettled -= 1
            if not unsettled:
                all_settled.set()

        proposals, pending = [], ExitStack()
        self.take_slots(len(commands))
        try:
            for number, command in enumerate(commands):
                if (refusal := self._admit(command, pending)) is not None:
                    settle(number, AppliedEntry(0, [refusal]), 0)
                else:
                    proposals.append(Proposal(command, functools.partial(settle, number)))
            if proposals:
                self._driver.propose_all(proposals)
            if commands:
                await all_settled.wait()
        finally:
            pending.close()
            self.free_slots(len(commands))
            if unsettled:
                self._driver.withdraw(set(proposals))
        return answers

    async def serve_read_index(self, peer: RpcPeer, _params: None) -> int:
        self._transport.check_is_member(peer)
        waiting = self._driver.replica.pacing.waiting
        waiting.append(peer.short_name)
        try:
            return await self.read_index()
        finally:
            waiting.remove(peer.short_name)

    def take_slots(self, count: int) -> None:
        """Reserve ``count`` of the limits.PROPOSALS_IN_FLIGHT slots for writes, or raise TooManyRequests at once."""
        if self._in_flight + count > limits.PROPOSALS_IN_FLIGHT:
            raise TooManyRequests(f"too many writes are in progress on {self._node_id} ({self._in_flight}): try again")
        self._in_flight += count

    def free_slots(self, count: int) -> None:
        self._in_flight -= count


class ForwardedCommands(msgspec.Struct, frozen=True):
    commands: tuple[bytes, ...]  # each encoded as an element of a batch (store.command)


# The index and result of each command. None means that the command was not appended and can safely be sent again. False
# means that its outcome is unknown.
ForwardedResults = list[tuple[int, Result] | bool | None]

PROPOSE = RpcCall[ForwardedCommands, ForwardedResults]("raft.propose", MASTERS)
BARRIER = RpcCall[None, int]("raft.barrier", MASTERS)


class _QueuedCommand(NamedTuple):
    """A queued command and the slot that receives its outcome."""

    command: bytes
    answer: Answer[tuple[int, Result] | Orchestr8Error]


class LeaderForwarder:
    """Forwards commands and other requests to the current leader."""

    def __init__(
        self, transport: PeerTransport, leader: Callable[[], str | None], waits: Waits, probe: LeaderProbe
    ) -> None:
        self._probe = probe
        self._waits = waits
        self._transport = transport
        self._leader = leader
        self._queue: deque[_QueuedCommand] = deque()
        self._idle_senders = trio.lowlevel.ParkingLot()
        self._calls: dict[trio.CancelScope, str] = {}
        self._readers: list[Answer[int | None]] = []  # readers that share the next read index request
        self._has_readers = Wakeup()

    async def propose(self, command: bytes, limit: TimeLimit) -> tuple[int, Result]:
        """Return the index and result of a command.

        Raises Unavailable (not applied), OutcomeUnknown or trio.TooSlowError.
        """
        waiting = _QueuedCommand(command, Answer())
        self._queue.append(waiting)
        self._idle_senders.unpark()
        answer = await self._waits.wait(waiting.answer, limit)
        if isinstance(answer, Orchestr8Error):
            raise type(answer)(answer.message)
        return answer

    async def read_index(self, limit: TimeLimit = NO_LIMIT) -> int:
        """Return the index to apply before a linearizable read. Raises Unavailable or trio.TooSlowError.

        A reader cannot share a request that is already in flight, because the response could predate a write that the
        reader has already seen acknowledged.
        """
        answer: Answer[int | None] = Answer()
        self._readers.append(answer)
        self._has_readers.set()
        index = await self._waits.wait(answer, limit)
        if index is None:
            raise Unavailable("no leader has confirmed the read")
        return index

    async def call_leader(self, method: RpcCall[Params, Response], params: Params) -> Response:
        """Call one method of the leader. Raises Unavailable or OutcomeUnknown."""
        leader = self._leader()
        connection = self._transport.connection(leader) if leader is not None else None
        if leader is None or connection is None:
            raise Unavailable(f"{leader or 'a leader'} cannot be reached")
        with trio.CancelScope() as scope:
            self._calls[scope] = leader
            self._probe.call_started()
            try:
                return await method.call(connection, params)
            except Forbidden as error:  # the caller is not at fault: this master is no longer a member
                raise Unavailable(f"{leader} rejects requests that this master forwards: {error.message}") from error
            finally:
                del self._calls[scope]
                self._probe.call_ended()
        raise OutcomeUnknown(f"{leader} lost leadership before it responded")

    def leader_changed(self) -> None:
        """Cancel the calls to a former leader. Call this in the round in which the leader changed."""
        for scope, leader in self._calls.items():
            if leader != self._leader():
                scope.cancel()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(_CALLS_IN_FLIGHT):
                nursery.start_soon(self._forward_batches)
            await self._send_barriers()

    async def _send_barriers(self) -> None:
        while True:
            await self._has_readers.wait()
            readers, self._readers, index = self._readers, [], None
            # After any failure, the readers retry until their own deadlines.
            with trio.move_on_after(limits.NO_LEADER_SECONDS), suppress(Orchestr8Error):
                index = await self.call_leader(BARRIER, None)
            for reader in readers:
                reader.set(index)

    async def _forward_batches(self) -> None:
        while True:
            batch = take_batch(self._queue, lambda waiting: len(waiting.command), BATCH_BYTES, limits.LOG_ENTRY_TXNS)
            if batch:
                await self._send(batch)
            else:
                await self._idle_senders.park()

    async def _send(self, batch: list[_QueuedCommand]) -> None:
        try:
            answers = await self.call_leader(PROPOSE, ForwardedCommands(tuple(waiting.command for waiting in batch)))
            if len(answers) != len(batch):
                raise RemoteProtocolError(f"raft.propose: received {len(answers)} results for {len(batch)} commands")
        except Orchestr8Error as error:
            for waiting in batch:
                waiting.answer.set(error)
            return
        for waiting, each in zip(batch, answers, strict=True):
            if isinstance(each, tuple):
                waiting.answer.set(each)
            elif each is None:
                waiting.answer.set(NotLeader("the master that received the write is not the leader"))
            else:
                waiting.answer.set(OutcomeUnknown("the leader stepped down before the write was confirmed"))
