"""Faults during a rebuild, and a stale cluster backup: fault tests 11 and 12."""

from __future__ import annotations

import json

from tests.vm.qemu import Vm
from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import MASTERS, VmCluster
from tests.vm.replicated.volume import REPORTS, read_volume
from tests.vm.replicated.workload import Workload


def start_paused_rebuild(workload: Workload) -> tuple[Vm, Vm]:
    """Let the secondary fall behind, and hold its resync at the start. Return the source and the target."""
    workload.start()
    source, target = workload.wait_until_protected()
    workload.cluster.partitions.cut(source.name, target.name)
    workload.wait_until_alone(source)
    source.run(f"drbdsetup pause-sync {drbd.read_device(source).minor}")
    workload.cluster.partitions.heal()
    drbd.wait_for_device(target, "is an incomplete copy", lambda device: device.connection == "PausedSyncT")
    assert workload.wait_for_state("Rebuilding").current == [source.name]
    return source, target


def deliver_in_sync_report(workload: Workload, source: Vm, epoch: int) -> None:
    """Store the report that the source made in ``epoch``, as a master would that had held it back until now."""
    cluster = workload.cluster
    annotations = cluster.api.get(workload.volume_path)["metadata"]["annotations"]
    reports = json.loads(annotations[REPORTS])
    reports[source.name] |= {"epoch": epoch, "isConnected": True, "peerDisk": "UpToDate"}
    patch = {"metadata": {"annotations": {REPORTS: json.dumps(reports)}}}
    cluster.api.request("PATCH", workload.volume_path, patch, media_type="application/merge-patch+json")


def test_11_the_source_of_a_rebuild_loses_power(workload: Workload) -> None:
    source, target = start_paused_rebuild(workload)
    source.power_off()
    assert workload.wait_for_state("Waiting").current == [source.name]
    device = drbd.read_device(target)
    assert (device.role, device.disk) == ("Secondary", "Inconsistent")

    source.power_on()
    workload.verify_both_copies()


def test_11_the_report_of_a_finished_rebuild_is_delayed_past_a_new_break(
    cluster: VmCluster, workload: Workload
) -> None:
    source, target = start_paused_rebuild(workload)
    rebuild_epoch = workload.wait_for_state("Rebuilding").epoch
    cluster.partitions.cut(source.name, *MASTERS)
    source.run(f"drbdsetup resume-sync {drbd.read_device(source).minor}")
    drbd.wait_for_device(source, "is in sync", lambda device: device.peer_disk == "UpToDate")
    cluster.partitions.cut(source.name, target.name)
    drbd.wait_for_device(source, "has lost its peer", lambda device: device.connection == "WFConnection")

    cluster.partitions.join(source.name, *MASTERS)
    cluster.wait_ready(source)
    workload.wait_until_alone(source)
    deliver_in_sync_report(workload, source, rebuild_epoch)
    workload.checker.wait_for_writes(source.name)

    # The target's disk is UpToDate as far as its kernel knows, so only the masters keep it from being promoted.
    assert drbd.read_device(target).disk == "UpToDate"
    cluster.partitions.cut(source.name, *MASTERS)
    cluster.wait_not_ready(source)
    assert workload.wait_for_state("Waiting").current == [source.name]
    cluster.partitions.heal()
    workload.verify_both_copies()


def test_12_an_older_cluster_backup_is_restored_after_a_failover(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()
    cluster.cli("backup", "create")
    old.power_off()
    workload.wait_until_alone(new)
    new.power_off()

    # The restored state calls both copies current, and only the stale copy is reachable.
    cluster.cli("backup", "restore", "latest", "--yes")
    assert read_volume(cluster.api.get(workload.volume_path)).primary == old.name
    old.power_on()
    cluster.wait_ready(old)
    drbd.wait_for_device(old, "could be promoted", lambda device: device.disk == "Consistent")
    workload.wait_for_volume(
        f"waits only for {new.name}",
        lambda volume: volume.state == "Waiting" and new.name in volume.message and old.name not in volume.message,
    )
    assert drbd.read_device(old).role == "Secondary"

    new.power_on()
    workload.verify_both_copies()
