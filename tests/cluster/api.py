"""A minimal API client for tests: JSON over HTTPS from a given network, independent of the CLI's code.

The client uses the master that responded last and fails over to the next. Tests wait with ``until``, whose timeout
error reports the expected state and the last observed one.
"""

from __future__ import annotations

import copy
import http.client
import json
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

from orchestr8.client import access
from orchestr8.util.names import host_port
from tests.cluster.lab.inside import Inside

T = TypeVar("T")

patience = 1.0  # scales every timeout here; the demo raises it, because it often runs on busy machines
pause_per_poll_second = 0.0  # tests raise it to save CPU time; benchmarks must notice a change at once

# About as cheap as the X25519 of Go's clients. A host's OpenSSL may prefer P-384, which takes twenty times as long.
QUICK_CURVE = "prime256v1"
X509_V_FLAG_NO_CHECK_TIME = 0x200000
_LONGEST_PAUSE_SECONDS = 0.1
_LONGEST_PAUSE_AFTER_SLOW_POLL_SECONDS = 1.0
_FAILOVER_SECONDS = 2.0  # how long a master may be silent when there is a safe alternative to waiting
_HANG_SECONDS = 30.0  # how long it may be silent otherwise; a busy machine can stall any process for seconds
_KEEP_SECONDS = 1.0  # reconnect often, since only a new connection reveals a rejected certificate

PODS = "/api/v1/namespaces/default/pods"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
NODES = "/api/v1/nodes"


