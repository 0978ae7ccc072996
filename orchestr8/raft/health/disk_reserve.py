"""Keep a reserve on the disk, and give it up when the disk runs full.

A database that meets a full disk without a reserve cannot even delete: each delete is a log entry that needs space. So
while there is space, a file holds limits.DISK_RESERVE_BYTES (a twentieth of a small file system). When the disk is
nearly full or a write has failed for lack of space, the file is removed and the master is *short of space*: a leader
hands over to a master that is not, the log is compacted to its last entry, and the journal continues in the space that
the reserve left.

When a majority of the masters is short of space, the leader refuses everything that grows and accepts deletes: the
reserve is for these, the snapshot and the journal. Once there is space again the reserve is created anew. Masters tell
each other when they are short of space. Only when even the reserve is used up are writes no longer acknowledged
(driver.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Any

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.disk import Disk, DiskSpace
from orchestr8.raft.membership.founding import ASIDE
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.service import RpcPeer
from orchestr8.wakeup import next_tick

TELL = "raft.room"
RESERVE = "reserve"
_REPORT_SECONDS = 5.0  # how often a master that is short of space says so; after three times of silence it is not
_CHECK_SECONDS = 5.0
_BLOCK_BYTES = 4_096

_log = structlog.get_logger("orchestr8.raft")


class DiskReport(msgspec.Struct, frozen=True):
    """Tell another master whether this one is short of space."""

    short: bool


@dataclass(frozen=True, slots=True)
class ReserveDecision:
    """Say whether the master is low on space from now on, and whether to create or remove the reserve."""

    low_on_space: bool
    make_reserve: bool = False
    remove_reserve: bool = False


def reserve_bytes(total_bytes: int) -> int:
    return min(limits.DISK_RESERVE_BYTES, total_bytes // 20) // _BLOCK_BYTES * _BLOCK_BYTES


def decide(space: DiskSpace, *, reserved: bool, short: bool, refused: bool) -> ReserveDecision:
    """Decide what to do about the reserve. ``refused`` means that a write has failed for lack of space.

    The bounds lie apart, so that a disk near one of them does not alternate between the two.
    """
    reserve = reserve_bytes(space.total_bytes)
    if not refused and space.free_bytes >= reserve + reserve // 2 and not reserved:
        return ReserveDecision(low_on_space=False, make_reserve=reserve > 0)
    if refused or short or space.free_bytes < reserve // 4:
        return ReserveDecision(low_on_space=True, remove_reserve=reserved)
    return ReserveDecision(low_on_space=False)


class DiskReserve:
    """Watch the disk of this master, and know which other masters are short of space."""

    def __init__(
        self,
        me: str,
        driver: Driver,
        transport: PeerTransport,
        hand_over: Callable[[Collection[str]], Awaitable[object]],
    ) -> None:
        """Start without a reserve. ``hand_over`` transfers leadership to a master that is not among the given ones."""
        self.low_on_space = False
        self.has_reserve = False
        self.space = DiskSpace(0, 0)
        self._me = me
        self._driver = driver
        self._disk: Disk = driver.disk
        self._transport = transport
        self._hand_over = hand_over
        self._short_since: dict[str, float] = {}  # when each master last said that it is short of space
        self._changed = trio.Event()

    @property
    def refusal_reason(self) -> str:
        """Return why a leader must accept nothing that grows, or "" if it may."""
        if not self.low_on_space and not self._short_since:
            return ""  # the usual case first, as this is asked for every write
        voters, short_ones = self._driver.replica.members.voters, self.masters_low_on_space()
        short = [name for name in voters if name in short_ones]
        if not short or is_majority(len(voters) - len(short), len(voters)):
            return ""
        return (
            f"no space left on the disks of {', '.join(short)}: only deletes are taken; what to do: free space in the"
            " masters' state directories (/var/lib/orchestr8), or delete objects"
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
        """Free space for a write that failed for lack of it. Return True if the write may be tried again."""
        had_reserve = self.has_reserve
        await self._follow(decide(self.space, reserved=self.has_reserve, short=self.low_on_space, refused=True))
        return had_reserve

    async def _check_space(self) -> None:
        self.space = await self._disk.space()
        decision = decide(self.space, reserved=self.has_reserve, short=self.low_on_space, refused=False)
        await self._follow(decision)

    async def _follow(self, decision: ReserveDecision) -> None:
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
                _log.error("no space left on the disk: the reserve is given up", free_bytes=self.space.free_bytes)
            else:
                _log.info("there is space on the disk again", free_bytes=self.space.free_bytes)
                await self._report()

    # -- between masters ---------------------------------------------------------------------------------------
    def masters_low_on_space(self) -> set[str]:
        since = trio.current_time() - 3 * _REPORT_SECONDS
        return {name for name, at in self._short_since.items() if at >= since} | (
            {self._me} if self.low_on_space else set()
        )

    async def serve_report(self, peer: RpcPeer, params: Any) -> Any:
        self._transport.check_is_member(peer)
        self._short_since.pop(peer.short_name, None)
        if msgspec.convert(params, DiskReport).short:
            self._short_since[peer.short_name] = trio.current_time()
        return {}

    async def _report(self) -> None:
        await self._transport.call_all(TELL, DiskReport(self.low_on_space), limits.ELECTION_SECONDS_MIN)
