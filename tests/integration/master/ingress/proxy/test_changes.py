"""Tests of reloads, rejected configurations and restarts, with real HAProxy under its supervisor."""

from __future__ import annotations

import contextlib
import http.client
import os
import shutil
import signal
import socket
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest
import websocket

from orchestr8.master.ingress.proxy import haproxy
from orchestr8.master.ingress.routes.model import Match, Routes, Rule, RuleBackend
from orchestr8.master.status.problems.proxies import denied_signals, last_verdict
from tests.cluster.api import until
from tests.support.controllers.cluster import pod
from tests.support.haproxy import Http2Stream, running_proxy
from tests.support.haproxy_releases import selected_haproxy
from tests.support.ingress.proxy.routes import HTTP, HTTPS, certificate, listener, shown, to


def routes(address, *more, name: str = "") -> Routes:
    rules = (to(address), *more)
    secure = [listener(*rules, port=HTTPS, protocol="HTTPS", certificates=(certificate(name),))] if name else []
    return Routes(listeners=(listener(*rules), *secure))


def open_websocket(proxy, port=HTTP):
    return websocket.create_connection("ws://h.com/", socket=proxy.connect(port, "h.com", tls=port == HTTPS))


def echoed(opened, text: str) -> str:
    opened.send(text)
    return opened.recv()


def is_running(pid: int) -> bool:
    try:
        with open(f"/proc/{pid}/stat") as stat:
            return stat.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def is_listening(proxy) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((proxy.address, HTTP)) == 0


def test_open_connections_survive_route_certificate_and_backend_changes(proxy, echoes):
    h2c = RuleBackend(addresses=(echoes.start("grpc", http2=True),), http2=True)
    proxy.serve(routes(echoes.start("v0"), Rule(matches=(Match(method="PUT"),), backends=(h2c,)), name="v0"))
    first, sockets = proxy.pid, [open_websocket(proxy, port) for port in (HTTP, HTTPS)]
    with proxy.connect(HTTP) as download, proxy.connect(HTTPS, "h.com", tls=True, http2=True) as peer:
        call = Http2Stream(peer, "h.com", "/stream", "PUT", {"content-type": "application/grpc", "te": "trailers"})
        download.sendall(b"POST /stream HTTP/1.1\r\nHost: h.com\r\nContent-Length: 8\r\n\r\n")
        body = http.client.HTTPResponse(download)
        for name in ("v1", "v2", "v3", "v4"):
            download.sendall(name.encode())
            body.begin()
            assert body.read(2) == call.exchange(name.encode()) == name.encode()
            proxy.serve(routes(echoes.start(name), name=name))
            assert (proxy.ask(HTTP, "h.com").backend, shown(proxy, "h.com")) == (name, name)
            assert [echoed(each, name) for each in sockets] == [name, name]
        assert (call.finish().trailers, body.read()) == ({"grpc-status": "0"}, b"")
        body.close()
    for each in sockets:
        each.shutdown()
    until("the old process exits after its last connection", lambda: is_running(first), holds=lambda it: not it)


@pytest.fixture(params=["", "all"], ids=["signals", "no-signals"])
def either_proxy(request, tmp_path):
    with running_proxy(tmp_path) as proxy:
        proxy.denied = request.param
        yield proxy


def test_no_request_fails_during_reloads(either_proxy, echoes):
    proxy = either_proxy
    addresses, statuses, stop = [echoes.start("a"), echoes.start("b")], [], threading.Event()
    proxy.serve(routes(addresses[0]))

    def keep_asking(headers):
        connection = http.client.HTTPConnection(proxy.address, HTTP, timeout=20)
        while not stop.is_set():
            try:
                connection.request("POST", "/", b"x", headers)
                with connection.getresponse() as answer:
                    answer.read()
                    statuses.append(answer.status)
            except (OSError, http.client.HTTPException) as error:
                statuses.append(repr(error))
                connection.close()
        connection.close()

    clients = [threading.Thread(target=keep_asking, args=(each,)) for each in ({}, {}, {"Connection": "close"})]
    for client in clients:
        client.start()
    try:
        for number in range(1, 9):
            proxy.serve(routes(addresses[number % 2]))
            target = len(statuses) + 20
            until(
                "the clients have sent more requests",
                lambda: len(statuses),
                holds=lambda sent, target=target: sent > target,
            )
    finally:
        stop.set()
        for client in clients:
            client.join()
    assert set(statuses) == {200}


