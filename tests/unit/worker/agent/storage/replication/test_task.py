"""Tests of the agent around a copy, on a virtual clock: pods, reports, pauses, restarts, shutdown and images.

The host only records its calls. The simulation tests the decisions, and the VM tests run them on DRBD.
"""

from __future__ import annotations

import contextlib
import datetime as dt

import msgspec
import trio
from msgspec.structs import replace

from orchestr8.api.meta import ObjectMeta, ObjectReference
from orchestr8.api.pods.pod import PersistentVolumeClaimVolumeSource, Volume, VolumeMount
from orchestr8.api.storage import replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus
from orchestr8.api.storage.replication import (
    Comparison,
    CopyReport,
    CopyReportParams,
    Replication,
    ReplicationStatus,
    VolumeCopy,
)
from orchestr8.api.storage.volume import LocalVolumeSource, PersistentVolume, PersistentVolumeSpec
from orchestr8.rpc.service import NODES
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, LocalCopy, ObservedCopy
from tests.support.agent.world import container, pod, world
from tests.support.errors import Bug
from tests.support.rpc.services import untyped_service

COPIES = (VolumeCopy(node="w1", since=1), VolumeCopy(node="w2", since=1))
PROTECTED = Replication(epoch=5, checked_revision=1, stage="Active", copies=COPIES, primary="w1", current=("w1", "w2"))
GRANT = replace(PROTECTED, epoch=6, current=("w1",))
ALONE = DeviceStatus(
    connection="StandAlone",
    is_primary=False,
    is_peer_primary=False,
    disk="UpToDate",
    peer_disk="Unknown",
    is_frozen=False,
)
CONNECTED = replace(ALONE, connection="Connected", is_primary=True, peer_disk="UpToDate")
FROZEN = replace(ALONE, is_primary=True, is_frozen=True)
CLAIM = PersistentVolumeClaim(
    metadata=ObjectMeta(name="data", namespace="default", uid="uid-claim"),
    spec=PersistentVolumeClaimSpec(volume_name="pv"),
    status=PersistentVolumeClaimStatus(phase="Bound"),
)
POD = pod(
    volumes=(Volume(name="v", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name="data")),),
    containers=(container(volume_mounts=(VolumeMount(name="v", mount_path="/v"),)),),
)


def volume(record):
    marks = {storage.PROVISIONED_BY: storage.DISK_PROVISIONER, storage.DIRECTORY_CREATED: "yes"}
    reference = ObjectReference(namespace="default", name="data", uid="uid-claim")
    spec = PersistentVolumeSpec(claim_ref=reference, local=LocalVolumeSource(path="/volumes/pv/data"))
    plain = PersistentVolume(metadata=ObjectMeta(name="pv", uid="uid-pv", annotations=marks), spec=spec)
    return replication.with_replication(plain, record)


class RecordingHost:
    def __init__(self, cluster, observed):
        self.observed, self.calls, self.reports = observed, [], []
        self.mount_error = ""
        self._cluster = cluster

    def record(self, call, device=None, **changes):
        self.calls.append(call)
        self.observed = replace(self.observed, device=replace(self.observed.device, **device or {}), **changes)
        self._cluster.wake()

    async def names(self):
        return frozenset({"pv"})

    async def observe(self, name):
        await trio.lowlevel.checkpoint()
        return self.observed

    async def wait_for_change(self):
        await trio.sleep_forever()

    async def save(self, name, copy):
        self.record(f"save {copy.record.epoch}", copy=copy)

    async def promote(self, name, *, alone):
        self.record("promote", {"is_primary": True})

    async def compare(self, name, start_bytes, end_bytes):
        self.record(f"compare {start_bytes >> 20}")

    async def resume(self, name):
        self.record("resume", {"is_frozen": False})

    async def mount(self, name, *, may_format):
        if self.mount_error:
            raise VolumeFailed(self.mount_error)
        self.record("format" if may_format else "mount", is_mounted=True)

    async def demote(self, name):
        self.record("demote", {"is_primary": False}, is_mounted=False)

    async def take_down(self, name):
        self.record("take down")

    async def pause_users(self, name, *, paused):
        self.record("pause" if paused else "continue")

    async def receive_report(self, peer, params):
        self.reports.append(msgspec.convert(params, CopyReportParams).report)
        self._cluster.wake()
        return {}


@contextlib.asynccontextmanager
async def node_with_copy(device, record=PROTECTED, **observed):
    """Yield a running node. Its masters receive the reports but do not store them."""
    async with world() as w:
        await w.kill_agent()
        copy = ObservedCopy(has_data=True, copy=LocalCopy(record=record, slot=0, counter=1), device=device, **observed)
        w.host.volumes.replicas = host = RecordingHost(w.cluster, copy)
        w.host.volumes.data["pv"] = b""
        for master in w.masters.values():
            master.service.include(untyped_service({"node.volume_copy": host.receive_report}, roles=(NODES,)))
        for each in (CLAIM, volume(record)):
            w.cluster.put(each)
        await w.start_agent()
        yield w, host


