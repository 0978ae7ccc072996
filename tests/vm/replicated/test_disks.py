"""Disks fail and fill up: fault test 10."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from tests.vm.qemu import Vm
from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import VmCluster
from tests.vm.replicated.failing_disk import FailingDisk, volume_group_on_failing_disk
from tests.vm.replicated.workload import Workload, checked_workload

Disks = dict[Vm, FailingDisk]


@pytest.fixture
def on_lvm(cluster: VmCluster) -> Iterator[tuple[Workload, Disks]]:
    """A workload whose volume will be on logical volumes, and the disk under them on each VM."""
    with contextlib.ExitStack() as cleanup:
        disks = {vm: cleanup.enter_context(volume_group_on_failing_disk(vm)) for vm in cluster.vms}
        cluster.wait_nodes()
        workload = cleanup.enter_context(checked_workload(cluster))
        for disk in disks.values():
            cleanup.callback(disk.recover)
        yield workload, disks


def test_10_the_disk_of_each_copy_fails(on_lvm: tuple[Workload, Disks]) -> None:
    workload, disks = on_lvm
    workload.start()
    first, second = workload.wait_until_protected()

    disks[second].fail()
    workload.wait_until_alone(first)
    assert drbd.read_device(first).peer_disk != "UpToDate"
    disks[second].recover()
    assert workload.verify_both_copies() == (first, second)

    disks[first].fail()
    workload.wait_until_alone(second)
    assert drbd.read_device(second).peer_disk != "UpToDate"
    disks[first].recover()
    assert workload.verify_both_copies() == (second, first)


@contextlib.contextmanager
def full_disk(vm: Vm) -> Iterator[None]:
    """Use up the host's file system, including the blocks that are reserved for root."""
    fill = "for size in 1G 32M 1M 4K; do while fallocate -l $size $(mktemp -p /srv/filler); do :; done; done"
    vm.run(f"mkdir /srv/filler; {fill}")
    try:
        assert "No space left" in vm.attempt("dd if=/dev/zero of=/srv/filler/more bs=1M count=1 conv=fsync").stderr
        yield
    finally:
        vm.run("rm -r /srv/filler")


@pytest.fixture
def no_disk_eviction(cluster: VmCluster) -> Iterator[None]:
    """Keep the writer on a host with a full disk, so that it keeps writing there."""
    cluster.configure_nodes(evictionHard={"nodefs.available": "0", "imagefs.available": "0"})
    yield
    cluster.configure_nodes(evictionHard=None)


@pytest.mark.usefixtures("no_disk_eviction")
def test_10_the_disks_of_both_hosts_are_full(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    primary, secondary = workload.wait_until_protected()
    with full_disk(primary), full_disk(secondary):
        # This write reaches blocks of the image files that have never been written.
        primary.run(f"dd if=/dev/zero of={drbd.find_claim_directory(primary)}/big bs=1M count=32 conv=fsync")
        assert workload.wait_until_protected() == (primary, secondary)

        cluster.partitions.cut(primary.name, secondary.name)
        workload.wait_until_alone(primary)
    cluster.partitions.heal()
    workload.verify_both_copies()
