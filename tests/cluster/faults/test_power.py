"""Tests of a simultaneous power cut of all masters under load, which discards unsynced data."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from tests.cluster.api import Api, until
from tests.cluster.faults.load import under_load, working
from tests.cluster.faults.masters import NAMES, FaultyMasters
from tests.cluster.faults.verdicts import is_acknowledged_write
from tests.cluster.lab import Lab
from tests.cluster.space import Space

_WRITES = """
import os, signal
for name, sync in (("synced", True), ("unsynced", False)):
    file = os.open(f"/var/lib/orchestr8/{name}", os.O_CREAT | os.O_WRONLY)
    os.write(file, b"x" * 1000)
    if sync:
        os.fsync(file)
        folder = os.open("/var/lib/orchestr8", os.O_RDONLY)
        os.fsync(folder)
print("written", flush=True)
signal.pause()
"""


def test_a_power_cut_of_all_masters_loses_nothing_acknowledged(masters: FaultyMasters) -> None:
    with under_load(masters, "18 power cut of all masters") as load:
        load.fault_begins()
        masters.power_cut()
        for name in NAMES:
            masters.start_master(name)
        load.wait_for_writes()
        load.fault_ends("the disks of all three were put back to the moment of the cut")


@pytest.mark.slow
def test_power_cut_loses_writes_when_fsync_is_a_no_op(lab_of: Callable[..., AbstractContextManager[Lab]]) -> None:
    """Show that the previous test can fail: if fsync does nothing, acknowledged writes are on no disk."""
    with lab_of(*NAMES) as lab, FaultyMasters(lab, workers=()) as masters:
        masters.start_masters()
        here = Space(Api(masters.inside, masters.kubeconfig), "default")
        with working(masters, "18 with disks that lie", here) as load:
            load.fault_begins()
            for shim in masters.shims.values():
                shim.lying_fsync()
            for shim in masters.shims.values():
                shim.wait_for("lie")
            load.wait_for_writes(20)  # few, because the kernel writes dirty pages back by itself after 30 s
            masters.power_cut()
            acknowledged = [op for op in load.ops() if is_acknowledged_write(op)]
        disks = b"".join(masters.log_files(name) for name in NAMES)
        lost = [op for op in acknowledged if str(op.value).encode() not in disks]
        assert len(lost) >= 10, (
            f"only {len(lost)} of {len(acknowledged)} writes were lost: the power cut discards too little"
        )


def test_power_cut_discards_only_unsynced_data(masters: FaultyMasters) -> None:
    host, image = masters.lab["m1"], masters.images["m1"]
    masters.kill("m1", "master")
    process = host.popen([sys.executable, "-c", _WRITES], stdout=-1)
    assert process.stdout is not None and process.stdout.readline() == b"written\n"
    process.send_signal(signal.SIGSTOP)
    copy = image.frozen_copy()
    process.kill()
    process.wait(timeout=10)
    process.stdout.close()
    image.after_power_cut(copy)
    sizes = host.run(["sh", "-c", "cd /var/lib/orchestr8; wc -c synced unsynced; rm -f synced unsynced"], check=False)
    assert sizes.stdout.split()[:2] == ["1000", "synced"]
    assert sizes.stdout.split()[2:4] != ["1000", "unsynced"]
    masters.repair()
    until("the cluster has a leader", masters.leader, holds=bool)
