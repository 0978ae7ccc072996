"""Opens a master's store: recovers its directory, fetches a fresh copy if it is damaged, and runs its tasks.

In Raft, a follower learns the commit index from the leader. Without a leader, a restarted master would serve the state
of its last snapshot, so the commit index is also saved once a second while entries are being applied. The file is never
synced and may be missing or outdated. The master then shows less than was committed, but never more. The file
identifies the incarnation and the history, so it is never applied to a different log.
"""

from __future__ import annotations

import contextlib
import hashlib
import struct
import zlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random

import structlog
import trio

from orchestr8.errors import ConfigError, CorruptState, Orchestr8Error
from orchestr8.raft import admin, peer_sender, proposer, snapshots
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.files.recovery import RecoveredMaster, recover
from orchestr8.raft.health import audit, disk_reserve, longer_log, lost_writes, stale_disks
from orchestr8.raft.leader_probe import PROBE_LEADER
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership import members, rejoin
from orchestr8.raft.membership.founding import Founding
from orchestr8.raft.membership.members import Members, RaftSettings
from orchestr8.raft.membership.succession import IS_ALIVE, Succession
from orchestr8.raft.store import CHANGE, ReplicatedStore
from orchestr8.raft.transport import LEVEL, PeerTransport
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick

COMMIT_INDEX_FILE = "committed"
_COMMIT_INDEX = struct.Struct("<8sQI")  # id of the log, index, CRC of both
_SAVE_SECONDS = 1.0
_SUPERSEDED_SECONDS = 5.0  # how often a master with an old epoch asks to be replaced
_log = structlog.get_logger("orchestr8.raft")


@asynccontextmanager
async def open_store(
    settings: RaftSettings,
    network: Network,
    disk: Disk,
    random: Random,
    service: RpcService,
    clock: Clock | None = None,
) -> AsyncIterator[ReplicatedStore]:
    """Open this master's store for the duration of the block.

    The RPC methods for other masters are added to ``service``, which the caller must serve at this master's address.
    With a ``clock``, transactions are timestamped.

    Raises CorruptState if the files in ``disk`` are damaged and no other master has a copy, and ConfigError if they
    belong to another master or the settings do not list this master. The block itself can fail with ReopenStore (see
    rejoin.run_and_reopen), or with any error that stops the replica, such as a violated invariant.
    """
    me = settings.node_id
    if me not in settings.members:
        raise ConfigError(f"raft: node_id {me!r} is not among the members {sorted(settings.members)}")
    recovered = await _recover_or_rejoin(settings, network, disk, random)
    may_have_lost_data = recovered.is_blank and bool(settings.others)
    replica = Replica(
        me,
        recovered.journal,
        recovered.state,
        recovered.applied_index,
        random.uniform,
        trio.current_time(),
        id=recovered.founding.id,
        may_have_lost_data=may_have_lost_data,
    )
    if not recovered.is_blank:
        replica.restore_commit_index(await _load_commit_index(disk, recovered.founding))
    driver = Driver(replica, disk, recovered.snapshot)
    succession = Succession(replica, disk, network)
    await succession.load()
    transport = PeerTransport(me, settings.members, network, driver, replica, succession, random)
    driver.send, driver.flush = transport.send, transport.flush
    driver.send_snapshot = snapshots.SnapshotSender(driver.snapshots, transport, driver.wake).start
    store = ReplicatedStore(settings, driver, transport, clock)
    await store.kept_logs.refresh()
    receiver = snapshots.SnapshotReceiver(driver.snapshots, transport, driver.install, driver.fail)
    rejoining = rejoin.RejoinService(lambda: not replica.journal.is_pristine, store.members, store.change_members)
    raft = RpcService(
        proposer.PROPOSE.handled_by(store.proposer.serve_propose),
        proposer.BARRIER.handled_by(store.proposer.serve_read_index),
        PROBE_LEADER.handled_by(store.probe.serve),
        CHANGE.handled_by(store.serve_change),
        audit.DIGEST.handled_by(store.auditor.serve_digest),
        audit.RESULT.handled_by(store.auditor.serve_result),
        disk_reserve.REPORT.handled_by(store.disk_reserve.serve_report),
        LEVEL.handled_by(transport.serve_level),
        peer_sender.STREAM.handled_by(transport.serve),
        snapshots.STREAM.handled_by(receiver.serve),
        admin.PROGRESS.handled_by(store.admin.serve_progress),
        admin.TRANSFER_LEADERSHIP.handled_by(store.admin.serve_transfer),
        admin.PAUSE.handled_by(store.write_pauses.serve),
        stale_disks.REPORT.handled_by(store.stale_disks.serve),
        longer_log.LOG_END.handled_by(store.longer_log.serve),
        lost_writes.LACKS_ENTRY.handled_by(store.lost_writes.serve),
        IS_ALIVE.handled_by(succession.serve),
        rejoin.FOUNDED.handled_by(rejoining.serve_founded),
        rejoin.REPLACE.handled_by(rejoining.serve_replace),
    )
    service.include(raft, critical=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run)
        nursery.start_soon(_save_commit_index, driver, disk, recovered.founding)
        nursery.start_soon(transport.run)
        nursery.start_soon(store.run)
        nursery.start_soon(_rejoin_if_needed, settings, network, disk, random, driver, transport, rejoining.empty_peers)
        try:
            yield store
        finally:
            nursery.cancel_scope.cancel()


