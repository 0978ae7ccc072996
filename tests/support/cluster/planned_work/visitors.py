"""Clients that load a site at a fixed rate and never retry, and the check of their POSTs against the orders."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import os
import select
import socket
import ssl
import threading
import time
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from tests.cluster.api import until

REQUESTS_PER_SECOND = int(os.environ.get("O8_REQUESTS_PER_SECOND", "50"))
WAIT_SECONDS_MAX = 20  # the promise; only benchmarks compare with it
_TIMEOUT_SECONDS = 180  # longer than a hold, so that the proxy's own response is seen
_THREADS_MAX = 4000  # more than a proxy holds, so that no request waits for a thread
_IDLE_CONNECTIONS_MAX = 4
_VIOLATIONS_SHOWN = 20


class Visit(NamedTuple):
    """One request. ``problem`` is empty if it got status 200, and ``version`` is then the response's body."""

    number: int
    step: str
    sent_at: float
    seconds: float
    problem: str
    version: str

    @property
    def is_order(self) -> bool:
        return self.number % 2 == 1


def find_violations(visits: Iterable[Visit], stored: Iterable[int]) -> list[str]:
    """Describe each failed request, each acknowledged POST that is not stored exactly once, and each unknown order."""
    counts, violations = Counter(stored), []
    for visit in visits:
        count = counts.pop(visit.number, 0) if visit.is_order else 0
        if visit.problem:
            violations.append(f"request {visit.number} failed during {visit.step!r}: {visit.problem}")
        elif visit.is_order and count != 1:
            violations.append(f"order {visit.number} is stored {count} times")
    return violations + [f"order {number} was never sent" for number in counts]


def assert_no_violations(violations: list[str]) -> None:
    assert not violations, "\n".join([f"{len(violations)} violations", *violations[:_VIOLATIONS_SHOWN]])


class _TlsConnection(http.client.HTTPConnection):
    """Connects to an address, but verifies the certificate of a host name."""

    def __init__(self, address: str, name: str, context: ssl.SSLContext) -> None:
        super().__init__(address, http.client.HTTPS_PORT)
        self._name, self._context = name, context

    def connect(self) -> None:
        plain = socket.create_connection((self.host, self.port), _TIMEOUT_SECONDS)
        self.sock = self._context.wrap_socket(plain, server_hostname=self._name)


class Visitors:
    """Sends requests on schedule, however long the earlier ones wait.

    Half of them are POSTs, and half of each kind use keep-alive connections. The caller must be in the lab's network
    namespace, which the threads inherit. With ``trust``, the certificate of a CA, the requests use HTTPS. With
    ``pages``, the GETs request those paths in turn.
    """

    def __init__(
        self, address: str, host: str, trust: str = "", per_second: int = REQUESTS_PER_SECOND, pages: Sequence[str] = ()
    ) -> None:
        self._address, self._host, self._per_second, self._pages = address, host, per_second, pages
        self._tls = ssl.create_default_context(cadata=trust) if trust else None
        self._step = ""
        self._requests: list[Future[Visit]] = []
        self._idle: deque[http.client.HTTPConnection] = deque()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        def send_on_schedule() -> None:
            started = time.monotonic()
            for number in itertools.count():
                due = started + number / self._per_second
                if stop.wait(max(0.0, due - time.monotonic())):
                    return
                self._requests.append(pool.submit(self.send, number, self._step, due))

        stop = threading.Event()
        with ThreadPoolExecutor(_THREADS_MAX) as pool:
            sender = pool.submit(send_on_schedule)
            try:
                yield
            finally:
                stop.set()
                sender.result()
        for connection in self._idle:
            connection.close()

    @contextlib.contextmanager
    def during(self, step: str) -> Iterator[None]:
        """Attribute the requests to ``step``, until those of the second after the block have their responses."""
        self._step = step
        yield
        count = len(self._requests) + self._per_second
        until("more requests are sent", lambda: len(self._requests), holds=lambda sent: sent >= count)
        self._requests[count - 1].result()
        visits = [each for each in self.visits() if each.step == step]
        longest, failed = max(each.seconds for each in visits), sum(bool(each.problem) for each in visits)
        print(f"{step}: {len(visits)} requests, {failed} failed, longest wait {longest:.1f} s", flush=True)
        if first := next((each for each in visits if each.problem), None):
            print(f"  request {first.number} failed first, after {first.seconds:.1f} s: {first.problem}", flush=True)

    def visits(self) -> list[Visit]:
        """Wait for the requests that were sent so far, and return them."""
        return [each.result() for each in list(self._requests)]

    def longest_waits(self) -> dict[str, float]:
        waits: dict[str, float] = {}
        for visit in self.visits():
            if visit.step:
                waits[visit.step] = max(visit.seconds, waits.get(visit.step, 0.0))
        return waits

    def send(self, number: int, step: str, due: float) -> Visit:
        keeps_alive = number % 4 < 2
        connection = (keeps_alive and self._take_idle()) or self._new_connection()
        path = f"/orders/{number}" if number % 2 or not self._pages else self._pages[number // 2 % len(self._pages)]
        try:
            connection.request("POST" if number % 2 else "GET", path, headers={"Host": self._host})
            response = connection.getresponse()
            version, problem = response.read().decode(), "" if response.status == 200 else f"status {response.status}"
        except (OSError, http.client.HTTPException) as error:
            version, problem = "", repr(error)
        if keeps_alive and not problem and connection.sock is not None and len(self._idle) < _IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.close()
        return Visit(number, step, due, time.monotonic() - due, problem, version)

    def _new_connection(self) -> http.client.HTTPConnection:
        if self._tls is not None:
            return _TlsConnection(self._address, self._host, self._tls)
        return http.client.HTTPConnection(self._address, timeout=_TIMEOUT_SECONDS)

    def _take_idle(self) -> http.client.HTTPConnection | None:
        """Like other HTTP clients, do not use a connection that the server has already closed."""
        try:
            connection = self._idle.popleft()
        except IndexError:
            return None
        poller = select.poll()
        poller.register(connection.sock, select.POLLIN)
        if poller.poll(0):
            connection.close()
            return None
        return connection
