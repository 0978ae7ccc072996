"""A request that is not safe to repeat runs once when its backend crashes, with real HAProxy, curl and Chromium."""

from __future__ import annotations

import json
import socket
import subprocess
import uuid

import h2.connection
import h2.errors
import pytest

from orchestr8.master.ingress.routes.model import AccessRules, BackendTls, Routes, Rule, RuleBackend, Timeouts
from tests.cluster.api import until
from tests.cluster.dashboard.browser import chromium
from tests.support.haproxy import Http2Stream, running_proxy
from tests.support.ingress.proxy.routes import HTTP, HTTPS, certificate, listener, to

CLIENTS = {
    "HTTP/1.0": ("http", "--http1.0"),
    "HTTP/1.1": ("http", "--http1.1"),
    "HTTP/1.1 with TLS": ("https", "--http1.1"),
    "HTTP/2": ("http", "--http2-prior-knowledge"),
    "HTTP/2 with TLS": ("https", "--http2"),
}
HOSTS = ("plain", "closing", "limited", "tls", "h2", "h2c", "grpc")


@pytest.fixture(scope="module", autouse=True)
def _sites(proxy, echoes):
    def rule(*, http2=False, tls=None, is_declared=False, **more):
        address = echoes.start("pay", http2=http2, tls=tls)
        return Rule(backends=(RuleBackend(addresses=(address,), http2=is_declared, tls=tls and BackendTls()),), **more)

    own = certificate("pay")
    rules = {
        "plain": rule(),
        "closing": rule(reuses_connections=False),
        "limited": rule(timeouts=Timeouts(total_seconds=600), access=AccessRules(body_bytes_max=2**30)),
        "tls": rule(tls=own),
        "h2": rule(tls=own, http2=True),
        "h2c": rule(http2=True, is_declared=True),
        "grpc": rule(http2=True, is_declared=True, grpc=True),
    }
    ports = ({}, {"port": HTTPS, "protocol": "HTTPS", "certificates": (own,)})
    rules[""] = rules["plain"]  # for the browser, which resolves no names
    proxy.serve(Routes(listeners=tuple(listener(rules[host], host=host, **port) for host in rules for port in ports)))


def curl(proxy, client, host, *requests):
    """Send each request, given as a path and options, on one connection. Return the statuses and the bodies."""
    (scheme, version), command = CLIENTS[client], ["curl", "--disable", "--silent"]
    port = HTTPS if scheme == "https" else HTTP
    for path, *options in requests:
        command += [version, "--insecure", "--noproxy", "*", "--max-time", "60", *options]
        command += ["--header", "content-type: application/grpc"] if host == "grpc" else []
        command += ["--resolve", f"{host}:{port}:{proxy.address}", "--write-out", "\x1f%{http_code}\x1e"]
        command += [f"{scheme}://{host}:{port}{path}", "--next"]
    printed = subprocess.run(command[:-1], capture_output=True, text=True, check=False).stdout
    answers = [each.split("\x1f") for each in printed.split("\x1e")[:-1]]
    return [int(status) for _, status in answers], [body for body, _ in answers]


def logged(proxy, path):
    return until("the request is logged", lambda: [line for line in proxy.log.splitlines() if path in line], holds=bool)


def assert_runs_once(proxy, echoes, client, host, crash, *options, before=(), method="POST"):
    path = f"/crash/{crash}/{uuid.uuid4().hex}"
    statuses, _ = curl(proxy, client, host, *before, (f"{path}?token=hidden", "--request", method, *options))
    assert (statuses, echoes.crashes.count(f"{path}?token=hidden")) == ([200] * len(before) + [502], 1), crash
    (line,) = logged(proxy, path)
    assert f' {method} "{path}" to 127.0.0.1:' in line and " failed: 502 S" in line and "hidden" not in line


@pytest.mark.parametrize("host", HOSTS)
@pytest.mark.parametrize("client", CLIENTS)
def test_post_runs_once_gives_502_and_is_logged(proxy, echoes, client, host):
    # The earlier requests leave connections open on both sides. curl 7.88 cannot reuse one with prior knowledge.
    before = () if client == "HTTP/2" else (("/",), ("/", "--data", "x"))
    assert_runs_once(proxy, echoes, client, host, "close", "--data", "x")
    assert_runs_once(proxy, echoes, client, host, "reset", "--data", "x", before=before)


