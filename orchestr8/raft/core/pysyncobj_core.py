"""Adapter for pysyncobj 0.3.17. No other module uses the library's private names or module globals.

pysyncobj implements Raft, but it also unpickles messages from peers, opens sockets, starts threads, reads the clock and
manages its own files. We cannot allow that: a peer could run arbitrary code in this process, and the simulation could
not replay a run from its seed. This module replaces those parts. The time is set with ``set_now``, election jitter
comes from an injected function, and committed commands are passed to an injected ``apply``. We implement log compaction
and snapshots ourselves, so the library's serializer only reports which peers need a snapshot.

Importing this module fails with any other version of the library. Change the pin only after tests/simulation passes
with the new version.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any, NoReturn, Protocol

import pysyncobj.journal
import pysyncobj.serializer
import pysyncobj.syncobj
import pysyncobj.tcp_connection
from pysyncobj.config import FAIL_REASON, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.syncobj import SyncObj
from pysyncobj.version import VERSION

from orchestr8 import limits

PINNED_VERSION = "0.3.17"
# A placeholder voter that never responds. The core always counts itself towards a majority. If this master has no vote,
# adding one absent voter to the n real voters corrects the sum: 1 + yes > (n + 1 + 1) / 2 is equivalent to yes > n / 2.
ABSENT_VOTER = ""

# Every private name that we read, write or override. They are looked up in the compiled constructor and on the class.
_FIELDS = (
    "raftState",
    "raftLeader",
    "raftCurrentTerm",
    "raftCommitIndex",
    "raftLastApplied",
    "raftElectionDeadline",
    "raftNextIndex",
    "raftMatchIndex",
    "lastResponseTime",
    "commandsWaitingCommit",
    "noopIDx",
    "newAppendEntriesTime",
    "serializer",
    "transferInProgress",
    "otherNodes",
    "readonlyNodes",
    "connectedNodes",
)
_METHODS = (
    "generateRaftTimeout",
    "doApplyCommand",
    "applyLogEntries",
    "parseChangeClusterRequest",
    "sendAppendEntries",
    "onBecomeLeader",
    "getCurrentLogIndex",
    "tryLogCompaction",
)
_GLOBALS = ("monotonicTime", "createJournal", "createPoller", "pickle", "PIPE_NOTIFIER_ENABLED")


def check_private_names(version: str, cls: type, module: object) -> None:
    """Raise RuntimeError if the version differs or a private name is missing, so that an upgrade is noticed."""
    names = cls.__init__.__code__.co_names  # type: ignore[misc]
    missing = [name for name in _FIELDS if f"_{cls.__name__}__{name}" not in names]
    missing += [name for name in _METHODS if not hasattr(cls, f"_{cls.__name__}__{name}")]
    missing += [name for name in _GLOBALS if not hasattr(module, name)]
    if version != PINNED_VERSION or missing:
        raise RuntimeError(
            f"pysyncobj {version} is installed, but raft/ was tested with {PINNED_VERSION} (missing private names: "
            f"{', '.join(missing) or 'none'}); install the pinned version"
        )


check_private_names(VERSION, SyncObj, pysyncobj.syncobj)

_now_seconds = 0.0


def set_now(now: float) -> None:
    """Set the time that pysyncobj sees until the next call. The replica calls this before each step."""
    global _now_seconds
    _now_seconds = now


class _NoPickle:
    """Stub for pickle. Any call is a bug, because unpickling a peer's message could run arbitrary code."""

    @staticmethod
    def _refuse(*_: object) -> NoReturn:
        raise RuntimeError("raft/ never pickles")

    dumps = loads = dump = load = to_bytes = _refuse


class _NoPoller:
    """Stub for the library's socket poller. Our transport owns the sockets."""

    def poll(self, _timeout: float) -> None:
        """Do nothing."""


pysyncobj.syncobj.monotonicTime = lambda: _now_seconds
pysyncobj.syncobj.createJournal = lambda journal: journal
pysyncobj.syncobj.createPoller = lambda _kind: _NoPoller()
pysyncobj.syncobj.PIPE_NOTIFIER_ENABLED = False  # the notifier leaks two file descriptors per instance
pysyncobj.syncobj.pickle = _NoPickle
pysyncobj.serializer.pickle = _NoPickle
pysyncobj.journal.loads = pysyncobj.journal.dumps = _NoPickle._refuse
pysyncobj.tcp_connection.pickle = _NoPickle


class RaftNode(Node):  # type: ignore[misc]
    """A master, identified by its name.

    The hash is deterministic, so that sets of members are iterated in the same order in every run.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._hash = zlib.crc32(name.encode())

    def __hash__(self) -> int:
        return self._hash


class SendMessage(Protocol):
    """The function that receives the core's outgoing messages."""

    def __call__(self, peer: str, message: dict[str, Any]) -> None: ...


