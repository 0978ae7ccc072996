"""The interactive part of a login: the authorization code flow in a local browser, and the device flow."""

from __future__ import annotations

import http.server
import os
import queue
import socketserver
import threading
import time
import webbrowser
from collections.abc import Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl

import click
import msgspec

from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport import sso_api
from orchestr8.cli.transport.sso_api import IssuedTokens
from orchestr8.client.access import Access
from orchestr8.errors import NotFound, TooManyRequests, Unauthenticated, Unavailable

DEFAULT_PORTS = (8000, 18000)  # the same as kubelogin, so that one client registration serves both
_SLOW_DOWN_SECONDS = 5  # RFC 8628, section 3.5


class _CodeFlow(msgspec.Struct):
    url: str
    state: str
    grant: dict[str, str]
    fixes: dict[str, str] = {}


class _DeviceFlow(msgspec.Struct, rename="camel"):
    url: str
    user_code: str
    expires_in: float
    interval: float
    grant: dict[str, str]


def redirect_uri(port: int) -> str:
    return f"http://localhost:{port}"


def log_in(access: Access, flow: str | None, port: int | None, timeout_seconds: float) -> IssuedTokens:
    """Run the named flow. The default is the device flow if this host has no browser and the provider allows it."""
    if flow == "device" or not (flow or port or _has_browser()):
        try:
            device = sso_api.parse(sso_api.post(access, "device", {}), _DeviceFlow)
        except (NotFound, Unauthenticated) as error:
            # The master suggests the browser unless the provider refuses the client for every flow.
            if flow or ("(invalid_client" in error.message and "--flow browser" not in error.message):
                raise
            echo(f"The device flow is not available: {error.message}", err=True)
        else:
            return _run_device_flow(access, device, timeout_seconds)
    return _run_code_flow(access, (port,) if port else DEFAULT_PORTS, timeout_seconds)


def _has_browser() -> bool:
    return any(os.environ.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"))


def _run_device_flow(access: Access, flow: _DeviceFlow, timeout_seconds: float) -> IssuedTokens:
    echo(f"Open this page on any device, and confirm the code {flow.user_code}:", err=True)
    click.echo(flow.url, err=True)
    deadline, interval = time.monotonic() + min(timeout_seconds, flow.expires_in), max(flow.interval, 1)
    while (remaining := deadline - time.monotonic()) > 0:
        time.sleep(min(interval, remaining))
        try:
            response = sso_api.post(access, "token", flow.grant)
        except (Unavailable, TooManyRequests) as error:
            echo(f"Retrying: {error.message}", err=True)
            response = {"pending": "slow_down"}
        if response == {"pending": "slow_down"}:
            interval += _SLOW_DOWN_SECONDS
        elif response != {"pending": "authorization_pending"}:
            return sso_api.parse(response, IssuedTokens)
    raise Failure("timed out waiting for the code to be confirmed", "run the command again", TIMED_OUT)


def _run_code_flow(access: Access, ports: Sequence[int], timeout_seconds: float) -> IssuedTokens:
    with _listen(ports) as listener:
        port = listener.server_address[1]
        flow = sso_api.parse(sso_api.post(access, "authorize", {"redirect_uri": redirect_uri(port)}), _CodeFlow)
        _open_browser(flow.url, port)
        try:
            result = listener.wait_for_redirect(flow.state, timeout_seconds)
        except queue.Empty:
            hint = f"check that the provider allows the redirect URI {redirect_uri(port)}, or use --flow device"
            raise Failure("timed out waiting for the login in the browser", hint, TIMED_OUT) from None
    if "code" not in result:
        reason = ": ".join(filter(None, (result.get("error", "no code"), result.get("error_description"))))
        fix = flow.fixes.get(result.get("error", ""))
        raise Unauthenticated(f"the identity provider refused the login ({reason})" + (f"; {fix}" if fix else ""))
    grant = {**flow.grant, "code": result["code"], "iss": result.get("iss", "")}
    return sso_api.parse(sso_api.post(access, "token", grant), IssuedTokens)


def _open_browser(url: str, port: int) -> None:
    if not url.startswith("https://"):  # other schemes can start arbitrary applications
        raise Failure("the master returned a login URL that does not use HTTPS")
    if _has_browser():
        echo("Opening your browser. If nothing happens, open this page:", err=True)
        threading.Thread(
            target=webbrowser.open, args=(url,), daemon=True
        ).start()  # it may block until the browser exits
    else:
        echo(f"Open this page. On another host, first run `ssh -L {port:d}:127.0.0.1:{port:d} THIS_HOST`.", err=True)
    click.echo(url, err=True)


def _listen(ports: Sequence[int]) -> _RedirectListener:
    problems = []
    for port in ports:
        try:
            return _RedirectListener(port)
        except OSError as error:
            problems.append(f"port {port}: {error.strerror}")
    raise Failure(
        f"cannot listen for the browser's redirect ({'; '.join(problems)})",
        "use --flow device, or --port with a port that is registered at the provider",
    )


class _RedirectListener(socketserver.ThreadingTCPServer):
    """Receives the provider's redirect. It uses threads because browsers open spare connections that stay idle."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), _RedirectHandler)
        self.state = ""
        self.results: queue.Queue[dict[str, str]] = queue.Queue(1)

    def wait_for_redirect(self, state: str, timeout_seconds: float) -> dict[str, str]:
        """Return the query of the first request that has this state. Raises queue.Empty after the timeout."""
        self.state = state
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        try:
            return self.results.get(timeout=min(timeout_seconds, threading.TIMEOUT_MAX))
        finally:
            self.shutdown()


class _RedirectHandler(http.server.BaseHTTPRequestHandler):
    server: _RedirectListener
    timeout = 10

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        query = dict(parse_qsl(self.path.partition("?")[2]))
        if query.get("state") != self.server.state:
            self._respond(400, "This page does not belong to the login that orchestr8 is waiting for.")
            return
        with suppress(OSError):
            self._respond(200, "Return to the terminal to see the result of your login. You can close this tab.")
        with suppress(queue.Full):
            self.server.results.put_nowait(query)

    def _respond(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, because the request line contains the authorization code."""
