"""Hosts keep their power but lose contact: fault tests 2 to 5."""

from __future__ import annotations

import os
import time

from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import MASTERS, VmCluster
from tests.vm.replicated.workload import Workload

PAUSE_SECONDS = float(os.environ.get("O8_PAUSE_SECONDS", "300"))


def test_02_the_link_between_the_copies_is_cut(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    primary, secondary = workload.wait_until_protected()
    instance = workload.checker.wait_for_writes()

    cluster.partitions.cut(primary.name, secondary.name)
    workload.wait_until_alone(primary)
    workload.wait_for_state("Degraded")
    assert drbd.read_device(primary).peer_disk in ("DUnknown", "Outdated")

    cluster.partitions.heal()
    assert workload.verify_both_copies() == (primary, secondary)
    assert workload.checker.wait_for_writes() is instance, "the partition restarted the pod"


def test_03_the_primary_is_isolated_and_returns_after_the_takeover(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()

    cluster.partitions.cut(old.name, new.name, *MASTERS)
    workload.wait_until_alone(new)
    device = drbd.read_device(old)
    assert (device.role, device.is_frozen) == ("Primary", True)

    cluster.partitions.heal()
    assert workload.verify_both_copies() == (new, old)


def test_04_the_primary_is_cut_off_from_the_masters_only(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()

    cluster.partitions.cut(old.name, *MASTERS)
    workload.wait_until_alone(new)
    drbd.wait_until_frozen(old)

    cluster.partitions.heal()
    assert workload.verify_both_copies() == (new, old)


def test_05_the_primary_is_paused_for_minutes(workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()

    old.pause()
    resume_at = time.monotonic() + PAUSE_SECONDS
    workload.wait_until_alone(new)
    while time.monotonic() < resume_at:
        workload.checker.wait_for_writes(new.name)

    old.resume()
    assert workload.verify_both_copies() == (new, old)
