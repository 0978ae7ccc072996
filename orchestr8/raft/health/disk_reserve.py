"""Reserves disk space in advance, and releases it when the disk fills up.

A database on a full disk cannot even delete objects, because each delete is a log entry that needs space. While there
is enough space, a file therefore occupies limits.DISK_RESERVE_BYTES (or a twentieth of a small file system). When the
disk is nearly full, or a write fails for lack of space, the file is deleted and the master is *low on space*. A leader
in that state transfers leadership to a master that has space, the log is compacted as far as possible, and the journal
continues in the released space.

Masters report to each other when they are low on space. If no majority has space, the leader rejects every write that
could grow the state but still accepts deletes, so that the reserve is left for deletes, the snapshot and the journal.
The reserve is re-created once there is enough space. Writes stop being acknowledged only when the reserve is used up
too (driver.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.disk import Disk, DiskSpace
from orchestr8.raft.membership.founding import ASIDE
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods import Empty, RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer
from orchestr8.util.wakeup import next_tick

RESERVE = "reserve"
_REPORT_SECONDS = 5.0  # how often a master repeats that it is low on space; a report expires after three intervals
_CHECK_SECONDS = 5.0
_BLOCK_BYTES = 4_096

_log = structlog.get_logger("orchestr8.raft")


class DiskReport(msgspec.Struct, frozen=True):
    short: bool  # the master is low on space


REPORT = RpcCall[DiskReport, Empty]("raft.room", MASTERS)


@dataclass(frozen=True, slots=True)
class ReserveDecision:
    """Whether the master is now low on space, and whether to create or remove the reserve."""

    low_on_space: bool
    make_reserve: bool = False
    remove_reserve: bool = False


def reserve_bytes(total_bytes: int) -> int:
    return min(limits.DISK_RESERVE_BYTES, total_bytes // 20) // _BLOCK_BYTES * _BLOCK_BYTES


def decide(space: DiskSpace, *, reserved: bool, short: bool, refused: bool) -> ReserveDecision:
    """Decide whether to create or remove the reserve. ``refused`` means that a write failed for lack of space.

    The two thresholds are far apart, so that a disk near one of them does not flap between the two states.
    """
    reserve = reserve_bytes(space.total_bytes)
    if not refused and space.free_bytes >= reserve + reserve // 2 and not reserved:
        return ReserveDecision(low_on_space=False, make_reserve=reserve > 0)
    if refused or short or space.free_bytes < reserve // 4:
        return ReserveDecision(low_on_space=True, remove_reserve=reserved)
    return ReserveDecision(low_on_space=False)


class DiskReserve:
    """Monitors this master's disk, and tracks which other masters are low on space."""

    def __init__(
        self,
        me: str,
        driver: Driver,
        transport: PeerTransport,
        hand_over: Callable[[Collection[str]], Awaitable[object]],
    ) -> None:
        """Start without a reserve. ``hand_over(avoid)`` transfers leadership to a master outside ``avoid``."""
        self.low_on_space = False
        self.has_reserve = False
        self.space = DiskSpace(0, 0)
        self._me = me
        self._driver = driver
        self._disk: Disk = driver.disk
        self._transport = transport
        self._hand_over = hand_over
        self._low_space_reported_at: dict[str, float] = {}  # when each master last reported that it is low on space
        self._changed = trio.Event()

    @property
    def refusal_reason(self) -> str:
        """Return the reason why a leader must reject writes that grow the state, or "" if it may accept them."""
        if not self.low_on_space and not self._low_space_reported_at:
            return ""  # fast path, because this runs for every write
        voters, low_on_space = self._driver.replica.members.voters, self.masters_low_on_space()
        short = [name for name in voters if name in low_on_space]
        if not short or is_majority(len(voters) - len(short), len(voters)):
            return ""
        return (
            f"no space left on the disks of {', '.join(short)}: only deletes are accepted; what to do: free space in "
            "the masters' state directories (/var/lib/orchestr8), or delete objects"
        )

    async def run(self) -> None:
        self.has_reserve = RESERVE in await self._disk.names()
        next_report = 0.0
        while True:
            await self._check_space()
            now = trio.current_time()
            if self.low_on_space and now >= next_report:
                await self._report()
                next_report = now + _REPORT_SECONDS
            replica = self._driver.replica
            if (
                self.low_on_space
                and replica.leads
                and replica.connected & set(replica.voting_peers) - self.masters_low_on_space()
            ):
                await self._hand_over(self.masters_low_on_space())
            with trio.move_on_at(next_tick(_CHECK_SECONDS)):
                await self._changed.wait()
            self._changed = trio.Event()

    async def free_space(self) -> bool:
        """Release the reserve after a write failed for lack of space. Return whether the write is worth retrying."""
        had_reserve = self.has_reserve
        await self._apply_decision(decide(self.space, reserved=self.has_reserve, short=self.low_on_space, refused=True))
        return had_reserve

    async def _check_space(self) -> None:
        self.space = await self._disk.space()
        decision = decide(self.space, reserved=self.has_reserve, short=self.low_on_space, refused=False)
        await self._apply_decision(decision)

    async def _apply_decision(self, decision: ReserveDecision) -> None:
        if decision.remove_reserve:
            self.has_reserve = False
            for name in await self._disk.names():
                if name == RESERVE or name.startswith(ASIDE):
                    await self._disk.remove(name)
        if decision.make_reserve:
            try:
                await self._disk.allocate(RESERVE, reserve_bytes(self.space.total_bytes))
                self.has_reserve = True
            except OSError as error:
                _log.warning("cannot reserve space on the disk", reason=str(error))
        if decision.low_on_space != self.low_on_space:
            self.low_on_space = self._driver.snapshots.low_on_space = decision.low_on_space
            self._changed.set()
            self._driver.wake()
            if decision.low_on_space:
                _log.error("no space left on the disk: released the reserved space", free_bytes=self.space.free_bytes)
            else:
                _log.info("the disk has free space again", free_bytes=self.space.free_bytes)
                await self._report()

    # -- between masters ---------------------------------------------------------------------------------------
    def masters_low_on_space(self) -> set[str]:
        since = trio.current_time() - 3 * _REPORT_SECONDS
        return {name for name, at in self._low_space_reported_at.items() if at >= since} | (
            {self._me} if self.low_on_space else set()
        )

    async def serve_report(self, peer: RpcPeer, params: DiskReport) -> None:
        self._transport.check_is_member(peer)
        self._low_space_reported_at.pop(peer.short_name, None)
        if params.short:
            self._low_space_reported_at[peer.short_name] = trio.current_time()

    async def _report(self) -> None:
        await self._transport.call_all(REPORT, DiskReport(self.low_on_space), limits.ELECTION_SECONDS_MIN)
