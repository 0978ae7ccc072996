"""Tests of real HAProxy behind a tunnel or load balancer. The test client connects from 127.0.0.1."""

from __future__ import annotations

import http.client
import json
from pathlib import Path

import pytest

from tests.support.ingress.classic.annotated import TLS, read_manifests, secret, web
from tests.support.ingress.classic.objects import settings, view_of
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST

TRUSTED = ["127.0.0.0/8", "10.0.0.0/8"]
PROXY_HEADER = b"PROXY TCP4 192.0.2.7 192.0.2.1 40000 80\r\n"
CLAIMS = {
    "x-forwarded-for": "192.0.2.7",
    "x-forwarded-proto": "https",
    "x-forwarded-host": "outer.com",
    "x-forwarded-port": "444",
    "x-forwarded-prefix": "/app",
    "x-real-ip": "192.0.2.8",
    "x_forwarded_for": "192.0.2.9",
    "forwarded": "for=192.0.2.7",
}


def forwarded(answer):
    others = ("host", "accept-encoding", "x-request-id")
    return {name: value for name, value in answer.seen["headers"].items() if name not in others}


@pytest.mark.parametrize(("trusted", "status"), [([], 308), (["10.0.0.0/8"], 308), (TRUSTED, 200)])
def test_https_at_a_trusted_proxy_ends_the_redirect_loop(serve, trusted, status):
    objects = read_manifests(Path(__file__).with_name("manifests") / "forced_https.yaml")
    proxy = serve(view_of(settings(trustedProxies=trusted), *objects))
    assert proxy.ask(HTTP, "site.test", headers={"X-Forwarded-Proto": "https"}).status == status
    assert proxy.ask(HTTP, "site.test").status == 308


def test_client_of_a_trusted_proxy_is_not_redirected_to_our_own_port(asking):
    ask = asking(settings(trustedProxies=TRUSTED, httpsPort=8443), web({"force-ssl-redirect": "true"}))
    locations = [ask(headers=each).headers["location"] for each in ({}, {"X-Forwarded-Proto": "http"})]
    assert locations == ["https://h.com:8443/", "https://h.com/"]


def test_reported_https_does_not_replace_a_client_certificate(asking):
    guarded = web({"auth-tls-secret": "ca"}, **TLS), secret("ca", {"ca.crt": TRUST})
    assert asking(settings(trustedProxies=TRUSTED), *guarded)(headers=CLAIMS).status == 308


@pytest.mark.parametrize("trusted", [[], ["10.0.0.0/8"]])
def test_headers_of_an_untrusted_client_are_never_passed_on(asking, trusted):
    assert forwarded(asking(settings(trustedProxies=trusted), web({}))(headers=CLAIMS)) == {
        "x-forwarded-for": "127.0.0.1",
        "x-real-ip": "127.0.0.1",
        "x-forwarded-proto": "http",
        "x-forwarded-host": "h.com",
        "x-forwarded-port": str(HTTP),
    }


def test_headers_of_a_trusted_proxy_are_passed_on(asking):
    ask = asking(settings(trustedProxies=TRUSTED), web({}))
    expected = {name: value for name, value in CLAIMS.items() if "_" not in name} | {"x-real-ip": "192.0.2.7"}
    assert forwarded(ask(headers=CLAIMS)) == expected
    assert forwarded(ask(headers={"X-Forwarded-Proto": "HTTPS"}))["x-forwarded-port"] == "443"


def test_client_is_the_last_untrusted_address_of_each_request(asking, proxy):
    ask = asking(
        settings(trustedProxies=TRUSTED), web({}), web({"allowlist-source-range": "192.0.2.7"}, "/in", name="in")
    )
    chains = {
        "192.0.2.7, 192.0.2.8, 10.0.0.1, 10.0.0.2": "192.0.2.8",
        "": "127.0.0.1",
        "2001:db8::1": "2001:db8::1",
        "192.0.2.7, 10.0.0.1, unknown": "127.0.0.1",
        "10.0.0.1": "10.0.0.1",
    }
    connection = http.client.HTTPConnection("h.com")
    with proxy.connect(HTTP) as connection.sock:
        for chain, client in chains.items():
            connection.request("GET", "/", headers={"X-Forwarded-For": chain} if chain else {})
            assert json.load(connection.getresponse())["headers"]["x-real-ip"] == client
    claimed = ("192.0.2.7", "192.0.2.7, 192.0.2.8")
    assert [ask("/in", headers={"X-Forwarded-For": each}).status for each in claimed] == [200, 403]


@pytest.mark.parametrize("beside_passthrough", [False, True])
def test_proxy_protocol_reports_the_client_whose_own_headers_stay_untrusted(asking, beside_passthrough):
    other = web({"ssl-passthrough": str(beside_passthrough)}, name="other", host="p.com")
    ask = asking(settings(trustedProxies=TRUSTED, proxyProtocol=True), web({}, **TLS), other)
    for tls, scheme, port in ((False, "http", HTTP), (True, "https", HTTPS)):
        seen = forwarded(ask(tls=tls, preamble=PROXY_HEADER, headers={"X-Forwarded-For": "192.0.2.99"}))
        assert [seen[f"x-forwarded-{name}"] for name in ("for", "proto", "port")] == ["192.0.2.7", scheme, str(port)]
    with pytest.raises(OSError):
        ask()


def test_untrusted_client_cannot_send_a_proxy_header(asking):
    ask = asking(settings(trustedProxies=["10.0.0.0/8"], proxyProtocol=True), web({}))
    assert (ask().status, ask(preamble=PROXY_HEADER).status) == (200, 400)
