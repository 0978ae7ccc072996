"""Send requests to the API servers of a cluster, blocking.

A command keeps one connection. When a server cannot be reached, the next master is tried. A request that may have been
carried out is sent again only if it is a read.
"""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from orchestr8 import __version__
from orchestr8.cli.failures import DENIED, Failure
from orchestr8.cli.http_connection import HttpsConnection
from orchestr8.client.access import Access, ssl_context, was_closed
from orchestr8.client.failures import from_response, no_answer
from orchestr8.errors import Unauthenticated, Unavailable
from orchestr8.rpc import tls_errors

CONNECT_SECONDS = 5.0
ANSWER_SECONDS = 60.0

JSON = "application/json"
STRATEGIC = "application/strategic-merge-patch+json"
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"
APPLY = "application/apply-patch+yaml"


class ApiResponse(NamedTuple):
    """Hold a successful answer with its whole body."""

    code: int
    body: bytes
    warnings: tuple[str, ...] = ()

    def json(self) -> Any:
        return json.loads(self.body)


class StaleAnswer(NamedTuple):
    """Describe an answer from a master's own copy. ``age_seconds`` is None when nobody knows how old the copy is."""

    answered_by: str
    age_seconds: float | None


class ApiClient:
    """Send requests to whichever master answers. ``server`` is the one in use.

    With ``on_stale``, any master may answer reads from its own copy, and ``on_stale`` is told how old that may be.
    """

    def __init__(
        self, access: Access, servers: Sequence[str] = (), on_stale: Callable[[StaleAnswer], None] | None = None
    ) -> None:
        """Prepare the connection. ``servers`` are tried in their order, by default in that of the kubeconfig."""
        self._on_stale = on_stale
        self._access = access
        self._ssl = ssl_context(access)
        self._servers = list(dict.fromkeys(servers or access.servers))
        self._connection: HttpsConnection | None = None
        self.passed_over = False  # whether some server could not be reached
        self.masters_mark = ""  # a header of the last answer: it changes when the addresses of the masters do

    @property
    def server(self) -> str:
        return self._servers[0]

    def get(self, path: str, accept: str = JSON) -> Any:
        """Return the JSON at ``path``. Raises the error that client/failures.py makes of a refusal, or Unavailable."""
        return self.request("GET", path, accept=accept).json()

    def request(
        self, method: str, path: str, body: Any = None, *, content_type: str = JSON, accept: str = JSON
    ) -> ApiResponse:
        """Send a request; ``body`` becomes JSON unless it is bytes. Raises OutcomeUnknown if a write gets no answer."""
        connection = self._send(method, path, body, content_type, accept)
        return ApiResponse(connection.status, self._whole_body(method, connection), _warnings(connection))

    def _whole_body(self, method: str, connection: HttpsConnection) -> bytes:
        """Return the body of a success, or raise the error that it describes."""
        try:
            data = b"".join(connection.body())
        except OSError as error:
            self.close()
            raise no_answer(method, self.server, error) from error
        if connection.status >= 400:
            raise from_response(connection.status, data)
        return data

    def stream(
        self,
        path: str,
        accept: str = JSON,
        *,
        silent_seconds: float | None = None,
        method: str = "GET",
        body: Any = None,
    ) -> Iterator[bytes]:
        """Yield pieces of a long answer (logs, a watch) as they come. Raises Unavailable if the connection is cut."""
        connection = self._send(method, path, body, JSON, accept)
        if connection.status >= 400:
            self._whole_body(method, connection)
        connection.socket.settimeout(silent_seconds)
        try:
            yield from connection.body()
        except OSError as error:
            raise Unavailable(f"the connection to {self.server} was lost: {error}") from error
        finally:
            self.close()

    def dial(self) -> ssl.SSLSocket:
        """Open a TLS connection for a WebSocket to the first server that answers. The caller closes it."""
        self.close()
        sock = self._connect().detach()
        self._connection = None
        sock.settimeout(None)
        return sock

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        return self._access.headers

    def next_server(self) -> None:
        """Begin with another server next time, because the one in use did not answer."""
        self.close()
        self._servers.append(self._servers.pop(0))

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _send(self, method: str, path: str, body: Any, content_type: str, accept: str) -> HttpsConnection:
        """Return the connection on which the head of the answer has come."""
        headers = [("Accept", accept), ("User-Agent", f"orchestr8/{__version__}"), *self.headers]
        data = None
        if body is not None:
            data = body if isinstance(body, bytes) else json.dumps(body).encode()
            headers.append(("Content-Type", content_type))
        repeatable = method == "GET"
        if repeatable and self._on_stale is not None and "resourceVersion=" not in path:
            path += f"{'&' if '?' in path else '?'}resourceVersion=0"
        if self._connection is not None and was_closed(self._connection.socket):
            self.close()
        for attempts_left in reversed(range(len(self._servers) + 1)):
            was_kept = self._connection is not None
            connection = self._connection or self._connect()
            try:
                connection.ask(method, path, headers, data)
                self.masters_mark = connection.header("orchestr8-masters")
                if self._on_stale is not None and (stale_answer := _stale(connection)) is not None:
                    self._on_stale(stale_answer)
                return connection
            except OSError as error:
                self.close()
                if not was_kept:
                    self._check_own_certificate(error)
                if not repeatable or not attempts_left:
                    raise no_answer(method, self.server, error) from error
                if not was_kept:
                    self.next_server()
        raise AssertionError("unreachable: the last round returns or raises")

    def _check_own_certificate(self, error: Exception) -> None:
        """Raise Unauthenticated if our certificate was refused: a server may then simply close the connection."""
        if self._access.certificate_pem is None:
            return
        from orchestr8.pki import certificates

        until = certificates.read(self._access.certificate_pem).not_after
        if tls_errors.is_certificate_refused(error) or until.timestamp() <= time.time():
            raise Unauthenticated(
                f"{self.server} refuses the certificate of this kubeconfig, which is good until"
                f" {until:%Y-%m-%d %H:%M} UTC"
            ) from error

    def _open(self) -> HttpsConnection:
        url = urlsplit(self.server)
        host, port, tunnel = url.hostname or "", url.port or 443, None
        if self._access.proxy_url:
            from orchestr8.client.proxy import open_tunnel  # loaded here to keep the start of other commands fast

            tunnel = open_tunnel(self._access, host, port, CONNECT_SECONDS)
        name = self._access.certificate_name(self.server)
        return HttpsConnection(host, port, self._ssl, CONNECT_SECONDS, certificate_name=name, tunnel=tunnel)

    def _connect(self) -> HttpsConnection:
        problems = []
        for _ in range(len(self._servers)):
            try:
                connection = self._open()
            except ssl.SSLCertVerificationError as error:
                if tls_errors.is_outside_validity(error):
                    certificate = self._certificate_whatever_its_dates()
                    raise Failure(
                        tls_errors.clock_difference(self._ssl, self.server, certificate), exit_code=DENIED
                    ) from error
                raise Unauthenticated(
                    f"{self.server} is not the cluster of this kubeconfig, or has a new CA: {error.verify_message}"
                ) from error
            except OSError as error:
                problems.append(f"{self.server}: {error.strerror or error}")
                self.passed_over = True
                self.next_server()
                continue
            connection.socket.settimeout(ANSWER_SECONDS)
            self._connection = connection
            return connection
        raise Unavailable("no master answers: " + "; ".join(problems))

    def _certificate_whatever_its_dates(self) -> dict[str, Any] | None:
        """Return the server's certificate although its dates are wrong. Nothing is sent over that connection."""
        try:
            with tls_errors.ignoring_validity(self._ssl), self._open().detach() as sock:
                return sock.getpeercert()
        except OSError:
            return None


def _stale(connection: HttpsConnection) -> StaleAnswer | None:
    """Return the marks that a master puts on an answer from its own copy, None for any other answer."""
    seconds = connection.header("orchestr8-stale-seconds")
    if not seconds:
        return None
    is_known = seconds.replace(".", "", 1).isdecimal()
    return StaleAnswer(connection.header("orchestr8-answered-by") or "?", float(seconds) if is_known else None)


def _warnings(connection: HttpsConnection) -> tuple[str, ...]:
    """Return the texts of ``Warning: 299 - "text"`` headers, with which the API reports what it does not support."""
    values = connection.headers.get("warning", ())
    return tuple(value.partition('"')[2].rpartition('"')[0].replace('\\"', '"') or value for value in values)