async def _recover_or_rejoin(settings: RaftSettings, network: Network, disk: Disk, random: Random) -> RecoveredMaster:
    """Recover the directory. If its files are damaged and there are other masters, rejoin with a fresh copy."""
    me = settings.node_id
    founders = members.founding_members(settings.members)
    try:
        return await recover(disk, me, founders)
    except CorruptState as error:
        last_members = await _known_members(disk)
        others = {name: at for name, at in {**last_members.addresses, **settings.members}.items() if name != me}
        if not others:
            raise
        _log.error("this master's files cannot be trusted; requesting a fresh copy", reason=error.message)
    founding = await rejoin.retry_replacement(network, others, settings.members[me], random)
    await foundings.prepare(disk, founding)
    return await recover(disk, me, founders)


async def _known_members(disk: Disk) -> Members:
    try:
        founding = await foundings.read(disk)
    except CorruptState:
        founding = None
    return founding.members if founding is not None else Members()


async def _rejoin_if_needed(
    settings: RaftSettings,
    network: Network,
    disk: Disk,
    random: Random,
    driver: Driver,
    transport: PeerTransport,
    empty: rejoin.EmptyPeers,
) -> None:
    """Rejoin the cluster if this master has lost its data or the cluster has moved to a new epoch.

    Raises ReopenStore once the directory is prepared for the next start.
    """
    me = settings.node_id
    own_address = settings.members[me]
    others = settings.others
    if driver.replica.may_have_lost_data:
        if await rejoin.has_lost_data(network, others, random, empty):
            _log.warning("the cluster exists, but this master's directory is empty; fetching a fresh copy")
            await foundings.prepare(disk, await rejoin.retry_replacement(network, others, own_address, random))
            raise foundings.ReopenStore(f"{me} is rejoining as a new member")
        driver.replica.confirm_data_complete(trio.current_time(), are_all_new=empty.names >= others.keys())
        driver.wake()
    id = foundings.new_id(random)
    while True:
        for peer in sorted(transport.superseded_by):
            for address in transport.addresses(peer):
                try:
                    founding = await rejoin.request_replacement(network, address, own_address, id)
                except Orchestr8Error:
                    continue  # the peer rejects this master; ``transport.refusal_reasons`` has the reason
                await foundings.prepare(disk, founding)
                raise foundings.ReopenStore(f"{me} is rejoining in the epoch of {peer}")
        await trio.sleep_until(next_tick(_SUPERSEDED_SECONDS))


def encode_commit_index(founding: Founding, index: int) -> bytes:
    log_id = _log_id(founding)
    return _COMMIT_INDEX.pack(log_id, index, zlib.crc32(log_id + index.to_bytes(8, "little")))


def decode_commit_index(data: bytes, founding: Founding) -> int:
    """Return the index, or 0 if ``data`` is damaged or belongs to another log."""
    if len(data) != _COMMIT_INDEX.size:
        return 0
    log_id, index, crc = _COMMIT_INDEX.unpack(data)
    is_intact = crc == zlib.crc32(log_id + index.to_bytes(8, "little"))
    return int(index) if is_intact and log_id == _log_id(founding) else 0


async def _load_commit_index(disk: Disk, founding: Founding) -> int:
    """Return the saved index, or 0 if there is none."""
    if COMMIT_INDEX_FILE not in await disk.names():
        return 0
    try:
        return decode_commit_index(await disk.read(COMMIT_INDEX_FILE), founding)
    except OSError:
        return 0


async def _save_commit_index(driver: Driver, disk: Disk, founding: Founding) -> None:
    """Keep saving the commit index. If a write fails, the previous index remains."""
    saved = 0
    replica = driver.replica
    while True:
        index = min(replica.applied_index, replica.journal.durable_index)
        if index <= saved:
            await driver.advanced.wait()
        else:
            with contextlib.suppress(OSError):
                await disk.write(COMMIT_INDEX_FILE, 0, encode_commit_index(founding, index))
            saved = index
        await trio.sleep(_SAVE_SECONDS)


def _log_id(founding: Founding) -> bytes:
    return hashlib.sha256(f"{founding.id}/{founding.members.cluster}".encode()).digest()[:8]
