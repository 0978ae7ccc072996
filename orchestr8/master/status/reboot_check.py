"""Report that the host of a master without a worker needs a reboot, and request it. Elsewhere, the worker does both.

The master has no privileges. It creates a file that starts orchestr8-reboot.service
(cli/hosts/upgrade/pending_reboot.py).
"""

from __future__ import annotations

import math
import platform
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import structlog
import trio

from orchestr8 import config
from orchestr8.api.cluster.node import Node
from orchestr8.distributions.updates import reboot_reason_from_files
from orchestr8.errors import Conflict, Forbidden, OutcomeUnknown, Unavailable
from orchestr8.master.drain import hosts
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.state.master_host import MASTER_HOST, MasterHost, MasterHostRequest
from orchestr8.master.status.problems.maintenance import master_reboot
from orchestr8.problems import Problem
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import RpcService
from orchestr8.upgrade.paths import UpgradePaths

RebootReason = Callable[[], Awaitable[str]]
_CHECK_SECONDS = 60.0
_RESPONSE_SECONDS = 10.0

_log = structlog.get_logger("orchestr8.master")


class Rebooter(NamedTuple):
    """The ID of the host's present boot, and the function that requests a reboot. It raises OSError."""

    boot_id: str
    request: Callable[[], Awaitable[None]]


def own_rebooter() -> Rebooter | None:
    """Return None unless the master runs in its unit, which passes the boot ID and pulls in orchestr8-reboot.path."""
    boot_id = config.systemd_environment().boot_id
    return Rebooter(boot_id, trio.Path(UpgradePaths().reboot_request).touch) if boot_id else None


async def read_reboot_reason() -> str:
    """The master's unit hides the parts of /proc that the check of dnf's packages needs. Raises OSError."""
    return await trio.to_thread.run_sync(reboot_reason_from_files, platform.release(), Path("/"))


class RebootCheck:
    """Cache of this host's reason for a reboot, and client for the hosts of all masters."""

    def __init__(
        self,
        store: ReplicatedStore,
        sessions: WorkerSessions,
        read_reason: RebootReason | None,
        rebooter: Rebooter | None,
    ) -> None:
        self._store, self._sessions, self._read_reason, self._rebooter = store, sessions, read_reason, rebooter
        self._obstacle = "" if rebooter is not None else "it does not run as this version's orchestr8-master.service"
        self._reason, self._next_check_at = "", -math.inf

    def service(self) -> RpcService:
        return RpcService(MASTER_HOST.answered_by(self._answer))

    async def problems(self) -> list[Problem]:
        if trio.current_time() >= self._next_check_at:
            await self._refresh()
        if not self._reason:
            return []
        me, view, members = self._store.node_id, self._store.view(), self._store.members()
        masters = [{"name": name, "address": address} for name, address in members.addresses.items()]
        if me not in hosts.masters_without_worker(view.list(Node), masters):
            return []
        return [master_reboot(me, self._reason, self._obstacle or hosts.lack_of_voters(me, members.voters))]

    async def ask(self, master: str, request: MasterHostRequest) -> MasterHost | None:
        """Return the state of a master's host, or None if that master is not responding. Raises Conflict."""
        if master == self._store.node_id:
            return await self._answer(request)
        with trio.move_on_after(_RESPONSE_SECONDS), suppress(trio.EndOfChannel, Forbidden, Unavailable, OutcomeUnknown):
            async with MASTER_HOST.open(partial(self._sessions.open_master_stream, master), request) as stream:
                return await stream.receive()
        return None

    async def _answer(self, request: MasterHostRequest) -> MasterHost:
        await self._refresh()
        if self._rebooter is not None and request.reboots_from == self._rebooter.boot_id:
            try:
                await self._rebooter.request()
            except OSError as error:
                raise Conflict(f"master {self._store.node_id} cannot request a reboot: {error}") from error
        return MasterHost(self._rebooter.boot_id if self._rebooter else "", self._reason, self._obstacle)

    async def _refresh(self) -> None:
        self._next_check_at = trio.current_time() + _CHECK_SECONDS
        try:
            self._reason = await self._read_reason() if self._read_reason is not None else ""
        except OSError as error:
            _log.warning("failed to check the host's updates", why=str(error))
