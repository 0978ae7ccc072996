"""Detects a leader that lacks committed entries, which happens if the disks of a majority are rolled back.

Raft's own consistency check can miss this. It assumes that an index and a term identify an entry, but the rolled-back
masters may reuse a term. It also cannot compare the entries that a follower has compacted. A follower therefore asks
each leader that it connects to for the last entry that was committed locally.
"""

from __future__ import annotations

import zlib

import msgspec
import trio

from orchestr8.errors import Diverged, Orchestr8Error, Unavailable
from orchestr8.raft.core.guard import OVERRULED
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.log import LogEntries
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer

_RESPONSE_TIMEOUT_SECONDS = 10.0


class EntryFingerprint(msgspec.Struct, frozen=True):
    """Identifies an entry. ``term`` and ``checksum`` are None if the log no longer has them."""

    index: int
    term: int | None
    checksum: int | None


class _Query(msgspec.Struct, frozen=True):
    leader_term: int
    entry: EntryFingerprint


LACKS_ENTRY = RpcCall[_Query, bool]("raft.lacks_entry", MASTERS)


def fingerprint(log: LogEntries, index: int) -> EntryFingerprint:
    command = log.command_at(index)
    has_term = command is not None or log.base_is_known
    return EntryFingerprint(
        index, log.term_at(index) if has_term else None, None if command is None else zlib.crc32(command)
    )


def lacks_entry(log: LogEntries, entry: EntryFingerprint) -> bool:
    """Return whether ``log`` certainly ends before ``entry``, or has another entry in its place."""
    own = fingerprint(log, entry.index)
    pairs = ((own.term, entry.term), (own.checksum, entry.checksum))
    return entry.index > log.last_index or any(None not in pair and pair[0] != pair[1] for pair in pairs)


class LostWriteDetector:
    """Fails the store if the leader lacks a committed entry, so that the local log is preserved and replaced."""

    def __init__(self, driver: Driver, transport: PeerTransport) -> None:
        self._driver = driver
        self._transport = transport
        self._entry = self._last_committed()  # taken before a new leader can append to the log

    async def run(self) -> None:
        while True:
            leader = self._connected_leader()
            is_verified = leader is not None and await self._verify(*leader)
            was_leader = self._driver.replica.leads
            while self._connected_leader() == leader and self._driver.replica.leads == was_leader:
                await self._driver.changed.wait()
            if is_verified or was_leader:
                self._entry = self._last_committed()

    async def serve(self, peer: RpcPeer, query: _Query) -> bool:
        self._transport.check_is_member(peer)
        replica = self._driver.replica
        if not replica.leads or replica.term != query.leader_term:  # only then must it have every committed entry
            raise Unavailable(f"{replica.me} is not the leader of term {query.leader_term}")
        return lacks_entry(replica.journal, query.entry)

    def _last_committed(self) -> EntryFingerprint:
        return fingerprint(self._driver.replica.journal, self._driver.replica.core.commit_index)

    def _connected_leader(self) -> tuple[str, int] | None:
        replica = self._driver.replica
        leader = replica.leader
        return (leader, replica.term) if leader is not None and leader in replica.connected else None

    async def _verify(self, leader: str, term: int) -> bool:
        """Return whether the leader has confirmed the entry."""
        connection = self._transport.connection(leader)
        if connection is None:
            return False
        try:
            with trio.fail_after(_RESPONSE_TIMEOUT_SECONDS):
                is_lost = await LACKS_ENTRY.call(connection, _Query(term, self._entry))
        except (Orchestr8Error, trio.TooSlowError):
            return False
        if is_lost:
            reason = f"the leader of term {term} lacks entry {self._entry.index}, which is committed here"
            self._driver.fail(Diverged(f"{OVERRULED}: {reason}"))
        return not is_lost
