"""The cost of one idle host with many applications, or with many copies that have no pods. Backups are on.

A daemon's CPU time includes the programs that it has run, such as restic. Podman's service is reported separately: the
databases' exec probes keep it running. Other writes on the machine make the worker check its volumes more often.
"""

from __future__ import annotations

import contextlib
import re
import statistics
import time
from collections.abc import Iterator

from orchestr8.api.patch import MERGE_PATCH
from tests.bench import machine
from tests.bench.figures import Figure, Series
from tests.bench.idle import podman_service
from tests.cluster.api import until
from tests.cluster.cluster import SETTINGS, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.lab import REGISTRY

_HOST, _SOURCE = "one", "shop"
_MASTER, _WORKER, _PODMAN = f"{_HOST}-master", f"{_HOST}-worker", "Podman's service"
_VOLUME_EVERY, _DATABASE_EVERY = 3, 20
_WORKER_TARGET_PERCENT, _COPIES_TARGET_PERCENT = 3.0, 2.0
_COMMAND_SECONDS = 900
_COMPARED_COPIES = 5
_BACKED_UP = re.compile(r"Volume backups: (\d+) of \1 up to date")


def measure_applications(count: int, seconds: float) -> list[Figure]:
    """A third of the applications have a volume, and a twentieth have PostgreSQL."""
    with _open_host() as cluster:
        for number in range(count):
            has_volume, has_database = number % _VOLUME_EVERY == 0, number % _DATABASE_EVERY == 1
            _deploy(cluster, f"app{number}", has_volume=has_volume, has_database=has_database)
        cpu = _measure_cpu(cluster, seconds)
        _run(cluster, "wait app --all -A --for=condition=Ready --timeout=1s")
    others = [Series(name, [percent]) for name, percent in cpu.items() if name != _WORKER]
    name = f"idle worker with {count} applications, CPU"
    return [Figure(name, "%", [cpu[_WORKER]], _WORKER_TARGET_PERCENT, beside=others)]


def measure_copies(count: int, seconds: float) -> list[Figure]:
    """Each copy has a database. Their source keeps running."""
    with _open_host() as cluster:
        _deploy(cluster, _SOURCE, has_volume=False, has_database=True)
        times = [_copy_and_stop(cluster, f"copy{number}") for number in range(count)]
        cpu = _measure_cpu(cluster, seconds)
    parts = [Series(name, [percent]) for name, percent in cpu.items()]
    first, last = times[:_COMPARED_COPIES], times[-_COMPARED_COPIES:]
    total = cpu[_MASTER] + cpu[_WORKER]
    return [
        Figure(
            f"master and worker with {count} stopped copies, CPU", "%", [total], _COPIES_TARGET_PERCENT, beside=parts
        ),
        Figure(f"the last of {count} copies", "s", last, peer=Series("the first", [statistics.median(first)])),
    ]


@contextlib.contextmanager
def _open_host() -> Iterator[Cluster]:
    with Lab(hosts=[_HOST], registry=True) as lab, Cluster(lab, [_HOST], [_HOST]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        plain_http = {"spec": {"registries": [{"prefix": REGISTRY, "insecure": True}]}}
        cluster.api.request("PATCH", f"{SETTINGS}/cluster", plain_http, media_type=MERGE_PATCH)
        (target := lab.directory / "target").mkdir()
        _run(cluster, f"backup target set file://{target}")
        yield cluster


def _run(cluster: Cluster, command: str) -> str:
    return cluster.cli(*command.split(), timeout_seconds=_COMMAND_SECONDS)


def _deploy(cluster: Cluster, name: str, *, has_volume: bool, has_database: bool) -> None:
    _run(cluster, f"create namespace {name}")
    options = f"--name={name} --host={name}.lab --image={REGISTRY}/web:1 --port=8080 --health-path=/healthz"
    if has_volume:
        options += " --volume=/data:100Mi"
    if has_database:
        postgres = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
        _run(cluster, f"-n {name} database create postgres db --image={postgres} --size=256Mi")
        options += " --database=db"
    _run(cluster, f"-n {name} deploy {options}")


def _copy_and_stop(cluster: Cluster, name: str) -> float:
    """Return the time until the copy was ready."""
    started = time.monotonic()
    _run(cluster, f"clone {_SOURCE} {name} --host={name}.lab --timeout=10m")
    seconds = time.monotonic() - started
    _run(cluster, f"-n {name} scale deploy/db deploy/{_SOURCE} --replicas=0")
    return seconds


def _measure_cpu(cluster: Cluster, seconds: float) -> dict[str, float]:
    """Wait for the first backups, and as long as the sample lasts for everything else to settle."""
    until(
        "every volume has a backup",
        lambda: _run(cluster, "status"),
        holds=_BACKED_UP.search,
        seconds=_COMMAND_SECONDS,
        step=5,
    )
    time.sleep(seconds)
    pids = {name: process.inner_pid for name, process in cluster.processes.items()}
    service = podman_service(pids[_WORKER])
    return machine.cpu_percent(pids | ({_PODMAN: service} if service else {}), seconds)
