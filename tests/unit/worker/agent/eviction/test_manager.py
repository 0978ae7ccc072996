"""Tests of the agent under node pressure: conditions, evictions and pod admission."""

from __future__ import annotations

import datetime as dt
import itertools
from typing import Any

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.settings import NAME, ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import ResourceRequirements
from orchestr8.api.storage.backup_status import CompletedBackup, VolumeBackupStatus
from orchestr8.api.storage.trash_entry import DELETED, MOVED, TrashOrigin
from orchestr8.worker.agent.eviction.manager import CHECK_SECONDS, ONLY_COPY_SECONDS
from orchestr8.worker.agent.eviction.ranking import Candidate, worth_evicting
from orchestr8.worker.agent.eviction.thresholds import Shortage, SignalLevel, Threshold
from orchestr8.worker.agent.host.volumes.base import TrashContents
from orchestr8.worker.runtime.image_store import DiskUse
from tests.fakes.host import GIB
from tests.support.agent.world import World, container, pod, world

MIB = 1024**2


def settings(**nodes: object) -> ClusterSettings:
    spec = ClusterSettingsSpec(nodes=NodeSettings(**nodes))  # type: ignore[arg-type]
    return ClusterSettings(metadata=ObjectMeta(name=NAME), spec=spec)


def asking(memory: str) -> ResourceRequirements:
    return ResourceRequirements(requests={"memory": memory})


async def running(w: World, *names: str) -> None:
    await w.cluster.until(lambda: all(w.cluster.ready(f"uid-{name}") for name in names))


def reason(w: World, uid: str) -> tuple[str | None, str | None]:
    status = w.cluster.statuses[uid]
    return status.phase, status.reason


async def test_only_the_pod_furthest_over_its_request_is_evicted(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("modest", containers=(container(resources=asking("100Mi")),)))
        w.cluster.put(pod("greedy", containers=(container(),)))
        w.cluster.put(pod("small", containers=(container(),)))
        await running(w, "modest", "greedy", "small")
        w.runtime.stats.memory = {"uid-modest": 90 * MIB, "uid-greedy": 900 * MIB, "uid-small": 10 * MIB}
        w.host.memory_used_bytes = 8 * GIB - 50 * MIB
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")
        w.host.memory_used_bytes = GIB
        assert reason(w, "uid-greedy") == ("Failed", "Evicted")
        message = w.cluster.statuses["uid-greedy"].message or ""
        assert message.startswith(
            "The node was low on resource: memory. Threshold quantity: 102400Ki, available: 51200Ki"
        )
        assert "Container main was using 921600Ki, request is 0Ki" in message
        assert w.cluster.statuses["uid-greedy"].container_statuses[0].state is not None
        disrupted = next(c for c in w.cluster.statuses["uid-greedy"].conditions if c.type == "DisruptionTarget")
        assert (disrupted.status, disrupted.reason) == ("True", "TerminationByKubelet")
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "True")
        await trio.sleep(60)
        assert await w.containers("uid-greedy") == [] and "uid-greedy" not in w.network.addresses
        assert w.cluster.phase("uid-modest") == w.cluster.phase("uid-small") == "Running"
        assert reason(w, "uid-greedy") == ("Failed", "Evicted"), "what is left of it is its object"
        assert "EvictionThresholdMet" in [reason for reason, _ in w.cluster.events]
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "False")


