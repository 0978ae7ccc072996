"""Both ends of the ``host.check`` stream, which asks a master or worker to check its host.

The host immediately sends ``{at}``, which is used to measure clock skew, and then an Examination. The request has no
parameters. Each host probes only the members that it already knows, so a caller cannot aim it at another address.
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any

import msgspec
import trio

from orchestr8.config import MasterSection, WorkerSection
from orchestr8.doctor import ports
from orchestr8.doctor.host import check_host
from orchestr8.doctor.model import CheckResult, Examination
from orchestr8.doctor.pairs import ahead_seconds
from orchestr8.doctor.report import HostAnswer
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.util.clock import Clock

METHOD = "host.check"
_FIRST_MESSAGE_SECONDS = 8.0
_RESPONSE_SECONDS = 45.0  # an API request times out after 60 s


class _ClockReading(msgspec.Struct, frozen=True):
    at: float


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

    async def check(_peer: RpcPeer, _params: Any, stream: MessageStream) -> None:
        await stream.send({"at": clock.now().timestamp()})
        async with lock:
            found = await examine()
        await stream.send(msgspec.to_builtins(found))

    return RpcService(streams={METHOD: check}, roles=(MASTERS,))


async def ask(role: str, name: str, opened: AbstractAsyncContextManager[MessageStream], clock: Clock) -> HostAnswer:
    """Return the host's response on the stream, or the reason why there is none."""
    sent_at = clock.now().timestamp()
    try:
        with trio.move_on_after(_FIRST_MESSAGE_SECONDS) as timeout:
            async with opened as stream:
                reading = msgspec.convert(await stream.receive(), _ClockReading)
                ahead = ahead_seconds(reading.at, sent_at, clock.now().timestamp())
                timeout.relative_deadline = _RESPONSE_SECONDS
                found = msgspec.convert(await stream.receive(), Examination)
                return HostAnswer(role=role, name=name, found=found, ahead_seconds=ahead)
    except (NotFound, Forbidden, msgspec.ValidationError):
        return HostAnswer(role=role, name=name, is_older=True)
    except (Orchestr8Error, trio.EndOfChannel):
        return HostAnswer(role=role, name=name)
    return HostAnswer(role=role, name=name)
