"""What volumes, the trash and copies cost: ``make bench ONLY=volumes``, or one of the parts in ``PARTS``.

Each part but the last starts a host of its own and uses the command line. Sizes are those of `du` on the host, without
the node's reserve, and stand beside the total of `volume list`.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.limits import MIB
from tests import ROOT
from tests.bench.figures import Figure, Series
from tests.bench.volumes import held, latency
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.registry import WEB

_VOLUMES, _NAMESPACE = "/var/lib/orchestr8/worker/volumes", "shop"
_EMPTY_MIB, _MANY_MIB, _LOAD_RATIO, _COPY_SECONDS, _COPY_MIB = 64, 4096, 1.3, 5.0, 100
_HANG_SECONDS, _ROWS_PER_MIB = 3_600, 896  # a page holds seven
_MARGIN_SECONDS = 2  # the archive dates its uploads to the second
_RANDOM_BYTES = " || ".join(["sha512(float8send(random()))"] * 17)


@dataclass(frozen=True)
class Sizes:
    """``volumes`` includes those of the ``databases``. A bulk load is updated twice, which triples its table."""

    applications: int = 100
    volumes: int = 39
    databases: int = 5
    loaded_mib: int = 400
    seconds_after_load: float = 600
    rewound_mib: int = 40  # 62 MiB with PostgreSQL's own tables
    copied_mib: int = 10_240
    changed_mib: int = 64
    copies: int = 3
    commits: int = 1_000


QUICK = Sizes(3, 2, 1, 8, 5, 1, 8, 1, 1, 20)


class _Host:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self._host = cluster, cluster.workers[0]

    def cli(self, *arguments: str, namespace: str = _NAMESPACE) -> str:
        return self.cluster.cli("-n", namespace, *arguments, timeout_seconds=_HANG_SECONDS)

    def deploy(self, name: str, *options: str) -> None:
        self.cli("deploy", f"--name={name}", f"--image={WEB}", "--port=8080", "--timeout=25m", *options)

    def create_database(self, name: str = "db") -> None:
        image = database_images.push(self.cluster, f"postgres:{database_images.OLD_POSTGRES}")
        self.cli("database", "create", "postgres", name, f"--image={image}", "--timeout=25m")

    def sql(self, *statements: str, namespace: str = _NAMESPACE) -> str:
        commands = (f"--command={each}" for each in statements)
        return self.cli("database", "shell", "db", "--admin", "--", "-qAt", *commands, namespace=namespace).strip()

    def fill(self, table: str, mib: int) -> None:
        self.sql(
            f"create table {table} as select n, {_RANDOM_BYTES} data from generate_series(1, {mib * _ROWS_PER_MIB}) n"
        )

    def start_archiving(self) -> None:
        def read_status() -> dict:
            volumes = self.cluster.api.items("/api/v1/persistentvolumes")
            statuses = [json.loads(each["metadata"]["annotations"].get(BACKUP_STATUS, "{}")) for each in volumes]
            claims = self.cluster.api.items(f"/api/v1/namespaces/{_NAMESPACE}/persistentvolumeclaims")
            return statuses[0] if len(claims) == len(statuses) == 1 else {}  # a trial restore has its own volume

        def is_settled(status: dict) -> bool:
            return "verified" in status and bool(status.get("archive", {}).get("ranges"))

        (target := self.cluster.lab.directory / "target").mkdir()
        self.cli("backup", "target", "set", f"file://{target}")
        until("the database has an archive", read_status, holds=is_settled, seconds=600, step=1)

    def disk_mib(self, directory: str = "") -> float:
        """Flush the volumes first, so that their images have everything. restic's cache is not a volume's cost."""
        script = (
            f'for each in {_VOLUMES}/*/data/; do [ ! -e "$each" ] || sync -f "$each"; done; '
            f"[ ! -e {_VOLUMES}/{directory} ] || du -sxB1 --exclude=.reserve --exclude=.restic {_VOLUMES}/{directory}"
        )
        printed = self._host.run(["sh", "-c", script], timeout_seconds=_HANG_SECONDS).stdout
        return int(printed.split()[0]) / MIB if printed else 0

    def listed(self, *fields: str) -> Series:
        (node,) = json.loads(self.cli("volume", "list", "-o", "json"))["nodes"]
        return Series("volume list", [sum(node[each] for each in fields or ("volumeBytes", "trashBytes")) / MIB])

    def held_mib(self) -> float:
        volumes = json.loads(self.cli("volume", "list", "-o", "json"))["volumes"]
        (name,) = (each["volume"] for each in volumes if each["database"] == "db")
        command = [sys.executable, "-m", held.__name__, f"{_VOLUMES}/{name}/data"]
        return int(self._host.run(command, cwd=str(ROOT), timeout_seconds=_HANG_SECONDS).stdout) / MIB


@contextlib.contextmanager
def _new_host() -> Iterator[_Host]:
    with Lab(hosts=["one"], registry=True) as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        cluster.cli("create", "namespace", _NAMESPACE)
        yield _Host(cluster)


def measure_empty(sizes: Sizes) -> list[Figure]:
    with _new_host() as host:
        host.deploy("app", "--volume=/data", "--storage-class=disk")
        return [Figure("an empty volume", "MiB", [host.disk_mib()], _EMPTY_MIB, beside=[host.listed()])]


def measure_many(sizes: Sizes) -> list[Figure]:
    def deploy(number: int) -> None:
        if number < sizes.databases:
            host.deploy(f"app-{number}", f"--database=db-{number}")
        elif number < sizes.volumes:
            host.deploy(f"app-{number}", "--volume=/data")
            host.cli("exec", f"deploy/app-{number}", "--", "dd", "if=/dev/urandom", "of=/data/f", "bs=1M", "count=1")
        else:
            host.deploy(f"app-{number}")

    with _new_host() as host, ThreadPoolExecutor(3) as pool:
        for number in range(sizes.databases):
            host.create_database(f"db-{number}")
        list(pool.map(deploy, range(sizes.applications)))
        classes = [each["storageClass"] for each in json.loads(host.cli("volume", "list", "-o", "json"))["volumes"]]
        assert classes == ["disk"] * sizes.volumes, classes
        name = f"{sizes.applications} applications with {sizes.volumes} small volumes"
        return [
            Figure(name, "MiB", [host.disk_mib()], _MANY_MIB, beside=[host.listed()]),
            Figure(f"{name}: top apps", "s", [_time(host.cli, "top", "apps") for _ in range(3)]),
        ]


def measure_load(sizes: Sizes) -> list[Figure]:
    with _new_host() as host:
        host.create_database()
        host.start_archiving()
        host.fill("loaded", sizes.loaded_mib)
        host.sql(*["update loaded set n = n + 1"] * 2)
        tables = Series("tables", [int(host.sql("select pg_database_size(current_database())")) / MIB])
        peak = Series("right after the load", [host.disk_mib()])
        time.sleep(sizes.seconds_after_load)
        disk_mib, held_mib = host.disk_mib(), host.held_mib()
        name = f"{sizes.seconds_after_load:g} s after a bulk load"
        return [
            Figure(
                name,
                "MiB",
                [disk_mib],
                peer=Series("data and snapshots", [held_mib]),
                beside=[tables, peak, host.listed()],
            ),
            Figure(f"{name}: ratio", "x", [disk_mib / held_mib], _LOAD_RATIO),
        ]


def measure_trash(sizes: Sizes) -> list[Figure]:
    """One MiB of rows differs, and so does the WAL. The target allows an empty volume on top of those rows."""
    with _new_host() as host:
        host.create_database()
        host.fill("kept", sizes.rewound_mib)
        host.sql("vacuum freeze", "checkpoint")  # or autovacuum would rewrite every page on both sides of the rewind
        host.start_archiving()
        host.sql("create table marker as select 1")
        time.sleep(_MARGIN_SECONDS)
        moment = dt.datetime.now(dt.UTC)
        time.sleep(_MARGIN_SECONDS)
        host.fill("later", 1)
        database = Series("the database", [int(host.sql("select sum(pg_database_size(oid)) from pg_database")) / MIB])
        before_mib = host.disk_mib()
        printed = host.cli("database", "restore", "db", f"--at={moment.isoformat()}", "--yes")
        tables = host.sql("select relname from pg_class where relname in ('marker', 'later')")
        assert tables == "marker", f"the rewind left the tables {tables!r}: {printed}"
        beside = [database, Series("its volume before", [before_mib]), Series("the trash", [host.disk_mib(".trash")])]
        added_mib = host.disk_mib() - before_mib
        return [Figure("what a rewind adds to the volume and trash", "MiB", [added_mib], 1 + _EMPTY_MIB, beside=beside)]


def measure_copies(sizes: Sizes) -> list[Figure]:
    """The time is that of the command without the start of the pods. The size is taken once the copy answers."""

    def copy(table: str, mib: int) -> tuple[float, float]:
        name, before_mib = f"copy-{len(costs)}", host.disk_mib()
        seconds = _time(host.cli, "clone", _NAMESPACE, name, "--timeout=0")
        host.cli("rollout", "status", "deploy/db", "--timeout=25m", namespace=name)
        assert int(host.sql(f"select count(*) from {table}", namespace=name)) == mib * _ROWS_PER_MIB
        return seconds, host.disk_mib() - before_mib

    costs: list[tuple[float, float]] = []
    with _new_host() as host:
        host.create_database()
        host.fill("copied", sizes.copied_mib)
        host.sql("vacuum freeze", "checkpoint")  # or the first read of each copy would rewrite every page
        for _ in range(1 + sizes.copies):
            costs.append(copy("copied", sizes.copied_mib))
        host.fill("changed", sizes.changed_mib)
        host.sql("vacuum freeze changed", "checkpoint")
        costs.append(copy("changed", sizes.changed_mib))
        total = Figure("a database and all its copies", "MiB", [host.disk_mib()], beside=[host.listed()])
    name, figures = f"a further copy of a database of {sizes.copied_mib} MiB", []
    for unit, target, (first, *further, changed) in zip(
        ("s", "MiB"), (_COPY_SECONDS, _COPY_MIB), zip(*costs, strict=True), strict=True
    ):
        beside = [Series("the first", [first]), Series(f"after adding {sizes.changed_mib} MiB of rows", [changed])]
        figures.append(Figure(f"{name}: {'time' if unit == 's' else 'disk'}", unit, further, target, beside=beside))
    return [*figures, total]


def measure_commits(sizes: Sizes) -> list[Figure]:
    """A fully allocated image is what a volume was before it became thin."""
    measured = latency.measure(Path("/var/tmp"), sizes.commits)
    medians, figures = {key: statistics.median(each) * 1000 for key, each in measured.items()}, []
    for workload in dict.fromkeys(workload for workload, _ in medians):
        thin, before, local = (medians[workload, each] for each in (latency.THIN, latency.ALLOCATED, "local"))
        peer = Series("fully allocated", [before])
        figures += [
            Figure(f"{workload} on a thin volume", "ms", [thin], peer=peer, beside=[Series("local", [local])]),
            Figure(f"{workload}: times local's", "x", [thin / local], before / local),
        ]
    return figures


def _time(command: Callable[..., str], *arguments: str) -> float:
    started = time.monotonic()
    command(*arguments)
    return time.monotonic() - started


PARTS = {
    "volume-empty": measure_empty,
    "volume-many": measure_many,
    "volume-load": measure_load,
    "volume-trash": measure_trash,
    "volume-copies": measure_copies,
    "volume-commits": measure_commits,
}
