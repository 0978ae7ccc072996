"""Tests of how real HAProxy selects the listener and the certificate for a connection."""

from __future__ import annotations

import datetime as dt
import ssl

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from orchestr8.master.ingress.probe_tls import ProbeTls
from orchestr8.master.ingress.routes.model import ClientCertificates, Routes
from orchestr8.pki import ca
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST, certificate, listener, shown, to


def secure(address, host, *certificates, **more):
    return listener(to(address), host=host, port=HTTPS, **{"protocol": "HTTPS", **more}, certificates=certificates)


def test_server_name_gets_only_certificates_of_its_own_listener(proxy, echoes):
    a = echoes.start("a")
    greedy = certificate("greedy", "x.w.com", "deep.x.w.com", "bare.w.com", "one.com", "free.com")
    listeners = (
        secure(a, "one.com", certificate("unfit", "else.com"), certificate("one.com")),
        secure(a, "*.w.com", certificate("wild", "*.w.com"), certificate("deep", "deep.x.w.com")),
        secure(a, "bare.w.com"),
    )
    names = ("one.com", "x.w.com", "deep.x.w.com", "bare.w.com", "free.com", "unknown.com", "")
    proxy.serve(Routes(listeners=listeners))
    assert [shown(proxy, name) for name in names] == ["one.com", "wild", "deep", "", "", "", ""]
    proxy.serve(Routes(listeners=(*listeners, secure(a, "", certificate("first", "one.com"), greedy))))
    assert [shown(proxy, name) for name in names] == ["one.com", "wild", "deep", "", "greedy", "first", "first"]


def test_tls_passthrough_tls_termination_and_https_share_a_port(proxy, echoes):
    own = echoes.start("own", tls=certificate("own", "a.pass.com"))
    listeners = (
        secure(own, "*.pass.com", protocol="TLS"),
        secure(echoes.start("ended"), "end.com", certificate("end.com"), protocol="TLS"),
        secure(echoes.start("web"), "web.com", certificate("web.com")),
    )
    proxy.serve(Routes(listeners=listeners))
    assert [shown(proxy, name) for name in ("a.pass.com", "end.com", "web.com", "x.com")] == [
        "own", "end.com", "web.com", "",
    ]  # fmt: skip
    answers = [proxy.ask(HTTPS, name, trust=TRUST) for name in ("a.pass.com", "end.com", "web.com")]
    assert [(each.backend, each.seen["headers"].get("x-forwarded-for")) for each in answers] == [
        ("own", None), ("ended", None), ("web", "127.0.0.1"),
    ]  # fmt: skip
    assert proxy.ask(HTTPS, "a.pass.com", server_name="web.com", tls=True).status == 404


def test_client_certificate_check_cannot_be_bypassed_with_another_server_name(proxy, echoes):
    a, other = echoes.start("a"), ca.create(dt.datetime.now(dt.UTC))
    theirs = ClientCertificates(authorities=other.certificate_pem.decode())
    listeners = (
        secure(a, "", certificate("any")),
        secure(a, "inner.com", certificate("inner.com"), client_certificates=ClientCertificates(authorities=TRUST)),
        secure(a, "theirs.com", certificate("theirs.com"), client_certificates=theirs),
        secure(a, "strict.com", certificate("strict.com"), misdirected=True),
    )
    proxy.serve(Routes(listeners=listeners))
    ann, stranger = certificate("ann"), certificate("stranger", authority=other)

    def status(host, name, client=None):
        return proxy.ask(HTTPS, host, server_name=name, tls=True, client=client).status

    assert (status("inner.com", "inner.com", ann), status("theirs.com", "theirs.com", stranger)) == (200, 200)
    for client in (None, stranger):
        with pytest.raises(OSError):
            status("inner.com", "inner.com", client)
    assert [status("inner.com", name, stranger) for name in ("x.com", "", "theirs.com")] == [421] * 3
    assert [status("strict.com", name) for name in ("strict.com", "x.com", "")] == [200, 421, 200]


def test_the_check_of_a_site_works_with_each_kind_of_key_and_learns_why_it_is_refused(proxy, echoes):
    async def check(host):
        async with await trio.open_tcp_stream(proxy.address, HTTPS) as plain:
            presented = await (tls := ProbeTls(plain, host)).handshake()
            await tls.send_all(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
            return ssl.DER_cert_to_PEM_cert(presented), (await tls.receive_some())[:12]

    a, clients = echoes.start("a"), ClientCertificates(authorities=TRUST)
    keys = {
        "p256.com": ca.new_key(),
        "p384.com": ec.generate_private_key(ec.SECP384R1()),
        "rsa.com": rsa.generate_private_key(65_537, 2048),
    }
    served = {host: certificate(host, key=key) for host, key in keys.items()}
    guarded = secure(a, "inner.com", certificate("inner.com"), client_certificates=clients)
    proxy.serve(Routes(listeners=(*(secure(a, host, each) for host, each in served.items()), guarded)))
    for host, each in served.items():
        assert trio.run(check, host) == (each.chain, b"HTTP/1.1 200")
    for host, reason in (("inner.com", "CERTIFICATE_REQUIRED"), ("unknown.com", "UNRECOGNIZED_NAME")):
        with pytest.raises(ssl.SSLError, match=reason):
            trio.run(check, host)


def test_acme_challenge_is_served_without_any_rules(proxy):
    proxy.serve(Routes())
    proxy.serve(Routes(listeners=(listener(),), challenges=(("TOKEN", "TOKEN.thumb"),)))
    assert proxy.ask(HTTP, "h.com", "/.well-known/acme-challenge/TOKEN").body == b"TOKEN.thumb"
    assert proxy.ask(HTTP, "h.com", "/.well-known/acme-challenge/other").status == 404