async def test_pod_is_evicted_when_pods_use_reserved_memory(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(settings(system_reserved={"memory": "3Gi"}))
        w.cluster.put(pod("greedy"))
        w.cluster.put(pod("small"))
        await running(w, "greedy", "small")
        w.host.memory_used_bytes = 6 * GIB  # of 8 GiB, so the host itself is not short of memory
        w.runtime.stats.memory = {"uid-greedy": 4 * GIB, "uid-small": 10 * MIB}
        await trio.sleep(30)
        assert w.cluster.phase("uid-greedy") == "Running", "it is the system that uses more than is kept for it"
        w.runtime.stats.memory["uid-greedy"] = 5 * GIB
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")
        assert reason(w, "uid-greedy") == ("Failed", "Evicted")
        await trio.sleep(30)
        assert w.cluster.phase("uid-small") == "Running"


async def test_evicted_pod_stays_failed_after_restart_without_masters(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("greedy"))
        await running(w, "greedy")
        for name in ("m1", "m2"):
            await w.stop_master(name)
        w.host.memory_used_bytes = 8 * GIB
        await trio.sleep(10)
        w.host.memory_used_bytes = GIB
        await w.kill_agent()
        await w.start_agent()
        await trio.sleep(400)
        assert await w.containers("uid-greedy") == []
        await w.start_master("m1")
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")


async def test_evicted_pod_can_be_deleted(autojump_clock: MockClock) -> None:
    async with world() as w:
        greedy = pod("greedy")
        w.cluster.put(greedy)
        await running(w, "greedy")
        w.host.memory_used_bytes = 8 * GIB
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")
        w.cluster.delete(greedy, w.clock)
        await w.cluster.until(lambda: "uid-greedy" in w.cluster.finished)


async def test_pods_are_evicted_one_by_one_until_pressure_ends(autojump_clock: MockClock) -> None:
    async with world() as w:
        for index in range(4):
            w.cluster.put(pod(f"p{index}", priority=index))
        await running(w, "p0", "p1", "p2", "p3")
        w.host.memory_used_bytes = 8 * GIB
        await w.cluster.until(lambda: w.cluster.phase("uid-p1") == "Failed")
        w.host.memory_used_bytes = GIB
        await trio.sleep(30)
        assert [w.cluster.phase(f"uid-p{index}") for index in range(4)] == ["Failed", "Failed", "Running", "Running"]


async def test_soft_eviction_honours_the_pods_grace_period(autojump_clock: MockClock) -> None:
    soft = {"memory.available": "4Gi"}
    grace = {"memory.available": "20s"}
    async with world() as w:
        w.cluster.put(settings(eviction_soft=soft, eviction_soft_grace_period=grace))
        stubborn = container(script="trap '' TERM; serve")
        w.cluster.put(pod("web", containers=(stubborn,), termination_grace_period_seconds=10))
        await running(w, "web")
        started = trio.current_time()
        w.host.memory_used_bytes = 5 * GIB
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "True")
        assert trio.current_time() - started < 15
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Failed")
        assert 30 <= trio.current_time() - started < 40, "20 s of the threshold, then 10 s of the pod"


async def test_memory_pressure_rejects_only_best_effort_pods(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.memory_used_bytes = 8 * GIB
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "True")
        w.host.memory_used_bytes = GIB  # the condition stays for a while
        w.cluster.put(pod("effortless"))
        w.cluster.put(pod("asks", containers=(container(resources=asking("10Mi")),)))
        await running(w, "asks")
        await w.cluster.until(lambda: w.cluster.phase("uid-effortless") == "Failed")
        status = w.cluster.statuses["uid-effortless"]
        assert (status.reason, status.message) == (
            "Evicted",
            "Pod was rejected: The node had condition: [MemoryPressure].",
        )
        assert await w.containers("uid-effortless") == []


async def test_restart_under_pressure_rejects_no_running_pod(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("web"))
        await running(w, "web")
        w.cluster.put(
            settings(eviction_soft={"memory.available": "7Gi"}, eviction_soft_grace_period={"memory.available": "1h"})
        )
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "True")
        await w.kill_agent()
        await w.start_agent()
        await trio.sleep(30)
        assert w.cluster.phase("uid-web") == "Running" and len(await w.running("uid-web")) == 1


async def test_disk_pressure_evicts_the_pod_that_wrote_most(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("reader"))
        w.cluster.put(pod("writer"))
        await running(w, "reader", "writer")
        w.runtime.stats.written = {"uid-writer": 5 * GIB, "uid-reader": MIB}
        w.host.storage_available_bytes = GIB
        await w.cluster.until(lambda: w.cluster.phase("uid-writer") == "Failed")
        w.host.storage_available_bytes = 50 * GIB
        message = w.cluster.statuses["uid-writer"].message or ""
        assert "low on resource: ephemeral-storage" in message and "5242880Ki" in message
        await w.cluster.until(lambda: w.cluster.condition("DiskPressure") == "True")
        await trio.sleep(30)
        assert w.cluster.phase("uid-reader") == "Running"


@pytest.mark.slow
async def test_node_admits_pods_soon_after_disk_space_is_freed(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.storage_available_bytes = 0
        await w.cluster.until(lambda: w.cluster.condition("DiskPressure") == "True")
        await trio.sleep(600)
        w.host.storage_available_bytes = 50 * GIB
        with trio.fail_after(45):
            await w.cluster.until(lambda: w.cluster.condition("DiskPressure") == "False")
        w.cluster.put(pod("new"))
        await running(w, "new")


async def test_allocatable_follows_the_settings(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.node_status.allocatable))
        w.cluster.put(settings(system_reserved={"cpu": "2"}))
        await w.cluster.until(lambda: w.cluster.node_status.allocatable["cpu"] == "2")
        assert w.cluster.node_status.capacity["cpu"] == "4"


