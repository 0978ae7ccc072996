"""Real HAProxy logs each request without its secrets, and samples floods."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import http.client
import time
import uuid
from pathlib import Path

import pytest

from orchestr8.api.network.request_log import CHECK_HEADER, REQUESTS_FILE, LoggedRequest, RequestSearch
from orchestr8.master.ingress.routes.model import (
    AccessRules,
    BasicAuth,
    HostPattern,
    Listener,
    Match,
    Routes,
    Rule,
    RuleBackend,
    Timeouts,
    VirtualHost,
)
from orchestr8.worker.agent.node.request_store import RequestStore
from tests.cluster.api import until
from tests.support.haproxy import Http2Stream, has_ended, running_proxy
from tests.support.ingress.proxy.routes import HTTP, HTTPS, certificate

HASH = "{SHA}" + base64.b64encode(hashlib.sha1(b"right").digest()).decode()
TOKEN = "0123456789abcdef"


def _routes(address: tuple[str, int], *hosts: str) -> Routes:
    def rule(path: str, *addresses: tuple[str, int], **more) -> Rule:
        backends = (RuleBackend(addresses=addresses, service="shop/web"),)
        return Rule(matches=(Match(path=path),), backends=backends, namespace="shop", **more)

    impatient = Timeouts(silence_seconds=0.05)
    rules = (
        rule("/", address),
        rule("/gone"),
        rule("/impatient", address, timeouts=impatient),
        rule(
            "/private",
            address,
            timeouts=impatient,
            access=AccessRules(basic_auth=BasicAuth(realm="shop", users=(("jo", HASH),))),
        ),
    )
    sites = tuple(VirtualHost(host=HostPattern(host), rules=rules) for host in hosts)
    secure = Listener(port=HTTPS, protocol="HTTPS", virtual_hosts=sites, certificates=(certificate(hosts[0]),))
    listeners = (Listener(port=HTTP, virtual_hosts=sites), secure)
    return Routes(listeners=listeners, namespace_uids=(("shop", "uid"),), check_token=TOKEN)


def _file(proxy) -> Path:
    return proxy.traffic.with_name(REQUESTS_FILE)


def _logged(proxy, host: str) -> list[LoggedRequest]:
    store = RequestStore({})
    store.add_lines(_file(proxy).read_bytes() if _file(proxy).exists() else b"", 1)
    found = store.read(RequestSearch(namespace="shop", namespace_uid="uid"), store.position)
    return [each for requests in found for each in reversed(requests) if each.host == host]


def _wait_for(proxy, host: str, count: int) -> list[LoggedRequest]:
    return until("the requests are logged", lambda: _logged(proxy, host), holds=lambda found: len(found) >= count)


def test_a_request_is_logged_with_the_id_that_its_server_got(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), "id.lab"))
    chosen, before = str(uuid.uuid4()), time.time()
    seen = [
        proxy.ask(HTTP, "id.lab", "/cart", headers={"x-request-id": chosen}).seen,
        proxy.ask(HTTPS, "id.lab", "/pay", method="POST", headers={"x-echo-delay": "0.2"}, tls=True, http2=True).seen,
    ]
    first, second = sorted(_wait_for(proxy, "id.lab", 2), key=lambda each: each.path)
    assert [first.id, second.id] == [each["headers"]["x-request-id"] for each in seen]
    assert len({chosen, first.id, second.id}) == 3
    assert (first.method, first.path, first.status, first.weight) == ("GET", "/cart", 200, 1)
    assert (second.method, second.path, second.status) == ("POST", "/pay", 200) and second.duration_milliseconds >= 190
    assert before - 1 < first.started_milliseconds / 1000 < time.time()
    assert "/cart" not in proxy.log


def test_requests_that_no_server_answers_are_logged(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), "own.lab"))
    slow, login = {"x-echo-delay": "60"}, {"authorization": "Basic am86aHVudGVyMg=="}
    assert proxy.ask(HTTP, "own.lab", "/gone").status == 503
    assert proxy.ask(HTTP, "own.lab", "/impatient", headers=slow).status == 504
    assert proxy.ask(HTTP, "own.lab", "/private", headers=login).status == 401
    assert proxy.ask(HTTP, "own.lab", "/crash/1", method="POST").status == 502
    assert proxy.ask(HTTPS, "own.lab", "/crash/2", method="POST", tls=True, http2=True).status == 502
    with proxy.connect(HTTPS, "own.lab", tls=True, http2=True) as peer:
        stream = Http2Stream(peer, "own.lab", "/left", "POST", slow)
        stream.send_body(b"")
        until("the request has reached the server", lambda: proxy.query("show sess"), holds=lambda it: "srv=s0" in it)
        stream.cancel()
    assert sorted((each.path, each.status) for each in _wait_for(proxy, "own.lab", 6)) == [
        *[("/crash/1", 502), ("/crash/2", 502), ("/gone", 503), ("/impatient", 504), ("/left", 499), ("/private", 401)]
    ]
    assert '"/impatient" to 127.0.0.1:' in proxy.log and "[request" not in proxy.log


def test_a_visitor_leaves_no_secret_and_forges_no_line(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), "text.lab"))
    forged = f"%0Auid%20shop/text.lab/web%201%201%20200%201%20{uuid.uuid4()}"
    targets = {
        b"/search?q=hunter2": "/search",
        b"/cart;jsessionid=hunter2": "/cart",
        b"/reset/hunter2hunter2hunter2/done": "/reset/*/done",
        b"/go/https://bob:hunter2@example.org/x": "/go/https:*@example.org/x",
        b"/go/postgres%3A%2F%2Fbob%3Ahunter2%40db/x": "/go/postgres%3A*%40db/x",
        b"/go/bob%253aa@hunter2%2540db": "/go/bob%253a*%2540db",
        b"/go/a://bob:hunter2;x@db": "/go/a:*",
        b"/go/b://bob:hunter2?x@db": "/go/b://bob:*",
        b"/go/c://db/in%3Fuser=a@b&password=hunter2": "/go/c:*",
        b"/login%3Fpassword=hunter2": "/login",
        b"/twice%253fhunter2": "/twice",
        b"/back%23hunter2": "/back",
        b"/in/password=hunter2/key%3Dhunter2/x": "/in/password=*/key%3D*/x",
        b"/@bob/a%2Fb%20c/http://example.org:8080": "/@bob/a%2Fb%20c/http://example.org:8080",
        b"http://text.lab/absolute?hunter2": "/absolute",
        b"/" + b"a/" * 2000: ("/" + "a/" * 100)[:200],
        b'/]"[request': "/]#22[request",
        f"/{forged}".encode(): "/%0Auid%20shop/text.lab/web%201%201%20200%201%*",
    }
    for target in targets:
        with proxy.connect(HTTP) as peer:
            peer.sendall(b"GET %s HTTP/1.1\r\nHost: text.lab\r\nCookie: hunter2\r\n\r\n" % target)
            assert peer.recv(12) == b"HTTP/1.1 200"
    with proxy.connect(HTTPS, "text.lab", tls=True, http2=True) as peer, contextlib.suppress(ConnectionResetError):
        Http2Stream(peer, "text.lab", "/\x1b[2J\nx", "GET", {}).finish()
    proxy.ask(HTTP, "text.lab", "/last")
    expected = sorted([*targets.values(), "/last"])
    assert sorted(each.path for each in _wait_for(proxy, "text.lab", len(expected))) == expected
    assert b"hunter2" not in _file(proxy).read_bytes()


def test_only_a_check_with_the_token_is_left_out(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), "check.lab"))
    for path in ("/", "/gone"):
        assert TOKEN.encode() not in proxy.ask(HTTP, "check.lab", path, headers={CHECK_HEADER: TOKEN}).body
    proxy.ask(HTTP, "check.lab", "/posing", headers={CHECK_HEADER: TOKEN[:-1], "user-agent": "orchestr8"})
    assert [each.path for each in _wait_for(proxy, "check.lab", 1)] == ["/posing"]


@pytest.mark.parametrize(("path", "status"), [("/", 200), ("/private", 401)])
def test_a_flood_is_sampled_without_losing_an_error_or_a_neighbours_request(proxy, echoes, path, status):
    busy, quiet, count = f"busy{status}.lab", f"quiet{status}.lab", 3000
    proxy.serve(_routes(echoes.start("web"), busy, quiet))
    hanging = {"authorization": f"Basic {base64.b64encode(b'jo:right').decode()}", "x-echo-delay": "60"}
    connection = http.client.HTTPConnection(proxy.address, HTTP)
    for number in range(count):
        connection.request("GET", path, headers={"Host": busy})
        connection.getresponse().read()
        if number % 300 == 299:
            assert proxy.ask(HTTP, busy, "/private", headers=hanging).status == 504
            assert (proxy.ask(HTTP, busy, "/gone").status, proxy.ask(HTTP, quiet).status) == (503, 200)
    connection.close()
    assert [each.weight for each in _wait_for(proxy, quiet, 10)] == [1] * 10
    logged = _logged(proxy, busy)
    flood = [each.weight for each in logged if each.status == status]
    assert sorted(each.status for each in logged if each.status >= 500) == [503] * 10 + [504] * 10
    assert max(flood) > 1 and 0.6 < sum(flood) / count < 1.4
    until("the sampling has ended", lambda: proxy.query("show map sampled.map").strip(), holds=lambda it: not it)


@pytest.mark.parametrize("denied", ["", "all"], ids=["signals", "no-signals"])
def test_no_request_is_lost_or_logged_twice_across_reloads(tmp_path, echoes, denied):
    with running_proxy(tmp_path) as proxy:
        proxy.denied, pids = denied, []
        for number in range(4):
            proxy.serve(_routes(echoes.start("web"), "reloaded.lab"))
            pids.append(proxy.pid)
            assert proxy.ask(HTTP, "reloaded.lab", f"/{number}").status == 200
        until("the old processes have exited", lambda: list(map(has_ended, pids[:-1])), holds=all)
        assert sorted(each.path for each in _wait_for(proxy, "reloaded.lab", 4)) == ["/0", "/1", "/2", "/3"]


def test_an_old_process_with_hundreds_of_sites_exits(tmp_path, echoes):
    """HAProxy logs a line for each backend when it stops."""
    hosts = [f"site-{number}.lab" for number in range(100)]
    with running_proxy(tmp_path) as proxy:
        proxy.serve(_routes(echoes.start("web"), *hosts))
        old = proxy.pid
        assert proxy.ask(HTTP, hosts[0], "/last").status == 200
        proxy.serve(_routes(echoes.start("web"), *hosts))
        until("the old process has exited", lambda: has_ended(old), holds=bool, seconds=10)
        assert [each.path for each in _wait_for(proxy, hosts[0], 1)] == ["/last"]
