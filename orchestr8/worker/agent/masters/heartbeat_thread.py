"""Sends heartbeats while the agent's event loop has no time for them.

As a rule the session (session.py) sends them. When the loop is held up, by a host under load or a long computation, a
thread does it instead, with a loop and a connection of its own. It does so no longer than systemd's watchdog waits: a
loop that never comes back must not look alive.
"""

from __future__ import annotations

import threading
import time
from types import TracebackType
from typing import Self

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import connect
from orchestr8.rpc.network import Network

_LATE_PERIODS = 2  # periods without a heartbeat of the loop
_STUCK_PERIODS = 30
_ANSWER_SECONDS = 10.0  # on an overloaded host, each abandoned TLS handshake only adds to the load


class Heartbeat(msgspec.Struct, frozen=True):
    """Describes a heartbeat that a master answered. ``master`` is the master's address."""

    master: str
    boot_id: str
    sequence: int


class HeartbeatThread:
    """Runs for the length of the block. ``sent`` is called in the event loop, everything else happens in the thread."""

    def __init__(self, network: Network, period_seconds: float = limits.HEARTBEAT_SECONDS) -> None:
        self._network = network
        self._period_seconds = period_seconds
        self._last: tuple[Heartbeat | None, float] = (None, 0.0)
        self._stopping = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self._run, name="heartbeats", daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopping.set()

    def sent(self, beat: Heartbeat | None) -> None:
        """Note that the loop has just sent this heartbeat; None: it has no master, or one that takes no heartbeats but
        its own."""
        self._last = (beat, time.monotonic())

    def _run(self) -> None:
        while not self._stopping.wait(self._period_seconds):
            beat = self._overdue()
            if beat is not None:
                trio.run(self._send, beat)

    def _overdue(self) -> Heartbeat | None:
        """Return the last heartbeat if the next one is overdue."""
        beat, at = self._last
        late = _LATE_PERIODS < (time.monotonic() - at) / self._period_seconds <= _STUCK_PERIODS
        return beat if late and not self._stopping.is_set() else None

    async def _send(self, beat: Heartbeat) -> None:
        """Send heartbeats until the loop does again. A master that does not answer is asked anew a period later."""
        get_logger().warning("the worker is held up: its heartbeats come from a thread")
        try:
            with trio.fail_after(_ANSWER_SECONDS) as patience:
                async with connect(self._network, beat.master) as connection:
                    while self._overdue() is not None:
                        patience.deadline = trio.current_time() + _ANSWER_SECONDS
                        await connection.call("node.heartbeat", {"boot_id": beat.boot_id, "sequence": beat.sequence})
                        await trio.sleep(self._period_seconds)
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("no heartbeat from the thread", why=str(error))
