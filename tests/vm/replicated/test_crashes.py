"""The quorum is lost, and processes are killed between the steps of their work: fault test 7."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator

import pytest

from tests.vm.qemu import Vm, until
from tests.vm.replicated import drbd
from tests.vm.replicated.cluster import MASTERS, VmCluster, count_worker_starts
from tests.vm.replicated.volume import Volume
from tests.vm.replicated.workload import Workload

# Each script leaves a directory in KILLS for every step at which it killed a process, and kills only once per step.
KILLS = "/run/kills"
DRBDSETUP = "/usr/sbin/drbdsetup"
KILLING_DRBDSETUP = f"""#!/bin/sh
case $1 in status | show | events2 | cstate | dstate | role | get-gi) exec /run/original/drbdsetup "$@" ;; esac
/run/original/drbdsetup "$@" || exit
! mkdir {KILLS}/$1 2>/dev/null || kill -KILL $PPID
"""
NEVER_RESUMING_DRBDSETUP = f"""#!/bin/sh
[ $1 = resume-io ] || exec /run/original/drbdsetup "$@"
while [ -e {KILLS} ]; do sleep 1; done
exit 1
"""
HANDLER_PARAMETER = "/sys/module/drbd/parameters/usermode_helper"
DYING_HANDLER = f"""#!/bin/sh
! mkdir {KILLS}/$1 2>/dev/null || kill -KILL $$
exec $(cat /run/original-handler) "$@"
"""


def take_kills(vm: Vm) -> set[str]:
    """Return the steps at which a process was killed, and allow another kill at each of them."""
    return set(vm.run(f"ls {KILLS} && rm -rf {KILLS}/*").split())


@contextlib.contextmanager
def replaced_drbdsetup(vm: Vm, script: str) -> Iterator[None]:
    vm.run(f"mkdir -p {KILLS} /run/original && cp {DRBDSETUP} /run/original/")
    vm.run("rm -f /var/tmp/drbdsetup && cat >/var/tmp/drbdsetup && chmod +x /var/tmp/drbdsetup", script)
    vm.run(f"mount --bind /var/tmp/drbdsetup {DRBDSETUP}")
    try:
        yield
    finally:
        vm.run(f"umount --lazy {DRBDSETUP} && rm -r {KILLS}")


@pytest.fixture
def dying_workers(cluster: VmCluster, workload: Workload) -> Iterator[None]:
    """Kill each worker right after each kind of change that it makes to DRBD, before it learns the result."""
    with contextlib.ExitStack() as cleanup:
        for vm in cluster.vms:
            cleanup.enter_context(replaced_drbdsetup(vm, KILLING_DRBDSETUP))
        yield


@pytest.fixture
def dying_handlers(cluster: VmCluster, workload: Workload) -> Iterator[None]:
    """Start the workload, then kill the kernel's first handler for each kind of event before it does anything."""
    workload.start()
    workload.wait_until_protected()
    for vm in cluster.vms:
        vm.run(f"mkdir -p {KILLS} && cat {HANDLER_PARAMETER} >/run/original-handler")
        vm.run("cat >/var/tmp/handler && chmod +x /var/tmp/handler", DYING_HANDLER)
        vm.run(f"printf /var/tmp/handler >{HANDLER_PARAMETER}")
    yield
    for vm in cluster.vms:
        vm.run(f"printf $(cat /run/original-handler) >{HANDLER_PARAMETER} && rm -r {KILLS}")


