"""Low-overhead API client, with a keep-alive connection for requests and a thread per watch.

It shares the machine with the system under test, so it parses as little as possible and never polls. Times come from
``time.monotonic()`` in this process.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from orchestr8.client import access
from tests.cluster.api import Refused
from tests.cluster.lab.inside import Inside

JSON = "application/json"
MERGE = "application/merge-patch+json"


class TooLate(Exception):
    """An expected event did not arrive in time."""


class Way:
    """Connection factory that uses the credentials in ``kubeconfig`` and sockets ``inside`` the lab's network."""

    def __init__(self, inside: Inside, kubeconfig: Path, protocol: str = "http/1.1") -> None:
        self._inside = inside
        credentials = access.load([kubeconfig])
        self._context = access.ssl_context(credentials)
        self._context.set_alpn_protocols([protocol])
        self.servers = credentials.servers

    def connect(self, server: str, *, timeout_seconds: float = 30) -> http.client.HTTPSConnection:
        place = urlsplit(server)
        address = (place.hostname or "", place.port or 443)
        plain = self._inside(socket.create_connection, address, timeout_seconds)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = http.client.HTTPSConnection(*address, timeout=timeout_seconds, context=self._context)
        connection.sock = self._context.wrap_socket(plain, server_hostname=address[0])
        return connection


class Requests:
    """One keep-alive connection to one master."""

    def __init__(self, way: Way, server: str, *, timeout_seconds: float = 30) -> None:
        self._connection = way.connect(server, timeout_seconds=timeout_seconds)

    def __enter__(self) -> Requests:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def bytes(self, method: str, path: str, body: object = None, media_type: str = JSON) -> bytes:
        """Return the response body. Raise Refused on an error status."""
        payload = None if body is None else json.dumps(body)
        self._connection.request(method, path, payload, {"Content-Type": media_type, "Accept": JSON})
        answer = self._connection.getresponse()
        data = answer.read()
        if answer.status >= 300:
            raise Refused(answer.status, data[:500].decode(errors="replace"))
        return data

    def __call__(self, method: str, path: str, body: object = None, media_type: str = JSON) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(self.bytes(method, path, body, media_type))
        return answer

    def items(self, path: str) -> list[dict[str, Any]]:
        objects: list[dict[str, Any]] = self("GET", path)["items"]
        return objects


class Watch:
    """A watch. ``wait(decide)`` returns the arrival time of the next event for which ``decide`` is true."""

    def __init__(self, connection: http.client.HTTPSConnection, path: str) -> None:
        self._events: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        connection.request("GET", path, headers={"Accept": JSON})
        self._answer = connection.getresponse()
        if self._answer.status != 200:
            raise Refused(self._answer.status, self._answer.read()[:500].decode(errors="replace"))
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def wait(self, decide: Callable[[str, dict[str, Any]], object], what: str, seconds: float = 60) -> float:
        deadline = time.monotonic() + seconds
        while True:
            try:
                arrived, line = self._events.get(timeout=max(0.0, deadline - time.monotonic()))
            except queue.Empty:
                raise TooLate(f"not within {seconds:g} s: {what}") from None
            if not line:
                raise TooLate(f"the watch ended before: {what}")
            event = json.loads(line)
            if event["type"] == "ERROR":
                raise TooLate(f"the watch ended before: {what}: {event['object']}")
            if event["type"] != "BOOKMARK" and decide(event["type"], event["object"]):
                return arrived

    def join(self) -> None:
        self._reader.join(timeout=5)

    def _read(self) -> None:
        try:
            while line := self._answer.readline():
                self._events.put((time.monotonic(), line))
        except (OSError, ValueError, http.client.HTTPException):
            pass  # we closed it or the master is gone; the marker below notifies the consumer
        self._events.put((time.monotonic(), b""))


@contextmanager
def watching(way: Way, server: str, path: str, selector: str = "") -> Iterator[Watch]:
    """Watch a collection for future changes, without events for existing objects."""
    with Requests(way, server) as ask:
        revision = ask("GET", f"{path}?limit=1")["metadata"]["resourceVersion"]
    connection = way.connect(server, timeout_seconds=600)
    sock = connection.sock
    watch = Watch(connection, f"{path}?watch=true&resourceVersion={revision}&labelSelector={selector}")
    try:
        yield watch
    finally:
        assert sock is not None
        with contextlib.suppress(OSError):  # its master may be gone
            sock.shutdown(socket.SHUT_RDWR)
        watch.join()
        connection.close()
