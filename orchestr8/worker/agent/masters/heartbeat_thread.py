"""Sends heartbeats while the agent's event loop is stalled.

Normally the session (session.py) sends them. When host load or a long computation blocks the loop, a thread takes over,
with its own event loop and connection. It stops after the systemd watchdog's timeout, so that a permanently stuck loop
does not look alive.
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
from orchestr8.rpc.methods.nodes import NODE_HEARTBEAT, HeartbeatParams
from orchestr8.rpc.network import Network

_LATE_PERIODS = 2  # the thread takes over after this many periods without a heartbeat from the loop
_STUCK_PERIODS = 30
_TIMEOUT_SECONDS = 10.0  # generous: on an overloaded host, every abandoned TLS handshake adds to the load


class Heartbeat(msgspec.Struct, frozen=True):
    """A heartbeat that a master acknowledged. ``master`` is the master's address."""

    master: str
    boot_id: str
    sequence: int


class HeartbeatThread:
    """Context manager that runs the thread. ``sent`` is called from the event loop; the rest runs in the thread."""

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
        """Record a heartbeat sent by the loop. None means no master, or one that accepts only in-session heartbeats."""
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
        """Send heartbeats until the loop resumes. If the master does not respond, ``_run`` retries a period later."""
        get_logger().warning("the event loop is stalled; sending heartbeats from a thread")
        try:
            with trio.fail_after(_TIMEOUT_SECONDS) as timeout:
                async with connect(self._network, beat.master) as connection:
                    while self._overdue() is not None:
                        timeout.deadline = trio.current_time() + _TIMEOUT_SECONDS
                        await NODE_HEARTBEAT.call(connection, HeartbeatParams(beat.boot_id, beat.sequence))
                        await trio.sleep(self._period_seconds)
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("failed to send a heartbeat from the thread", why=str(error))
