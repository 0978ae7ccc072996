"""Writes at full speed with little memory, on loop files, during resyncs: fault test 9.

DRBD's guide warns that loop devices can deadlock when the kernel reclaims memory.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest

from tests.cluster.manifests import container
from tests.cluster.volumes.objects import mount
from tests.vm.qemu import Vm
from tests.vm.replicated import drbd, writers
from tests.vm.replicated.cluster import Object, VmCluster
from tests.vm.replicated.workload import Workload

LOAD_SECONDS = float(os.environ.get("O8_LOAD_SECONDS", "3600"))
AVAILABLE_MIB = 120
# The files are larger than the available memory, so the kernel must reclaim pages that it has just written.
FLOOD = """
while :; do for file in 1 2 3; do
  until [ -e /data/go ]; do sleep 1; done
  dd if=/dev/zero of=/data/$file bs=1M count=64 conv=notrunc status=none
done; done
"""


def flooding_writer(port: int) -> Object:
    spec = writers.file_writer(port)
    spec["containers"].append(container(FLOOD, name="flood", volumeMounts=[mount("data", "/data")]))
    return spec


@pytest.fixture
def little_memory(cluster: VmCluster, workload: Workload) -> Iterator[None]:
    """Allow the test to take the VMs' memory without evicting the writer, and return the memory afterwards."""
    cluster.configure_nodes(evictionHard={"memory.available": "0"})
    yield
    for vm in cluster.vms:
        vm.run("! mountpoint -q /mnt || umount /mnt")
    cluster.configure_nodes(evictionHard=None)


def take_memory(vm: Vm) -> None:
    excess_mib = int(vm.run("awk '/MemAvailable/ {print $2}' /proc/meminfo")) // 1024 - AVAILABLE_MIB
    vm.run(f"mount -t tmpfs -o size=100% ballast /mnt && fallocate -l {excess_mib}M /mnt/ballast")


def count_reclaimed_pages(vm: Vm) -> int:
    return sum(map(int, vm.run("awk '/^pgsteal_(kswapd|direct) / {print $2}' /proc/vmstat").split()))


@pytest.mark.usefixtures("little_memory")
def test_09_writes_at_full_speed_with_little_memory_during_resyncs(cluster: VmCluster, workload: Workload) -> None:
    workload.start(flooding_writer, size="512Mi")
    primary, secondary = workload.wait_until_protected()
    # `kubectl exec` can take over a minute on an emulated host under this load.
    switch = f"{drbd.find_claim_directory(primary)}/go"
    for vm in (primary, secondary):
        assert drbd.read_backing_device(vm).startswith("/dev/loop")
        vm.run("dmesg --clear")
        take_memory(vm)
    reclaimed_before = count_reclaimed_pages(primary)
    primary.run(f"touch {switch}")

    deadline, resyncs = time.monotonic() + LOAD_SECONDS, 0
    while time.monotonic() < deadline:
        cluster.partitions.cut(primary.name, secondary.name)
        workload.wait_until_alone(primary)
        cluster.partitions.heal()
        drbd.wait_for_device(primary, "resyncs", lambda device: device.connection == "SyncSource")
        resyncs += 1
        while time.monotonic() < deadline and drbd.read_device(primary).connection == "SyncSource":
            workload.checker.wait_for_writes(primary.name)

    reclaimed_mib = (count_reclaimed_pages(primary) - reclaimed_before) // 256
    print(f"{resyncs} resyncs, {reclaimed_mib} MiB reclaimed, {len(workload.checker.ledger.acknowledged)} records")
    assert reclaimed_mib > AVAILABLE_MIB
    primary.run(f"rm {switch}")
    workload.verify_both_copies()
    for vm in (primary, secondary):
        log = vm.run("dmesg")
        assert "blocked for more than" not in log
        assert "Out of memory" not in log
