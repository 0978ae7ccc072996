"""Limit how many watches, logs and connections into pods a client has open, and end them when its rights are gone."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.messages import AnyResponse, Identity, Response, SocketResponse
from orchestr8.rpc.service import NODES
from orchestr8.wakeup import next_tick

RECHECK_SECONDS = 10.0
_REPORT_SECONDS = 5.0


class StreamLimiter:
    """Count the open streams of one master.

    Each stream takes a connection. While there are plenty, a client may have any number, as tools do that watch every
    kind; when they become scarce, only clients with few streams get more.
    """

    def __init__(self) -> None:
        self._open: Counter[str] = Counter()

    def check(self, identity: Identity) -> None:
        """Raise TooManyRequests when the client may not open one more stream."""
        guaranteed = limits.HTTP_STREAMS_PER_NODE if NODES in identity.groups else limits.HTTP_STREAMS_PER_USER
        if self._open[identity.user] >= guaranteed and self._open.total() >= limits.HTTP_STREAMS_FREE:
            raise TooManyRequests(
                f"{identity.user} has {self._open[identity.user]} watches and other streams at this master, which has "
                f"few left: close some, or try another master"
            )

    def count_while_open(self, identity: Identity, response: AnyResponse) -> AnyResponse:
        """Return ``response`` so that its stream counts while it is open."""
        if isinstance(response, Response):
            return response
        run = response.run

        async def counting(client: Any) -> None:
            self.check(identity)  # once more: other streams may have opened since the first check
            self._open[identity.user] += 1
            try:
                await run(client)
            finally:
                self._open[identity.user] -= 1
                if not self._open[identity.user]:
                    del self._open[identity.user]

        return msgspec.structs.replace(response, run=counting)


class StreamReauthorizer:
    """End the open streams of one master soon after the account or right that opened them is gone.

    ``run`` checks them.
    """

    def __init__(self) -> None:
        self._open: set[_OpenStream] = set()

    def end_when_refused(self, response: AnyResponse, check: Callable[[], None]) -> AnyResponse:
        """Return ``response`` so that its stream ends soon after ``check`` begins to raise Orchestr8Error."""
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
            if stream.lost is not None and report_end is not None:
                with trio.move_on_after(_REPORT_SECONDS):
                    await report_end(stream.lost)

        return msgspec.structs.replace(response, run=bounded)

    async def run(self, wait_changed: Callable[[], Awaitable[None]]) -> None:
        """Check all streams every few seconds and when trust changes, until cancelled; other tasks run in between."""
        while True:
            with trio.move_on_at(next_tick(RECHECK_SECONDS)):
                await wait_changed()
            for each in list(self._open):
                each.recheck()
                await trio.lowlevel.checkpoint()


class _OpenStream:
    def __init__(self, check: Callable[[], None]) -> None:
        self.check = check
        self.scope = trio.CancelScope()
        self.lost: Orchestr8Error | None = None  # the reason why the stream ends

    def recheck(self) -> None:
        try:
            self.check()
        except Orchestr8Error as error:
            self.lost = error
            self.scope.cancel()