async def test_a_pod_waits_for_the_grant_and_the_mount_and_then_starts_at_once(autojump_clock):
    async with node_with_copy(ALONE) as (w, host):
        w.cluster.put(POD)
        await trio.sleep(60)
        assert (w.cluster.phase("uid-web"), host.calls) == ("Pending", ["continue"])
        assert len(host.reports) > 1, "a report is repeated until the masters have stored it"
        assert (host.reports[-1].epoch, host.reports[-1].asks_to_write_alone) == (5, True)
        granted_at = trio.current_time()
        w.cluster.put(volume(GRANT))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert host.calls == ["continue", "save 6", "promote", "mount"]
        assert trio.current_time() - granted_at < 1


async def test_a_failed_step_is_reported_and_retried(autojump_clock):
    async with node_with_copy(replace(ALONE, is_primary=True), GRANT) as (w, host):
        host.mount_error, host.observed = "bad superblock", replace(host.observed, is_mounted=False)
        await w.cluster.until(lambda: host.reports and host.reports[-1].problem)
        assert host.reports[-1].problem == "cannot mount the volume: bad superblock"
        host.mount_error = ""
        await w.cluster.until(lambda: host.reports[-1].is_mounted)
        assert host.reports[-1].problem == ""


async def test_the_pods_of_a_volume_that_stays_frozen_are_paused_until_it_resumes(autojump_clock):
    async with node_with_copy(FROZEN, is_mounted=True) as (w, host):
        await w.cluster.until(lambda: "pause" in host.calls)
        w.cluster.put(volume(GRANT))
        await w.cluster.until(lambda: "continue" in host.calls)
        assert host.calls == ["pause", "save 6", "resume", "continue"]


async def test_a_restarted_worker_does_not_take_its_saved_assignments_for_a_grant(autojump_clock):
    async with node_with_copy(replace(ALONE, is_primary=True), GRANT, is_mounted=True) as (w, host):
        await trio.sleep(5)  # the assignments are saved
        await w.kill_agent()
        for name in list(w.masters):
            await w.stop_master(name)
        host.observed, host.calls = replace(host.observed, device=ALONE, is_mounted=False), []
        await w.start_agent()
        await trio.sleep(600)
        assert host.calls == ["continue"]


def with_counters(own, peer=1):
    reports = {
        node: CopyReport(epoch=5, since=count and 1, counter=count) for node, count in (("w1", own), ("w2", peer))
    }
    return replication.with_reports(volume(PROTECTED), reports)


async def test_the_counter_is_raised_only_after_a_write(autojump_clock):
    async with node_with_copy(replace(CONNECTED, written_bytes=1024), is_mounted=True) as (w, host):
        w.cluster.put(with_counters(1))
        await w.cluster.until(lambda: host.reports and host.reports[-1].counter == 2)
        w.cluster.put(with_counters(2))
        await trio.sleep(100)
        assert host.observed.copy.counter == 2
        host.record("write", {"written_bytes": 2048})
        await w.cluster.until(lambda: host.reports[-1].counter == 3)


async def test_overdue_copies_are_compared_once_both_nodes_have_checksums(autojump_clock):
    overdue = ReplicationStatus(
        state="Protected", comparison=Comparison(finished_at=dt.datetime(1970, 1, 1, tzinfo=dt.UTC))
    )
    async with node_with_copy(CONNECTED, is_mounted=True, size_bytes=300 << 20) as (w, host):
        w.cluster.put(replication.with_status(with_counters(1, peer=0), overdue))
        await trio.sleep(100)
        assert host.calls == ["continue"]
        w.cluster.put(replication.with_status(with_counters(1), overdue))
        await w.cluster.until(lambda: host.reports[-1].comparison)
        await trio.sleep(100)
        assert [call for call in host.calls if "compare" in call] == ["compare 0", "compare 256"]


async def test_a_shutdown_takes_the_device_down(autojump_clock):
    async with node_with_copy(replace(ALONE, is_primary=True), GRANT, is_mounted=True) as (w, host):
        await w.cluster.until(lambda: host.reports)
        await w.shutdown()
        await trio.sleep(60)
        assert host.calls == ["continue", "demote", "take down"]


async def test_the_secondary_pulls_the_pods_images(autojump_clock):
    record = replace(PROTECTED, primary="w2")
    async with node_with_copy(ALONE, record) as (w, _):
        status = ReplicationStatus(state="Protected", images=("example.org/db:1",))
        w.cluster.put(replication.with_status(volume(record), status))
        await trio.sleep(200)
        assert w.runtime.images.pulled == [("example.org/db:1", None)]


async def test_a_node_closes_the_ports_only_while_it_has_a_replicated_volume(autojump_clock):
    async with node_with_copy(ALONE) as (w, host):
        await trio.sleep(1)
        assert w.network.policies.node_addresses == ("10.70.1.0",)
        host.observed = ObservedCopy()
        w.cluster.remove(volume(PROTECTED))
        await trio.sleep(1)
        assert w.network.policies.node_addresses == ()


async def test_exception_in_a_step_is_reported_as_the_copys_problem_and_retried(
    autojump_clock, monkeypatch, unexpected_errors
):
    bug = Bug(monkeypatch, RecordingHost, "mount")
    async with node_with_copy(replace(ALONE, is_primary=True), GRANT) as (w, host):
        w.cluster.put(POD)
        await w.cluster.until(lambda: any("internal error" in each.problem for each in host.reports))
        bug.is_fixed = True
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
    assert set(unexpected_errors.take()) == {"a replication step"}
