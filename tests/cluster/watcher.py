"""A watch on one master, with a thread that records its events and how it ended."""

from __future__ import annotations

import http.client
import json
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from tests.cluster.api import Api
from tests.cluster.lab import Host


class Watcher:
    """An open watch. ``events`` are in arrival order, and ``ended`` is why it closed, or "" while it is open."""

    def __init__(self, api: Api, master: Host, path: str, revision: str) -> None:
        url = f"{path}?watch=1&allowWatchBookmarks=true&resourceVersion={revision}"
        self._connection, self._response = api.open_stream(master.ip, url)
        self.events: list[dict[str, Any]] = []
        self.ended = ""
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def names(self) -> list[str]:
        """Return the names of the objects, in event order."""
        return [event["object"]["metadata"]["name"] for event in self.events if event["type"] != "BOOKMARK"]

    def revisions(self) -> list[int]:
        return [int(event["object"]["metadata"]["resourceVersion"]) for event in self.events]

    def close(self) -> None:
        assert self._connection.sock is not None
        # SSLSocket.shutdown would also remove the TLS layer, and the thread would then read encrypted bytes.
        with suppress(OSError):  # the server may have reset the connection
            socket.socket.shutdown(self._connection.sock, socket.SHUT_RDWR)
        self._thread.join()
        self._connection.close()

    def _read(self) -> None:
        try:
            for line in self._response:
                if line.endswith(b"\n"):  # closing the watch can truncate the last event
                    self.events.append(json.loads(line))
            self.ended = "the server ended it"
        except (OSError, http.client.HTTPException) as error:
            self.ended = repr(error)


@contextmanager
def watching(api: Api, master: Host, path: str) -> Iterator[Watcher]:
    """Watch the collection at ``path``, starting at the current revision."""
    revision = api.get(f"{path}?limit=1")["metadata"]["resourceVersion"]
    watcher = Watcher(api, master, path, revision)
    try:
        yield watcher
    finally:
        watcher.close()
