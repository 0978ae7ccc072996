"""Run a role as a process: signals, readiness for systemd, watchdog and a grace period at the end.

A role is one async function. It runs until it ends, fails, or is asked to stop by SIGTERM or SIGINT. On such a signal
``Lifetime.stopping`` is set and the role has ``grace_seconds`` to end by itself; then it is cancelled. A second signal
cancels at once. SIGHUP reads the settings again, and a mistake in them changes nothing. Any error that leaves the role
ends the process with its cause logged, and systemd starts it again. Protocol of readiness and reload: sd_notify(3).
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Protocol

import trio

from orchestr8.config import SystemdEnvironment
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger

_SWITCH_SECONDS = 0.001  # how long a computing thread may keep the others waiting; Python's own limit is 5 ms
# New objects between two garbage collections. With Python's 700, those of requests under way are walked repeatedly.
_YOUNG_OBJECTS = 5_000
_START_CHECK_SECONDS, _START_CHECKS_MAX = 5.0, 360
_START_EXTENSION_SECONDS = 60
_WORKING_CPU_SECONDS = 0.05  # between two checks; a process that only waits uses less


class Notify(Protocol):
    def __call__(self, **fields: str) -> None: ...


class KeptSockets:
    """Keep sockets open in systemd while this process is replaced. What arrives meanwhile waits for the next process.

    Without systemd nothing is kept. Source: FileDescriptorStoreMax= in systemd.service(5).
    """

    def __init__(self, notify_socket: str = "", kept: Mapping[str, int] | None = None) -> None:
        self._address = notify_socket
        self._kept = dict(kept or {})

    def take(self, name: str) -> socket.socket | None:
        """Return the socket that the previous process stored under this name, once."""
        fileno = self._kept.pop(name, None)
        if fileno is None:
            return None
        os.set_inheritable(fileno, False)
        return socket.socket(fileno=fileno)

    def keep(self, name: str, fileno: int) -> None:
        if self._address:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
                sender.connect(_address(self._address))
                socket.send_fds(sender, [f"FDSTORE=1\nFDNAME={name}".encode()], [fileno])


class Lifetime:
    """Let a role report to the service manager, and tell it when to stop. ``sockets`` are kept across restarts."""

    def __init__(
        self, notify: Notify, at_ready: Callable[[], object] = lambda: None, sockets: KeptSockets | None = None
    ) -> None:
        self.sockets = sockets if sockets is not None else KeptSockets()
        self.stopping = trio.Event()
        self.on_extend: Callable[[float], None] = lambda seconds: None
        self._at_ready = at_ready
        self._notify = notify
        self._is_ready = False

    def ready(self, status: str) -> None:
        """Report that the role serves requests. systemd then starts the units that wait for it."""
        self._is_ready = True
        self._at_ready()
        self._notify(READY="1", STATUS=status)

    def status(self, line: str) -> None:
        self._notify(STATUS=line)

    def extend_stop(self, seconds: float) -> None:
        """Take this much longer to stop, from now. Neither systemd nor ``run_role`` ends the role before."""
        self._notify(EXTEND_TIMEOUT_USEC=str(int(seconds * 1e6)))
        self.on_extend(seconds)

    def stop(self) -> None:
        self._notify(STOPPING="1")
        self.stopping.set()

    def reloading(self) -> None:
        """Report a reload, but not before ``ready``: the READY=1 at its end would be taken for readiness."""
        if self._is_ready:
            # Newer versions of systemd ignore a reload without the time at which it began.
            self._notify(RELOADING="1", MONOTONIC_USEC=str(time.monotonic_ns() // 1000))

    def reloaded(self) -> None:
        if self._is_ready:
            self._notify(READY="1")


async def run_role(
    role: Callable[[Lifetime], Awaitable[None]],
    *,
    environment: SystemdEnvironment,
    grace_seconds: float,
    reload: Callable[[], None] | None = None,
) -> None:
    """Run the role to its end. Returns after a clean stop, and raises whatever the role raised.

    ``reload`` is called in a thread on SIGHUP. Without it SIGHUP stops the role, as when its terminal has gone.
    """
    # While a thread writes a snapshot, the event loop must not wait long for its turn after each system call.
    sys.setswitchinterval(_SWITCH_SECONDS)
    gc.set_threshold(_YOUNG_OBJECTS, 3)
    sockets = KeptSockets(environment.notify_socket, environment.sockets)
    with extended_start_timeout(environment.notify_socket) as started:

        def at_ready() -> None:
            started.set()
            gc.freeze()  # code and a master's state stay for good, so the garbage collector need not scan them again

        lifetime = Lifetime(notifier(environment.notify_socket), at_ready, sockets)
        async with trio.open_nursery() as nursery:
            await nursery.start(_obey_signals, lifetime, grace_seconds, reload, nursery.cancel_scope)
            if environment.watchdog_seconds:
                nursery.start_soon(_feed_watchdog, lifetime, environment.watchdog_seconds / 3)
            await role(lifetime)
            nursery.cancel_scope.cancel()


@contextlib.contextmanager
def extended_start_timeout(notify_socket: str) -> Iterator[threading.Event]:
    """Extend systemd's start timeout while this process makes progress, until the block ends or the event is set.

    A thread does this, because loading code and state blocks the event loop.
    """
    started = threading.Event()
    if notify_socket:
        threading.Thread(target=extend_while_working, args=(notifier(notify_socket), started), daemon=True).start()
    try:
        yield started
    finally:
        started.set()


def extend_while_working(
    notify: Notify,
    started: threading.Event,
    cpu_seconds: Callable[[], float] = time.process_time,
    check_seconds: float = _START_CHECK_SECONDS,
) -> None:
    """Send the extensions. A process that only waits gets none, and one that spins gets none after half an hour."""
    used = cpu_seconds()
    for _ in range(_START_CHECKS_MAX):
        if started.wait(check_seconds):
            return
        before, used = used, cpu_seconds()
        if used - before >= _WORKING_CPU_SECONDS:
            notify(EXTEND_TIMEOUT_USEC=str(_START_EXTENSION_SECONDS * 1_000_000))


def notifier(notify_socket: str) -> Notify:
    """Return a function that sends to systemd's socket, a path or ``@`` for an abstract one.

    Without one it does nothing.
    """
    if not notify_socket:
        return lambda **fields: None
    address = _address(notify_socket)

    def send(**fields: str) -> None:
        datagram = "\n".join(f"{key}={value}" for key, value in fields.items()).encode()
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
            sender.sendto(datagram, address)

    return send


def _address(notify_socket: str) -> str:
    return "\0" + notify_socket[1:] if notify_socket.startswith("@") else notify_socket


async def _obey_signals(
    lifetime: Lifetime,
    grace_seconds: float,
    reload: Callable[[], None] | None,
    scope: trio.CancelScope,
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    def extend(seconds: float) -> None:
        scope.deadline = trio.current_time() + seconds

    lifetime.on_extend = extend
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
        task_status.started()
        async for number in signals:
            if number == signal.SIGHUP and reload is not None:
                await _reload(lifetime, reload)
                continue
            if lifetime.stopping.is_set():
                break
            get_logger().info("stopping", signal=signal.Signals(number).name, grace_seconds=grace_seconds)
            lifetime.stop()
            scope.deadline = trio.current_time() + grace_seconds
    scope.cancel()


async def _reload(lifetime: Lifetime, reload: Callable[[], None]) -> None:
    lifetime.reloading()
    try:
        await trio.to_thread.run_sync(reload)
    except (ConfigError, OSError) as error:
        get_logger().error("settings not read again: the old ones hold", reason=str(error))
    else:
        get_logger().info("settings read again")
    lifetime.reloaded()


async def _feed_watchdog(lifetime: Lifetime, period_seconds: float) -> None:
    """Feed the watchdog.

    A stuck event loop or an exhausted thread pool stops this, and systemd restarts the process.
    """
    while True:
        await trio.to_thread.run_sync(lambda: None)
        lifetime._notify(WATCHDOG="1")
        await trio.sleep(period_seconds)
