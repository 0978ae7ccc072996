"""Shared configuration of all tests.

Hypothesis never fails an example for being slow, and prints how to reproduce each failure. The SIGINT handler is
restored so that programs under test can be interrupted even in a shell's background job, which ignores SIGINT.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Iterator

import pytest
import structlog
import trio
import trio.testing
from hypothesis import HealthCheck, settings
from trio._core import _run as trio_run

from tests import ROOT
from tests.kubernetes.server import Server
from tests.simulation import steady
from tests.support.errors import UnexpectedErrors, recording_errors
from tests.support.go import QUICK_START
from tests.support.isolation import IsolationError, isolate
from tests.support.seeds import FIRST_SEED

pytest.register_assert_rewrite("tests.support.cluster", "tests.support.volumes.swapping")
pytest_plugins = ["tests.support.cpu_report", "tests.support.interrupts", "tests.support.run_summary"]
collect_ignore = ["vm"]  # these run only when selected explicitly: make test-vm

settings.register_profile(
    "orchestr8",
    deadline=None,
    database=None,
    derandomize=not FIRST_SEED,  # the same examples in every run, so results change only when the code does
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("orchestr8")

gc.set_threshold(20_000)  # with the default, garbage collection takes 7% of the time of the unit tests
signal.signal(signal.SIGINT, signal.default_int_handler)
os.environ.update(QUICK_START)
structlog.dev.ConsoleRenderer.get_active().exception_formatter = structlog.dev.plain_traceback  # rich takes seconds
os.environ.pop("SUDO_UID", None)  # setup commands would write to the kubeconfig of the user who ran `sudo make test`


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--on-lab-host", action="store_true", help="keep the network, which is that of a lab's host")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if FIRST_SEED:
        config.option.hypothesis_seed = FIRST_SEED
    if not config.getoption("--on-lab-host"):
        _leave_network(config)


def _leave_network(config: pytest.Config) -> None:
    """Isolate the run or refuse it. Only unit tests may run without a namespace, as they use no lab."""
    try:
        isolate()
    except IsolationError as error:
        paths = [(config.invocation_params.dir / each.partition("::")[0]).resolve() for each in config.args]
        if not all(path.is_relative_to(ROOT / "tests/unit") for path in paths):
            raise pytest.UsageError(str(error)) from error
        if not hasattr(config, "workerinput"):
            print("No network namespace is available, so the unit tests use this machine's network.", file=sys.stderr)


def pytest_collection_finish() -> None:
    """Exclude modules and collected tests from garbage collection, since they live until the end of the run."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def seeded_task_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """Seed the order in which trio runs ready tasks, so that a test on a virtual clock always has the same outcome."""
    monkeypatch.setattr(trio_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
    trio_run._r.seed(FIRST_SEED)


@pytest.fixture(autouse=True)
def unexpected_errors() -> Iterator[UnexpectedErrors]:
    """Fail a test in which an error boundary has caught an error. A test that injects one must ``take`` it."""
    with recording_errors() as errors:
        yield errors


@pytest.fixture
def inline_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    steady.inline_threads(monkeypatch)


@pytest.fixture
def autojump_clock(inline_threads: None) -> trio.testing.MockClock:
    """Replace the fixture of pytest-trio, so that no test combines a virtual clock with real threads."""
    return trio.testing.MockClock(autojump_threshold=0)


@pytest.fixture(scope="session")
def kubernetes_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A real kube-apiserver on 127.0.0.1. All tests share it, so each must use its own names or namespace."""
    with Server(tmp_path_factory.mktemp("kubernetes")) as server:
        yield server
