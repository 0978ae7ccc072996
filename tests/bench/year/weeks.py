"""The course of the year. Each week has one busy hour, and the clock skips the rest."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from tests.bench import machine
from tests.bench.figures import Figure
from tests.bench.run import FAILURES
from tests.bench.year import levels
from tests.bench.year.fleet import Neighbours
from tests.bench.year.server import SmallServer
from tests.bench.year.shop import BACKUP_SECONDS, CRON_SECONDS, Shop, wait_for
from tests.bench.year.visitor import Visitor
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, traces
from tests.cluster.lab.inside import entered
from tests.support.errors import check_logs
from tests.support.git_server import Repository, git_server

_HOUR, _DAY = 3600, 86_400
_WEEK = 365 * _DAY // 50  # a little longer than seven days, so that 50 weeks make a year
_PREVIEW_EVERY_WEEKS = 4
_LOGS = machine.ROOT / ".tmp" / "results" / "year"


@dataclass(frozen=True)
class YearSize:
    """Levels are judged after ``warm_up_weeks``. All incidents come earlier, because a restart would hide a leak."""

    weeks: int
    warm_up_weeks: int
    deploys_per_week: int
    cron_jobs: int
    disk_mb: int
    has_fleet: bool = False


FULL = YearSize(weeks=50, warm_up_weeks=16, deploys_per_week=6, cron_jobs=7, disk_mb=4000)
SHORT = YearSize(weeks=13, warm_up_weeks=7, deploys_per_week=2, cron_jobs=2, disk_mb=2500)
WITH_FLEET = YearSize(weeks=50, warm_up_weeks=30, deploys_per_week=1, cron_jobs=1, disk_mb=20_000, has_fleet=True)


class _Year:
    """One run, which records each violation and continues."""

    def __init__(self, cluster: Cluster, repository: Repository, size: YearSize, cleanup: ExitStack) -> None:
        self._cluster, self._size = cluster, size
        self._started, self._week = time.monotonic(), 0
        self._samples: list[dict[str, float]] = []
        self.violations: list[str] = []
        self._server = SmallServer(cluster, size.disk_mb)
        self._clock = self._server.clock
        self._visitor = Visitor(cluster.lab.segment, self._server.host.ip, self._record_violation)
        self._shop = Shop(self._server, repository, self._visitor, size.cron_jobs)
        self._neighbours = Neighbours(cluster, cleanup) if size.has_fleet else None

    def run(self) -> list[Figure]:
        server, shop = self._server, self._shop
        incident_by_week = {
            1: server.restart_daemons,
            2: partial(self._survive, server.cut_power),
            3: partial(self._survive, server.prune),
            4: partial(self._set_clock_wrong, -10 * _HOUR),
            5: partial(self._set_clock_wrong, 30 * _DAY),  # far enough for the hosts' certificates to be renewed
        }
        shop.install(self._cluster.lab.directory)
        if self._neighbours:
            self._neighbours.install()
        with self._visitor.visiting():
            while self._week < self._size.weeks:
                self._week += 1
                self._run_week()
                if self._week in incident_by_week:
                    self._attempt(incident_by_week[self._week])
                if self._week == self._size.warm_up_weeks:
                    self._attempt(server.log_in)
            self._attempt(shop.restore_last_backup, lambda: self._print(server.cli("status")))
        return self._judge()

    def _run_week(self) -> None:
        shop = self._shop
        has_preview = self._week % _PREVIEW_EVERY_WEEKS == 1
        self._attempt(shop.place_order)
        self._clock.skip(_WEEK - _HOUR, until_multiple_of=BACKUP_SECONDS)
        self._attempt(shop.deploy, shop.wait_for_cron_runs, shop.wait_for_backup)
        if has_preview:
            self._attempt(shop.open_preview)
        for _ in range(self._size.deploys_per_week - 1):
            self._clock.skip(0, until_multiple_of=CRON_SECONDS)
            self._attempt(shop.deploy, shop.wait_for_cron_runs)
        if has_preview:
            self._attempt(shop.close_previews)
        if self._neighbours:
            self._attempt(self._neighbours.work)
        self._attempt(self._check_health, self._take_sample)

    def _set_clock_wrong(self, seconds: int) -> None:
        """Deploy under a wrong clock, correct it, and check that the next hour's schedules are kept."""
        shop = self._shop
        self._print(f"the clock is wrong by {seconds // _HOUR} hours")
        self._clock.step(seconds)
        if seconds > 0:  # these runs leave records that are dated in the future
            self._attempt(shop.wait_for_cron_runs, shop.wait_for_backup)
        self._attempt(shop.deploy)
        self._clock.step(-seconds)
        self._attempt(shop.deploy)
        self._clock.skip(0, until_multiple_of=BACKUP_SECONDS)
        self._attempt(shop.wait_for_cron_runs, shop.wait_for_backup)

    def _survive(self, outage: Callable[[], None]) -> None:
        with self._visitor.paused():
            started = time.monotonic()
            outage()
            self._shop.wait_until_served()
        self._print(f"{outage.__name__}: the site answers after {time.monotonic() - started:.0f} s")

    def _check_health(self) -> None:
        problems = wait_for(
            "the cluster reports no failure, and has backed up its images",
            lambda: self._server.api.get("/orchestr8/v1/problems")["problems"],
            lambda found: all(each["severity"] == "warning" and each["reason"] != "ImageNotBackedUp" for each in found),
        )
        for problem in problems:
            self._print(f"warning {problem['reason']}: {problem['cause']}")
        evictions = self._server.api.items("/api/v1/events?fieldSelector=reason%3DEvicted")
        assert not evictions, [each["message"] for each in evictions]
        check_logs(self._cluster.lab.directory)

    def _take_sample(self) -> None:
        sample = self._server.sample()
        if self._size.has_fleet:  # on this disk, the build cache takes longer to fill than the samples last
            sample["disk MB"] -= (cache_mb := self._server.measure_build_cache_mb())
            assert cache_mb <= self._size.disk_mb // 10, f"the build cache has {cache_mb} MB"
        if self._week > self._size.warm_up_weeks:
            self._samples.append(sample)
        shown = sample | self._count_work() | {"CPU s since boot": machine.host_cpu_seconds(self._server.host)}
        self._print(", ".join(f"{name} {value:.0f}" for name, value in shown.items()))
        if self._week % 5 == 0 or self._week == self._size.weeks:
            self._print(f"MB on disk: {self._server.describe_disk()}\nobjects: {self._server.count_objects()}")

    def _count_work(self) -> dict[str, float]:
        fleet = self._neighbours
        return {
            **({"fleet's releases": fleet.releases, "fleet's writes": fleet.writes} if fleet else {}),
            "days": self._clock.skipped_seconds // _DAY,
            "deploys": self._shop.deploys,
            "previews": self._shop.previews,
            "cron runs": self._shop.cron_runs,
            "backups": self._shop.backups,
            "answered requests": self._visitor.answered,
            "failed requests": self._visitor.failed,
            "longest wait s": self._visitor.longest_wait_seconds,
        }

    def _judge(self) -> list[Figure]:
        assert len(self._samples) >= 4, f"too few samples after the warm-up: {self.violations}"
        for name, growth in levels.find_leaks(self._samples).items():
            self._record_violation(f"{name} has not levelled off: it grew by {growth:.0f}")
        return [
            *(Figure(f"year: {name}", "", [value]) for name, value in self._count_work().items()),
            *(Figure(f"year: {name}", "", [each[name] for each in self._samples]) for name in levels.TOLERANCES),
        ]

    def _attempt(self, *actions: Callable[[], object]) -> None:
        for action in actions:
            try:
                action()
            except FAILURES as error:
                self._record_violation(f"{type(error).__name__}: {error}")

    def _record_violation(self, text: str) -> None:
        self.violations.append(f"week {self._week}: {text[:300]}")
        self._print(f"VIOLATION: {text}")

    def _print(self, text: str) -> None:
        print(f"{time.monotonic() - self._started:5.0f} s, week {self._week}: {text}", flush=True)


def measure(size: YearSize) -> list[Figure]:
    """Run the year, and raise at its end if anything was violated."""
    with (
        Lab(hosts=["one"], registry=size.has_fleet) as lab,
        entered(lab.segment),
        Cluster(lab, ["one"], ["one"]) as cluster,
        git_server(lab.directory, host="10.77.0.1", inside=cluster.inside) as repository,
        ExitStack() as cleanup,
    ):
        print(f"the logs are in {lab.directory}, and afterwards in {_LOGS}", flush=True)
        try:
            year = _Year(cluster, repository, size, cleanup)
            figures = year.run()
        finally:
            _LOGS.mkdir(parents=True, exist_ok=True)
            for log in lab.directory.glob("*.log"):
                shutil.copy(log, _LOGS)
    violations = [*year.violations, *traces(lab.id)]
    assert not violations, "\n".join(violations)
    return figures
