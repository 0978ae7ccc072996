"""Send requests continuously during a test: ``python traffic.py ADDRESS PERIOD_SECONDS PATIENCE_SECONDS``.

Each request uses a new connection, with PATIENCE_SECONDS as the connect timeout. When standard input closes, the
program prints ``{"sent": n, "failed": ["12.345 s: why", ...], "answered": {"first word of the response": n}}``. It also
prints these results for each byte of input. It uses only the standard library, so it runs on any host and starts
quickly.
"""

from __future__ import annotations

import http.client
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.cluster.lab import Host, HostProcess

_PERIOD_SECONDS = 0.05
_ANSWER_SECONDS = 10  # the kernel accepts connections immediately, but on a busy machine the pod waits for CPU


@dataclass
class Seen:
    """The results, which are filled in at the end of the block. ``answered`` counts the responses per pod."""

    sent: int = 0
    failed: list[str] = field(default_factory=list)
    answered: dict[str, int] = field(default_factory=dict)
    process: HostProcess | None = field(default=None, repr=False, compare=False)

    def refresh(self) -> Seen:
        """Fill in the results so far, during the block."""
        assert self.process is not None and self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(b"\n")
        self.process.stdin.flush()
        self.__dict__.update(json.loads(self.process.stdout.readline()))
        return self


def answering(host: Host, address: str, requests: int = 20) -> set[str]:
    """Send requests from the host to ``address``, and return the responding pods, with "" for no response."""
    ask = f"curl -s --connect-timeout 2 --max-time {_ANSWER_SECONDS} http://{address}/cgi-bin/who || echo"
    output = host.run(["sh", "-c", f"for n in $(seq {requests}); do {ask}; done"], timeout_seconds=120).stdout
    return {line.partition(" ")[0] for line in output.splitlines()}


@contextmanager
def traffic(host: Host, address: str, *, patience_seconds: float = 1) -> Iterator[Seen]:
    """Request the web image's ``who`` page from the host 20 times a second during the block.

    ``address`` is a host or host:port. With the default timeout of one second, a retransmitted SYN counts as a failure.
    """
    program = [sys.executable, __file__, address, str(_PERIOD_SECONDS), str(patience_seconds)]
    process = host.popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    seen = Seen(process=process)
    try:
        assert process.stdout is not None
        process.stdout.readline()
        yield seen
        output, _ = process.communicate(timeout=10 + patience_seconds + _ANSWER_SECONDS)
        seen.__dict__.update(json.loads(output))
    finally:
        if process.poll() is None:
            os.kill(process.inner_pid, signal.SIGKILL)
            process.communicate()


def _who_answers(address: str, patience_seconds: float) -> str:
    with closing(http.client.HTTPConnection(address, timeout=patience_seconds)) as connection:
        connection.connect()
        connection.sock.settimeout(_ANSWER_SECONDS)
        connection.request("GET", "/cgi-bin/who", headers={"Connection": "close"})
        answer = connection.getresponse()
        if answer.status != 200:
            raise ValueError(f"status {answer.status}")
        return answer.read().decode().split()[0]


def main(address: str, period_seconds: float, patience_seconds: float) -> None:
    answered: Counter[str] = Counter()
    failed: list[str] = []
    sent = 0
    start = time.monotonic()
    print("asking", flush=True)
    while True:
        if select.select([sys.stdin], [], [], period_seconds)[0] and sent:
            print(json.dumps({"sent": sent, "failed": failed, "answered": dict(answered)}), flush=True)
            if not os.read(sys.stdin.fileno(), 1):
                return
        sent += 1
        try:
            answered[_who_answers(address, patience_seconds)] += 1
        except (OSError, ValueError, IndexError, http.client.HTTPException) as error:
            failed.append(f"{time.monotonic() - start:.3f} s: {error}")


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), float(sys.argv[3]))