def test_chromium_sends_a_post_once(proxy, echoes):
    with chromium(whole=False) as browser:
        page = browser.new_page(ignore_https_errors=True)
        for origin, protocol in (
            (f"http://{proxy.address}:{HTTP}", "http/1.1"),
            (f"https://{proxy.address}:{HTTPS}", "h2"),
        ):
            path = f"/crash/close/{uuid.uuid4().hex}"
            page.goto(origin)
            assert page.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == protocol
            status = page.evaluate("path => fetch(path, {method: 'POST', body: 'x'}).then(it => it.status)", path)
            assert (status, echoes.crashes.count(path)) == (502, 1) and "failed: 502" in logged(proxy, path)[0]


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE", "MKCOL"])
def test_other_unsafe_methods_run_once(proxy, echoes, method):
    assert_runs_once(proxy, echoes, "HTTP/2 with TLS", "plain", "close", method=method)


@pytest.mark.parametrize("host", ["plain", "limited", "grpc"])
@pytest.mark.parametrize("client", ["HTTP/1.1", "HTTP/2 with TLS"])
def test_upload_runs_once_wherever_the_backend_crashes(proxy, echoes, client, host, tmp_path):
    (tmp_path / "body").write_bytes(bytes(300_000))
    upload, before = ("--data-binary", f"@{tmp_path}/body"), [("/", "--data", "x")]
    assert_runs_once(proxy, echoes, client, host, "close", *upload, before=before)
    if host != "grpc":
        assert_runs_once(proxy, echoes, client, host, "close", *upload, "-H", "expect: 100-continue", before=before)
    # curl may report the interrupted upload or download instead of a status.
    for path in (f"/crash/early/{uuid.uuid4().hex}", f"/crash/midway/{uuid.uuid4().hex}"):
        statuses, _ = curl(proxy, client, host, *before, (path, *upload), ("/",))
        assert (echoes.crashes.count(path), statuses[-1]) == (1, 200) and logged(proxy, path)


@pytest.mark.parametrize("host", ["plain", "grpc"])
def test_unfinished_request_gets_502(proxy, host):
    with proxy.connect(HTTPS, host, tls=True, http2=True) as peer:
        call = Http2Stream(peer, host, "/crash/early", "POST", {"content-type": "application/grpc"})
        assert b"502 Bad Gateway" in call.exchange(b"x")


@pytest.mark.parametrize("host", ["plain", "h2c", "grpc"])
def test_post_never_gets_an_idle_connection_that_the_backend_might_be_closing(proxy, host):
    statuses, bodies = curl(proxy, "HTTP/2 with TLS", host, *[("/",)] * 5, *[("/", "--data", "x")] * 5)
    ports = [json.loads(each)["peer_port"] for each in bodies]
    assert statuses == [200] * 10 and len(set(ports[:5])) < 5
    assert len(set(ports[5:])) < 5 if host == "grpc" else len(set(ports[5:]) - set(ports[:5])) == 5


@pytest.mark.parametrize("is_complete", [False, True])
def test_cancelled_request_is_not_logged_as_a_failure_of_the_backend(tmp_path, is_complete):
    with socket.create_server(("127.0.0.1", 0)) as slow, running_proxy(tmp_path) as proxy:
        proxy.serve(Routes(listeners=(listener(to(slow.getsockname())),)))
        with proxy.connect(HTTP) as peer:
            client = h2.connection.H2Connection()
            client.initiate_connection()
            request = {":method": "POST", ":scheme": "http", ":authority": "h.com", ":path": "/cancelled"}
            client.send_headers(1, list(request.items()), end_stream=is_complete)
            peer.sendall(client.data_to_send())
            with slow.accept()[0] as backend:
                assert b"/cancelled" in backend.recv(65536)
                client.reset_stream(1, h2.errors.ErrorCodes.CANCEL)
                peer.sendall(client.data_to_send())
                lines = logged(proxy, "/cancelled")
    assert all(" 502 " not in line for line in lines), lines
