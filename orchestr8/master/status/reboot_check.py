"""Report that the host of a master without a worker needs a reboot. On other hosts, the worker reports that."""

from __future__ import annotations

import math
import platform
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.distributions.updates import reboot_reason_from_files
from orchestr8.master.drain.hosts import masters_without_worker
from orchestr8.master.status.problems.maintenance import master_reboot
from orchestr8.problems import Problem
from orchestr8.raft.store import ReplicatedStore

RebootReason = Callable[[], Awaitable[str]]
_CHECK_SECONDS = 60.0

_log = structlog.get_logger("orchestr8.master")


async def read_reboot_reason() -> str:
    """The master's unit hides the parts of /proc that the check of dnf's packages needs. Raises OSError."""
    return await trio.to_thread.run_sync(reboot_reason_from_files, platform.release(), Path("/"))


class RebootCheck:
    """Cache of this host's reason for a reboot."""

    def __init__(self, store: ReplicatedStore, read_reason: RebootReason | None) -> None:
        self._store, self._read_reason = store, read_reason
        self._reason, self._next_check_at = "", -math.inf

    async def problems(self) -> list[Problem]:
        if self._read_reason is not None and trio.current_time() >= self._next_check_at:
            self._next_check_at = trio.current_time() + _CHECK_SECONDS
            try:
                self._reason = await self._read_reason()
            except OSError as error:
                _log.warning("failed to check the host's updates", why=str(error))
        if not self._reason:
            return []
        me, nodes = self._store.node_id, self._store.view().list(Node)
        masters = [{"name": name, "address": address} for name, address in self._store.members().addresses.items()]
        return [master_reboot(me, self._reason)] if me in masters_without_worker(nodes, masters) else []
