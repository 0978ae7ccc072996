"""Tests of delivery to real local web and mail servers, and of errors that do not reveal the URL."""

from __future__ import annotations

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler

import pytest
import trio

from orchestr8 import limits
from orchestr8.master.notifications import delivery
from orchestr8.master.policy.address_guard import AddressGuard
from tests.support.notifications.channels import MAIL
from tests.support.notifications.delivery import outcome
from tests.support.notifications.receivers import LOGIN, Mailbox, Webhook, endless_server, server_tls
from tests.support.ports import free_port

# aiosmtpd warns about a deprecated field that it sets itself, and about a login that it does not know is over TLS.
pytestmark = pytest.mark.filterwarnings("ignore:Session.login_data is deprecated", "ignore:Requiring AUTH while not")


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    return server_tls(tmp_path_factory.mktemp("tls"))


async def test_a_webhook_gets_the_message_and_no_redirect_is_followed():
    with Webhook().serving() as hook:
        assert await outcome(f"http://{hook.place}/KEY?a=b") == ""
        assert await outcome(f"http://{hook.place}/404") == "the server responded with status 404"
        assert "redirects are not followed" in await outcome(f"http://{hook.place}/307")
        assert "does not use TLS" in await outcome(f"https://{hook.place}/KEY")
    assert [path for path, _ in hook.got] == ["/KEY?a=b", "/404", "/307"]
    assert "pod a/p0: it is odd" in hook.got[0][1]["text"]
    assert "connection refused" in await outcome(f"http://127.0.0.1:{free_port()}/KEY")


async def test_receivers_that_need_discords_format_or_a_login_get_them():
    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if self.path == "/alerts":
                status = 200 if self.headers["Authorization"] == "Basic am86b3Blbg==" else 401
            else:
                status = 204 if "content" in body else 400
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with Webhook(handler=Receiver).serving() as hook:
        assert await outcome(f"http://{hook.place}/api/webhooks/1/KEY") == ""
        assert "set --format" in await outcome(f"http://{hook.place}/KEY")
        assert await outcome(f"http://{hook.place}/KEY", format="discord") == ""
        assert await outcome(f"http://jo:open@{hook.place}/alerts") == ""
        assert "check the credentials" in await outcome(f"http://jo:KEY@{hook.place}/alerts")


async def test_a_heartbeat_is_a_get_that_the_service_must_accept():
    class Receiver(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"ok": self.path == "/KEY?status=up"}).encode())

    with Webhook(handler=Receiver).serving() as hook:
        assert await outcome(f"http://{hook.place}/KEY?status=up", format="heartbeat") == ""
        assert "dropped the message" in await outcome(f"http://{hook.place}/KEY2", format="heartbeat")


async def test_a_response_that_never_ends_counts_as_delivered(monkeypatch):
    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"ok")
            self.rfile.read()  # until the client disconnects

    monkeypatch.setattr(delivery, "_BODY_SECONDS", 0.3)
    with Webhook(handler=Receiver).serving() as hook:
        assert await outcome(f"http://{hook.place}/KEY") == ""


async def test_https_webhook_certificate_is_verified(tls):
    context, trusted = tls[0], {"ca.crt": tls[1]}
    with Webhook().serving(context) as hook, Webhook("127.0.0.2").serving(context) as other:
        assert "put its CA in ca.crt" in await outcome(f"https://{hook.place}/KEY")
        assert await outcome(f"https://{other.place}/KEY", **trusted) == "the server's certificate is for another host"
        assert await outcome(f"https://{hook.place}/KEY", **trusted) == ""
    assert (len(hook.got), other.got) == (1, [])


async def test_namespace_channel_cannot_reach_loopback_in_any_notation():
    class Unaware(AddressGuard):
        def refusal(self, address):
            return ""

    with Webhook().serving() as hook:
        for host in ("127.0.0.1", "127.1", "2130706433", "0x7f.1", "[::ffff:127.0.0.1]"):
            assert "a loopback" in await outcome(f"http://{host}:{hook.server_port}/KEY", AddressGuard())
        assert "one of the cluster's hosts" in await outcome(f"http://{hook.place}/KEY", Unaware())
    assert hook.got == []


