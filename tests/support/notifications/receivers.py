"""A real web server and a real mail server that record what they receive."""

from __future__ import annotations

import datetime as dt
import json
import socket
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from orchestr8.pki import ca, certificates
from tests.support.ports import free_port

LOGIN = {"username": "cluster", "password": " s3cret "}


def server_tls(directory: Path, address: str = "127.0.0.1") -> tuple[ssl.SSLContext, str]:
    """Return the context of a server at ``address``, and its CA in PEM."""
    now, key = dt.datetime.now(dt.UTC), ca.new_key()
    authority = ca.create(now)
    chain = certificates.issue(authority, key.public_key(), certificates.master("mail", [address]), now)
    (directory / "server.pem").write_bytes(chain + ca.key_to_pem(key))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem")
    return context, authority.certificate_pem.decode()


class Webhook(ThreadingHTTPServer):
    """A server that responds to a path such as ``/404`` with that status, else with 200. ``got`` lists (path, body)."""

    def __init__(self, address: str = "127.0.0.1", handler: type[BaseHTTPRequestHandler] | None = None) -> None:
        super().__init__((address, 0), handler or _Hook)
        self.place = f"{address}:{self.server_port}"
        self.got = []

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # skip HTTPServer's reverse DNS lookup
        self.server_port = self.socket.getsockname()[1]

    @contextmanager
    def serving(self, tls: ssl.SSLContext | None = None):
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        thread = threading.Thread(target=self.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield self
        finally:
            self.shutdown()
            thread.join()
            self.server_close()


class _Hook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        assert self.headers["content-type"] == "application/json"
        self.server.got.append((self.path, json.loads(self.rfile.read(int(self.headers["content-length"])))))
        self.send_response(int(self.path[1:]) if self.path[1:].isdigit() else 200)
        self.send_header("Location", "/elsewhere")
        self.end_headers()

    def log_message(self, *_) -> None:
        pass


class Mailbox:
    """An SMTP server for example.org. ``got`` lists (envelope, used TLS, authenticated)."""

    def __init__(self, address: str = "127.0.0.1") -> None:
        self.address, self.port = address, free_port()
        self.got = []

    async def handle_RCPT(self, _server, _session, envelope, address, _options):
        if not address.endswith("@example.org"):
            return "550 no such domain"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        self.got.append((envelope, bool(server.transport.get_extra_info("ssl_object")), bool(session.authenticated)))
        return "250 OK"

    @contextmanager
    def serving(self, **options):
        def check(_server, _session, _envelope, _mechanism, login):
            return AuthResult(
                success=[login.login.decode(), login.password.decode()] == [*LOGIN.values()], handled=False
            )

        controller = Controller(self, self.address, self.port, server_hostname="mail", authenticator=check, **options)
        controller.ready_timeout = 60  # the default of 5 s includes starting a thread and a TLS handshake
        controller.start()
        try:
            yield self
        finally:
            controller.stop()


@contextmanager
def endless_server(line: bytes, asked: threading.Event | None = None):
    """Yield the port of a server that repeats ``line`` forever, and an event that is set when its client
    disconnects. With an empty ``line``, the server is silent and sets ``asked`` when a request arrives.
    """
    gone = threading.Event()

    def babble():
        with listener.accept()[0] as client:
            try:
                while line or client.recv(4096):
                    if asked is not None:
                        asked.set()
                    client.sendall(line)
            except OSError:
                pass
        gone.set()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=babble, daemon=True).start()
        yield listener.getsockname()[1], gone