def test_07_without_a_quorum_the_loss_of_a_copy_stops_the_writes(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    primary, secondary = workload.wait_until_protected()
    for name in MASTERS[:2]:
        cluster.kill(name, "master")
    workload.checker.wait_for_writes(primary.name)

    secondary.power_off()
    drbd.wait_until_frozen(primary)
    last_issued = workload.checker.ledger.last_issued
    starts = count_worker_starts(primary)
    primary.run("systemctl kill --kill-whom=main --signal=KILL orchestr8-worker")
    until("the new worker has started", lambda: count_worker_starts(primary) > starts)
    assert drbd.read_device(primary).is_frozen
    assert max(workload.checker.ledger.acknowledged) <= last_issued

    for name in MASTERS[:2]:
        cluster.start_master(name)
    workload.wait_until_alone(primary)
    secondary.power_on()
    workload.verify_both_copies()


def test_07_the_replaced_pod_is_paused_while_its_worker_is_down(workload: Workload) -> None:
    def writer_states() -> set[str]:
        """Return the states of the shells that run the writer's script, such as T for stopped."""
        shells = "$(grep -ls '[l]ist_records' /proc/[0-9]*/cmdline)"
        return set(old.run(f"for each in {shells}; do cut -d' ' -f3 ${{each%/*}}/stat || true; done").split())

    workload.start()
    old, new = workload.wait_until_protected()
    assert "T" not in writer_states()
    old.run("systemctl stop orchestr8-worker")
    try:
        workload.wait_until_alone(new)
        # A process that waits for the frozen device is in state D, and would stop as soon as its call returned.
        until("the old writer is paused", lambda: writer_states() - {"D"} == {"T"})
    finally:
        old.run("systemctl start orchestr8-worker")
    assert workload.verify_both_copies() == (new, old)


def test_07_the_worker_is_killed_while_it_waits_for_the_frozen_volume(cluster: VmCluster, workload: Workload) -> None:
    """The waiting thread keeps the killed worker's locks until the next worker has resumed the volume."""
    workload.start()
    primary, secondary = workload.wait_until_protected()
    pid = primary.run("systemctl show --property=MainPID --value orchestr8-worker")
    changes = itertools.count()

    def is_snapshot_waiting() -> bool:
        patch = {"metadata": {"annotations": {"change": str(next(changes))}}}  # makes a periodic snapshot due
        cluster.api.request("PATCH", workload.volume_path, patch, media_type="application/merge-patch+json")
        return bool(primary.run(f"grep -lsE 'syncfs|btrfs' /proc/{pid}/task/*/stack || true"))

    with replaced_drbdsetup(primary, NEVER_RESUMING_DRBDSETUP):
        cluster.partitions.cut(primary.name, secondary.name)
        workload.wait_for_volume("may be resumed", lambda volume: volume.current == [primary.name])
        until("a snapshot waits for the volume", is_snapshot_waiting)
        primary.run(f"kill -KILL {pid}")
        until("the worker is a zombie", lambda: primary.run(f"cut -d' ' -f3 /proc/{pid}/stat") == "Z")
    assert drbd.read_device(primary).is_frozen

    workload.wait_until_alone(primary)
    cluster.partitions.heal()
    workload.verify_both_copies()


def test_07_the_leader_is_killed_after_every_decision(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()
    seen: list[tuple[int, str]] = []

    def kill_leader_after_change(volume: Volume) -> None:
        if (step := (volume.epoch, volume.state)) not in seen:
            seen.append(step)
            cluster.kill(leader := cluster.leader(), "master")
            cluster.start_master(leader)

    def has_moved(volume: Volume) -> bool:
        kill_leader_after_change(volume)
        return workload.checker.ledger.instances[-1].node == new.name

    def is_protected(volume: Volume) -> bool:
        kill_leader_after_change(volume)
        return volume.state == "Protected"

    cluster.partitions.cut(old.name, new.name, *MASTERS)
    workload.wait_for_volume("has moved", has_moved)
    workload.wait_until_alone(new)
    cluster.partitions.heal()
    workload.wait_for_volume("is protected again", is_protected)
    workload.verify_both_copies()
    assert len(seen) >= 3


@pytest.mark.usefixtures("dying_workers")
def test_07_the_workers_are_killed_after_every_step(cluster: VmCluster, workload: Workload) -> None:
    workload.start()
    old, new = workload.wait_until_protected()
    assert take_kills(old) & take_kills(new) >= {"attach", "connect"}

    cluster.partitions.cut(old.name, new.name, *MASTERS)
    workload.wait_until_alone(new)
    cluster.partitions.heal()
    workload.verify_both_copies()
    assert take_kills(new) >= {"disconnect", "primary"}
    assert take_kills(old) >= {"detach", "resume-io"}


@pytest.mark.usefixtures("dying_handlers")
def test_07_the_handlers_are_killed(cluster: VmCluster, workload: Workload) -> None:
    old, new = workload.wait_until_protected()
    cluster.partitions.cut(old.name, new.name)
    workload.wait_until_alone(old)
    cluster.partitions.heal()
    workload.verify_both_copies()
    assert "fence-peer" in take_kills(old)

    cluster.partitions.cut(old.name, new.name, *MASTERS)
    workload.wait_until_alone(new)
    cluster.partitions.heal()
    workload.verify_both_copies()
    assert "fence-peer" in take_kills(old) & take_kills(new)
