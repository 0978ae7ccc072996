"""A client that requests the site's page twice a second, and never retries."""

from __future__ import annotations

import http.client
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from tests.bench.year.server import HANG_SECONDS
from tests.cluster.api import QUICK_CURVE
from tests.cluster.lab.inside import entered

SITE = "shop.lab"
_PAUSE_SECONDS = 0.5


class Visitor:
    """Connects from the namespace ``netns``. ``report`` is called at the start of each outage."""

    def __init__(self, netns: str, address: str, report: Callable[[str], None]) -> None:
        self._netns, self._address, self._report = netns, address, report
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname, self._context.verify_mode = False, ssl.CERT_NONE
        self._context.set_ecdh_curve(QUICK_CURVE)
        self._turn, self._stop = threading.Lock(), threading.Event()
        self.answered = self.failed = 0
        self.longest_wait_seconds = 0.0

    def get(self, path: str = "/", host: str = SITE) -> str:
        """Return the body of a successful response, or else a description of the error."""
        try:
            with entered(self._netns), closing(http.client.HTTPConnection(host)) as connection:
                plain = socket.create_connection((self._address, 443), HANG_SECONDS)
                connection.sock = self._context.wrap_socket(plain, server_hostname=host)
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else f"status {response.status}"
        except (OSError, http.client.HTTPException) as error:
            return repr(error)

    @contextmanager
    def visiting(self) -> Iterator[None]:
        thread = threading.Thread(target=self._visit, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stop.set()
            thread.join()

    @contextmanager
    def paused(self) -> Iterator[None]:
        with self._turn:
            yield

    def _visit(self) -> None:
        was_up = True
        while not self._stop.wait(_PAUSE_SECONDS):
            with self._turn:
                started = time.monotonic()
                page = self.get()
            seconds = time.monotonic() - started
            self.longest_wait_seconds = max(self.longest_wait_seconds, seconds)
            is_up = page.startswith("version ")
            self.answered += is_up
            self.failed += not is_up
            if was_up and not is_up:
                self._report(f"the site failed after {seconds:.1f} s: {page}")
            was_up = is_up
