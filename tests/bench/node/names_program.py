"""Programs that names.py runs on the host: the DNS server (``serve``), a UDP ``echo`` server and the ``client``."""

from __future__ import annotations

import json
import random
import socket
import statistics
import sys
import time

import dns.message
import structlog
import trio
import trio.testing

from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.worker.dns.base import ADDRESS, PORT, DnsData
from orchestr8.worker.dns.server import DnsServer
from tests.support.dns.objects import endpoint, known, service, slice_of

ECHO_PORT = 5454
_AT_ONCE = 16


def objects(count: int) -> dict[tuple[str, str, str], object]:
    made = known()
    for number in range(count):
        made |= known(
            service(f"web-{number}", f"10.96.{number // 250}.{number % 250 + 1}"),
            slice_of(f"web-{number}", *(endpoint(f"10.70.{number % 50}.{each}") for each in range(10, 15))),
        )
    return dict(made)


async def serve(count: int) -> None:
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    names = DnsServer(random.Random(1))
    names.update(
        DnsData(objects=objects(count), settings=DnsSettings(), clients=("10.70.1.0/24",), ranges=("10.96.0.0/16",))  # type: ignore[arg-type]
    )

    async def no_file() -> str:
        return ""

    async with trio.open_nursery() as nursery:
        nursery.start_soon(names.run, no_file)
        await trio.testing.wait_all_tasks_blocked()
        print("ready", flush=True)


async def echo() -> None:
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        await sock.bind((ADDRESS, ECHO_PORT))
        print("ready", flush=True)
        while True:
            data, client = await sock.recvfrom(4096)
            await sock.sendto(data, client)


def one_by_one(questions: list[bytes], port: int) -> list[float]:
    """Send the queries sequentially and return each latency in milliseconds."""
    taken = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(5)
        sock.connect((ADDRESS, port))
        for wire in questions:
            started = time.perf_counter()
            sock.send(wire)
            sock.recv(4096)
            taken.append(1e3 * (time.perf_counter() - started))
    return taken


def rate(questions: list[bytes], port: int) -> float:
    """Return the responses per second with ``_AT_ONCE`` queries in flight."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(5)
        sock.connect((ADDRESS, port))
        started, sent = time.perf_counter(), 0
        for answered in range(len(questions)):
            while sent < len(questions) and sent - answered < _AT_ONCE:
                sock.send(questions[sent])
                sent += 1
            sock.recv(4096)
    return len(questions) / (time.perf_counter() - started)


def client(count: int) -> None:
    print("ready", flush=True)
    for round_, _ in enumerate(sys.stdin):
        # Use different capitalisation for each round and measurement, so that no response is cached.
        fresh = [_questions(count, f"{round_}-{use}") for use in ("latency", "rate")]
        again = [wire for wire in _questions(count // 10, "again") for _ in range(10)]
        one_by_one(again[::10], PORT)
        made, ready, bare = one_by_one(fresh[0], PORT), one_by_one(again, PORT), one_by_one(again, ECHO_PORT)
        figures = {
            **_quantiles("made", made),
            **_quantiles("ready", ready),
            **_quantiles("echo", bare),
            "made_rate": rate(fresh[1], PORT),
            "ready_rate": rate(again * 5, PORT),
            "echo_rate": rate(again * 5, ECHO_PORT),
        }
        print(json.dumps(figures), flush=True)


def _questions(count: int, spelling: str) -> list[bytes]:
    """Return queries with random capitalisation, which changes the datagram but not the name."""
    rng = random.Random(spelling)
    questions = []
    for number in range(count):
        name = f"web-{number}.default.svc.cluster.local"
        mixed = "".join(rng.choice((letter.lower(), letter.upper())) for letter in name)
        questions.append(dns.message.make_query(mixed, "A", use_edns=0).to_wire())
    return questions


def _quantiles(name: str, taken: list[float]) -> dict[str, float]:
    cuts = statistics.quantiles(taken, n=100)
    return {f"{name}_p50": cuts[49], f"{name}_p99": cuts[98]}


if __name__ == "__main__":
    role, number_of_services = sys.argv[1], int(sys.argv[2])
    if role == "client":
        client(number_of_services)
    elif role == "serve":
        trio.run(serve, number_of_services)
    else:
        trio.run(echo)
