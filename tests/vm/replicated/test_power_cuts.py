"""Hosts lose power: fault tests 1, 6 and 8."""

from __future__ import annotations

import sys

import pytest

from tests import ROOT
from tests.cluster.data import postgres
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.vm import qemu
from tests.vm.qemu import Vm
from tests.vm.replicated import drbd, writers
from tests.vm.replicated.cluster import MASTERS, Object, VmCluster, count_worker_starts
from tests.vm.replicated.workload import Workload


def test_01_the_primary_loses_power_and_then_the_secondary(workload: Workload) -> None:
    workload.start()
    first, second = workload.wait_until_protected()

    first.power_off()
    workload.wait_until_alone(second)
    first.power_on()
    assert workload.verify_both_copies() == (second, first)

    instance = workload.checker.wait_for_writes()
    first.power_off()
    workload.wait_until_alone(second)
    first.power_on()
    assert workload.verify_both_copies() == (second, first)
    assert workload.checker.wait_for_writes() is instance, "losing the secondary restarted the pod"


def test_01_postgresql_keeps_every_commit_when_each_host_loses_power(cluster: VmCluster, workload: Workload) -> None:
    cluster.lab[REGISTRY_HOST].run([sys.executable, "-m", postgres.__name__], cwd=str(ROOT), timeout_seconds=300)
    workload.start(writers.postgres_writer, size="256Mi")
    first, second = workload.wait_until_protected()

    first.power_off()
    workload.wait_until_alone(second)
    first.power_on()
    assert workload.wait_until_protected() == (second, first)

    second.power_off()
    workload.wait_until_alone(first)


def leave_only_a_stale_copy(workload: Workload) -> tuple[Vm, Vm, int]:
    """Lose the secondary, write, lose the primary and boot the secondary, which must wait.

    Return the lost primary, the stale secondary, and the last record that both are known to have.
    """
    workload.start()
    primary, secondary = workload.wait_until_protected()
    with workload.checker.paused() as last_shared:
        secondary.power_off()
    workload.wait_until_alone(primary)
    primary.power_off()
    secondary.power_on()
    workload.cluster.wait_ready(secondary)
    drbd.wait_for_device(secondary, "waits for its peer", lambda device: device.connection == "WFConnection")
    volume = workload.wait_for_state("Waiting")
    assert primary.name in volume.message
    assert volume.current == [primary.name]
    assert drbd.read_device(secondary).role == "Secondary"
    return primary, secondary, last_shared


def test_06_a_stale_copy_waits_for_the_current_copy(workload: Workload) -> None:
    primary, _, _ = leave_only_a_stale_copy(workload)
    primary.power_on()
    workload.verify_both_copies()


def test_06_a_stale_copy_is_used_once_its_loss_is_accepted(cluster: VmCluster, workload: Workload) -> None:
    primary, secondary, last_shared = leave_only_a_stale_copy(workload)
    written_alone = workload.checker.ledger.forget_after(last_shared)
    cluster.cli("volume", "recover", workload.claim, "--accept-loss", "--yes")
    assert workload.checker.wait_for_writes(secondary.name).found.isdisjoint(written_alone)

    primary.power_on()
    assert workload.verify_both_copies() == (secondary, primary)


def cut_all_power(cluster: VmCluster) -> None:
    """Stop everything before the hosts go off one by one, so that none can react to the loss of another."""
    for vm in cluster.vms:
        vm.pause()
    for host in cluster.masters:
        host.power_off()
    for vm in cluster.vms:
        vm.power_off()


def impatient_writer(port: int) -> Object:
    """After a blackout, a pod waits a minute for its host to boot unless it has a shorter toleration."""
    toleration = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
    return writers.file_writer(port) | {"tolerations": [toleration | {"tolerationSeconds": 20}]}


@pytest.mark.parametrize("first_role", ["primary", "secondary"])
def test_08_after_a_blackout_one_copy_is_enough(cluster: VmCluster, workload: Workload, first_role: str) -> None:
    workload.start(writers.file_writer if first_role == "primary" else impatient_writer)
    primary, secondary = workload.wait_until_protected()
    first, missing = (primary, secondary) if first_role == "primary" else (secondary, primary)
    cut_all_power(cluster)

    cluster.boot_masters(*MASTERS)
    first.power_on()
    workload.wait_until_alone(first)
    missing.power_on()
    assert workload.verify_both_copies() == (first, missing)


def test_08_after_a_blackout_the_workers_boot_first_and_a_master_is_missing(
    cluster: VmCluster, workload: Workload
) -> None:
    workload.start()
    workload.wait_until_protected()
    cut_all_power(cluster)

    qemu.power_on(*cluster.vms)
    for vm in cluster.vms:
        qemu.until("the worker has started", lambda vm=vm: count_worker_starts(vm))
    cluster.boot_masters(*MASTERS[:2])
    workload.verify_both_copies()
