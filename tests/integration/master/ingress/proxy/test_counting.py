"""Real HAProxy reports the requests, errors and latency of each site, across reloads."""

from __future__ import annotations

import csv
import http.client
import re
import time
import uuid

import msgspec
import pytest

from orchestr8.api.network.request_log import CHECK_HEADER
from orchestr8.api.network.site_traffic import ERRORS, FIRST_BUCKET, REQUESTS, add_rows, percentile_seconds
from orchestr8.master.ingress.proxy.counting import SAMPLE_WEIGHT
from orchestr8.master.ingress.routes.model import HostPattern, Listener, Routes, Rule, RuleBackend, VirtualHost
from orchestr8.rpc.methods.sites import PagesParams, SitesParams
from orchestr8.worker.agent.node.page_sample import PageSample
from orchestr8.worker.agent.node.traffic_history import SiteCounts
from tests.cluster.api import until
from tests.support.haproxy import running_proxy
from tests.support.ingress.proxy.routes import HTTP


def _routes(*addresses: tuple[str, int], host: str) -> Routes:
    rule = Rule(backends=(RuleBackend(addresses=addresses, service="shop/web"),), namespace="shop")
    site = VirtualHost(host=HostPattern(host), rules=(rule,))
    return Routes(listeners=(Listener(port=HTTP, virtual_hosts=(site,)),))


def _counted(proxy) -> dict[str, list[int]]:
    lines = [line.split() for line in proxy.traffic.read_text().splitlines()] if proxy.traffic.exists() else []
    sites = {line[1] for line in lines}
    return {site: add_rows([int(each) for each in line[2:]] for line in lines if line[1] == site) for site in sites}


def _wait_for(proxy, host: str, requests: int) -> list[int]:
    def read() -> list[int]:
        return _counted(proxy).get(f"shop/{host}/web", add_rows([]))

    row = until("the requests are reported", read, holds=lambda row: row[REQUESTS] >= requests)
    assert row[REQUESTS] == requests
    return row


def _count_idle_connections(proxy) -> int:
    rows = csv.DictReader(proxy.query("show stat").splitlines())
    return sum(int(row["srv_icur"] or 0) for row in rows)


def test_failures_of_the_server_and_of_the_proxy_count_as_errors(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), host="errors.lab"))
    statuses = [
        proxy.ask(HTTP, "errors.lab", path, method=method).status
        for method, path in (("GET", "/crash/a"), ("GET", "/"), ("POST", "/"), ("POST", "/crash/b"))
    ]
    proxy.serve(_routes(host="errors.lab"))
    assert [*statuses, proxy.ask(HTTP, "errors.lab").status] == [502, 200, 200, 502, 503]
    assert _wait_for(proxy, "errors.lab", 5)[ERRORS] == 3


def test_checks_are_not_counted(proxy, echoes):
    check = {CHECK_HEADER: "0123456789abcdef"}
    routes = _routes(echoes.start("web"), host="checked.lab")
    proxy.serve(msgspec.structs.replace(routes, check_token=check[CHECK_HEADER]))
    for _ in range(20):
        assert proxy.ask(HTTP, "checked.lab", headers=check).status == 200
    assert proxy.ask(HTTP, "checked.lab", "/crash/check", method="POST", headers=check).status == 502
    assert proxy.ask(HTTP, "checked.lab").status == 200
    row = _wait_for(proxy, "checked.lab", 1)
    assert (row[ERRORS], sum(row[FIRST_BUCKET:])) == (0, 1)


def test_a_client_that_gives_up_after_a_long_wait_is_an_error(proxy, echoes):
    def send(method: str):
        peer = proxy.connect(HTTP)
        head = f"{method} / HTTP/1.1\r\nHost: hung.lab\r\nContent-Length: 0\r\nx-echo-delay: 600\r\n\r\n"
        peer.sendall(head.encode())
        return peer

    def wait_for_age(count: int, seconds: int) -> None:
        def ages() -> list[int]:
            return [int(each) for each in re.findall(r"srv=s0.* age=(\d+)s", proxy.query("show sess"))]

        until("the requests have waited", ages, holds=lambda found: sum(each >= seconds for each in found) == count)

    proxy.serve(_routes(echoes.start("web"), host="hung.lab"))
    with send("GET"), send("POST"):
        wait_for_age(2, 0)
    assert _wait_for(proxy, "hung.lab", 2)[ERRORS] == 0
    with send("GET"), send("POST"):
        wait_for_age(2, 6)
    assert _wait_for(proxy, "hung.lab", 4)[ERRORS] == 2


def test_get_that_fails_on_a_reused_connection_and_on_every_retry_counts_as_an_error(proxy, echoes, request):
    proxy.serve(_routes(echoes.start("web"), host="reused.lab"))
    if proxy.query("show version").startswith("3.0.11-"):
        reason = "HAProxy closes the client's connection instead of responding (haproxy/haproxy#3414)"
        request.applymarker(pytest.mark.xfail(reason=reason, raises=http.client.RemoteDisconnected, strict=True))
    assert proxy.ask(HTTP, "reused.lab").status == 200
    until("the connection to the server is idle", lambda: _count_idle_connections(proxy), holds=bool)
    assert proxy.ask(HTTP, "reused.lab", "/crash/reused").status == 502
    assert _wait_for(proxy, "reused.lab", 2)[ERRORS] == 1


