"""The request with which the leader inspects or reboots the host of a master."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import msgspec

from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS


class MasterHostRequest(msgspec.Struct, frozen=True):
    """The host reboots if ``reboots_from`` is its present boot ID, so a request is safe to repeat."""

    reboots_from: str = ""


class MasterHost(msgspec.Struct, frozen=True):
    """``reason`` is why the host needs a reboot, and ``obstacle`` why its master cannot request one."""

    boot_id: str = ""
    reason: str = ""
    obstacle: str = ""


MASTER_HOST = RpcStream[MasterHostRequest, None, MasterHost]("master.host", MASTERS)
AskMasterHost = Callable[[str, MasterHostRequest], Awaitable[MasterHost | None]]  # None: that master is not responding
