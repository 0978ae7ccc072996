"""A blocking client for a cluster's API servers.

A command keeps one connection. If a server is unreachable or was replaced, the next master is tried. A request that may
have reached a server is retried only if it is a read.
"""

from __future__ import annotations

import json
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from http.client import HTTPS_PORT, HTTPConnection, HTTPException, HTTPResponse, IncompleteRead, RemoteDisconnected
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

from orchestr8 import __version__
from orchestr8.api.well_known import REVOCATION_NOT_COPIED
from orchestr8.cli.output.failures import DENIED, Failure
from orchestr8.cli.output.printing import print_warnings
from orchestr8.client.access import Access, ssl_context, was_closed
from orchestr8.client.failures import from_response, no_answer
from orchestr8.errors import BadRequest, MasterReplaced, Unauthenticated, Unavailable
from orchestr8.rpc import tls_errors

T = TypeVar("T")

CONNECT_SECONDS = 5.0
RESPONSE_SECONDS = 60.0
_CHUNK_BYTES = 64 * 1024
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_NAME_MISMATCH = (62, 64)  # OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH

JSON = "application/json"
STRATEGIC = "application/strategic-merge-patch+json"
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"
APPLY = "application/apply-patch+yaml"


class ApiResponse(NamedTuple):
    """A successful response with its whole body."""

    code: int
    body: bytes
    warnings: tuple[str, ...] = ()

    def json(self) -> Any:
        return json.loads(self.body)


class StaleAnswer(NamedTuple):
    """The origin of a stale read. ``age_seconds`` is None if the age of the master's copy is unknown."""

    answered_by: str
    age_seconds: float | None


