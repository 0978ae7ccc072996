"""Limit each client's open watches, logs and pod connections, and close them when it loses permission."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error, TooManyRequests
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.messages import AnyResponse, Response, SocketResponse
from orchestr8.rpc.service import NODES
from orchestr8.util.wakeup import next_tick

RECHECK_SECONDS = 10.0
_RECHECKS_PER_STEP = 8  # yielding to other tasks costs several times as much as a check
_REPORT_SECONDS = 5.0


class StreamLimiter:
    """Limit on the open streams of one master.

    Each stream uses a connection. While connections are plentiful, a client may open any number, which tools that watch
    every kind need. When they become scarce, only clients with few streams may open more.
    """

    def __init__(self) -> None:
        self._open: Counter[str] = Counter()

    def check(self, identity: Identity) -> None:
        """Raise TooManyRequests if the client may not open another stream."""
        guaranteed = limits.HTTP_STREAMS_PER_NODE if NODES in identity.groups else limits.HTTP_STREAMS_PER_USER
        if self._open[identity.user] >= guaranteed and self._open.total() >= limits.HTTP_STREAMS_FREE:
            raise TooManyRequests(
                f"{identity.user} has {self._open[identity.user]} watches and other streams on this master, which is "
                "close to its limit: close some, or try another master"
            )

    def count_while_open(self, identity: Identity, response: AnyResponse) -> AnyResponse:
        """Wrap ``response`` so that its stream is counted while it is open."""
        if isinstance(response, Response):
            return response
        run = response.run

        async def counting(client: Any) -> None:
            self.check(identity)  # other streams may have opened since the first check
            self._open[identity.user] += 1
            try:
                await run(client)
            finally:
                self._open[identity.user] -= 1
                if not self._open[identity.user]:
                    del self._open[identity.user]

        return msgspec.structs.replace(response, run=counting)


class StreamReauthorizer:
    """Periodic reauthorization of a master's open streams.

    ``run`` closes a stream soon after the account or permission that opened it is removed.
    """

    def __init__(self) -> None:
        self._open: set[_OpenStream] = set()

    def close_when_denied(self, response: AnyResponse, check: Callable[[], None]) -> AnyResponse:
        """Wrap ``response`` so that its stream is closed soon after ``check`` starts raising Orchestr8Error."""
        if isinstance(response, Response):
            return response
        run, report_end = response.run, response.report_end if isinstance(response, SocketResponse) else None

        async def bounded(client: Any) -> None:
            stream = _OpenStream(check)
            self._open.add(stream)
            try:
                with stream.scope:
                    await run(client)
            finally:
                self._open.remove(stream)
            if stream.error is not None and report_end is not None:
                with trio.move_on_after(_REPORT_SECONDS):
                    await report_end(stream.error)
            elif stream.error is not None and not isinstance(response, SocketResponse):
                raise stream.error  # this breaks the response off, so that it does not look complete

        return msgspec.structs.replace(response, run=bounded)

    async def run(self, wait_changed: Callable[[], Awaitable[None]]) -> None:
        """Recheck all streams every few seconds and when trust changes, until cancelled."""
        while True:
            with trio.move_on_at(next_tick(RECHECK_SECONDS)):
                await wait_changed()
            for count, each in enumerate(list(self._open), start=1):
                each.recheck()
                if count % _RECHECKS_PER_STEP == 0:
                    await trio.lowlevel.checkpoint()


class _OpenStream:
    def __init__(self, check: Callable[[], None]) -> None:
        self.check = check
        self.scope = trio.CancelScope()
        self.error: Orchestr8Error | None = None  # why the stream is being closed

    def recheck(self) -> None:
        try:
            self.check()
        except Orchestr8Error as error:
            self.error = error
            self.scope.cancel()
