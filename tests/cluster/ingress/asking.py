"""Send HTTP or HTTPS requests with any Host header to a proxy's address."""

from __future__ import annotations

import http.client
import socket
import ssl
import threading
from types import TracebackType

from tests.cluster.api import until

_SECONDS = 10


def ask(address: str, host: str, path: str = "/", *, trust: str = "", method: str = "GET") -> tuple[int, str]:
    """Return the status and body. If ``trust`` (a CA's PEM) is given, use HTTPS with ``host`` as the server name."""
    if trust:
        context = ssl.create_default_context(cadata=trust)
        raw = socket.create_connection((address, 443), timeout=_SECONDS)
        connection = http.client.HTTPSConnection(host, context=context)
        connection.sock = context.wrap_socket(raw, server_hostname=host)
    else:
        connection = http.client.HTTPConnection(address, 80, timeout=_SECONDS)
    try:
        connection.request(method, path, headers={"Host": host})
        answer = connection.getresponse()
        return answer.status, answer.read().decode(errors="replace")
    finally:
        connection.close()


class Asking:
    """Send requests continuously, each on a new connection: ``with Asking(address, host) as asking``."""

    def __init__(self, address: str, host: str, **options: str) -> None:
        self._options = options
        self.count = 0
        self.failures: list[str] = []
        self._address = address
        self._host = host
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._run) for _ in range(3)]

    def __enter__(self) -> Asking:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def wait_for_responses(self, count: int) -> None:
        """Wait until ``count`` responses have arrived in total, or a request has failed."""
        until(f"{count} responses", lambda: self.count, holds=lambda now: now >= count or self.failures, seconds=60)

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                status, body = ask(self._address, self._host, **self._options)
                self.count += 1
                if status != 200:
                    self.failures.append(f"{status} {body}")
            except (OSError, http.client.HTTPException) as error:
                self.failures.append(repr(error))
