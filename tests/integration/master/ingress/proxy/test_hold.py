"""Held requests, with real HAProxy and the worker's code for its files."""

from __future__ import annotations

import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from orchestr8.master.ingress.routes.model import Rule, RuleBackend, SessionCookie
from orchestr8.worker.agent.host.proxy_files import read_reports, write_holds
from tests.cluster.api import until
from tests.support.haproxy import Http2Stream
from tests.support.haproxy_releases import selected_haproxy
from tests.support.ingress.proxy.held_sites import (
    ENTRANCES,
    OWN_ADDRESS,
    SITES,
    readable,
    running_sites,
    status,
)
from tests.support.ingress.proxy.routes import HTTP, HTTPS
from tests.support.ports import free_port


@pytest.fixture
def sites(tmp_path, request):
    with running_sites(tmp_path, **getattr(request, "param", {})) as running:
        yield running


def test_held_posts_survive_a_reload_and_arrive_once_while_other_sites_are_served(sites):
    sites.hold("shop")
    clients = [sites.post("shop", f"/{number}") for number in range(20)]
    sites.settle()
    sites.reload()
    clients += [sites.post("shop", f"/{number}") for number in range(20, 40)]
    other = sites.post("blog")
    sites.respond("blog")
    assert status(other) == 204
    sites.settle()
    assert sites.is_untouched("shop") and not readable(clients)
    sites.hold()
    assert sorted(sites.respond("shop") for _ in clients) == sorted(f"/{number}" for number in range(40))
    assert [status(each) for each in clients] == [204] * 40
    assert sites.is_untouched("shop")


@pytest.mark.parametrize(("length", "age_in_polls"), [(400, 3), (20, 100)])
def test_long_or_old_queue_polls_rarely_and_is_released_completely(sites, length, age_in_polls):
    sites.hold("shop")
    clients = [sites.post("shop") for _ in range(length)]
    sites.settle(polls=age_in_polls)
    started, before = time.monotonic(), sites.count_wakeups()
    sites.settle(polls=10)
    wakeups_per_second = (sites.count_wakeups() - before) / (time.monotonic() - started)
    assert wakeups_per_second < 5 * len(clients)  # a slow machine only lowers it
    sites.hold()
    assert [sites.respond("shop") for _ in clients] == ["/"] * len(clients)


