"""The cluster that the tests of replicated volumes share, and a writer for each test."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.install import dist
from tests.vm.replicated.cluster import VmCluster, running_cluster
from tests.vm.replicated.workload import Workload, checked_workload

_RESULTS = Path(__file__).parents[3] / ".tmp/results/replicated"


@pytest.fixture(scope="session")
def cluster() -> Iterator[VmCluster]:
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
    if isinstance(cluster := item.funcargs.get("cluster"), VmCluster) and (report.failed or report.when == "call"):
        _RESULTS.mkdir(parents=True, exist_ok=True)
        with (_RESULTS / f"{item.name}.{report.when}.log").open("w") as log:
            print(f"{report.outcome} after {report.duration:.0f} s", report.capstdout, file=log, sep="\n")
            if report.failed:
                print(report.longreprtext, file=log, flush=True)
                print(cluster.diagnostics(), file=log)
    return report
