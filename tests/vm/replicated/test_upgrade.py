"""A cluster of the last release is upgraded while a volume is written."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from tests.vm.replicated import release, writers
from tests.vm.replicated.cluster import MASTERS, VmCluster
from tests.vm.replicated.workload import Workload, checked_workload


@contextlib.contextmanager
def staying_protected(workload: Workload) -> Iterator[None]:
    """Check that the block does not break the connection between the copies, which a resync would follow."""
    primary, _ = workload.wait_until_protected()
    breaks = "dmesg | grep -c 'Connection closed' || true"
    before = primary.run(breaks)
    yield
    assert workload.wait_until_protected()[0] is primary
    assert primary.run(breaks) == before


def test_a_volume_stays_protected_during_an_upgrade(released_cluster: VmCluster) -> None:
    cluster = released_cluster
    assert {release.worker_version(cluster, vm) for vm in cluster.vms} == {release.VERSION}
    with checked_workload(cluster) as workload:
        workload.start(writers.patient_writer)
        primary, secondary = workload.wait_until_protected()
        instance = workload.checker.wait_for_writes()

        with staying_protected(workload):
            release.upgrade_worker(cluster, secondary)
        workload.reconnect()  # a new worker under old masters
        with staying_protected(workload):
            for name in MASTERS:
                release.upgrade_master(cluster, name)
        workload.reconnect()  # an old worker under new masters
        with staying_protected(workload):
            release.upgrade_worker(cluster, primary)
        workload.reconnect()

        assert workload.verify_both_copies() == (primary, secondary)
        assert workload.checker.wait_for_writes() is instance, "the upgrade restarted the pod"
