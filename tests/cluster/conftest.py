"""Fixtures for the cluster tests. Every lab is checked for leaks and caught errors at teardown."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

import pytest

from tests.cluster import api
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.leaks import machine_state
from tests.support.backup.servers import Garage
from tests.support.errors import check_logs

MakeLab = Callable[..., AbstractContextManager[Lab]]
FAILED = pytest.StashKey[bool]()

api.pause_per_poll_second = 4.0


@pytest.fixture
def lab_of(machine_unchanged: None) -> MakeLab:
    """Return a factory of labs that are checked for leaks: ``with lab_of("m1", "w1", registry=True) as lab``."""
    return _lab_without_trace


@pytest.fixture(scope="session")
def session_lab_of() -> MakeLab:
    """Return the same factory as ``lab_of``, for fixtures that several tests share."""
    return _lab_without_trace


@pytest.fixture
def machine_unchanged() -> Iterator[None]:
    """Check that the test leaves the machine's own links, routes and nftables tables unchanged."""
    before = machine_state()
    yield
    added = machine_state() - before
    assert not added, f"the test changed the machine's own network: {sorted(added)}"


def choose_masters(request: pytest.FixtureRequest) -> tuple[str, ...]:
    """Every master applies and syncs every write, so use one unless a selected test is marked ``three_masters``."""
    needs_three = any(item.get_closest_marker("three_masters") for item in request.session.items)
    return ("m1", "m2", "m3") if needs_three else ("m1",)


@pytest.fixture(scope="package")
def shared_cluster(session_lab_of: MakeLab, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Run the masters and two workers, each on its own host, and a registry with the test images."""
    masters, workers = choose_masters(request), ("w1", "w2")
    with session_lab_of(*masters, *workers, registry=True) as lab, Cluster(lab, masters, workers) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Iterator[Cluster]:
    """Yield the shared cluster, and restore it to health after the test."""
    yield shared_cluster
    shared_cluster.repair()
    check_logs(shared_cluster.lab.directory)


@pytest.fixture
def garage(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Garage]:
    """Yield a real S3 server that the hosts of the shared cluster can reach."""
    with Garage(tmp_path_factory.mktemp("garage"), cluster.lab) as server:
        yield server


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the state of the test's clusters to a failure, before teardown removes the evidence."""
    report = yield
    if report.failed:
        item.stash[FAILED] = True
        fixtures = getattr(item, "funcargs", None) or {}
        for failed_cluster in {value for value in fixtures.values() if isinstance(value, Cluster)}:
            report.sections.append(("cluster state", failed_cluster.diagnostics()))
    return report


@contextmanager
def _lab_without_trace(*hosts: str, **options: Any) -> Iterator[Lab]:
    with Lab(hosts=hosts, **options) as lab:
        yield lab
        check_logs(lab.directory)
    left = traces(lab.id)
    assert not left, "the lab left behind:\n" + "\n".join(left)