async def test_unused_images_are_removed_before_the_trash_and_pods(autojump_clock: MockClock) -> None:
    """The image disk's usage stays the same here, as it does when a pod writes as much as the removal frees."""
    unused = "registry.example/unused:1"
    async with world() as w:
        finished = pod("finished", containers=(replace(container(), image=unused),))
        w.cluster.put(finished)
        w.cluster.put(pod("writer"))
        await running(w, "finished", "writer")
        w.runtime.stats.written = {"uid-writer": 20 * GIB}
        w.cluster.delete(finished, w.clock, 0)
        await trio.sleep(ImageSettings().minimum_age_seconds + 60)
        trash = w.host.volumes.trash
        trash.add(b"", TrashOrigin(volume="data", reason=DELETED))
        assert unused in w.runtime.images.here

        plenty, w.host.storage_available_bytes = w.host.storage_available_bytes, 3 * GIB
        await w.cluster.until(lambda: unused not in w.runtime.images.here)
        w.host.storage_available_bytes = plenty
        await trio.sleep(60)
        assert len(trash.kept) == 1
        assert w.cluster.phase("uid-writer") == "Running"


def add_to_trash(w: World, name: str, size: int, *, backup_hours: int | None = None, reason: str = DELETED) -> None:
    """Add data whose backup, if any, began ``backup_hours`` after its last write."""
    trash, origin = w.host.volumes.trash, TrashOrigin(volume=name, reason=reason)
    if backup_hours is not None:
        last = CompletedBackup(id="b", at=trash.now + dt.timedelta(hours=backup_hours))
        origin = replace(origin, last_backup_at=last.at, backups=VolumeBackupStatus(last=last))
    trash.add(b"", origin)
    trash.measured[next(reversed(trash.kept))] = TrashContents(size_bytes=size, inodes=1, changed_at=trash.now)


@pytest.mark.parametrize(
    ("written", "trashed", "lost"),
    [
        pytest.param(47 * GIB, {"size": 9}, {"writer"}, id="the writer before a small only copy"),
        pytest.param(47 * GIB, {"size": 20 * GIB}, {"writer"}, id="the writer before a large only copy"),
        pytest.param(47 * GIB, {"size": 20 * GIB, "backup_hours": 1}, {"writer"}, id="the writer before a backup"),
        pytest.param(2 * GIB, {"size": 20 * GIB, "backup_hours": 1}, {"data"}, id="a backup before an innocent pod"),
        pytest.param(2 * GIB, {"size": 20 * GIB, "reason": MOVED}, {"data"}, id="a moved copy before an innocent pod"),
        pytest.param(2 * GIB, {"size": 20 * GIB, "backup_hours": -1}, {"writer"}, id="an outdated backup is no copy"),
        pytest.param(MIB, {"size": 20 * GIB}, {"data"}, id="an only copy if nothing else helps"),
        pytest.param(MIB, {"size": 9}, set(), id="no only copy that does not help"),
    ],
)
async def test_order_of_pods_and_trash_under_disk_pressure(
    autojump_clock: MockClock, written: int, trashed: dict[str, Any], lost: set[str]
) -> None:
    async with world() as w:
        for name in ("site", "writer"):
            w.cluster.put(pod(name))
        await running(w, "site", "writer")
        w.runtime.stats.written = {"uid-site": MIB, "uid-writer": written}
        add_to_trash(w, "data", **trashed)

        def losses() -> set[str]:
            evicted = {name for name in ("site", "writer") if w.cluster.phase(f"uid-{name}") != "Running"}
            return evicted if w.host.volumes.trash.kept else {"data", *evicted}

        plenty, w.host.storage_available_bytes = w.host.storage_available_bytes, 9 * GIB
        with trio.move_on_after(5 * ONLY_COPY_SECONDS):
            while not losses():  # noqa: ASYNC110 - a purge is not a change of the cluster
                await trio.sleep(0.1)
        w.host.storage_available_bytes = plenty
        await trio.sleep(5 * ONLY_COPY_SECONDS)
        assert losses() == lost
        assert ("VolumeTrashEvicted" in [reason for reason, _ in w.cluster.events]) == ("data" in lost)


