"""Reports whether the host needs a reboot and, while a maintenance window is set, whether it installs updates."""

from __future__ import annotations

import math

import trio

from orchestr8.api.well_known import AUTOMATIC_UPDATES, REBOOT_REQUIRED
from orchestr8.logs import get_logger
from orchestr8.problems import as_message
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node.network import ConditionRow

_CHECK_SECONDS = 60.0  # a check may start a program


class UpdateConditions:
    """The node's conditions about updates. They are read before the first status, so none is from an earlier boot."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._rows: tuple[ConditionRow, ...] = ()
        self._checked_at, self.had_window = -math.inf, False

    async def rows(self, *, has_window: bool) -> tuple[ConditionRow, ...]:
        if has_window != self.had_window or trio.current_time() >= self._checked_at + _CHECK_SECONDS:
            self._checked_at, self.had_window = trio.current_time(), has_window
            try:
                self._rows = await self._check(has_window)
            except OSError as error:
                get_logger().warning("failed to check the host's updates", why=str(error))
        return self._rows

    async def _check(self, has_window: bool) -> tuple[ConditionRow, ...]:
        reason = await self._host.reboot_reason()
        rows: list[ConditionRow] = [(REBOOT_REQUIRED, True, "UpdatesInstalled", reason)] if reason else []
        if has_window:
            lines = "\n".join(as_message(*each) for each in await self._host.updater_problems())
            rows.append((AUTOMATIC_UPDATES, not lines, "Misconfigured" if lines else "Enabled", lines))
        return tuple(rows)
