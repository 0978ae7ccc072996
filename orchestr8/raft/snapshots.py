"""Writes snapshots of the state, sends them to lagging followers, and installs snapshots from the leader.

Without snapshots the log would fill the disk, and a master that was down for a week would have to replay all of it.
When the log grows long, the state is therefore written to a file, after which the log up to that index can be deleted.

A follower that needs deleted entries receives the leader's snapshot over the stream ``raft.snapshot``. That stream
shares a connection with the Raft messages but does not block heartbeats. The receiver acknowledges every chunk, which
provides flow control and shows the leader that the follower is alive. It verifies the whole file, loads it and renames
it into place, and only then replaces its own state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import CorruptState, LimitExceeded, Orchestr8Error, RemoteProtocolError, Unavailable
from orchestr8.raft import faultpoints
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.files.disk import UNFINISHED, Disk, SyncFailed
from orchestr8.raft.files.recovery import read_snapshot
from orchestr8.raft.files.snapshot import PREFIX, SnapshotHead, encode
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import RpcStream, TypedStream
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.store.state import State

INCOMING = f"incoming{UNFINISHED}"
_WINDOW_CHUNKS = 4
_FILE_BYTES_MAX = 4 * limits.STORE_BYTES
_RETRY_SECONDS = 10.0  # a large snapshot takes seconds to fail on a full disk

_log = structlog.get_logger("orchestr8.raft")


class Snapshots:
    """Writes a snapshot when the log has grown long, and deletes the files that it makes obsolete."""

    def __init__(self, replica: Replica, disk: Disk, newest: SnapshotHead | None) -> None:
        self.replica = replica
        self.disk = disk
        self.newest = newest
        self.newest_since: float | None = None  # when this process wrote or received the newest snapshot
        self.low_on_space = False  # if set, the log is compacted as far as possible
        self._is_writing = False

    def write_if_due(self, nursery: trio.Nursery) -> None:
        """Start writing a snapshot in ``nursery`` if the log is long enough."""
        if self._is_due() and not self._is_writing:
            self._is_writing = True
            nursery.start_soon(self._write)

    def _is_due(self) -> bool:
        journal, state = self.replica.journal, self.replica.state
        new_entries = self.replica.applied_index - (self.newest.index if self.newest is not None else 1)
        if new_entries <= 0:
            return False
        log_bytes_max = min(
            max(limits.LOG_BYTES_BEFORE_SNAPSHOT_MIN, state.json_bytes // 2), limits.LOG_BYTES_BEFORE_SNAPSHOT
        )
        return (
            new_entries > limits.LOG_ENTRIES_BEFORE_SNAPSHOT
            or journal.bytes_in_memory > log_bytes_max
            or (self.low_on_space and journal.bytes_closed > 0)
        )

    async def _write(self) -> None:
        replica = self.replica
        term = replica.journal.term_at(replica.applied_index)
        assert term is not None
        head = SnapshotHead(replica.applied_index, term, replica.journal.members.at(replica.applied_index))
        chunks = replica.state.dump()
        try:
            await faultpoints.reach("before_snapshot_write", replica.me)
            await self.disk.replace(head.name, encode(head, chunks))
            await faultpoints.reach("after_snapshot_write", replica.me)
        except SyncFailed:
            raise
        except OSError as error:
            _log.error("cannot write a snapshot; the journal will grow until a snapshot succeeds", reason=str(error))
            await trio.sleep(_RETRY_SECONDS)
        else:
            await self.use(head)
        finally:
            self._is_writing = False

    async def use(self, head: SnapshotHead) -> None:
        """Compact the log and delete older snapshots, now that the file of ``head`` is complete."""
        if self.newest is not None and self.newest.index >= head.index:
            await self._remove_older_than(self.newest)
            return
        self.newest = head
        self.newest_since = trio.current_time()
        journal = self.replica.journal
        journal.members.set_base(head.index, head.members)
        entries, size = limits.LOG_ENTRIES_KEPT_AFTER_SNAPSHOT, limits.LOG_BYTES_KEPT_AFTER_SNAPSHOT
        size = 0 if self.low_on_space else min(size, self.replica.state.json_bytes // 8 + limits.LOG_BYTES_KEPT_MIN)
        journal.compact(journal.compaction_index(head.index, entries, size))
        for name in journal.take_obsolete_segments():
            await faultpoints.reach("while_forgetting", self.replica.me)
            await self.disk.remove(name)
        await self._remove_older_than(head)

    async def _remove_older_than(self, head: SnapshotHead) -> None:
        """Remove all older snapshots, including any that was superseded while it was being written or received."""
        for name in await self.disk.names():
            if name.startswith(PREFIX) and name < head.name:
                await self.disk.remove(name)


class SnapshotOffer(msgspec.Struct, frozen=True):
    term: int  # of the leader that sends the snapshot
    index: int  # of the last entry in the snapshot


STREAM = RpcStream[SnapshotOffer, bytes, Annotated[int, msgspec.Meta(ge=0)]]("raft.snapshot", MASTERS)


class SnapshotSender:
    """Sends the leader's newest snapshot to the peers that need it."""

    def __init__(self, snapshots: Snapshots, transport: PeerTransport, wake: Callable[[], None]) -> None:
        """``wake`` triggers the driver's next round."""
        self._snapshots = snapshots
        self._replica = snapshots.replica
        self._transport = transport
        self._wake = wake

    def start(self, peer: str, nursery: trio.Nursery) -> None:
        nursery.start_soon(self._send, peer)

    async def _send(self, peer: str) -> None:
        head = self._snapshots.newest
        connection = self._transport.connection(peer)
        index = None
        try:
            if head is None or connection is None:
                return
            _log.info("sending a snapshot", peer=peer, index=head.index)
            offer = SnapshotOffer(self._replica.term, head.index)
            async with STREAM.open(connection.stream, offer) as stream:
                index = await self._send_chunks(peer, head, stream)
        except (Orchestr8Error, trio.EndOfChannel, FileNotFoundError) as error:
            _log.warning("the peer did not accept the snapshot", peer=peer, reason=str(error))
            await trio.sleep(limits.APPEND_PERIOD_SECONDS)  # the peer will request another snapshot
        finally:
            self._replica.snapshot_ended(peer, index, trio.current_time())
            self._wake()

    async def _send_chunks(self, peer: str, head: SnapshotHead, stream: TypedStream[bytes, int]) -> int:
        offset = unacknowledged = 0
        while chunk := await self._snapshots.disk.read(head.name, offset, limits.SNAPSHOT_CHUNK_BYTES):
            await stream.send(chunk)
            offset += len(chunk)
            unacknowledged += 1
            while unacknowledged >= _WINDOW_CHUNKS:
                await self._receive_ack(peer, stream)
                unacknowledged -= 1
        await stream.send_eof()
        while True:
            index = await self._receive_ack(peer, stream)
            if index:
                return index

    async def _receive_ack(self, peer: str, stream: TypedStream[bytes, int]) -> int:
        """Return 0 for an acknowledged chunk, or the peer's new index once the transfer is complete."""
        answer = await stream.receive()
        self._replica.snapshot_progress(peer, trio.current_time())
        return answer


