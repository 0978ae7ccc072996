"""Run one node's cluster DNS, with a few Services, in a host of the lab: ``server.py CIDR UPSTREAM...``."""

from __future__ import annotations

import random
import sys

import structlog
import trio
import trio.testing

from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.worker.dns.base import DnsData
from orchestr8.worker.dns.server import DnsServer
from tests.support.dns.objects import endpoint, known, service, slice_of

MANY = 40  # with this many endpoints, the response does not fit in a datagram


async def main() -> None:
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    names = DnsServer(random.Random(1))
    many = [endpoint(f"10.70.9.{number}", f"many-{number}") for number in range(1, MANY + 1)]
    objects = known(service("api", "10.96.0.5", "fd00:96::5"), service("many"), slice_of("many", *many))
    settings = DnsSettings(upstreams=tuple(sys.argv[2:]))
    names.update(DnsData(objects=objects, settings=settings, clients=(sys.argv[1],), ranges=("10.96.0.0/16",)))

    async def no_file() -> str:
        return ""

    async with trio.open_nursery() as nursery:
        nursery.start_soon(names.run, no_file)
        await trio.testing.wait_all_tasks_blocked()
        print("listening", flush=True)


if __name__ == "__main__":
    trio.run(main)