def test_requests_are_reported_with_the_uid_that_their_namespace_had(tmp_path, echoes):
    def requests_by_uid() -> list[int]:
        history, now = SiteCounts({}), int(time.time() // 60)
        history.add_lines(proxy.traffic.read_bytes() if proxy.traffic.exists() else b"", now)
        asked = (SitesParams({"shop": 0}, now - 9, 1, 10, {"shop": uid}) for uid in ("first", "second"))
        return [sum(row[REQUESTS] for site in history.rows for _, row in history.read(site, each)) for each in asked]

    with running_proxy(tmp_path) as proxy:
        routes = _routes(echoes.start("web"), host="reborn.lab")
        for uid, count in (("first", 1), ("second", 2)):
            proxy.serve(msgspec.structs.replace(routes, namespace_uids=(("shop", uid),)))
            assert [proxy.ask(HTTP, "reborn.lab").status for _ in range(count)] == [200] * count
        assert until("all are reported", requests_by_uid, holds=lambda found: sum(found) >= 3) == [1, 2]


def test_latency_is_counted_in_buckets(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), host="slow.lab"))
    proxy.ask(HTTP, "slow.lab", headers={"x-echo-delay": "0.3"})
    row = _wait_for(proxy, "slow.lab", 1)
    assert sum(row[FIRST_BUCKET:]) == 1
    assert 0.25 < percentile_seconds(row, 0.5) < 30


def test_a_sample_of_a_busy_site_counts_for_all_its_requests(proxy, echoes):
    proxy.serve(_routes(echoes.start("web"), host="busy.lab"))
    connection, count = http.client.HTTPConnection(proxy.address, HTTP), 100 * SAMPLE_WEIGHT
    for _ in range(count):
        connection.request("GET", "/", headers={"Host": "busy.lab"})
        connection.getresponse().read()
    connection.close()
    assert 0.45 < sum(_wait_for(proxy, "busy.lab", count)[FIRST_BUCKET:]) / count < 1.7  # over five standard deviations


def test_clients_cannot_create_sites(tmp_path, echoes):
    with running_proxy(tmp_path) as proxy:
        proxy.serve(_routes(echoes.start("web"), host="*.wild.lab"))
        assert [proxy.ask(HTTP, f"{uuid.uuid4()}.lab").status for _ in range(3)] == [404] * 3
        assert [proxy.ask(HTTP, f"{uuid.uuid4()}.wild.lab").status for _ in range(3)] == [200] * 3
        _wait_for(proxy, "*.wild.lab", 3)
        assert list(_counted(proxy)) == ["shop/*.wild.lab/web"]


@pytest.mark.parametrize("denied", ["", "all"], ids=["signals", "no-signals"])
def test_no_request_is_lost_or_counted_twice_across_reloads(tmp_path, echoes, denied):
    with running_proxy(tmp_path) as proxy:
        proxy.denied = denied
        for _ in range(5):
            proxy.serve(_routes(echoes.start("web"), host="reloaded.lab"))
            assert proxy.ask(HTTP, "reloaded.lab").status == 200
        assert _wait_for(proxy, "reloaded.lab", 5)[ERRORS] == 0
        assert "cannot count" not in proxy.log


def test_only_successful_gets_are_sampled_and_without_their_secrets(tmp_path, echoes):
    def sampled(uid: str = "first") -> set[str]:
        sample = PageSample()
        sample.add_lines(file.read_bytes() if file.exists() else b"", 0)
        return {path for _, path in sample.read(PagesParams(uid, ["pages.lab"]), 0)}

    with running_proxy(tmp_path) as proxy:
        file, routes = proxy.traffic.with_name("pages"), _routes(echoes.start("web"), host="pages.lab")
        proxy.serve(msgspec.structs.replace(routes, namespace_uids=(("shop", "first"),)))
        tokens = (uuid.uuid4(), uuid.uuid4().hex, "aB3dE_fG7hI-jK9lM_nO1pQ", "a;session=1", "a%3Fpassword%3Db")
        for path in ("/crash/page", *(f"/reset/{each}" for each in tokens), "/search?q=secret"):
            proxy.ask(HTTP, "pages.lab", path)
        proxy.ask(HTTP, "pages.lab", "/posted", method="POST")
        proxy.ask(HTTP, "pages.lab", "/private", headers={"authorization": "Bearer secret"})
        proxy.ask(HTTP, "pages.lab", last := "/blog/the-10-best-teas-of-the-year/")
        assert until("the paths are reported", sampled, holds=lambda paths: last in paths) == {"/search", last}
        assert "secret" not in file.read_text() and not sampled("second")
