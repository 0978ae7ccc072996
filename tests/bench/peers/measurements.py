"""The measurements, which are the same code for every system. Each returns one value for each of its rows."""

from __future__ import annotations

import itertools
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict
from typing import Any

from tests.bench.client import TooLate
from tests.bench.machine import host_cpu_seconds
from tests.bench.peers import footprint
from tests.bench.peers.app import Observer, Version
from tests.bench.peers.driver import Driver, run_on_each
from tests.bench.peers.rows import IDLE_REPLICAS, LOAD, LOST_REPLICAS, MANY_REPLICAS, UPDATED_REPLICAS
from tests.cluster.api import Refused, Unreachable, until
from tests.cluster.lab import Host
from tests.cluster.lab.segment import run

_WAIT_SECONDS = 60.0
_QUIET_SAMPLE_SECONDS, _QUIET_CORES = 0.4, 0.25
_WRITE_PERIOD_SECONDS, _WRITE_TIMEOUT_SECONDS = 0.05, 2.0
_OVERLOAD_REPLICAS = 10
_BACKGROUND_APP = "background"


class Measurements:
    """The measurements of one system. ``install`` must come first. ``details`` describes the latest measurement."""

    def __init__(self, driver: Driver, observer: Observer, versions: list[Version], overload_seconds: float) -> None:
        self.details: dict[str, Any] = {}
        self._driver, self._observer, self._overload_seconds = driver, observer, overload_seconds
        self._old, self._new = versions
        self._hosts = driver.lab.hosts
        self._lab_processes = {pid for host in self._hosts for pid in host.processes()}
        self._numbers = itertools.count()
        self._idle_start: tuple[float, dict[Host, float]] = (0.0, {})

    def install(self) -> list[float]:
        """Time the setup of all five hosts and the first deployment, which pulls the image."""
        started = time.monotonic()
        self._driver.install()
        self._wait_until_healthy()
        with self._running(1, is_first=True):
            seconds = time.monotonic() - started
        for version in (self._old, self._new):
            run_on_each(self._driver.workers, lambda worker, version=version: self._driver.pull(worker, version))
        return [seconds]

    def start_background_app(self, replicas: int) -> None:
        """Start containers that run until the lab ends."""
        self._driver.deploy(_BACKGROUND_APP, self._old, replicas)
        self._observer.wait(_BACKGROUND_APP, "the containers answer", lambda found: len(found) == replicas)

    def start_idle_period(self) -> None:
        self._idle_start = time.monotonic(), {host: host_cpu_seconds(host) for host in self._hosts}

    def idle(self) -> list[float]:
        """Return the memory of the average master and worker, and their CPU usage since ``start_idle_period``."""
        started, before = self._idle_start
        passed = time.monotonic() - started
        cpu = {host: 100 * (host_cpu_seconds(host) - before[host]) / passed for host in self._hosts}
        memory = {host: footprint.measure(host, self._lab_processes) for host in self._hosts}
        assert len(self._observer.containers(_BACKGROUND_APP)) == IDLE_REPLICAS, "a container has exited"
        self.details = {host.name: {**asdict(memory[host]), "cpu_percent": cpu[host]} for host in self._hosts}
        return [
            statistics.mean(self.details[host.name][quantity] for host in hosts)
            for hosts in (self._driver.masters, self._driver.workers)
            for quantity in ("resident_mb", "anonymous_mb", "cpu_percent")
        ]

    def one(self) -> list[float]:
        with self._running(1) as (_, seconds):
            return [seconds]

    def fifty(self) -> list[float]:
        with self._running(MANY_REPLICAS) as (app, seconds):
            hosts = [container.host for container in self._observer.containers(app)]
            self.details = {"containers": {name: hosts.count(name) for name in sorted(set(hosts))}}
            return [seconds]

    def update(self) -> list[float]:
        """Time an update until all new containers have answered and all old containers have exited."""
        with self._running(UPDATED_REPLICAS) as (app, _):
            self._wait_until_quiet()
            started, pages = time.monotonic(), [self._new.page] * UPDATED_REPLICAS
            self._driver.update(app, self._new, UPDATED_REPLICAS)
            ended = self._observer.wait(app, "the update", lambda found: [each.page for each in found] == pages)
            return [ended - started]

    def worker(self) -> list[float]:
        """Time a worker's power cut until the replacements of its containers have answered."""
        with self._running(LOST_REPLICAS) as (app, _):
            self._wait_until_quiet()
            count_down_reports = self._driver.record_down_reports()
            host = self._driver.lab[self._observer.containers(app)[0].host]
            with self._without_power(host) as cut:
                self._observer.forget(host)
                ended = self._observer.wait(app, "the replacements", lambda found: len(found) == LOST_REPLICAS)
        assert count_down_reports() >= 1, "the count of down reports missed a real outage"
        return [ended - cut]

    def leader(self) -> list[float]:
        """Time the leader's power cut until another master acknowledges a write."""
        self._wait_until_quiet()
        leader, term = self._driver.find_leader(), self._driver.read_term()
        with self._without_power(leader) as cut:
            ended = self._write_until_acknowledged([master for master in self._driver.masters if master != leader])
        assert self._driver.read_term() > term, "the count of elections missed a real election"
        return [ended - cut]

    def overload(self) -> list[float]:
        """Count false alarms while busy loops compete with the daemons of every host, which are starting containers."""
        seconds = self._overload_seconds
        self.details = {"seconds": seconds}
        count_down_reports, term = self._driver.record_down_reports(), self._driver.read_term()
        self._driver.deploy("overload", self._old, _OVERLOAD_REPLICAS)
        loop = f"timeout {seconds:g} sh -c 'while :; do :; done' &"
        script = f"{loop * (LOAD // len(self._hosts))} wait"
        run_on_each(self._hosts, lambda host: host.run(["sh", "-c", script], timeout_seconds=seconds + _WAIT_SECONDS))
        self._wait_until_healthy()
        return [count_down_reports(), self._driver.read_term() - term]

    @contextmanager
    def _running(self, replicas: int, *, is_first: bool = False) -> Iterator[tuple[str, float]]:
        """Run an application during the block. Yield its name, and the seconds until all containers answered."""
        app = f"app-{next(self._numbers)}"
        if not is_first:
            self._wait_until_quiet()
        started = time.monotonic()
        self._driver.deploy(app, self._old, replicas)
        try:
            ended = self._observer.wait(app, f"{replicas} containers answer", lambda found: len(found) == replicas)
            yield app, ended - started
        finally:
            self._driver.remove(app)
            self._observer.wait(app, "the containers exit", lambda found: not found)

    @contextmanager
    def _without_power(self, host: Host) -> Iterator[float]:
        """Keep the host off during the block, and yield the time of the cut. Then restore the cluster."""
        # Powering off takes longer than some failovers, so it runs in the background after the link is down.
        run("ip", "-n", host.netns, "link", "set", "eth0", "down")
        cut = time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            powered_off = pool.submit(host.power_off)
            try:
                yield cut
            finally:
                powered_off.result()
                host.boot()
                self._driver.restart(host)
                self._wait_until_healthy()

    def _write_until_acknowledged(self, masters: list[Host]) -> float:
        """Return the time of the first acknowledged write.

        Writes overlap, because one that was forwarded to the lost leader can hang for longer than the election takes.
        """
        acknowledged: list[float] = []

        def write(master: Host, name: str) -> None:
            with suppress(Refused, Unreachable):
                self._driver.write(master, name, _WRITE_TIMEOUT_SECONDS)
                acknowledged.append(time.monotonic())

        deadline, turns = time.monotonic() + _WAIT_SECONDS, itertools.cycle(masters)
        with ThreadPoolExecutor(round(_WRITE_TIMEOUT_SECONDS / _WRITE_PERIOD_SECONDS) + 10) as pool:
            while not acknowledged:
                if time.monotonic() > deadline:
                    raise TooLate(f"not within {_WAIT_SECONDS:g} s: a write is acknowledged")
                pool.submit(write, next(turns), f"write-{next(self._numbers)}")
                time.sleep(_WRITE_PERIOD_SECONDS)
        return min(acknowledged)

    def _wait_until_healthy(self) -> None:
        until("the cluster is healthy", self._driver.is_healthy, holds=bool, seconds=_WAIT_SECONDS, step=0.1)

    def _wait_until_quiet(self) -> None:
        """Wait for the previous round's cleanup, which would slow this round."""

        def count_busy_cores() -> float:
            before = sum(map(host_cpu_seconds, self._hosts))
            time.sleep(_QUIET_SAMPLE_SECONDS)
            return (sum(map(host_cpu_seconds, self._hosts)) - before) / _QUIET_SAMPLE_SECONDS

        until("the hosts are quiet", count_busy_cores, holds=lambda cores: cores < _QUIET_CORES, seconds=_WAIT_SECONDS)
