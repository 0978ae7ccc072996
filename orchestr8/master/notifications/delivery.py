"""Deliver one message to a webhook or a mail server, with time and size limits.

The hostname is resolved once, and the connection goes to an address that the guard has checked, even through an HTTP
proxy. Redirects are not followed and the response body is never reported. A namespace user therefore cannot read from
servers that only the master can reach.
"""

from __future__ import annotations

import contextlib
import functools
import os
import smtplib
import socket
import ssl
from collections.abc import Callable
from typing import Any, BinaryIO, cast

import trio

from orchestr8 import limits
from orchestr8.errors import Unavailable
from orchestr8.master.notifications.channels import SMTP, SMTPS, Settings, blocked_address_message
from orchestr8.master.notifications.formats import HTTP, HTTPS
from orchestr8.master.notifications.message import EncodedNotice
from orchestr8.master.notifications.responses import check_response
from orchestr8.master.policy.address_guard import AddressGuard, AddressRefused, resolve
from orchestr8.outbound.blocking_http import REQUEST_ERRORS, InvalidHttp, ResponseTooCostly, open_response
from orchestr8.outbound.connections import connect_to_proxy, open_tunnel, proxy_for
from orchestr8.outbound.proxies import DEFAULT_PORTS, HttpProxy, ProxyError
from orchestr8.util.names import host_port
from orchestr8.version import VERSION

_CONNECT_SECONDS = 5  # per IP address
_REPLY_BYTES = 64 * limits.KIB
_BODY_SECONDS = 3  # a server that has sent its status has the message, even if it never ends the response


async def deliver(settings: Settings, message: EncodedNotice, guard: AddressGuard | None) -> str:
    """Send the message. Return "" or, if it was delivered only in part, a flaw that sending it again would not fix.

    Raises Unavailable, whose text never includes the URL, because that may be a credential.
    """
    try:
        with trio.fail_after(limits.NOTIFICATION_SECONDS):
            address = settings.address
            proxy = proxy_for(address.scheme, address.host, address.port)
            # Proxies often allow tunnels only to port 443, so plain HTTP uses a tunnel only to enforce the guard.
            forwarder = proxy if address.scheme == HTTP and guard is None else None
            if forwarder is not None:
                connection = _detach(await connect_to_proxy(forwarder))
            else:
                connection = await _connect(settings, guard, proxy)
            with connection:
                try:
                    send = _send_mail if address.is_mail else functools.partial(_send_request, forwarder)
                    return await trio.to_thread.run_sync(
                        _send_blocking, send, connection.dup(), settings, message, abandon_on_cancel=True
                    )
                finally:
                    with contextlib.suppress(OSError):
                        connection.shutdown(socket.SHUT_RDWR)  # also unblocks the thread if it is still waiting
    except AddressRefused as refusal:
        raise Unavailable(blocked_address_message(str(refusal))) from refusal
    except trio.TooSlowError as error:
        raise Unavailable(f"the server did not respond within {limits.NOTIFICATION_SECONDS} s") from error
    except (*REQUEST_ERRORS, ValueError) as error:  # ValueError: invalid hostname
        raise Unavailable(_describe_error(error)) from error


async def _connect(settings: Settings, guard: AddressGuard | None, proxy: HttpProxy | None) -> socket.socket:
    host, port = settings.address.host, settings.address.port
    if proxy is not None:
        hosts = [host] if guard is None else [sockaddr[0] for _, sockaddr in await resolve(host, port, guard)]
        return _detach(await open_tunnel(proxy, hosts, port))
    failure: OSError = TimeoutError()
    for family, sockaddr in await resolve(host, port, guard):
        try:
            with trio.move_on_after(_CONNECT_SECONDS), trio.socket.socket(family) as attempt:
                await attempt.connect(sockaddr)
                return socket.socket(fileno=os.dup(attempt.fileno()))
        except OSError as error:
            failure = error
    raise failure


def _detach(stream: trio.SocketStream) -> socket.socket:
    return socket.socket(fileno=stream.socket.detach())


def _send_blocking(
    send: Callable[[socket.socket, Settings, EncodedNotice], str],
    plain: socket.socket,
    settings: Settings,
    message: EncodedNotice,
) -> str:
    with plain:
        plain.settimeout(limits.NOTIFICATION_SECONDS)
        if settings.address.scheme not in (HTTPS, SMTPS):
            return send(plain, settings, message)
        with _tls_context(settings).wrap_socket(plain, server_hostname=settings.address.host) as secured:
            return send(secured, settings, message)


