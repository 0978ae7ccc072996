"""The Services that may sleep, with real HAProxy and the worker's code for its files."""

from __future__ import annotations

import time

import pytest

from orchestr8.api.network.request_log import CHECK_HEADER, WAKES
from orchestr8.master.ingress.routes.model import AccessRules, Routes, Rule, RuleBackend
from orchestr8.worker.agent.host.proxy_files import USED, read_reports, write_holds
from tests.cluster.api import until
from tests.support.ingress.proxy.held_sites import SITES, running_sites, status
from tests.support.ingress.proxy.routes import HTTP, listener

_TOKEN = "a" * 32


@pytest.fixture
def sites(tmp_path):
    with running_sites(tmp_path) as running:
        yield running


def mark(sites, **states):
    assert write_holds(sites.directory, "".join(f"{' '.join(SITES[name])} {each}\n" for name, each in states.items()))
    wanted = {SITES[name][0]: each == "awake" for name, each in states.items()}

    def read_map():
        entries = map(str.split, filter(None, sites.proxy.query("show map held.map").splitlines()))
        return {address: value == "awake" for _, address, value in entries}

    until("the proxy has read the marks", read_map, holds=wanted.__eq__)


def next_uses(sites, since):
    def read():
        reports = read_reports(sites.directory, USED)
        return {address for each in reports if each.written_at > since for address in each.in_flight}

    return until("a use is reported", read, holds=bool)


def send(sites, text):
    peer = sites.keep(sites.proxy.connect(HTTP))
    peer.sendall(text.replace("\n", "\r\n").encode())
    return peer


def test_a_request_for_a_sleeping_service_is_reported_until_it_is_sent_once(sites):
    mark(sites, shop="asleep", blog="asleep")
    client = sites.post("shop")
    for _ in range(2):
        assert next_uses(sites, time.time()) == {SITES["shop"][0]}
    assert sites.is_untouched("shop")
    mark(sites, shop="awake", blog="asleep")
    sites.respond("shop")
    assert status(client) == 204 and sites.is_untouched("shop")


def test_an_open_websocket_is_reported_by_the_process_that_has_it(sites):
    mark(sites, shop="awake")
    upgrade = "Connection: Upgrade\nUpgrade: websocket\n"
    client = send(sites, f"GET / HTTP/1.1\nHost: shop\n{upgrade}Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\n\n")
    server = sites.keep(sites.servers["shop"].accept()[0])
    server.recv(65536)
    accept = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\n"
    server.sendall(f"HTTP/1.1 101 Switching Protocols\n{upgrade}{accept}\n".replace("\n", "\r\n").encode())
    assert status(client) == 101
    sites.reload()
    for _ in range(3):
        assert next_uses(sites, time.time()) == {SITES["shop"][0]}


def test_routine_checks_challenges_denials_and_redirects_are_no_use(sites):
    def rule(name, **fields):
        address = sites.servers[name].getsockname()
        return Rule(backends=(RuleBackend(addresses=(address,), cluster_address=address),), **fields)

    rules = {
        "shop": rule("shop"),
        "blog": rule("blog", access=AccessRules(denied=("0.0.0.0/0",))),
        "wiki": rule("wiki", https_port=443),
        "mail": rule("mail"),
    }
    listeners = tuple(listener(each, host=name) for name, each in rules.items())
    sites.proxy.serve(Routes(listeners=listeners, check_token=_TOKEN, challenges=(("token", "answer"),)))
    mark(sites, **dict.fromkeys(rules, "asleep"))
    assert status(sites.post("blog")) == 403 and status(sites.post("wiki")) == 308
    assert status(send(sites, "GET /.well-known/acme-challenge/token HTTP/1.1\nHost: shop\n\n")) == 200
    send(sites, f"GET / HTTP/1.1\nHost: shop\n{CHECK_HEADER}: {_TOKEN}\n\n")
    until("the check waits", lambda: sites.proxy.query("show table held"), holds=lambda text: "/1 " in text)
    send(sites, f"GET / HTTP/1.1\nHost: mail\n{CHECK_HEADER}: {_TOKEN}{WAKES}\n\n")
    assert next_uses(sites, 0) == {SITES["mail"][0]}
