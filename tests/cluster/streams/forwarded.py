"""Helpers that run a port-forward and send requests through it."""

from __future__ import annotations

import http.client
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.cluster.clients.programs import Program

_ANSWER_SECONDS = 20
_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+) -> ")


@contextmanager
def forwarding(
    program: Program, *words: str, env: dict[str, str] | None = None
) -> Iterator[tuple[int, subprocess.Popen[str]]]:
    """Run ``program port-forward ...`` during the block, and yield its local port and its process."""
    with program.running("port-forward", *words, env=env) as process:
        assert process.stdout is not None
        line = process.stdout.readline()
        match = _FORWARDING.match(line)
        assert match, f"{line!r} is no forwarding: {process.stderr and process.stderr.read()}"
        yield int(match[1]), process


def page(port: int, path: str = "/") -> bytes:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=_ANSWER_SECONDS)
    connection.request("GET", path)
    answer = connection.getresponse()
    assert answer.status == 200, answer.status
    data = answer.read()
    connection.close()
    return data


def said_again(port: int, data: bytes) -> bytes:
    """Send data to an echo server, half-close the connection, and return the response."""
    with socket.create_connection(("127.0.0.1", port), timeout=_ANSWER_SECONDS) as client:
        client.sendall(data)
        client.shutdown(socket.SHUT_WR)
        answer = b""
        while piece := client.recv(65536):
            answer += piece
    return answer