def test_only_idempotent_requests_are_retried_when_a_pod_drops_them(proxy, echoes):
    def drop_all(server):
        with contextlib.suppress(OSError):
            while True:
                with server.accept()[0] as peer:
                    peer.recv(65536)

    with socket.create_server(("127.0.0.1", 0)) as leaving:
        threading.Thread(target=drop_all, args=(leaving,), daemon=True).start()
        pods = RuleBackend(addresses=(leaving.getsockname(), echoes.start("staying")))
        proxy.serve(Routes(listeners=(listener(Rule(backends=(pods,))),)))
        assert {proxy.ask(HTTP, "h.com").backend for _ in range(4)} == {"staying"}
        assert {proxy.ask(HTTP, "h.com", method="POST").status for _ in range(4)} == {200, 502}
        leaving.shutdown(socket.SHUT_RDWR)


def test_old_processes_exit_after_a_timeout_or_when_there_are_too_many(tmp_path, echoes, monkeypatch):
    with running_proxy(tmp_path, OLD_PROCESSES_MAX="1") as proxy:
        sockets = []
        for name in ("a", "b", "c"):
            proxy.serve(routes(echoes.start(name)))
            sockets.append(open_websocket(proxy))
        assert (sockets[0].sock.recv(1), echoed(sockets[1], "still")) == (b"", "still")
        files = haproxy.configuration(routes(echoes.start("d")))
        files[haproxy.MAIN_FILE] = files[haproxy.MAIN_FILE].replace("hard-stop-after 86400s", "hard-stop-after 50ms")
        proxy.offer(files)
        sockets.append(open_websocket(proxy))
        proxy.serve(routes(echoes.start("e")))
        assert sockets[3].sock.recv(1) == b""
        for each in sockets:
            each.shutdown()


def test_package_update_starts_a_new_process_and_keeps_connections(tmp_path, echoes):
    packaged, installed = selected_haproxy(), tmp_path / "installed"

    def install():
        shutil.copy(packaged.binary, tmp_path / "unpacked")
        (tmp_path / "unpacked").rename(installed)

    install()
    replace(packaged, binary=installed).write_launcher(tmp_path)
    with running_proxy(tmp_path, PATH=f"{tmp_path}:/usr/bin", LOOKS_UNTIL_UPDATE="1") as proxy:
        proxy.serve(routes(echoes.start("a")))
        first, opened = proxy.pid, open_websocket(proxy)
        assert "updated" not in proxy.log
        install()
        until("the updated HAProxy serves", lambda: proxy.log.count("proxy: serves"), holds=lambda count: count == 2)
        assert proxy.pid != first and f" {installed}\n" in Path(f"/proc/{proxy.pid}/maps").read_text()
        assert (echoed(opened, "still"), proxy.ask(HTTP, "h.com").backend) == ("still", "a")
        opened.shutdown()


def test_supervisor_has_a_cooldown_after_two_reloads(tmp_path, echoes):
    with running_proxy(tmp_path, REST_SECONDS="3600", BURST_SECONDS="3600") as proxy:
        proxy.serve(routes(echoes.start("earlier")))
        proxy.serve(routes(echoes.start("first")))
        proxy.hand_over(haproxy.configuration(routes(echoes.start("second"))))
        looked_until = time.monotonic() + 0.3  # thirty polls, if there were no cooldown
        while time.monotonic() < looked_until:
            assert proxy.ask(HTTP, "h.com").backend == "first"


def test_last_good_configuration_survives_rejection_crash_and_restart(tmp_path, echoes):
    broken = haproxy.configuration(routes(echoes.start("never")))
    broken[haproxy.MAIN_FILE] += "  no-such-word\n"
    with running_proxy(tmp_path) as proxy:
        proxy.serve(routes(echoes.start("good")))
        assert "unknown keyword" in last_verdict(proxy.offer(broken).encode()).refusal
        assert proxy.ask(HTTP, "h.com").backend == "good"
        os.kill(proxy.pid, signal.SIGKILL)
        until(
            "the supervisor has restarted HAProxy",
            lambda: proxy.log.partition("started again")[2],
            holds=lambda it: "refuses" in it,
        )
        # A thread of the killed process may still have held the port, in which case the supervisor tries again.
        until("the proxy listens again", lambda: is_listening(proxy), holds=bool)
        assert proxy.ask(HTTP, "h.com").backend == "good"
        proxy.kill()
        with pytest.raises(ConnectionRefusedError):
            proxy.ask(HTTP, "h.com")
        assert "unknown keyword" in last_verdict(proxy.offer(broken).encode()).refusal
        assert proxy.ask(HTTP, "h.com").backend == "good"
        proxy.serve(routes(echoes.start("mended")))
        assert (proxy.ask(HTTP, "h.com").backend, last_verdict(proxy.log.encode()).refusal) == ("mended", "")


def test_port_in_use_keeps_the_old_configuration_until_it_is_free(tmp_path, echoes):
    with running_proxy(tmp_path) as proxy:
        proxy.serve(routes(echoes.start("old")))
        with socket.create_server((proxy.address, HTTPS), reuse_port=True):
            verdict = proxy.offer(haproxy.configuration(routes(echoes.start("new"), name="h.com")))
            assert "Address already in use" in verdict and proxy.ask(HTTP, "h.com").backend == "old"
        until(
            "the supervisor's retry succeeds", lambda: last_verdict(proxy.log.encode()).refusal, holds=lambda it: not it
        )
        assert proxy.ask(HTTPS, "h.com", tls=True).backend == "new"