async def test_only_copy_outlasts_a_writer_that_starts_small_and_whose_files_go_slowly(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.cluster.put(pod("writer"))
        await running(w, "writer")
        add_to_trash(w, "data", 20 * GIB)
        w.runtime.stats.written = {"uid-writer": MIB}
        plenty, w.host.storage_available_bytes = w.host.storage_available_bytes, 9 * GIB
        await trio.sleep(ONLY_COPY_SECONDS - 10)
        w.runtime.stats.written, w.host.storage_available_bytes = {"uid-writer": 5 * GIB}, 6 * GIB
        await w.cluster.until(lambda: w.cluster.phase("uid-writer") == "Failed")
        await trio.sleep(ONLY_COPY_SECONDS - 10)
        w.host.storage_available_bytes = plenty
        await trio.sleep(5 * ONLY_COPY_SECONDS)
        assert len(w.host.volumes.trash.kept) == 1


async def test_space_that_another_process_frees_does_not_postpone_eviction(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    used_bytes = itertools.count(50 * GIB, -4096)

    async def shrinking_disk() -> DiskUse:
        return DiskUse(used_bytes=next(used_bytes), capacity_bytes=100 * GIB)

    async with world() as w:
        w.cluster.put(pod("writer"))
        await running(w, "writer")
        w.runtime.stats.written = {"uid-writer": 20 * GIB}
        monkeypatch.setattr(w.runtime.images, "disk", shrinking_disk)
        w.host.storage_available_bytes = 3 * GIB
        with trio.fail_after(2 * CHECK_SECONDS):
            await w.cluster.until(lambda: w.cluster.phase("uid-writer") == "Failed")


async def test_eviction_waits_for_an_unavailable_runtime(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("greedy"))
        await running(w, "greedy")
        w.runtime.available = False
        w.host.memory_used_bytes = 8 * GIB
        await w.cluster.until(lambda: w.cluster.condition("MemoryPressure") == "True")
        await trio.sleep(30)
        assert w.cluster.phase("uid-greedy") == "Running"
        w.runtime.available = True
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")


async def test_full_disk_warns_first_and_evicts_only_a_runaway_writer(autojump_clock: MockClock) -> None:
    async with world() as w:
        for name in ("site", "writer"):
            w.cluster.put(pod(name))
        await running(w, "site", "writer")
        w.runtime.stats.written = {"uid-site": MIB, "uid-writer": 2 * GIB}
        w.host.storage_available_bytes = 18 * GIB
        await w.cluster.until(lambda: w.cluster.condition("DiskFilling") == "True")
        assert w.cluster.condition("DiskPressure") == "False"
        w.host.storage_available_bytes = 5 * GIB
        await trio.sleep(40)
        assert w.cluster.phase("uid-writer") == "Running", "its eviction would not end the pressure"
        w.host.storage_available_bytes = 0
        await w.cluster.until(lambda: w.cluster.phase("uid-writer") == "Failed")
        await trio.sleep(40)
        assert w.cluster.phase("uid-site") == "Running"


@pytest.mark.parametrize("signal", ["memory.available", "nodefs.available", "nodefs.inodesFree", "pid.available"])
def test_proxy_is_never_evicted(signal: str) -> None:
    lookalike = pod("proxy", containers=(replace(container(), image=HAPROXY_IMAGE),))
    pods = (lookalike, with_metadata(lookalike, namespace="kube-system"))
    threshold = Threshold(signal=signal, amount="10%", hard=True)
    short = Shortage(threshold=threshold, level=SignalLevel(GIB, 0), missing=GIB // 10)
    (found,) = worth_evicting(short, [Candidate(pod=each, used={"": GIB}) for each in pods])
    assert found.pod == lookalike


@pytest.mark.parametrize("step_seconds", [1, 300])
async def test_a_leak_goes_before_larger_pods_and_its_successor_is_admitted(autojump_clock, step_seconds):
    async with world() as w:
        database = with_metadata(pod("db"), labels={"orchestr8.io/database": "db"})
        for each in (database, pod("neighbour"), pod("leak")):
            w.cluster.put(each)
        await running(w, "db", "neighbour", "leak")
        memory = w.runtime.stats.memory = {"uid-db": 1000 * MIB, "uid-neighbour": 2000 * MIB, "uid-leak": 50 * MIB}
        w.host.memory_used_bytes += sum(memory.values())
        await trio.sleep(60)
        for _ in range(10):
            memory["uid-leak"] += 30 * MIB
            memory["uid-db"] += 60 * MIB
            w.host.memory_used_bytes += 90 * MIB
            await trio.sleep(step_seconds)
        if step_seconds > 1:  # a slow leak outlasts the worker's process
            await w.kill_agent()
            await w.start_agent()
        await trio.sleep(30)
        w.host.memory_used_bytes = 8 * GIB - 50 * MIB
        await w.cluster.until(lambda: any(w.cluster.phase(uid) == "Failed" for uid in memory))
        w.host.memory_used_bytes -= memory["uid-leak"]
        await trio.sleep(3 * CHECK_SECONDS)
        w.cluster.put(pod("successor"))
        await running(w, "successor", "db", "neighbour")
        assert reason(w, "uid-leak") == ("Failed", "Evicted")
