"""A host is restored from a backup of its disk, and copies differ or become unusable."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
from collections.abc import Callable, Iterator

from tests.vm.qemu import Vm, until
from tests.vm.replicated import drbd, writers
from tests.vm.replicated.cluster import VmCluster
from tests.vm.replicated.volume import STATUS
from tests.vm.replicated.workload import Workload

_WORKER = "/var/lib/orchestr8/worker"
_MERGE = "application/merge-patch+json"


@contextlib.contextmanager
def backed_up(workload: Workload, vm: Vm) -> Iterator[Callable[[], None]]:
    """Copy the disk of a running VM, and let the writer continue. Yield a function that boots the VM from the copy."""
    backup = vm.disk.with_suffix(".backup")

    def restore() -> None:
        vm.power_off()
        backup.replace(vm.disk)
        vm.power_on()

    try:
        vm.pause()
        shutil.copy(vm.disk, backup)
        vm.resume()
        # The count that follows the stored one may already be on the copy.
        counter = workload.wait_for_state("Protected").counters[vm.name] + 2
        workload.wait_for_volume("has counted later writes", lambda volume: volume.counters[vm.name] >= counter)
        workload.wait_until_protected()
        yield restore
    finally:
        backup.unlink(missing_ok=True)


def damage_while_down(vm: Vm, command: str) -> None:
    """Run a command while the VM has no DRBD device, as if the damage had been found at boot."""
    resource = f"orchestr8-{drbd.read_device(vm).minor}"
    signal = "systemctl kill --kill-whom=main orchestr8-worker --signal"
    vm.run(f"{signal}=STOP && drbdsetup down {resource} && {command} && {signal}=CONT")


def test_the_secondary_is_restored_from_a_recent_backup_and_from_one_several_reconnects_old(workload: Workload) -> None:
    workload.start(writers.patient_writer)
    primary, secondary = workload.wait_until_protected()
    for reconnects in (0, 3):
        with backed_up(workload, secondary) as restore:
            for _ in range(reconnects):
                workload.reconnect()
            restore()
        workload.cluster.wait_ready(secondary)
        assert workload.verify_both_copies() == (primary, secondary)


def test_the_primary_is_restored_and_then_the_only_current_copy(cluster: VmCluster, workload: Workload) -> None:
    workload.start(writers.patient_writer)  # so that the restored host is still the primary when it returns
    first, second = workload.wait_until_protected()
    with backed_up(workload, first) as restore:
        restore()
    workload.checker.wait_for_writes(second.name)
    assert workload.verify_both_copies() == (second, first)

    with backed_up(workload, second) as restore:
        with workload.checker.paused() as last_shared:
            cluster.partitions.cut(first.name, second.name)
        workload.wait_until_alone(second)
        second.power_off()
        cluster.partitions.heal()
        restore()
    volume = workload.wait_for_volume("says why it waits", lambda volume: "gone back in time" in volume.message)
    assert (volume.state, volume.current) == ("Waiting", [second.name])
    assert {device.role for vm in cluster.vms for device in drbd.read_devices(vm)} == {"Secondary"}

    workload.checker.ledger.forget_after(last_shared)
    cluster.cli("volume", "recover", workload.claim, f"--from={first.name}", "--accept-loss", "--yes")
    workload.checker.wait_for_writes(first.name)


def test_a_difference_and_damaged_metadata_are_repaired(cluster: VmCluster, workload: Workload) -> None:
    workload.start(writers.patient_writer)
    primary, secondary = workload.wait_until_protected()
    instance = workload.checker.wait_for_writes()

    # btrfs leaves its first 64 KiB alone, so no write of the pod repairs this block.
    block = "dd bs=4k count=1 status=none"
    secondary.run(f"{block} if=/dev/urandom of={drbd.read_backing_device(secondary)} seek=8 oflag=direct")
    overdue = json.dumps({"state": "Protected", "comparison": {"finishedAt": "2020-01-01T00:00:00Z"}})
    patch = {"metadata": {"annotations": {STATUS: overdue}}}
    cluster.api.request("PATCH", workload.volume_path, patch, media_type=_MERGE)
    assert workload.wait_for_volume("was compared", lambda volume: volume.differing_bytes).differing_bytes == 4096
    drbd.wait_until_equal(primary, secondary, f"{block} skip=8 iflag=direct")
    assert "VolumeCopiesDiffered" in cluster.kubectl("get", "events")
    workload.wait_until_protected()

    (metadata,) = re.findall(r'meta-disk\s+"(/dev/\S+)"', secondary.run("drbdsetup show all"))
    file = secondary.run(f"losetup --noheadings --output=BACK-FILE {metadata}")
    cluster.partitions.cut(primary.name, secondary.name)
    workload.wait_until_alone(primary)
    damage_while_down(secondary, f"{block} if=/dev/zero of={file} conv=notrunc,fsync")
    cluster.partitions.heal()
    workload.wait_for_volume("cannot open a copy", lambda volume: "cannot attach" in volume.message)
    cluster.configure_nodes(volumeRebuildDelay="30s")
    try:
        assert workload.verify_both_copies() == (primary, secondary)
    finally:
        cluster.configure_nodes(volumeRebuildDelay=None)

    # The node's own record is damaged as well, so it no longer knows the data as a copy.
    record = secondary.run(f"find {_WORKER} -xdev -name replica")
    damage_while_down(secondary, f"truncate --size=0 {record}")
    count_trashed = f"find {_WORKER} -xdev -name disk.json -path '*trash*' | wc -l"
    until("both old copies are in the trash", lambda: secondary.run(count_trashed) == "2")
    assert workload.verify_both_copies() == (primary, secondary)
    assert workload.checker.wait_for_writes() is instance, "a repair restarted the pod"