class SnapshotReceiver:
    """Receives snapshots from the leader, one at a time."""

    def __init__(
        self,
        snapshots: Snapshots,
        transport: PeerTransport,
        install: Callable[[State, SnapshotHead], bool],
        fail: Callable[[Exception], None],
    ) -> None:
        """``install`` replaces the state if the snapshot is newer. ``fail`` shuts down the store with an error."""
        self._snapshots = snapshots
        self._replica = snapshots.replica
        self._disk = snapshots.disk
        self._transport = transport
        self._install = install
        self._fail = fail
        self._is_receiving = False

    async def serve(self, peer: RpcPeer, offer: SnapshotOffer, stream: TypedStream[int, bytes]) -> None:
        self._transport.check_is_member(peer)
        replica = self._replica
        if offer.term < replica.term or replica.leader != peer.short_name:
            raise Unavailable(f"{peer.short_name} is not the leader of term {replica.term}")
        if self._is_receiving:
            raise Unavailable("another snapshot is already being received")
        self._is_receiving = True
        try:
            head = await self._receive_and_install(offer, stream)
            await stream.send(head.index if head is not None else replica.applied_index)
            await stream.send_eof()
        except SyncFailed as error:
            self._fail(error)
            raise Unavailable("the receiver's disk has failed") from error
        except OSError as error:  # disk full: the leader will retry, and this master keeps its state until then
            await self._disk.remove(INCOMING)
            raise Unavailable(f"cannot store the snapshot: {error.strerror}") from error
        finally:
            self._is_receiving = False

    async def _receive_and_install(self, offer: SnapshotOffer, stream: TypedStream[int, bytes]) -> SnapshotHead | None:
        disk, name = self._disk, INCOMING
        await disk.remove(name)
        offset = 0
        async for chunk in stream:
            if offset + len(chunk) > _FILE_BYTES_MAX:
                raise LimitExceeded(f"the snapshot is larger than {_FILE_BYTES_MAX} bytes")
            await disk.write(name, offset, chunk)
            await faultpoints.reach("mid_install", self._replica.me)
            offset += len(chunk)
            await stream.send(0)
        try:
            head, state = await read_snapshot(disk, name, self._replica.state)
        except CorruptState as error:
            raise RemoteProtocolError(f"the received snapshot is damaged: {error.message}") from error
        if head.index != offer.index or head.index <= self._replica.applied_index:
            return None
        await faultpoints.reach("before_install_rename", self._replica.me)
        await disk.rename(name, head.name)
        await faultpoints.reach("after_install_rename", self._replica.me)
        if not self._install(state, head):
            return None
        _log.info("installed a snapshot", index=head.index, term=head.term)
        await self._snapshots.use(head)
        return head