class Refused(Exception):
    """The API returned a status other than 2xx."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class Replaced(Refused):
    """The master was replaced, so the request must go to another master."""


class Unreachable(Exception):
    """No master responded."""


class _Request(NamedTuple):
    method: str
    path: str
    payload: str | None
    media_type: str
    timeout_seconds: float | None


class _Kept:
    """Connections that the polls of one wait reuse, since a handshake costs more than most requests."""

    def __init__(self) -> None:
        self.connections: dict[tuple[ssl.SSLContext, str], http.client.HTTPSConnection] = {}
        self.since = time.monotonic()

    def close(self) -> None:
        while self.connections:
            self.connections.popitem()[1].close()
        self.since = time.monotonic()


_kept: ContextVar[_Kept | None] = ContextVar("kept", default=None)


class Api:
    """A client that connects from the network of ``inside``, with the user and masters of ``kubeconfig``."""

    def __init__(self, inside: Inside, kubeconfig: Path, *, checks_dates: bool = True) -> None:
        self._inside = inside
        credentials = access.load([kubeconfig])
        self._context = access.ssl_context(credentials)
        self._context.set_ecdh_curve(QUICK_CURVE)
        if not checks_dates:  # for masters whose clock differs from the machine's
            self._context.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
        self._servers = list(credentials.servers)

    def at(self, master_ip: str) -> Api:
        """Return a copy of this client that uses only the given master."""
        alone = copy.copy(self)
        alone._servers = [f"https://{host_port(master_ip, urlsplit(self._servers[0]).port or 443)}"]
        return alone

    def get(self, path: str) -> dict[str, Any]:
        return self.request("GET", path)

    def items(self, path: str) -> list[dict[str, Any]]:
        objects: list[dict[str, Any]] = self.get(path)["items"]
        return objects

    def request(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        media_type: str = "application/json",
        timeout_seconds: float | None = None,
    ) -> dict[str, Any]:
        """Send a request. Raise Refused on an error status, or Unreachable if every master fails or times out.

        Without ``timeout_seconds``, a master that is slow to connect is skipped, but a slow response is awaited,
        because sending a write again would apply it twice. Reads inside ``until`` time out quickly, since they are
        repeated.
        """
        kept = _kept.get() if method == "GET" else None
        payload = None if body is None else json.dumps(body)
        return self._inside(self._try_all, _Request(method, path, payload, media_type, timeout_seconds), kept)

    def open_stream(self, master_ip: str, path: str) -> tuple[http.client.HTTPSConnection, http.client.HTTPResponse]:
        """Open a streaming response, such as a watch, from one master. The caller closes the connection."""
        return self._inside(self._open, master_ip, path)

    def _open(self, master_ip: str, path: str) -> tuple[http.client.HTTPSConnection, http.client.HTTPResponse]:
        port = urlsplit(self._servers[0]).port
        connection = http.client.HTTPSConnection(master_ip, port, context=self._context)
        connection.request("GET", path, headers={"Accept": "application/json"})
        response = connection.getresponse()
        if response.status != 200:
            raise Refused(response.status, response.read().decode(errors="replace"))
        return connection, response

    def _try_all(self, request: _Request, kept: _Kept | None) -> dict[str, Any]:
        errors = []
        servers = list(self._servers)
        response_seconds = request.timeout_seconds or (_FAILOVER_SECONDS if kept else _HANG_SECONDS)
        for server in servers:
            is_last = server == servers[-1]
            connect_seconds = response_seconds if is_last else request.timeout_seconds or _FAILOVER_SECONDS
            started = time.monotonic()
            try:
                return self._send(server, request, kept, connect_seconds, response_seconds)
            except (OSError, http.client.HTTPException, Replaced) as error:
                errors.append(f"{server}: {error!r}")
            except Refused as error:
                # A master without a quorum gives up after waiting for a leader. Another one may have a quorum.
                if is_last or error.code not in (503, 504) or time.monotonic() - started < connect_seconds:
                    raise
                errors.append(f"{server}: {error!r}")
            self._servers.remove(server)
            self._servers.append(server)
        raise Unreachable("; ".join(errors))

    def _send(
        self, server: str, request: _Request, kept: _Kept | None, connect_seconds: float, response_seconds: float
    ) -> dict[str, Any]:
        url, key = urlsplit(server), (self._context, server)
        connection = (kept and kept.connections.pop(key, None)) or http.client.HTTPSConnection(
            url.hostname or "", url.port, timeout=connect_seconds * patience, context=self._context
        )
        try:
            if connection.sock is None:
                connection.connect()
            connection.sock.settimeout(response_seconds * patience)
            headers = {"Content-Type": request.media_type, "Accept": "application/json"}
            connection.request(request.method, request.path, request.payload, headers)
            response = connection.getresponse()
            text = response.read()
        except BaseException:
            connection.close()
            raise
        if kept:
            kept.connections[key] = connection
        else:
            connection.close()
        if response.status >= 300 and response.headers.get_content_type() == "text/plain":
            raise Refused(response.status, text.decode())  # kube-apiserver's response for a group it does not know yet
        value: dict[str, Any] = json.loads(text) if text else {}
        if response.status >= 300:
            kind = Replaced if value.get("reason") == "MasterReplaced" else Refused
            raise kind(response.status, value.get("message", ""))
        return value


def until(
    what: str, poll: Callable[[], T], *, holds: Callable[[T], object], seconds: float = 30, step: float = 0.02
) -> T:
    """Poll ``poll`` until its result satisfies ``holds``, and return the result. API errors are retried.

    The interval starts at ``step`` and grows, because polling takes CPU time from the cluster. A slow poll, such
    as one that runs a program, is followed by a longer pause.
    """
    started = time.monotonic()
    deadline = started + seconds * patience
    seen: T | Exception
    with _keeping_connections() as kept:
        while True:
            polled = time.monotonic()
            try:
                seen = poll()
                if holds(seen):
                    return seen
            except (Unreachable, Refused) as error:
                seen = error
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {seconds * patience:g} s: {what}; last value: {str(seen)[:3000]}")
            now = time.monotonic()
            after_slow_poll = min(_LONGEST_PAUSE_AFTER_SLOW_POLL_SECONDS, (now - polled) * pause_per_poll_second)
            time.sleep(max(step, min(_LONGEST_PAUSE_SECONDS, (now - started) / 10), after_slow_poll))
            if time.monotonic() > kept.since + _KEEP_SECONDS:
                kept.close()


@contextmanager
def _keeping_connections() -> Iterator[_Kept]:
    token = _kept.set(kept := _Kept())
    try:
        yield kept
    finally:
        _kept.reset(token)
        kept.close()


def is_ready(thing: dict[str, Any]) -> bool:
    """Return whether the Ready condition of a pod or node is True."""
    conditions = thing.get("status", {}).get("conditions", [])
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def is_live(pod: dict[str, Any]) -> bool:
    """Return whether the pod is ready and not terminating."""
    return is_ready(pod) and "deletionTimestamp" not in pod["metadata"]
