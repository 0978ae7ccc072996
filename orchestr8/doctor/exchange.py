"""The ``host.check`` stream, which asks a master or worker to check its host.

The host immediately sends ``{at}``, which is used to measure clock skew, and then an Examination. The request has no
parameters. Each host probes only the members that it already knows, so a caller cannot aim it at another address.
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import TypedDict

import trio

from orchestr8.config import MasterSection, WorkerSection
from orchestr8.doctor import ports
from orchestr8.doctor.host import check_host
from orchestr8.doctor.model import CheckResult, Examination, OverlaySurvey, ProbedPort
from orchestr8.rpc.methods import Empty, ReplyStream, RpcStream
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.util.clock import Clock


class HostCheckMessage(TypedDict, total=False):
    at: float
    checks: tuple[CheckResult, ...]
    ports: tuple[ProbedPort, ...]
    overlay: OverlaySurvey | None


HOST_CHECK = RpcStream[Empty, None, HostCheckMessage]("host.check", MASTERS)


@dataclass(frozen=True, slots=True)
class Instruments:
    """The functions that examine a real host. The simulation replaces both."""

    check_host: Callable[[], Awaitable[list[CheckResult]]]
    knock: ports.Knock = ports.knock

    @classmethod
    def of(cls, name: str, *, master: MasterSection | None = None, worker: WorkerSection | None = None) -> Instruments:
        """Return the instruments for the role that runs in this process."""
        check = functools.partial(check_host, name, master=master, worker=worker, running=True)
        one_thread = trio.CapacityLimiter(1)  # also counts an abandoned thread that is stuck on a dead disk
        return cls(lambda: trio.to_thread.run_sync(check, abandon_on_cancel=True, limiter=one_thread))

    async def examine(self, targets: Iterable[tuple[str, int]]) -> Examination:
        """Check this host, and probe each address and port."""
        checks = await self.check_host()
        return Examination(checks=tuple(checks), ports=await ports.probe_ports(targets, self.knock))


def check_service(clock: Clock, examine: Callable[[], Awaitable[Examination]]) -> RpcService:
    """Return the RPC service that masters call. It runs one examination at a time."""
    lock = trio.Lock()

    async def check(_params: None, stream: ReplyStream[HostCheckMessage]) -> None:
        await stream.send(HostCheckMessage(at=clock.now().timestamp()))
        async with lock:
            found = await examine()
        await stream.send(HostCheckMessage(checks=found.checks, ports=found.ports, overlay=found.overlay))

    return RpcService(HOST_CHECK.streamed_by(check))