class ApiClient:
    """An API client that fails over between masters. ``server`` is the one in use.

    With ``on_stale``, any master may serve reads from its local copy, and ``on_stale`` is called with the copy's age.
    """

    def __init__(
        self, access: Access, servers: Sequence[str] = (), on_stale: Callable[[StaleAnswer], None] | None = None
    ) -> None:
        """Create the client. ``servers`` are tried in order and default to those in the kubeconfig."""
        self._on_stale = on_stale
        self._access = access
        self._ssl = ssl_context(access)
        self._servers = list(dict.fromkeys(servers or access.servers))
        self._socket: ssl.SSLSocket | None = None
        self._response: HTTPResponse | None = None  # it keeps the socket open until it is closed too
        self.failed_over = False  # whether any server was unreachable or replaced
        self.masters_mark = ""  # from the last response; changes when the masters' addresses change

    @property
    def server(self) -> str:
        return self._servers[0]

    def get(self, path: str, accept: str = JSON) -> Any:
        """Return the JSON at ``path``. Raises the API's error (see client/failures.py) or Unavailable."""
        return self.request("GET", path, accept=accept).json()

    def request(
        self, method: str, path: str, body: Any = None, *, content_type: str = JSON, accept: str = JSON
    ) -> ApiResponse:
        """Send a request, encoding ``body`` as JSON unless it is bytes.

        Raises OutcomeUnknown if a write gets no response.
        """
        response = self._start_request(method, path, body, content_type, accept)
        warnings = _warnings(response)
        # Many commands can revoke access, and most of them show no warnings.
        urgent = [each for each in warnings if each.startswith(REVOCATION_NOT_COPIED)]
        print_warnings(urgent)
        others = tuple(each for each in warnings if each not in urgent)
        return ApiResponse(response.status, self._read_body(method, response), others)

    def _read_body(self, method: str, response: HTTPResponse) -> bytes:
        try:
            return b"".join(_read_chunks(response))
        except OSError as error:
            self.close()
            raise no_answer(method, self.server, error) from error

    def stream(
        self,
        path: str,
        accept: str = JSON,
        *,
        silent_seconds: float | None = None,
        method: str = "GET",
        body: Any = None,
    ) -> Iterator[bytes]:
        """Yield the chunks of a streaming response, such as logs or a watch. Raises Unavailable if it is cut off."""
        response = self._start_request(method, path, body, JSON, accept)
        assert self._socket is not None
        self._socket.settimeout(silent_seconds)
        try:
            yield from _read_chunks(response)
        except OSError as error:
            raise Unavailable(f"the connection to {self.server} was lost: {error}") from error
        finally:
            self.close()

    def dial(self) -> ssl.SSLSocket:
        """Open a TLS connection for a WebSocket to the first reachable server. The caller must close it."""
        self.close()
        sock = self._connect()
        sock.settimeout(None)
        return sock

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        return self._access.headers

    def next_server(self) -> None:
        """Close the connection and use the next server for the next request."""
        self.close()
        self._servers.append(self._servers.pop(0))

    def skipping_replaced(self, attempt: Callable[[], T]) -> T:
        """Call ``attempt`` with one server after another until it reaches a master that was not replaced."""
        replaced: set[str] = set()
        while True:
            try:
                return attempt()
            except MasterReplaced:
                self.masters_mark = ""  # its list of masters is obsolete
                if self.server in replaced:
                    raise
                replaced.add(self.server)
                self.failed_over = True
                self.next_server()

    def close(self) -> None:
        if self._response is not None:
            self._response.close()
        if self._socket is not None:
            self._socket.close()
        self._socket = self._response = None

    def _start_request(self, method: str, path: str, body: Any, content_type: str, accept: str) -> HTTPResponse:
        """Send a request and return the response, whose body has not been read yet. Raises the server's error."""

        def attempt() -> HTTPResponse:
            response = self._send(method, path, body, content_type, accept)
            if response.status >= 400:
                raise from_response(response.status, self._read_body(method, response))
            return response

        return self.skipping_replaced(attempt)

    def _send(self, method: str, path: str, body: Any, content_type: str, accept: str) -> HTTPResponse:
        """Send a request and return the response once its headers have arrived."""
        headers = [("Accept", accept), ("User-Agent", f"orchestr8/{__version__}"), *self.headers]
        data = None
        if body is not None:
            data = body if isinstance(body, bytes) else json.dumps(body).encode()
            headers.append(("Content-Type", content_type))
        is_retryable = method == "GET"
        if is_retryable and self._on_stale is not None and "resourceVersion=" not in path:
            path += f"{'&' if '?' in path else '?'}resourceVersion=0"
        if self._socket is not None and was_closed(self._socket):
            self.close()
        for attempts_left in reversed(range(len(self._servers) + 1)):
            was_reused = self._socket is not None
            self._socket = self._socket or self._connect()
            try:
                self._response = response = send_request(self._socket, self.server, method, path, headers, data)
                self.masters_mark = response.headers.get("orchestr8-masters", "")
                if self._on_stale is not None and (stale_answer := _parse_stale_headers(response)) is not None:
                    self._on_stale(stale_answer)
                return response
            except OSError as error:
                self.close()
                if not was_reused:
                    self._check_own_certificate(error)
                if not is_retryable or not attempts_left:
                    raise no_answer(method, self.server, error) from error
                if not was_reused:
                    self.next_server()
        raise AssertionError("unreachable: the last attempt returns or raises")

    def _check_own_certificate(self, error: Exception) -> None:
        """Raise Unauthenticated if the client certificate was rejected, which may look like a closed connection."""
        if self._access.certificate_pem is None:
            return
        from orchestr8.pki import certificates

        until = certificates.read(self._access.certificate_pem).not_after
        if tls_errors.is_certificate_refused(error) or until.timestamp() <= time.time():
            raise Unauthenticated(
                f"{self.server} rejected this kubeconfig's certificate, which is valid until {until:%Y-%m-%d %H:%M} UTC"
            ) from error

    def _connect(self) -> ssl.SSLSocket:
        problems = []
        for servers_left in reversed(range(len(self._servers))):
            try:
                sock = open_socket(self._access, self._ssl, self.server)
            except ssl.SSLCertVerificationError as error:
                if error.verify_code in _NAME_MISMATCH and servers_left and not self._access.tls_server_name:
                    # The name was removed from spec.api, but the masters' own addresses still work.
                    problems.append(f"{self.server}: {error.verify_message}")
                    self.failed_over = True
                    self.next_server()
                    continue
                if tls_errors.is_outside_validity(error):
                    certificate = self._fetch_certificate_ignoring_dates()
                    raise Failure(
                        tls_errors.clock_difference(self._ssl, self.server, certificate), exit_code=DENIED
                    ) from error
                raise Unauthenticated(
                    f"{self.server} is not this kubeconfig's cluster, or has a new CA: {error.verify_message}"
                ) from error
            except OSError as error:
                problems.append(f"{self.server}: {error.strerror or error}")
                self.failed_over = True
                self.next_server()
                continue
            sock.settimeout(RESPONSE_SECONDS)
            return sock
        raise Unavailable("no master is reachable: " + "; ".join(problems))

    def _fetch_certificate_ignoring_dates(self) -> dict[str, Any] | None:
        """Return the server's certificate, ignoring its validity period. No data is sent on that connection."""
        try:
            with tls_errors.ignoring_validity(self._ssl), open_socket(self._access, self._ssl, self.server) as sock:
                return sock.getpeercert()
        except OSError:
            return None