@pytest.mark.program(
    "aiosmtpd", "ran its main job", "received email notifications with STARTTLS, TLS and authentication"
)
@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
async def test_email_is_sent_over_tls_with_authentication(tls, scheme):
    context, trusted = tls[0], {"ca.crt": tls[1]}
    options = {"tls_context": context} if scheme == "smtp" else {"ssl_context": context, "auth_require_tls": False}
    with Mailbox().serving(auth_required=True, **options) as box:
        url = f"{scheme}://127.0.0.1:{box.port}"
        assert "certificate is not trusted" in await outcome(url, **LOGIN)
        assert "may require a username" in await outcome(url, **trusted)
        assert "rejected the username and password" in await outcome(url, **trusted, **LOGIN | {"password": "KEY"})
        assert (
            await outcome(url, **trusted, **LOGIN, to="ops@example.com") == "the server rejected every recipient (550)"
        )
        assert await outcome(url, **trusted, **LOGIN) == ""
    ((envelope, is_encrypted, has_logged_in),) = box.got
    assert is_encrypted and has_logged_in
    assert (envelope.mail_from, envelope.rcpt_tos) == (MAIL["from"], ["ops@example.org", "dev@example.org"])
    assert (
        b"Subject: orchestr8 on m1: 1 new problem\r\n" in envelope.content and b"it is odd . QUIT" in envelope.content
    )


async def test_a_rejected_recipient_is_reported_although_the_others_get_the_email(tls):
    with Mailbox().serving(auth_required=True, tls_context=tls[0]) as box:
        url, keys = f"smtp://cluster:%20s3cret%20@127.0.0.1:{box.port}", {"ca.crt": tls[1]}
        flaw = await outcome(url, **keys, to="ops@example.org,ops@example.com")
    assert flaw == "the server rejected some recipients: ops@example.com (550)"
    assert [envelope.rcpt_tos for envelope, *_ in box.got] == [["ops@example.org"]]


async def test_cleartext_email_requires_the_smtp_plain_scheme():
    with Mailbox().serving() as box:
        assert "does not support STARTTLS" in await outcome(f"smtp://127.0.0.1:{box.port}", **LOGIN)
        assert box.got == []
        assert await outcome(f"smtp+plain://127.0.0.1:{box.port}") == ""
    assert len(box.got) == 1


@pytest.mark.parametrize(("scheme", "line"), [("smtp+plain", b"220-KEY and more\r\n"), ("http", b"KEY\r\n")])
async def test_server_with_another_protocol_is_disconnected_and_not_quoted(scheme, line):
    with endless_server(line) as (port, gone):
        assert "uses another protocol" in await outcome(f"{scheme}://127.0.0.1:{port}")
        assert await trio.to_thread.run_sync(gone.wait, 30)


async def test_a_webhook_that_repeats_100_continue_is_disconnected():
    with endless_server(b"HTTP/1.1 100 Continue\r\n\r\n") as (port, gone):
        assert "too many interim responses" in await outcome(f"http://127.0.0.1:{port}")
        assert await trio.to_thread.run_sync(gone.wait, 30)


async def test_silent_server_is_disconnected_after_the_timeout(monkeypatch, mock_clock, nursery):
    asked = threading.Event()

    async def time_out():
        await trio.to_thread.run_sync(asked.wait, 30)
        mock_clock.jump(limits.NOTIFICATION_SECONDS)

    nursery.start_soon(time_out)
    monkeypatch.setattr(
        socket.socket, "settimeout", lambda self, _: self.setblocking(True)
    )  # simulate a server that sends an occasional byte
    with endless_server(b"", asked) as (port, gone):
        assert "did not respond within" in await outcome(f"http://127.0.0.1:{port}")
        assert await trio.to_thread.run_sync(gone.wait, 30)
