"""Reports to all masters that a master started from an old copy of its disk, for `orchestr8 status`.

raft/core/durability.py explains why that is dangerous and how a master detects it.
"""

from __future__ import annotations

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.raft.core.durability import LogEnd
from orchestr8.raft.driver import Driver
from orchestr8.raft.health.stats import StaleDisk
from orchestr8.raft.transport import PeerTransport
from orchestr8.raft.watch import Signal
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer

_REPORT_SECONDS = 5.0
_REPORTED_SECONDS = 600.0  # the master catches up quickly, but keeps reporting so that an operator notices

_log = structlog.get_logger("orchestr8.raft")


class _Report(msgspec.Struct, frozen=True):
    ended: int
    had: int
    behind: bool


REPORT = RpcCall[_Report, None]("raft.old_copy", MASTERS)


class StaleDisks:
    """The reports from masters with a stale disk. ``changed`` fires for each new report."""

    def __init__(self, me: str, driver: Driver, transport: PeerTransport) -> None:
        self.changed = Signal()
        self._me = me
        self._driver = driver
        self._transport = transport
        self._reports: dict[str, tuple[_Report, float]] = {}  # each report with its expiry time
        self._is_stale = trio.Event()
        transport.on_log_end_reported = self.log_end_reported

    def status(self) -> tuple[StaleDisk, ...]:
        now = trio.current_time()
        return tuple(
            StaleDisk(name, report.ended, report.had, report.behind)
            for name, (report, until) in sorted(self._reports.items())
            if until > now
        )

    def log_end_reported(self, peer: str, end: LogEnd) -> None:
        """Handle a connecting peer's report that the local log once reached ``end``."""
        replica = self._driver.replica
        if replica.may_have_lost_data or end <= replica.log_ends.acknowledged_end:
            return
        replica.log_ends.acknowledged_end = end
        if replica.log_ends.has_lost_entries:
            last_index, acknowledged = replica.journal.last_index, end[1]
            _log.error(
                "this disk is an old copy that lacks writes which this master acknowledged; voting is restricted "
                "until it has caught up",
                last_index=last_index,
                acknowledged_index=acknowledged,
                reminded_by=peer,
            )
            self._record(self._me, _Report(last_index, acknowledged, True), _REPORTED_SECONDS)
            self._is_stale.set()

    async def run(self) -> None:
        while True:
            await self._is_stale.wait()
            self._is_stale = trio.Event()
            ends_at = trio.current_time() + _REPORTED_SECONDS
            while (seconds_left := ends_at - trio.current_time()) > 0:
                report = msgspec.structs.replace(
                    self._reports[self._me][0], behind=self._driver.replica.log_ends.has_lost_entries
                )
                self._record(self._me, report, seconds_left)
                await self._transport.call_all(REPORT, report, limits.ELECTION_SECONDS_MIN)
                await trio.sleep(_REPORT_SECONDS)

    async def serve(self, peer: RpcPeer, params: _Report) -> None:
        self._transport.check_is_member(peer)
        self._record(peer.short_name, params, 3 * _REPORT_SECONDS)

    def _record(self, name: str, report: _Report, seconds: float) -> None:
        before = self._reports.get(name)
        self._reports[name] = (report, trio.current_time() + seconds)
        if before is None or before[0].had != report.had:
            self.changed.fire()