class _Transport:
    """Replacement for the library's transport. It passes messages to a function and stores the callbacks."""

    ready = True

    def __init__(self, outlet: SendMessage) -> None:
        self._outlet = outlet
        self.connected: Callable[[RaftNode], None]
        self.disconnected: Callable[[RaftNode], None]
        self.received: Callable[[RaftNode, dict[str, Any]], None]

    def send(self, node: RaftNode, message: dict[str, Any]) -> bool:
        if node.id != ABSENT_VOTER:
            self._outlet(node.id, message)
        return True

    def setOnMessageReceivedCallback(self, callback: Callable[[RaftNode, dict[str, Any]], None]) -> None:
        self.received = callback

    def setOnNodeConnectedCallback(self, callback: Callable[[RaftNode], None]) -> None:
        self.connected = callback

    def setOnNodeDisconnectedCallback(self, callback: Callable[[RaftNode], None]) -> None:
        self.disconnected = callback

    def _ignore(self, *_: object) -> None:
        """Ignore callbacks for utility messages, and for learners, which ``RaftCore.set_members`` manages."""

    setOnReadonlyNodeConnectedCallback = setOnReadonlyNodeDisconnectedCallback = _ignore
    setOnUtilityMessageCallback = destroy = _ignore


class _SnapshotRequests:
    """Replacement for the library's serializer. It only records which peers need entries that were compacted."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core

    def getTransmissionData(self, node: RaftNode) -> None:
        # Advance the next index, or the library would loop until its clock advances, which never happens within a step.
        self._core.next_index[node] = self._core.last_index() + 1
        self._core.snapshot_requests.add(node.id)

    def cancelTransmisstion(self, node: RaftNode) -> None:
        """Do nothing, because a transfer ends with its connection."""


def _mangled(name: str) -> Any:
    private = f"_SyncObj__{name}"
    return property(attrgetter(private), lambda self, value: setattr(self, private, value))


class RaftCore(SyncObj):  # type: ignore[misc]
    """The library's Raft implementation, with readable names for its private state."""

    election_deadline: float = _mangled("raftElectionDeadline")
    commit_index: int = _mangled("raftCommitIndex")
    applied_index: int = _mangled("raftLastApplied")
    transfer_in_progress: bool = _mangled("transferInProgress")

    def __init__(
        self,
        me: str,
        journal: Any,
        apply: Callable[[int, bytes], object],
        outlet: SendMessage,
        uniform: Callable[[float, float], float],
        *,
        applied_index: int,
        append_batch_bytes: int,
    ) -> None:
        self._uniform = uniform
        self._apply_entry = apply
        self._me = me
        self._members: dict[str, RaftNode] = {}
        self._wire = _Transport(outlet)
        self.snapshot_requests: set[str] = set()
        self.last_sent = (0, 0)  # last index and commit index at the last broadcast
        conf = SyncObjConf(
            autoTick=False,
            raftMinTimeout=limits.ELECTION_SECONDS_MIN,
            raftMaxTimeout=limits.ELECTION_SECONDS_MAX,
            appendEntriesPeriod=limits.APPEND_PERIOD_SECONDS,
            leaderFallbackTimeout=limits.LEADER_FALLBACK_SECONDS,
            connectionTimeout=10,
            commandsWaitLeader=False,
            commandsQueueSize=limits.PROPOSALS_IN_FLIGHT,
            appendEntriesUseBatch=True,  # the replica triggers sending, once per round
            appendEntriesBatchSizeBytes=append_batch_bytes,
            useFork=False,
            dynamicMembershipChange=False,
            journalFile=journal,
        )
        super().__init__(RaftNode(me), [], conf, transport=self._wire)
        self._SyncObj__connectedNodes: set[RaftNode]
        self._SyncObj__serializer = _SnapshotRequests(self)
        self.applied_index = applied_index
        self.commit_index = applied_index

    # -- overrides ---------------------------------------------------------------------------------------
    def _SyncObj__generateRaftTimeout(self) -> float:
        return self._uniform(limits.ELECTION_SECONDS_MIN, limits.ELECTION_SECONDS_MAX)

    def _SyncObj__doApplyCommand(self, command: bytes) -> object:
        # The library advances the applied index after this returns.
        return self._apply_entry(self._SyncObj__raftLastApplied + 1, command)

    def _SyncObj__applyLogEntries(self) -> bool:
        """Apply a limited number of entries per tick.

        The library would apply all of them at once, which after a restart would block heartbeats for seconds.
        """
        committed, end, size_bytes = self.commit_index, self.applied_index, 0
        if end >= committed:
            return False
        while end < committed and size_bytes < limits.APPLY_BYTES_IN_TICK:
            end += 1
            size_bytes += len(self._SyncObj__raftLog[end - self._SyncObj__raftLog[0][1]][0])
        self.commit_index = end
        try:
            return bool(super()._SyncObj__applyLogEntries())
        finally:
            self.commit_index = committed

    def _SyncObj__tryLogCompaction(self) -> None:
        """Do nothing, because we compact the log ourselves."""

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> None:
        return None  # we do not use the library's membership changes; see membership/

    def _SyncObj__sendAppendEntries(self) -> None:
        super()._SyncObj__sendAppendEntries()
        self.last_sent = (self.last_index(), self.commit_index)

    # -- queries -----------------------------------------------------------------------------------------
    def leads(self) -> bool:
        return bool(self._SyncObj__raftState == 2)

    def is_candidate(self) -> bool:
        return bool(self._SyncObj__raftState == 1)

    def leader_name(self) -> str | None:
        leader = self._SyncObj__raftLeader
        return None if leader is None else leader.id

    def term(self) -> int:
        return int(self._SyncObj__raftCurrentTerm)

    def last_index(self) -> int:
        return int(self._SyncObj__getCurrentLogIndex())

    def last_term(self) -> int:
        return int(self._SyncObj__getCurrentLogTerm())

    @property
    def next_index(self) -> dict[RaftNode, int]:
        return self._SyncObj__raftNextIndex  # type: ignore[no-any-return]

    def votes(self, peer: str) -> bool:
        """Return whether ``peer`` is another member whose votes and acknowledgements count."""
        return self._member(peer) in self._SyncObj__otherNodes

    def follows(self, peer: str) -> bool:
        """Return whether ``peer`` is another member, either a voter or a learner."""
        return self.votes(peer) or self._member(peer) in self._SyncObj__readonlyNodes

    def match_index(self, peer: str) -> int:
        return int(self._SyncObj__raftMatchIndex.get(self._member(peer), 0))

    def no_op_index(self) -> int | None:
        """Return the index of the no-op entry that the current leader appended at the start of its term."""
        return self._SyncObj__noopIDx  # type: ignore[no-any-return]

    def last_response(self, peer: str) -> float:
        return float(self._SyncObj__lastResponseTime.get(self._member(peer), float("-inf")))

    def seconds_since_response(self, peer: str) -> float:
        return _now_seconds - self.last_response(peer)

    def next_append(self) -> float:
        return float(self._SyncObj__newAppendEntriesTime)

    def schedule_append(self, at: float) -> None:
        self._SyncObj__newAppendEntriesTime = at

    def send_append(self) -> None:
        """Send every connected peer the entries it lacks, and the commit index."""
        self._SyncObj__sendAppendEntries()

    def send_append_to(self, peers: Iterable[str]) -> None:
        """Send AppendEntries only to ``peers``, by hiding the other connections from the library during the call."""
        connected = self._SyncObj__connectedNodes
        self._SyncObj__connectedNodes = {self._members[peer] for peer in peers}
        try:
            super()._SyncObj__sendAppendEntries()
        finally:
            self._SyncObj__connectedNodes = connected

    # -- commands ----------------------------------------------------------------------------------------
    def set_members(self, voters: Iterable[str], learners: Iterable[str], renewed: Iterable[str]) -> None:
        """Replace the other members: ``voters`` count towards majorities, ``learners`` only receive the log.

        The replication state of the ``renewed`` members is reset, because they are new incarnations.
        """
        self._SyncObj__otherNodes = {self._member(name) for name in voters if name != self._me}
        self._SyncObj__readonlyNodes = {self._member(name) for name in learners if name != self._me}
        others = self._SyncObj__otherNodes | self._SyncObj__readonlyNodes
        for member in [member for member in self.next_index if member not in others or member.id in renewed]:
            del self.next_index[member]
            self._SyncObj__raftMatchIndex.pop(member, None)
            self._SyncObj__lastResponseTime.pop(member, None)
        for member in [member for member in others if member not in self.next_index]:
            self.next_index[member] = self.last_index() + 1
            self._SyncObj__raftMatchIndex[member] = 0
            if self.leads():
                self._SyncObj__lastResponseTime[member] = _now_seconds  # the leader's fallback timeout starts now

    def _member(self, name: str) -> RaftNode:
        if name not in self._members:
            self._members[name] = RaftNode(name)
        return self._members[name]

    def submit(self, entry: bytes, callback: Callable[[object, int], None]) -> None:
        self._applyCommand(entry, callback)

    def receive(self, peer: str, message: dict[str, Any]) -> None:
        self._wire.received(self._member(peer), message)

    def connected(self, peer: str) -> None:
        self._wire.connected(self._member(peer))

    def disconnected(self, peer: str) -> None:
        self._wire.disconnected(self._member(peer))

    def transfer_to(self, peer: str) -> bool:
        """Ask ``peer`` to start an election now. Return False if its log is not yet up to date."""
        answers: list[int] = []
        self.transferLeadership(self._member(peer), lambda _result, error: answers.append(error))
        return answers == [FAIL_REASON.SUCCESS]

    def forget_callbacks(self) -> None:
        """Drop the callbacks of a former leader, which the library would otherwise keep forever.

        The replica notifies the callers itself.
        """
        self._SyncObj__commandsWaitingCommit.clear()
