"""Sleeping copies of a Django application on one small host: ``python -m tests.bench.sleep [--quick]``.

The host's cgroup has 4 GB. Each copy is made with `clone`, has its own host name and PostgreSQL, and sleeps after five
seconds. A request is timed from connecting until the whole page has arrived, over HTTPS, and is never repeated. The CPU
time is that of everything on the host, including production, which sleeps too.

For the requests around falling asleep, each of several copies gets one POST after another. The pauses between them are
spread over the time from just before the earliest stop until the pods are gone. Every POST must have exactly one row.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from tests.bench import machine
from tests.bench.figures import Figure, Series
from tests.bench.run import Run
from tests.cluster.api import until
from tests.cluster.lab import Lab
from tests.cluster.pressure import groups
from tests.support.cluster.django_shop.site import HOST, NAMESPACE, DjangoShop, open_django_shop
from tests.support.cluster.planned_work.visitors import Visit, Visitors, assert_no_violations, find_violations

_MEMORY_BYTES, _SLEEP_SECONDS = 4 * 10**9, 5
_COPY_SECONDS, _WAKE_SECONDS, _IDLE_PERCENT = 5.0, 2.0, 2.0
_ROWS_PER_MIB = 896
_RANDOM_BYTES = " || ".join(["sha512(float8send(random()))"] * 17)
_APPLICATIONS = "/apis/ops.orchestr8.io/v1/applications"
_HANG_SECONDS = 3_600


@dataclass(frozen=True)
class Sizes:
    """The last ``timed`` copies are made one at a time. ``racing`` copies share the ``requests``."""

    copies: int = 300
    database_mib: int = 10_240
    timed: int = 10
    at_once: int = 30
    racing: int = 20
    requests: int = 1_000
    idle_seconds: float = 120


QUICK = Sizes(3, 8, 1, 2, 2, 4, 2)


class Copies:
    def __init__(self, shop: DjangoShop) -> None:
        self.shop, self.host = shop, shop.cluster.workers[0]
        self._orders = itertools.count(1, 2)

    def cli(self, *arguments: str) -> str:
        return self.shop.cluster.cli(*arguments, timeout_seconds=_HANG_SECONDS)

    def fill(self, mib: int) -> None:
        """Without the vacuum, the first read of each copy would rewrite every page."""
        table = f"create table ballast as select {_RANDOM_BYTES} from generate_series(1, {mib * _ROWS_PER_MIB})"
        commands = (f"--command={each}" for each in (table, "vacuum freeze", "checkpoint"))
        self.cli("-n", NAMESPACE, "database", "shell", "db", "--admin", "--", *commands)

    def create(self, number: int) -> float:
        started = time.monotonic()
        self.cli("clone", NAMESPACE, f"copy-{number}", f"--host=copy-{number}.{HOST}")
        return time.monotonic() - started

    def client(self, number: int) -> Visitors:
        name = f"copy-{number}.{HOST}"
        return Visitors(
            self.host.ip,
            name,
            self.cli("certificate", "ingress-ca", name, "-n", f"copy-{number}"),
            pages=["/products/1/"],
        )

    def order(self, client: Visitors) -> Visit:
        return client.send(next(self._orders), "order", time.monotonic())

    def stored_orders(self, number: int) -> list[int]:
        rows = self.cli(
            "-n", f"copy-{number}", "database", "shell", "db", "--", "-Atc", "select number from shop_order"
        )
        return list(map(int, rows.split()))

    def wait_until_asleep(self) -> None:
        def count_awake() -> int:
            pods = self.shop.cluster.api.items("/api/v1/pods")
            return sum(each["metadata"]["namespace"] != "kube-system" for each in pods)

        until("every pod has stopped", count_awake, holds=lambda count: not count, seconds=600, step=1)


@contextlib.contextmanager
def open_copies(sizes: Sizes) -> Iterator[Copies]:
    with (
        Lab(hosts=["one"], registry=True) as lab,
        groups.memory_limit(lab, lab["one"], _MEMORY_BYTES),
        open_django_shop(lab, f"{2 * sizes.database_mib + 512}Mi") as shop,
    ):
        copies = Copies(shop)
        copies.fill(sizes.database_mib)
        shop.deploy(f"--sleep-after={_SLEEP_SECONDS}s")
        yield copies


def measure_creation(copies: Copies, sizes: Sizes) -> list[Figure]:
    first, seconds = copies.create(0), []
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(copies.create, range(1, sizes.copies - sizes.timed)))
    for number in range(sizes.copies - sizes.timed, sizes.copies):
        copies.wait_until_asleep()
        seconds.append(copies.create(number))
    return [
        Figure(f"the last of {sizes.copies} copies", "s", seconds, _COPY_SECONDS, beside=[Series("first", [first])])
    ]


def measure_idle(copies: Copies, sizes: Sizes) -> list[Figure]:
    copies.wait_until_asleep()
    health = [each["status"]["health"] for each in copies.shop.cluster.api.items(_APPLICATIONS)]
    assert health == ["Sleeping"] * (1 + sizes.copies), health
    time.sleep(sizes.idle_seconds)  # for the volumes to rest, and Podman's service and replaced proxies to exit
    before = machine.host_cpu_seconds(copies.host)
    time.sleep(sizes.idle_seconds)
    percent = 100 * (machine.host_cpu_seconds(copies.host) - before) / sizes.idle_seconds
    memory = groups.used(copies.shop.cluster.lab, copies.host) / 10**6
    name = f"{sizes.copies} sleeping copies"
    return [Figure(f"{name}: CPU", "%", [percent], _IDLE_PERCENT), Figure(f"{name}: memory", "MB", [memory])]


def measure_wakes(copies: Copies, sizes: Sizes) -> list[Figure]:
    def visit(client: Visitors) -> float:
        result = client.send(0, "wake", time.monotonic())
        assert not result.problem and "Rice" in result.version, result
        return result.seconds

    chosen = random.Random(0).sample(range(sizes.copies), sizes.at_once)
    clients, alone = [copies.client(each) for each in chosen], []
    for client in clients[: sizes.timed]:
        copies.wait_until_asleep()
        alone.append(visit(client))
    copies.wait_until_asleep()
    with ThreadPoolExecutor(len(clients)) as pool:
        together = list(pool.map(visit, clients))
    return [
        Figure("the first request to a sleeping copy", "s", alone, _WAKE_SECONDS),
        Figure(f"the first requests to {sizes.at_once} copies at once", "s", together),
    ]


def measure_races(copies: Copies, sizes: Sizes) -> list[Figure]:
    def race(number: int) -> list[Visit]:
        client, chance, visits = copies.client(number), random.Random(number), []
        for _ in range(sizes.requests // sizes.racing):
            visits.append(copies.order(client))
            time.sleep(_SLEEP_SECONDS + chance.uniform(-0.5, 3.0))
        assert_no_violations(find_violations(visits, copies.stored_orders(number)))
        return visits

    copies.wait_until_asleep()
    with ThreadPoolExecutor(sizes.racing) as pool:
        seconds = [each.seconds for visits in pool.map(race, range(sizes.racing)) for each in visits]
    held = Series("took over 0.5 s", [sum(each > 0.5 for each in seconds)])
    return [Figure(f"{len(seconds)} requests around falling asleep, each stored once", "s", seconds, beside=[held])]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="three small copies: to see that all of it works")
    sizes = QUICK if parser.parse_args().quick else Sizes()
    parts = {"creation": measure_creation, "idle": measure_idle, "wakes": measure_wakes, "races": measure_races}
    run = Run("tests.bench.sleep", list(parts))
    with open_copies(sizes) as copies:
        for name, measure in parts.items():
            run.part(name, partial(measure, copies, sizes))
    return run.finish(machine.ROOT / ".tmp" / "bench-sleep.json")


if __name__ == "__main__":
    sys.exit(main())