def wait_ended(pid: int) -> None:
    until("the old process has exited", lambda: is_running(pid), holds=lambda it: not it)


def wait_for_denied_signals(proxy):
    """Return the verdict that signals are denied, which the supervisor logs after its "serves" line."""
    return until(
        "the supervisor reports denied signals",
        lambda: last_verdict(proxy.log.encode()),
        holds=lambda verdict: verdict.signals_denied,
    )


def test_without_signals_old_processes_are_retired_and_it_is_reported(tmp_path, echoes):
    with running_proxy(tmp_path) as proxy:
        proxy.denied = "all"
        proxy.serve(routes(echoes.start("v0")))
        for name in ("v1", "v2", "v3"):
            before = proxy.pid
            proxy.serve(routes(echoes.start(name)))
            wait_ended(before)
            assert {proxy.ask(HTTP, "h.com").backend for _ in range(12)} == {name}
        assert "started again" not in proxy.log and "restarts" not in proxy.log
        problem = denied_signals(pod("ingress-w1", on="w1"), wait_for_denied_signals(proxy))
        assert (problem.reason, problem.hurts) == ("ProxyCannotSignal", "node w1")


def test_without_signals_an_old_process_accepts_nothing_while_it_drains(tmp_path, echoes):
    with running_proxy(tmp_path, DRAIN_SECONDS="3600") as proxy:
        proxy.denied = "all"
        proxy.serve(routes(echoes.start("old")))
        first, opened = proxy.pid, open_websocket(proxy)
        with contextlib.closing(http.client.HTTPConnection(proxy.address, HTTP, timeout=20)) as kept:

            def ask_on_kept_connection() -> str:
                kept.request("GET", "/")
                with kept.getresponse() as answer:
                    answer.read()
                    return answer.headers["x-echo-backend"]

            assert ask_on_kept_connection() == "old"
            proxy.serve(routes(echoes.start("new")))
            until("the keep-alive client reaches the new process", ask_on_kept_connection, holds=lambda it: it == "new")
        assert {proxy.ask(HTTP, "h.com").backend for _ in range(30)} == {"new"}
        assert echoed(opened, "still") == "still"
        opened.shutdown()
        wait_ended(first)


def test_without_signals_a_stuck_draining_process_restarts_the_container(tmp_path, echoes):
    with running_proxy(tmp_path / "drains", DRAIN_SECONDS="1") as proxy:
        proxy.denied = "all"
        proxy.serve(routes(echoes.start("a")))
        opened = open_websocket(proxy)
        proxy.serve(routes(echoes.start("b")))
        assert opened.sock.recv(1) == b""
        opened.shutdown()
    # This HAProxy keeps draining long after the supervisor's deadline, so it is still there to be frozen.
    selected_haproxy().write_launcher(tmp_path, DRAIN_SECONDS="3600")
    with running_proxy(
        tmp_path / "stuck", PATH=f"{tmp_path}:/usr/bin", DRAIN_SECONDS="1", OVERDUE_SECONDS="1"
    ) as proxy:
        proxy.denied = "all"
        proxy.serve(routes(echoes.start("b")))
        stuck, opened = proxy.pid, open_websocket(proxy)
        assert echoed(opened, "open") == "open"
        proxy.serve(routes(echoes.start("c")))
        os.kill(stuck, signal.SIGSTOP)
        assert proxy.wait_for_exit() == 1 and f"process {stuck} cannot be retired" in proxy.log
        opened.shutdown()


def test_a_signal_that_fails_unexpectedly_restarts_the_container_once(tmp_path, echoes):
    with running_proxy(tmp_path) as proxy:
        proxy.denied = str(signal.SIGUSR1.value)
        proxy.serve(routes(echoes.start("a")))
        assert not last_verdict(proxy.log.encode()).signals_denied
        proxy.hand_over(haproxy.configuration(routes(echoes.start("b"))))
        assert proxy.wait_for_exit() == 1
        proxy.kill()
        proxy.serve(routes(echoes.start("c")))
        before = proxy.pid
        proxy.serve(routes(echoes.start("d")))
        wait_ended(before)
        assert proxy.ask(HTTP, "h.com").backend == "d"
        wait_for_denied_signals(proxy)


def test_idle_supervisor_reloads_without_waiting_for_its_next_poll(tmp_path, echoes):
    with running_proxy(tmp_path, QUIET_SECONDS="3600") as proxy:
        proxy.serve(routes(echoes.start("v0")))
        first = proxy.pid
        proxy.serve(routes(echoes.start("v1")))
        assert proxy.pid != first
