"""Tests of a role's lifecycle: systemd readiness and watchdog notifications, reloads, and shutdown on signals."""

from __future__ import annotations

import itertools
import os
import signal
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog
import trio
import trio.testing

from orchestr8.config import SystemdEnvironment
from orchestr8.errors import ConfigError
from orchestr8.supervise import KeptSockets, Lifetime, extend_while_working, run_role


@pytest.fixture
def systemd(tmp_path: Path) -> Iterator[tuple[str, trio.socket.SocketType]]:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(path)
        yield path, trio.socket.from_stdlib_socket(receiver)


async def test_readiness_is_sent_when_the_role_is_ready(systemd: tuple[str, trio.socket.SocketType]) -> None:
    path, receiver = systemd

    async def role(lifetime: Lifetime) -> None:
        lifetime.ready("leading, term 7")

    await run_role(role, environment=SystemdEnvironment(notify_socket=path), grace_seconds=1)
    assert (await receiver.recv(4096)) == b"READY=1\nSTATUS=leading, term 7"


async def test_watchdog_is_notified_while_the_event_loop_runs(systemd: tuple[str, trio.socket.SocketType]) -> None:
    path, receiver = systemd
    seen: list[bytes] = []

    async def role(lifetime: Lifetime) -> None:
        for _ in range(2):
            seen.append(await receiver.recv(4096))

    environment = SystemdEnvironment(notify_socket=path, watchdog_seconds=0.03)
    await run_role(role, environment=environment, grace_seconds=1)
    assert seen == [b"WATCHDOG=1", b"WATCHDOG=1"]


async def test_first_signal_stops_the_role_gracefully() -> None:
    ended: list[str] = []

    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        await lifetime.stopping.wait()
        ended.append("in order")

    await run_role(role, environment=SystemdEnvironment(), grace_seconds=60)
    assert ended == ["in order"]


async def test_sighup_reloads_the_settings_and_notifies_systemd(
    systemd: tuple[str, trio.socket.SocketType],
) -> None:
    path, receiver = systemd
    notifications: list[dict[str, str]] = []
    read: list[str] = []

    async def role(lifetime: Lifetime) -> None:
        lifetime.ready("serving")
        os.kill(os.getpid(), signal.SIGHUP)
        for _ in range(3):
            notifications.append(dict(line.split("=", 1) for line in (await receiver.recv(4096)).decode().splitlines()))

    before = time.monotonic_ns() // 1000
    await run_role(
        role,
        environment=SystemdEnvironment(notify_socket=path),
        grace_seconds=1,
        reload=lambda: read.append("settings"),
    )
    assert read == ["settings"]
    assert [set(fields) for fields in notifications] == [
        {"READY", "STATUS"},
        {"RELOADING", "MONOTONIC_USEC"},
        {"READY"},
    ]
    assert before <= int(notifications[1]["MONOTONIC_USEC"]) <= time.monotonic_ns() // 1000


async def test_sighup_before_readiness_does_not_report_ready(systemd: tuple[str, trio.socket.SocketType]) -> None:
    path, receiver = systemd
    read = threading.Event()

    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        await trio.to_thread.run_sync(read.wait)
        await trio.testing.wait_all_tasks_blocked()
        lifetime.status("still loading")

    await run_role(role, environment=SystemdEnvironment(notify_socket=path), grace_seconds=1, reload=read.set)
    assert (await receiver.recv(4096)) == b"STATUS=still loading"


async def test_invalid_settings_on_reload_are_logged_and_ignored() -> None:
    asked = threading.Event()

    def reload() -> None:
        asked.set()
        raise ConfigError("master.toml:3: unknown key log.levle")

    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        await trio.to_thread.run_sync(asked.wait)
        os.kill(os.getpid(), signal.SIGTERM)
        await lifetime.stopping.wait()

    with structlog.testing.capture_logs() as logged:
        await run_role(role, environment=SystemdEnvironment(), grace_seconds=60, reload=reload)
    assert {"reason": "master.toml:3: unknown key log.levle", "log_level": "error"}.items() <= logged[0].items()


async def test_sighup_stops_a_role_without_a_reload_handler() -> None:
    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        await lifetime.stopping.wait()

    await run_role(role, environment=SystemdEnvironment(), grace_seconds=60)


async def test_a_second_signal_cancels_at_once() -> None:
    cancelled: list[bool] = []

    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        await lifetime.stopping.wait()
        os.kill(os.getpid(), signal.SIGTERM)
        try:
            await trio.sleep_forever()
        finally:
            cancelled.append(True)

    await run_role(role, environment=SystemdEnvironment(), grace_seconds=60)
    assert cancelled == [True]


async def test_role_is_cancelled_after_the_grace_period() -> None:
    async def role(lifetime: Lifetime) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        await trio.sleep_forever()

    with trio.fail_after(30):
        await run_role(role, environment=SystemdEnvironment(), grace_seconds=0.05)


async def test_role_error_propagates() -> None:
    async def role(lifetime: Lifetime) -> None:
        raise RuntimeError("bug")

    with pytest.RaisesGroup(pytest.RaisesExc(RuntimeError, match="bug")):
        await run_role(role, environment=SystemdEnvironment(), grace_seconds=1)


def test_sockets_are_stored_in_systemd_and_retrieved_once(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as mine,
    ):
        manager.bind(path)
        mine.bind(("127.0.0.1", 0))
        KeptSockets(path).keep("dns-udp", mine.fileno())
        message, (fileno,), _, _ = socket.recv_fds(manager, 100, 4)
        assert message == b"FDSTORE=1\nFDNAME=dns-udp"
        later = KeptSockets(path, {"dns-udp": fileno})
        taken = later.take("dns-udp")
        assert taken is not None
        with taken:
            assert taken.getsockname() == mine.getsockname()
        assert later.take("dns-udp") is None
    KeptSockets().keep("dns-udp", 0)  # without systemd, this does nothing


def test_the_start_timeout_is_extended_only_while_the_process_works() -> None:
    readings, ready, sent = [0.0, 1.0, 1.001, 1.002, 3.0], threading.Event(), []

    def cpu_seconds() -> float:
        if len(readings) == 1:
            ready.set()
        return readings.pop(0)

    extend_while_working(lambda **fields: sent.append((len(readings), fields)), ready, cpu_seconds, 0)
    assert sent == [(3, {"EXTEND_TIMEOUT_USEC": "60000000"}), (0, {"EXTEND_TIMEOUT_USEC": "60000000"})]


def test_a_start_that_spins_forever_is_not_extended_forever() -> None:
    sent = []
    extend_while_working(lambda **fields: sent.append(fields), threading.Event(), itertools.count().__next__, 0)
    assert len(sent) == 360