def _tls_context(settings: Settings) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cadata=settings.authorities or None)
    except ssl.SSLError as error:
        raise Unavailable("ca.crt: the certificates cannot be parsed") from error


def _send_request(
    forwarder: HttpProxy | None, connection: socket.socket, settings: Settings, message: EncodedNotice
) -> str:
    """Send the message. With a ``forwarder``, the connection goes to that proxy instead of the server."""
    address, seconds = settings.address, limits.NOTIFICATION_SECONDS
    server = host_port(address.host, address.port).removesuffix(f":{DEFAULT_PORTS[address.scheme]}")
    url = f"{address.scheme}://{server}{message.path}"
    headers = {**message.headers, "User-Agent": f"orchestr8/{VERSION}", "Connection": "close"}
    body = bytearray()
    with open_response(
        message.method, url, message.body or None, headers, proxy=forwarder, sock=connection, timeout_seconds=seconds
    ) as response:
        with contextlib.suppress(*REQUEST_ERRORS):
            connection.settimeout(_BODY_SECONDS)
            while len(body) < _REPLY_BYTES and (chunk := response.read1(_REPLY_BYTES - len(body))):
                body += chunk
        return check_response(settings, message, response.status, bytes(body))


def _send_mail(connection: socket.socket, settings: Settings, message: EncodedNotice) -> str:
    with contextlib.closing(_MailClient(connection, settings.address.host)) as client:
        if settings.address.scheme == SMTP:
            client.starttls(context=_tls_context(settings))
        if settings.username:
            client.login(settings.username, settings.password)
        refused = client.sendmail(settings.sender, settings.recipients, message.body)  # raises if all are refused
        with contextlib.suppress(OSError):
            client.quit()
    listed = ", ".join(f"{recipient} ({code})" for recipient, (code, _) in refused.items())
    return f"the server rejected some recipients: {listed}" if refused else ""


class _MailClient(smtplib.SMTP):
    """An SMTP client that uses an existing connection and limits the size of replies."""

    def __init__(self, connection: socket.socket, host: str) -> None:
        self._connection = connection
        own = connection.getsockname()[0]
        super().__init__(host, local_hostname=f"[IPv6:{own}]" if ":" in own else f"[{own}]")

    def connect(self, host: str = "", port: int = 0, source_address: Any = None) -> tuple[int, bytes]:
        self.sock = self._connection
        return self.getreply()

    def getreply(self) -> tuple[int, bytes]:
        if self.file is None and self.sock is not None:
            self.file = cast(Any, _BoundedLines(self.sock.makefile("rb")))
        return super().getreply()


class _BoundedLines:
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._left_bytes = _REPLY_BYTES
        self.close = file.close

    def readline(self, max_bytes: int) -> bytes:
        line = self._file.readline(min(max_bytes, self._left_bytes))
        self._left_bytes -= len(line)
        return line


def _describe_error(error: Exception) -> str:
    match error:
        case ProxyError() | ResponseTooCostly():
            return str(error)
        case socket.gaierror():
            return "the hostname cannot be resolved"
        case ssl.SSLCertVerificationError(verify_code=code) if code in (62, 64):  # OpenSSL: host, address mismatch
            return "the server's certificate is for another host"
        case ssl.SSLCertVerificationError():
            return f"the server's certificate is not trusted ({error.verify_message}); put its CA in ca.crt"
        case ssl.SSLError():
            return "the server does not use TLS on this port"
        case smtplib.SMTPAuthenticationError():
            return f"the server rejected the username and password ({error.smtp_code})"
        case smtplib.SMTPNotSupportedError():
            return (
                "the server does not support STARTTLS; to send without TLS, use smtp+plain://"
                if "STARTTLS" in str(error)
                else "the server does not support authentication"
            )
        case smtplib.SMTPSenderRefused():
            return f"the server rejected the sender ({error.smtp_code}); it may require a username and password"
        case smtplib.SMTPRecipientsRefused():
            return (
                "the server rejected every recipient "
                f"({', '.join(sorted({str(e[0]) for e in error.recipients.values()}))})"
            )
        case smtplib.SMTPResponseException(smtp_code=code) if code >= 400:
            return f"the server responded with code {code}"
        case smtplib.SMTPException() | InvalidHttp():
            return "the server closed the connection, or uses another protocol on this port"
        case ValueError():
            return "the hostname is invalid"
        case OSError(errno=int(number)):
            return f"the server is unreachable: {os.strerror(number).lower()}"
    return "the server is unreachable: no response"
