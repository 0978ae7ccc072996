"""Generate HTTP load during a test. ``load`` starts ``python load.py THREADS URL...``.

Each thread requests the URLs in turn, with a new connection each time, until standard input closes. The program then
prints ``{"sent": n, "failed": ["12.345 s URL: why", ...]}``. It uses only the standard library.
"""

from __future__ import annotations

import http.client
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from tests.cluster.lab import Host

_PAUSE_SECONDS = 0.01  # the machine has few cores, and all hosts share them
_REQUESTS_MIN = 50  # per thread; a slow machine sends the rest after the block
_CONNECT_SECONDS = 2
_RESPONSE_SECONDS = 10  # the kernel accepts connections immediately, but on a busy machine the pod waits for CPU


@dataclass
class Asked:
    """The results, which are filled in at the end of the block."""

    sent: int = 0
    failed: list[str] = field(default_factory=list)


@contextmanager
def load(host: Host, *addresses: str, threads: int = 4) -> Iterator[Asked]:
    """Send requests to the web image at each of the ``addresses`` (host or host:port) during the block."""
    results = Asked()
    urls = [f"http://{address}/healthz" for address in addresses]
    process = host.popen([sys.executable, __file__, str(threads), *urls], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        process.stdout.readline()
        yield results
        output, _ = process.communicate(timeout=60)
        results.__dict__.update(json.loads(output))
    finally:
        if process.poll() is None:
            os.kill(process.inner_pid, signal.SIGKILL)
            process.communicate()


def _request(url: str) -> None:
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=_CONNECT_SECONDS)) as connection:
        connection.connect()
        connection.sock.settimeout(_RESPONSE_SECONDS)
        connection.request("GET", parts.path, headers={"Connection": "close"})
        response = connection.getresponse()
        if (response.status, body := response.read()) != (200, b"ok\n"):
            raise ValueError(f"unexpected response: {response.status} {body!r}")


def main(threads: int, urls: Sequence[str]) -> None:
    failed: list[str] = []
    sent = [0] * threads
    start, ended = time.monotonic(), threading.Event()

    def ask(index: int) -> None:
        while not ended.wait(_PAUSE_SECONDS) or (sent[index] < _REQUESTS_MIN and not failed):
            url = urls[(index + sent[index]) % len(urls)]
            sent[index] += 1
            try:
                _request(url)
            except (OSError, ValueError, http.client.HTTPException) as error:
                failed.append(f"{time.monotonic() - start:.3f} s {url}: {error}")

    running = [threading.Thread(target=ask, args=(index,)) for index in range(threads)]
    for each in running:
        each.start()
    print("asking", flush=True)
    sys.stdin.read()
    ended.set()
    for each in running:
        each.join()
    print(json.dumps({"sent": sum(sent), "failed": failed}))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
