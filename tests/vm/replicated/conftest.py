"""The cluster that the tests of replicated volumes share, and a writer for each test."""

from __future__ import annotations

from collections.abc import Generator, Iterator

import pytest

from tests.install import dist
from tests.vm.replicated.cluster import VmCluster, running_cluster
from tests.vm.replicated.workload import Workload, checked_workload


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
    """Add the state of the cluster and its VMs to a failure, before the repair changes it."""
    report = yield
    if report.failed and report.when == "call" and isinstance(cluster := item.funcargs.get("cluster"), VmCluster):
        report.sections.append(("cluster", cluster.diagnostics()))
    return report