def test_report_counts_requests_in_flight_in_old_processes_but_not_held_ones(sites):
    first = sites.post("shop")
    server, _ = sites.accept("shop")
    sites.reload()
    sites.hold("shop")
    sites.post("shop")
    sites.settle()
    until("the request is counted", sites.in_flight, holds=lambda counts: counts == {SITES["shop"][0]: 1})
    assert not any(each.is_alone for each in read_reports(sites.directory))
    server.sendall(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
    assert status(first) == 204
    until("nothing is in flight", sites.in_flight, holds=lambda counts: counts == {SITES["shop"][0]: 0})
    first.close()
    until(
        "the old process has exited", lambda: any(each.is_alone for each in read_reports(sites.directory)), holds=bool
    )


def test_hold_expires_without_the_worker(sites):
    assert write_holds(sites.directory, f"{SITES['shop'][0]} a {int(time.time()) + 3}\n")
    sites.reload()
    client = sites.post("shop")
    sites.respond("shop")
    assert status(client) == 204


@pytest.mark.parametrize("sites", [{"HOLD_SECONDS": "1"}], indirect=True)
def test_request_that_has_waited_too_long_gets_503_and_is_never_sent(sites):
    sites.hold("shop")
    assert status(sites.post("shop", "/late")) == 503
    sites.hold()
    sites.post("shop", "/next")
    assert sites.respond("shop") == "/next"


def send_post(sites, entrance, is_http2, path):
    """Send a whole POST for the shop, and return the connection and, with HTTP/2, the stream."""
    preamble = b"PROXY TCP4 192.0.2.1 192.0.2.2 1111 2222\r\n" if entrance.is_behind_balancer else b""
    port = HTTPS if entrance.is_tls else HTTP
    peer = sites.keep(sites.proxy.connect(port, "shop", tls=entrance.is_tls, http2=is_http2, preamble=preamble))
    if not is_http2:
        peer.sendall(f"POST {path} HTTP/1.1\r\nHost: shop\r\nContent-Length: 2\r\n\r\nhi".encode())
        return peer, None
    stream = Http2Stream(peer, "shop", path, "POST", {"content-length": "2"})
    stream.send_body(b"hi")
    return peer, stream


def close_connection(peer, _stream):
    peer.shutdown(socket.SHUT_WR)  # `close` would reset a connection that has unread data


def reset_connection(peer, _stream):
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    peer.close()


def cancel_stream(_peer, stream):
    stream.cancel()


@pytest.mark.parametrize("entrance", ENTRANCES.values(), ids=ENTRANCES)
def test_post_is_sent_only_if_its_client_is_still_there(sites, entrance):
    sites.enter_through(entrance)
    sites.hold("shop")
    departures = [(is_http2, leave) for is_http2 in (False, True) for leave in (close_connection, reset_connection)]
    leaving = [
        (leave, send_post(sites, entrance, is_http2, f"/{leave.__name__}?http2={is_http2}"))
        for is_http2, leave in (*departures, (True, cancel_stream))
    ]
    peer, _ = send_post(sites, entrance, False, "/stayed")
    _, stream = send_post(sites, entrance, True, "/stayed")
    sites.wait_for_queue("shop", len(leaving) + 2)
    for leave, client in leaving:
        leave(*client)
    sites.settle()
    assert sites.is_untouched("shop")
    sites.hold("blog")
    assert [sites.respond("shop") for _ in range(2)] == ["/stayed"] * 2
    assert (status(peer), stream.read_answer().status) == (204, 204)
    sites.assert_rest_is_dropped("shop")


# The kernel lists a connection to an IPv4-mapped address among those of IPv6, while its packets stay on 127.0.0.0/8.
@pytest.mark.parametrize("prefix", ["", "::ffff:"], ids=["ipv4", "ipv6"])
def test_upload_that_fills_the_buffer_is_not_sent_after_its_client_has_left(tmp_path, prefix):
    with running_sites(tmp_path, ADDRESS=prefix + OWN_ADDRESS) as sites:
        sites.proxy.address = OWN_ADDRESS
        sites.hold("shop")
        leaving, staying = sites.keep(sites.proxy.connect(HTTP)), sites.post("shop", "/stayed")
        leaving.sendall(b"POST /left HTTP/1.1\r\nHost: shop\r\nContent-Length: 40000\r\n\r\n" + b"x" * 40_000)
        sites.wait_for_queue("shop", 2)
        leaving.close()
        sites.hold("blog")
        assert sites.respond("shop") == "/stayed" and status(staying) == 204
        sites.assert_rest_is_dropped("shop")


def test_another_connection_from_the_same_port_does_not_pass_for_a_client_that_has_left(sites):
    leaving, other = sites.keep(socket.socket()), sites.keep(socket.socket())
    for each in (leaving, other):
        each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    leaving.bind(("127.0.0.1", free_port()))  # the port that connect() chooses may be shared with other sockets
    leaving.connect((sites.proxy.address, HTTP))
    other.bind(leaving.getsockname())
    other.connect(sites.servers["mail"].getsockname())
    sites.hold("shop")
    leaving.sendall(b"POST /left HTTP/1.1\r\nHost: shop\r\nContent-Length: 2\r\n\r\nhi")
    sites.wait_for_queue("shop", 1)
    leaving.close()
    sites.hold("blog")
    sites.assert_rest_is_dropped("shop")


def test_uploads_around_and_above_the_size_of_the_buffer_are_held(sites, echoes):
    address = echoes.start("shop", address=(SITES["shop"][0], 0))
    sites.reload(shop=Rule(backends=(RuleBackend(addresses=(address,), cluster_address=address),)))
    sites.hold("shop")
    sizes = [*range(27_000, 34_000, 500), 3_000_000]
    with ThreadPoolExecutor(len(sizes)) as pool:
        answers = [pool.submit(sites.proxy.ask, HTTP, "shop", method="POST", body=b"x" * size) for size in sizes]
        sites.settle()
        assert not any(each.done() for each in answers)
        sites.hold()
    assert [int(each.result().seen["headers"]["content-length"]) for each in answers] == sizes


@pytest.mark.parametrize("sites", [{"HOLD_REQUESTS_MAX": "12"}], indirect=True)
def test_full_queues_are_shared_among_namespaces_and_then_among_their_sites(sites):
    sites.hold(*SITES)
    clients = {}

    def flood(name, expected):
        for _ in range(7):
            clients.setdefault(name, []).append(sites.post(name))
            sites.settle(polls=1)  # requests that arrive at the same moment can count each other
        until(
            "the surplus is rejected",
            lambda: sorted(len(each) - len(readable(each)) for each in clients.values()),
            holds=lambda waiting: waiting == expected,
        )

    flood("shop", [6])
    flood("blog", [6, 6])
    flood("wiki", [3, 3, 6])
    flood("mail", [2, 2, 4, 4])
    assert {status(each) for peers in clients.values() for each in readable(peers)} == {503}
    sites.hold()
    for name, count in {"shop": 2, "blog": 2, "wiki": 4, "mail": 4}.items():
        assert [sites.respond(name) for _ in range(count)] == ["/"] * count


def test_open_file_limit_lowers_the_number_of_held_requests_as_documented(tmp_path):
    haproxy, files = selected_haproxy(), 1600
    replace(haproxy, loader=("prlimit", f"--nofile={files}", *haproxy.loader)).write_launcher(tmp_path)
    with running_sites(tmp_path, PATH=f"{tmp_path}:/usr/bin") as sites:
        info = dict(line.split(": ", 1) for line in sites.proxy.query("show info").splitlines() if ": " in line)
        expected = int(info["Maxconn"]) // 8
        assert 0.8 * files / 16 < expected <= files / 16  # HAProxy needs a few files for itself and for each thread
        sites.hold("shop")
        for count in range(1, expected + 1):
            sites.post("shop")
            sites.wait_for_queue("shop", count)  # requests that arrive at the same moment can count each other
        assert status(sites.post("shop", "/surplus")) == 503
        sites.hold()
        assert [sites.respond("shop") for _ in range(expected)] == ["/"] * expected


def test_held_request_of_a_session_goes_to_the_cluster_ip_instead_of_the_old_pod(sites):
    old_pod, service = (sites.servers[name].getsockname() for name in ("mail", "shop"))
    backend = RuleBackend(addresses=(old_pod,), cluster_address=service)
    sites.reload(shop=Rule(backends=(backend,), session=SessionCookie(cookie="route")))
    sites.post("shop", "/before")
    assert sites.respond("mail") == "/before"
    sites.hold("shop")
    sites.post("shop", "/held")
    sites.settle()
    sites.hold()
    assert sites.respond("shop") == "/held"
