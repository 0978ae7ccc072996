"""Runs a role as a process: signal handling, systemd readiness and watchdog, and graceful shutdown.

A role is one async function. It runs until it returns, fails, or receives SIGTERM or SIGINT. Such a signal sets
``Lifetime.stopping``, after which the role has ``grace_seconds`` to exit before it is cancelled. A second signal
cancels it immediately. SIGHUP reloads the settings, and invalid settings are ignored. An unhandled error is logged and
terminates the process, and systemd restarts it. For the readiness and reload protocol, see sd_notify(3).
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
from orchestr8.util import heap, huge_pages
from orchestr8.util.wakeup import next_tick

_SWITCH_SECONDS = 0.001  # how long a CPU-bound thread may hold the GIL; Python's default is 5 ms
# Allocations between garbage collections. With Python's default of 700, the objects of requests in progress would be
# scanned repeatedly.
_YOUNG_OBJECTS = 5_000
_BUSY_RELEASE_SECONDS, _IDLE_RELEASE_SECONDS = 1.0, 10.0
_BUSY_CPU_SECONDS = 0.1  # between two releases
_COLLAPSE_SECONDS = 60.0
_START_CHECK_SECONDS, _START_CHECKS_MAX = 5.0, 360
_START_EXTENSION_SECONDS = 60
_WORKING_CPU_SECONDS = 0.05  # between two checks; a process that is only waiting uses less


class Notify(Protocol):
    def __call__(self, **fields: str) -> None: ...


class KeptSockets:
    """Stores sockets in systemd across a restart. Traffic that arrives meanwhile is queued for the next process.

    Without systemd, nothing is stored. Source: FileDescriptorStoreMax= in systemd.service(5).
    """

    def __init__(self, notify_socket: str = "", kept: Mapping[str, int] | None = None) -> None:
        self._address = notify_socket
        self._kept = dict(kept or {})

    def take(self, name: str) -> socket.socket | None:
        """Return the socket that the previous process stored under this name. Each socket is returned only once."""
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
    """A role's link to the service manager: status reports, the stop signal, and ``sockets`` that survive restarts."""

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
        """Report that the role is serving requests. systemd then starts the units that are waiting for it."""
        self._is_ready = True
        self._at_ready()
        self._notify(READY="1", STATUS=status)

    def status(self, line: str) -> None:
        self._notify(STATUS=line)

    def extend_stop(self, seconds: float) -> None:
        """Extend the shutdown deadline to ``seconds`` from now, both in systemd and in ``run_role``."""
        self._notify(EXTEND_TIMEOUT_USEC=str(int(seconds * 1e6)))
        self.on_extend(seconds)

    def stop(self) -> None:
        self._notify(STOPPING="1")
        self.stopping.set()

    def reloading(self) -> None:
        """Report a reload, but only after ``ready``: the READY=1 that ends a reload would otherwise signal
        readiness.
        """
        if self._is_ready:
            # Newer versions of systemd ignore a reload notification without its start time.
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
    """Run the role. Return after a clean shutdown, or raise the role's exception.

    ``reload`` is called in a thread on SIGHUP. Without it, SIGHUP stops the role, as it should when its terminal is
    closed.
    """
    # While a thread is writing a snapshot, the event loop must not wait long for the GIL after each system call.
    sys.setswitchinterval(_SWITCH_SECONDS)
    gc.set_threshold(_YOUNG_OBJECTS, 3, 1_000)  # full collections stall a large master, so _manage_memory paces them
    heap.use_one_arena()
    sockets = KeptSockets(environment.notify_socket, environment.sockets)
    with extended_start_timeout(environment.notify_socket) as started:

        def at_ready() -> None:
            started.set()
            gc.freeze()  # code and a master's state are long-lived, so the garbage collector need not scan them again

        lifetime = Lifetime(notifier(environment.notify_socket), at_ready, sockets)
        async with trio.open_nursery() as nursery:
            await nursery.start(_handle_signals, lifetime, grace_seconds, reload, nursery.cancel_scope)
            if environment.watchdog_seconds:
                nursery.start_soon(_feed_watchdog, lifetime, environment.watchdog_seconds / 3)
            nursery.start_soon(_manage_memory)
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
    """Extend the start timeout while the process uses CPU. Stop after half an hour, in case it is spinning."""
    used = cpu_seconds()
    for _ in range(_START_CHECKS_MAX):
        if started.wait(check_seconds):
            return
        before, used = used, cpu_seconds()
        if used - before >= _WORKING_CPU_SECONDS:
            notify(EXTEND_TIMEOUT_USEC=str(_START_EXTENSION_SECONDS * 1_000_000))


def notifier(notify_socket: str) -> Notify:
    """Return a function that sends to systemd's notify socket, which is a path or an abstract ``@`` name.

    If there is no socket, the function does nothing.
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


async def _handle_signals(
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
        get_logger().error("cannot reload the settings; keeping the previous ones", reason=str(error))
    else:
        get_logger().info("settings reloaded")
    lifetime.reloaded()


async def _manage_memory() -> None:
    """Return freed memory to the system: often while the process is busy, and rarely while it is idle.

    Under sustained load, also move the remaining memory into huge pages.
    """
    is_busy, collapse_at = True, trio.current_time() + _IDLE_RELEASE_SECONDS  # starting up does not count as load
    collector = heap.CycleCollector()
    while True:
        started_seconds = time.process_time()
        await trio.sleep_until(next_tick(_BUSY_RELEASE_SECONDS if is_busy else _IDLE_RELEASE_SECONDS))
        used_seconds = time.process_time() - started_seconds
        collector.collect_if_due()
        heap.release_free_pages()
        if is_busy and used_seconds > _BUSY_CPU_SECONDS and trio.current_time() >= collapse_at:
            await trio.to_thread.run_sync(huge_pages.collapse_resident_memory)
            collapse_at = trio.current_time() + _COLLAPSE_SECONDS
        is_busy = used_seconds > _BUSY_CPU_SECONDS


async def _feed_watchdog(lifetime: Lifetime, period_seconds: float) -> None:
    """Feed the watchdog.

    A blocked event loop or an exhausted thread pool stops the notifications, and systemd then restarts the process.
    """
    while True:
        await trio.to_thread.run_sync(lambda: None)
        lifetime._notify(WATCHDOG="1")
        await trio.sleep(period_seconds)