def open_socket(access: Access, context: ssl.SSLContext, server: str) -> ssl.SSLSocket:
    """Connect to a server, through the kubeconfig's proxy if it has one. Raises OSError."""
    url = urlsplit(server)
    host, port = url.hostname or "", url.port or HTTPS_PORT
    if access.proxy_url:
        from orchestr8.client.proxy import open_tunnel  # imported late to keep startup fast

        plain = open_tunnel(access, host, port, CONNECT_SECONDS)
    else:
        try:
            plain = socket.create_connection((host, port), CONNECT_SECONDS)
        except UnicodeError as error:
            raise OSError(f"{host!r} is not a valid host name") from error
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with plain:
        return context.wrap_socket(plain, server_hostname=access.certificate_name(server))


def send_request(
    sock: ssl.SSLSocket, server: str, method: str, path: str, headers: Sequence[tuple[str, str]], body: bytes | None
) -> HTTPResponse:
    """Send a request and read the response's headers. Raises OSError, or BadRequest for an invalid path or header."""
    if not (path.isascii() and path.isprintable()) or " " in path:
        raise BadRequest(f"{path!r} is not a valid path: percent-encode spaces and special characters, as in %20")
    url = urlsplit(server)
    with _as_connection_error():
        connection = HTTPConnection(url.hostname or "", url.port or HTTPS_PORT)
        connection.default_port, connection.sock = HTTPS_PORT, sock
        connection.putrequest(method, path)
        for name, value in headers:
            if _CONTROL_CHARACTER.search(value):  # http.client's own error would quote the value, which may be a token
                raise BadRequest(f"the value of header {name} contains a line break or another control character")
            connection.putheader(name, value.encode(errors="surrogateescape"))
        if body is not None or method in ("POST", "PUT", "PATCH"):
            connection.putheader("Content-Length", str(len(body or b"")))
        connection.endheaders(body)
        return connection.getresponse()


def _read_chunks(response: HTTPResponse) -> Iterator[bytes]:
    """Yield the body as it arrives, and close the response. Raises OSError."""
    with response, _as_connection_error():
        while chunk := response.read1(_CHUNK_BYTES):
            yield chunk
        if response.length:  # read1 does not report a body that is shorter than its Content-Length
            raise IncompleteRead(b"")


@contextmanager
def _as_connection_error() -> Iterator[None]:
    """Raise OSError for a malformed or truncated response, because it is handled like a broken connection."""
    try:
        yield
    except IncompleteRead as error:
        raise OSError("the response is truncated") from error
    except RemoteDisconnected as error:
        raise OSError("the server closed the connection") from error
    except HTTPException as error:
        raise OSError(f"invalid HTTP response: {str(error)[:80]!r}") from error


def _parse_stale_headers(response: HTTPResponse) -> StaleAnswer | None:
    """Return the staleness headers of a response, or None if it was not a stale read."""
    seconds = response.headers.get("orchestr8-stale-seconds")
    if not seconds:
        return None
    is_known = seconds.replace(".", "", 1).isdecimal()
    return StaleAnswer(response.headers.get("orchestr8-answered-by") or "?", float(seconds) if is_known else None)


def _warnings(response: HTTPResponse) -> tuple[str, ...]:
    """Return the texts of the ``Warning: 299 - "text"`` headers."""
    # http.client decodes headers as Latin-1, but Kubernetes writes UTF-8.
    values = (each.encode("latin-1").decode(errors="replace") for each in response.headers.get_all("warning", ()))
    return tuple(value.partition('"')[2].rpartition('"')[0].replace('\\"', '"') or value for value in values)
