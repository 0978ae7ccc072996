"""Tests of the agent with persistent volumes, on a virtual clock: waiting, reporting, removal and data access."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.pod import (
    ConfigMapVolumeSource,
    DownwardAPIVolumeFile,
    DownwardAPIVolumeSource,
    NFSVolumeSource,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    ObjectFieldSelector,
    PersistentVolumeClaimVolumeSource,
    PodSecurityContext,
    Volume,
    VolumeMount,
)
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus
from orchestr8.api.storage.volume import LocalVolumeSource, PersistentVolume, PersistentVolumeSpec, VolumeNodeAffinity
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import BadRequest, Conflict
from orchestr8.worker.agent.storage.persistent_volumes import volume_directory_tasks
from tests.fakes.volumes import FakeVolumes
from tests.support.agent.world import World, container, pod, world
from tests.support.errors import Bug

USE = Volume(name="v", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name="data"))
MOUNTED = container(volume_mounts=(VolumeMount(name="v", mount_path="/v"),))
UNBOUND = PersistentVolumeClaim(
    metadata=ObjectMeta(name="data", namespace="default", uid="uid-claim"),
    spec=PersistentVolumeClaimSpec(access_modes=("ReadWriteOnce",)),
    status=PersistentVolumeClaimStatus(phase="Pending"),
)
BOUND = msgspec.structs.replace(
    UNBOUND,
    spec=PersistentVolumeClaimSpec(access_modes=("ReadWriteOnce",), volume_name="pv"),
    status=PersistentVolumeClaimStatus(phase="Bound"),
)


def volume(on: str = "w1", *marks: str, finalizers: tuple[str, ...] = (), deleted: bool = False) -> PersistentVolume:
    here = NodeSelectorRequirement(key=HOSTNAME_LABEL, operator="In", values=(on,))
    terms = (NodeSelectorTerm(match_expressions=(here,)),)
    return PersistentVolume(
        metadata=ObjectMeta(
            name="pv",
            uid="uid-pv",
            annotations={storage.PROVISIONED_BY: storage.PROVISIONER, **dict.fromkeys(marks, "yes")},
            finalizers=finalizers,
            deletion_timestamp=dt.datetime(2026, 1, 1, tzinfo=dt.UTC) if deleted else None,
        ),
        spec=PersistentVolumeSpec(
            claim_ref=ObjectReference(namespace="default", name="data", uid="uid-claim"),
            local=LocalVolumeSource(path="/volumes/pv/data"),
            node_affinity=VolumeNodeAffinity(required=NodeSelector(node_selector_terms=terms)),
        ),
    )


def on(w: World) -> FakeVolumes:
    assert isinstance(w.host.volumes, FakeVolumes)
    return w.host.volumes


def user(**spec: Any) -> Any:
    return pod(volumes=(USE,), containers=(MOUNTED,), **spec)


async def test_pod_starts_without_warnings_once_its_claim_is_bound(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(UNBOUND)
        w.cluster.put(user())
        await trio.sleep(60)
        assert w.cluster.phase("uid-web") == "Pending"
        assert not [reason for reason, _ in w.cluster.events if reason == "FailedMount"]
        started = trio.current_time()
        w.cluster.put(volume())
        w.cluster.put(BOUND)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 1
        assert on(w).data == {"pv": b""}


async def test_created_directory_is_reported_until_acknowledged(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        for each in (BOUND, volume(), user()):
            w.cluster.put(each)
        await w.cluster.until(lambda: ("pv", "made") in w.cluster.volume_words)
        await trio.sleep(70)
        assert w.cluster.volume_words.count(("pv", "made")) > 1
        w.cluster.put(volume("w1", storage.DIRECTORY_CREATED))
        await trio.sleep(1)
        output = len(w.cluster.volume_words)
        await trio.sleep(100)
        assert len(w.cluster.volume_words) == output


async def test_lost_directory_blocks_the_pod_with_an_event(autojump_clock: MockClock) -> None:
    async with world() as w:
        for each in (BOUND, volume("w1", storage.DIRECTORY_CREATED), user()):
            w.cluster.put(each)
        await w.cluster.until(lambda: any("is missing from this node's disk" in words for _, words in w.cluster.events))
        assert on(w).data == {}


async def test_deleted_volumes_directory_is_removed_and_reported(autojump_clock: MockClock) -> None:
    async with world() as w:
        on(w).data = {"pv": b"old", "other": b"kept"}
        w.cluster.put(volume(finalizers=(storage.NODE_FINALIZER,), deleted=True))
        await w.cluster.until(lambda: ("pv", "removed") in w.cluster.volume_words)
        assert on(w).data == {"other": b"kept"}


async def test_exception_in_a_removal_is_reported_on_the_volume_and_retried(
    autojump_clock, monkeypatch, unexpected_errors
):
    async with world() as w:
        bug, on(w).data = Bug(monkeypatch, on(w), "remove"), {"pv": b"old"}
        w.cluster.put(volume(finalizers=(storage.NODE_FINALIZER,), deleted=True))
        await w.cluster.until(lambda: "internal error" in dict(w.cluster.events).get("VolumeFailedDelete", ""))
        bug.is_fixed = True
        await w.cluster.until(lambda: ("pv", "removed") in w.cluster.volume_words)
    assert set(unexpected_errors.take()) == {"the removal of a volume"}


NODE = "w1"


@pytest.mark.parametrize(
    ("assigned_volume", "remove", "say"),
    [
        (volume(), [], ["made"]),
        (volume("w1", storage.DIRECTORY_CREATED), [], []),
        (volume("w2"), [], []),
        (volume(finalizers=(storage.NODE_FINALIZER,), deleted=True), ["removed"], []),
        (volume(finalizers=(storage.PROTECTION, storage.NODE_FINALIZER), deleted=True), [], ["made"]),
        (volume("w2", finalizers=(storage.NODE_FINALIZER,), deleted=True), [], []),
        (with_metadata(volume("w2"), annotations={storage.STALE_ON: "w1"}), ["left"], []),
        (with_metadata(volume("w1"), annotations={storage.STALE_ON: "w1"}), [], []),
        (with_metadata(volume(deleted=True), annotations={}, finalizers=(storage.NODE_FINALIZER,)), [], []),
    ],
)
def test_directory_is_removed_only_on_its_node_and_once_released(
    assigned_volume: PersistentVolume, remove: list[str], say: list[str]
) -> None:
    tasks = volume_directory_tasks([assigned_volume], {"pv"}, NODE, NODE)
    assert [word.what for word in tasks.remove] == remove
    assert [word.what for word in tasks.report] == say


async def test_volumes_are_mounted_after_a_restart_without_masters(autojump_clock: MockClock) -> None:
    async with world() as w:
        for each in (BOUND, volume(), user()):
            w.cluster.put(each)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(5)
        for master in list(w.masters):
            await w.stop_master(master)
        await w.kill_agent()
        w.runtime.kill((await w.running("uid-web"))[0].id)
        await w.start_agent()
        await trio.sleep(10)
        assert await w.running("uid-web")


async def test_fs_group_is_applied_and_nfs_is_mounted_and_unmounted(autojump_clock: MockClock) -> None:
    async with world() as w:
        share = Volume(name="s", nfs=NFSVolumeSource(server="files", path="/srv"))
        web = pod(volumes=(USE, share), containers=(MOUNTED,), security_context=PodSecurityContext(fs_group=2000))
        for each in (BOUND, volume(), web):
            w.cluster.put(each)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert on(w).owned == {("uid-web", "v"): 2000} and on(w).mounted == {("uid-web", "s"): "files:/srv"}
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: "uid-web" in w.cluster.finished)
        assert on(w).mounted == {} and on(w).data == {"pv": b""}


async def test_downward_api_files_follow_label_changes(autojump_clock: MockClock) -> None:
    async with world() as w:
        item = DownwardAPIVolumeFile(path="l", field_ref=ObjectFieldSelector(field_path="metadata.labels['x']"))
        web = pod(volumes=(Volume(name="d", downward_api=DownwardAPIVolumeSource(items=(item,))),))
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        known = w.cluster.objects[("Pod", "default", "web")]
        w.cluster.put(with_metadata(known, labels={"x": "told"}))
        await trio.sleep(1)
        assert w.host.files[("uid-web", "d")]["l"].data == b"told"


async def test_orphaned_pod_files_are_removed_only_after_a_master_confirms(
    autojump_clock: MockClock,
) -> None:
    async with world(agent=False, masters=()) as w:
        await w.host.write_files("uid-old", "key", {}, True)
        await w.start_agent()
        await trio.sleep(60)
        assert await w.host.pods_with_files() == {"uid-old"}, "the disk alone condemned files"
        await w.start_master("m1")
        await trio.sleep(10)
        assert await w.host.pods_with_files() == frozenset()


async def test_masters_can_read_and_replace_a_volume_unless_it_is_in_use(autojump_clock: MockClock) -> None:
    async with world() as w:
        on(w).data = {"pv": b"some data of a claim"}
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        async with w.connection().stream("volume.read", {"name": "pv"}) as stream:
            archive = b"".join([piece async for piece in stream])
        async with w.connection().stream("volume.usage", {}) as stream:
            assert await stream.receive() == {"pv": 20}
        async with w.connection().stream("volume.write", {"name": "copy"}) as stream:
            await stream.send(archive)
            await stream.send({"end": True})
            assert await stream.receive() == {"bytes": 20}
        assert on(w).data["copy"] == on(w).data["pv"]
        with pytest.raises(BadRequest, match="the upload is incomplete"):
            async with w.connection().stream("volume.write", {"name": "copy"}) as stream:
                await stream.send(b"half")
                await stream.send_eof()
                await stream.receive()
        with pytest.raises(BadRequest, match="has no directory"):
            async with w.connection().stream("volume.read", {"name": "none"}) as stream:
                await stream.receive()
        for each in (BOUND, volume(), user()):
            w.cluster.put(each)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        with pytest.raises(Conflict, match="pod web on this node is using the volume"):
            async with w.connection().stream("volume.write", {"name": "pv"}) as stream:
                await stream.send(archive.replace(b"some", b"lost"))
                await stream.send({"end": True})
                await stream.receive()
        assert on(w).data["pv"] == b"some data of a claim"


@pytest.mark.conformance("EmptyDir Wrapper Volume, ConfigMap volumes, no race")
async def test_pods_with_many_volumes_start_concurrently(autojump_clock: MockClock) -> None:
    names = [f"c{number}" for number in range(50)]
    volumes = tuple(Volume(name=name, config_map=ConfigMapVolumeSource(name=name)) for name in names)
    main = container(volume_mounts=tuple(VolumeMount(name=name, mount_path=f"/{name}") for name in names))
    async with world() as w:
        for name in names:
            w.cluster.put(ConfigMap(metadata=ObjectMeta(name=name, namespace="default"), data={"data-1": "value-1"}))
        pods = [f"p{number}" for number in range(5)]
        for name in pods:
            w.cluster.put(pod(name, containers=(main,), volumes=volumes))
        await w.cluster.until(lambda: all(w.cluster.ready(f"uid-{name}") for name in pods))
        assert not [reason for reason, _ in w.cluster.events if reason == "FailedMount"]
