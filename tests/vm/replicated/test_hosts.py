"""Hosts of a replicated volume are rebooted, replaced and uninstalled."""

from __future__ import annotations

from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import VmCluster
from tests.vm.replicated.workload import Workload

EXT4_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "replicated-ext4"},
    "provisioner": "orchestr8.io/disk",
    "parameters": {"copies": "2", "fsType": "ext4"},
    "volumeBindingMode": "WaitForFirstConsumer",
}


def test_the_primary_of_an_ext4_volume_reboots_cleanly(cluster: VmCluster, workload: Workload) -> None:
    cluster.apply(EXT4_CLASS)
    workload.start(storage_class="replicated-ext4")
    old, new = workload.wait_until_protected()
    assert old.run(f"findmnt -nf -o FSTYPE /dev/drbd{drbd.read_device(old).minor}") == "ext4"

    old.run("journalctl --rotate --vacuum-time=1s")
    old.reboot()
    workload.checker.wait_for_writes(new.name)
    assert "role( Primary -> Secondary )" in old.run("journalctl --boot=-1 --dmesg")
    assert workload.wait_until_protected() == (new, old)


def test_a_local_claim_is_protected_and_rebuilt_on_a_third_node_that_is_then_uninstalled(
    cluster: VmCluster, workload: Workload
) -> None:
    workload.start(storage_class="local")
    cluster.cli("volume", "protect", workload.claim, "--yes")
    primary, lost = workload.verify_both_copies()

    lost.power_off()
    workload.wait_until_alone(primary)
    with cluster.third_worker() as third:
        cluster.configure_nodes(volumeRebuildDelay="10s")
        try:
            assert workload.verify_both_copies() == (primary, third)
        finally:
            cluster.configure_nodes(volumeRebuildDelay=None)

        third.run("orchestr8 uninstall --purge --pods --yes")
        assert third.run("grep cs: /proc/drbd; losetup --list; find /var/lib -name '*.img'") == ""
        assert third.run("cat /sys/module/drbd/parameters/usermode_helper") == "/sbin/drbdadm"
        workload.wait_until_alone(primary)
