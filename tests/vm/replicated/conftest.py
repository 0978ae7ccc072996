"""The cluster that the tests of replicated volumes share, and a writer for each test."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.install import dist
from tests.vm.replicated import release
from tests.vm.replicated.cluster import VmCluster, running_cluster
from tests.vm.replicated.workload import Workload, checked_workload

_RESULTS = Path(__file__).parents[3] / ".tmp/results/replicated"


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the upgrade first, so that the other tests can use its cluster instead of booting another."""
    items.sort(key=lambda item: not _needs_release(item))


def _needs_release(item: pytest.Item) -> bool:
    return "released_cluster" in getattr(item, "fixturenames", ())


@pytest.fixture(scope="session")
def released_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VmCluster]:
    with running_cluster(*release.build(tmp_path_factory.mktemp("release"))) as running:
        yield running


@pytest.fixture(scope="session")
def cluster(request: pytest.FixtureRequest) -> Iterator[VmCluster]:
    if any(map(_needs_release, request.session.items)):
        upgraded: VmCluster = request.getfixturevalue("released_cluster")
        release.finish_upgrade(upgraded)  # the test of the upgrade may have failed
        yield upgraded
    else:
        with running_cluster(dist.built()) as running:
            yield running


@pytest.fixture
def workload(cluster: VmCluster) -> Iterator[Workload]:
    """A writer that the test starts. The test may break anything, because the cluster is repaired afterwards."""
    with checked_workload(cluster) as created:
        yield created


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Write each test's output and failure to a file at once, because the whole run takes hours.

    A failure includes the state of the cluster and its VMs, which the repair is about to change.
    """
    report = yield
    cluster = item.funcargs.get("cluster") or item.funcargs.get("released_cluster")
    if isinstance(cluster, VmCluster) and (report.failed or report.when == "call"):
        _RESULTS.mkdir(parents=True, exist_ok=True)
        with (_RESULTS / f"{item.name}.{report.when}.log").open("w") as log:
            print(f"{report.outcome} after {report.duration:.0f} s", report.capstdout, file=log, sep="\n")
            if report.failed:
                print(report.longreprtext, file=log, flush=True)
                print(cluster.diagnostics(), file=log)
    return report
