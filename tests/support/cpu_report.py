"""A pytest plugin that records the CPU time of each test and fixture: ``pytest --cpu-report=FILE``.

Time is charged to the test or fixture that is running, and to only one of them. A test therefore pays for what a shared
cluster does meanwhile, but not for the setup and teardown of its fixtures.
"""

from __future__ import annotations

import json
import time
from collections import defaultdict
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.cpu_clock import CpuClock

Account = tuple[str, str]  # the kind ("test", "fixture" or "pytest") and the name

_OVERHEAD: Account = ("pytest", "startup and collection")
_ROWS_SHOWN = 20
_WORKER_OUTPUT = "cpu_seconds"


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "write the CPU time of each test and fixture to FILE as JSON, and print the costliest"
    parser.addoption("--cpu-report", metavar="FILE", type=Path, help=text)


def pytest_configure(config: pytest.Config) -> None:
    if file := config.getoption("cpu_report"):
        clock = CpuClock()
        config.add_cleanup(clock.close)
        config.pluginmanager.register(CpuRecorder(clock, config.invocation_params.dir / file))


class CpuRecorder:
    def __init__(self, clock: CpuClock, file: Path) -> None:
        self._clock, self._file = clock, file
        self._seconds: defaultdict[Account, float] = defaultdict(float)
        self._running = [_OVERHEAD]  # the innermost account is last
        self._last_reading = 0.0
        self._from_workers: list[tuple[Account, float]] = []

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with self._charging(("test", item.nodeid)):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, object, object]:
        account = ("fixture", f"{fixturedef.func.__module__}.{fixturedef.argname}")
        # Finalizers run in reverse order, so these two enclose the fixture's own.
        fixturedef.addfinalizer(self._leave)
        try:
            with self._charging(account):
                return (yield)
        finally:
            fixturedef.addfinalizer(lambda: self._enter(account))

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Collect the results of a pytest-xdist worker. A worker that has crashed has none."""
        self._from_workers += getattr(node, "workeroutput", {}).get(_WORKER_OUTPUT, [])

    @pytest.hookimpl(trylast=True)  # after an interrupted run, pytest's own hook tears down the remaining fixtures
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self._charge()
        if hasattr(session.config, "workeroutput"):
            session.config.workeroutput[_WORKER_OUTPUT] = list(self._seconds.items())
            return
        if self._from_workers:
            self._seconds[_OVERHEAD] = time.process_time()  # the clock would count the workers a second time
            for account, seconds in self._from_workers:
                self._seconds[account] += seconds
        rows = [{"kind": kind, "name": name, "seconds": round(each, 4)} for (kind, name), each in self._costliest()]
        report = {"complete": self._clock.is_complete, "seconds": round(sum(self._seconds.values()), 4), "rows": rows}
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.write_text(json.dumps(report, indent=1) + "\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section(f"CPU time: {sum(self._seconds.values()):.1f} s")
        for (kind, name), seconds in self._costliest()[:_ROWS_SHOWN]:
            terminalreporter.line(f"{seconds:8.1f} s  {kind:7}  {name}")
        if not self._clock.is_complete:
            terminalreporter.line("perf_event_open is unavailable, so only children that were waited for are included.")

    def _costliest(self) -> list[tuple[Account, float]]:
        return sorted(self._seconds.items(), key=lambda row: -row[1])

    @contextmanager
    def _charging(self, account: Account) -> Iterator[None]:
        self._enter(account)
        try:
            yield
        finally:
            self._leave()

    def _enter(self, account: Account) -> None:
        self._charge()
        self._running.append(account)

    def _leave(self) -> None:
        self._charge()
        self._running.pop()

    def _charge(self) -> None:
        """Charge the time since the last reading to the innermost account."""
        reading = self._clock.seconds()
        self._seconds[self._running[-1]] += reading - self._last_reading
        self._last_reading = reading
