"""Tests of in-place pod resize: allocation, applied limits and reported status."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import (
    ContainerResizePolicy,
    ContainerStatus,
    DownwardAPIVolumeFile,
    DownwardAPIVolumeSource,
    Pod,
    PodCondition,
    PodStatus,
    ResourceFieldSelector,
    ResourceRequirements,
    Volume,
)
from orchestr8.worker.agent.pods import allocation
from orchestr8.worker.agent.pods.container_spec import container_limits, oom_score
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.isolation import ResourceLimits
from tests.support.agent.world import World, container, pod, world

GIB = 1 << 30
NODE = {"cpu": "4", "memory": "8Gi"}


def size(cpu: str = "500m", memory: str = "1Gi") -> ResourceRequirements:
    return ResourceRequirements(requests={"cpu": cpu, "memory": memory}, limits={"cpu": cpu, "memory": memory})


def sized(resources: ResourceRequirements, **fields: Any) -> Pod:
    return pod(containers=(container(resources=resources, **fields),))


def resized(wanted: Pod, resources: ResourceRequirements) -> Pod:
    (main,) = wanted.spec.containers
    containers = (msgspec.structs.replace(main, resources=resources),)
    return msgspec.structs.replace(wanted, spec=msgspec.structs.replace(wanted.spec, containers=containers))


@pytest.mark.parametrize(
    ("wanted", "others", "reason"),
    [
        (size("2", "2Gi"), [], ""),
        (size("2", "2Gi"), [{"cpu": 2000, "memory": 6 * GIB}], ""),
        (size("2", "2Gi"), [{"cpu": 2001, "memory": 0}], "Deferred"),
        (size("2", "2Gi"), [{"cpu": 0, "memory": 6 * GIB + 1}], "Deferred"),
        (size("5", "2Gi"), [], "Infeasible"),
        (size("100m", "1Gi"), [{"cpu": 9000, "memory": 0}], ""),  # a decrease always fits
    ],
)
def test_resize_is_allocated_only_if_it_fits(
    wanted: ResourceRequirements, others: list[dict[str, int]], reason: str
) -> None:
    before = sized(size())
    verdict = allocation.decide_resize(resized(before, wanted), allocation.initial_allocation(before), others, NODE)
    assert verdict.reason == reason
    assert verdict.allocated == {"main": size() if reason else wanted}


def test_restarted_agent_recovers_allocation_from_pod_status() -> None:
    container_status = ContainerStatus(name="main", resources=size(), allocated_resources={"cpu": "600m"})
    after = resized(sized(size()), size("2"))
    seen = msgspec.structs.replace(after, status=PodStatus(container_statuses=(container_status,)))
    known = allocation.initial_allocation(seen)["main"]
    assert (known.requests["cpu"], known.limits["cpu"]) == ("600m", "500m")


# -- limits applied in the kernel -------------------------------------------------------------------------------


def test_pod_level_resources_bound_containers_and_share_the_remainder() -> None:
    whole = ResourceRequirements(requests={"cpu": "2", "memory": "4Gi"}, limits={"cpu": "3", "memory": "4Gi"})
    asks = container("a", resources=ResourceRequirements(requests={"cpu": "1", "memory": "1Gi"}))
    wanted = pod(containers=(asks, container("b"), container("c")), resources=whole)
    assert container_limits(wanted, asks) == ResourceLimits(cpu_shares=1024, cpu_millis=3000, memory_bytes=4 * GIB)
    assert container_limits(wanted, wanted.spec.containers[1]).cpu_shares == 512
    assert oom_score(wanted, asks, 8 * GIB) == 875 and oom_score(wanted, wanted.spec.containers[1], 8 * GIB) == 813


def test_sidecar_oom_score_matches_the_main_containers() -> None:
    main = container(resources=ResourceRequirements(requests={"memory": "4Gi"}))
    proxy = container("proxy", restart_policy="Always")
    wanted = pod(containers=(main,), init_containers=(proxy,))
    assert oom_score(wanted, proxy, 8 * GIB) == oom_score(wanted, main, 8 * GIB) == 500


# -- the whole agent --------------------------------------------------------------------------------------------


async def change(w: World, before: Pod, resources: ResourceRequirements) -> Pod:
    after = resized(before, resources)
    w.cluster.put(msgspec.structs.replace(after, status=w.cluster.statuses[before.metadata.uid]))
    return after


def condition(w: World, type_: str, uid: str = "uid-web") -> PodCondition | None:
    return next((known for known in w.cluster.statuses[uid].conditions if known.type == type_), None)


def really(w: World) -> ResourceRequirements | None:
    return w.cluster.statuses["uid-web"].container_statuses[0].resources


async def test_running_container_is_resized_without_a_restart(autojump_clock: MockClock) -> None:
    async with world() as w:
        before = sized(size())
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web") and really(w) == size())
        await change(w, before, size("1", "2Gi"))
        await w.cluster.until(lambda: really(w) == size("1", "2Gi"))
        (running,) = await w.running("uid-web")
        assert running.attempt == 0
        assert w.runtime.limits(running.id) == ResourceLimits(cpu_millis=1000, cpu_shares=1024, memory_bytes=2 * GIB)
        status = w.cluster.statuses["uid-web"].container_statuses[0]
        assert status.allocated_resources == {"cpu": "1", "memory": "2Gi"}
        assert condition(w, "PodResizePending") is None and condition(w, "PodResizeInProgress") is None


@pytest.mark.conformance(
    "In-place Pod Resize, burstable pod resized with equivalents",
    "In-place Pod Resize, burtable pod with multiple containers and various operations",
)
async def test_each_container_is_resized_independently(autojump_clock: MockClock) -> None:
    """Cover increases, decreases, no change, new limits, and amounts that are equivalent for the kernel."""
    few = ResourceRequirements(requests={"cpu": "100m"})
    changes = {
        "more": (size("100m", "64Mi"), size("200m", "128Mi")),
        "less": (size("200m", "128Mi"), size("100m", "64Mi")),
        "same": (size("100m", "64Mi"), size("100m", "64Mi")),
        "crossed": (size("100m", "128Mi"), size("200m", "64Mi")),
        "limited": (few, ResourceRequirements(requests={"cpu": "100m"}, limits={"cpu": "200m"})),
        "tiny": (ResourceRequirements(requests={"cpu": "2m"}), ResourceRequirements(requests={"cpu": "1m"})),
    }

    def wanted(which: int) -> Pod:
        return pod(containers=tuple(container(name, resources=sizes[which]) for name, sizes in changes.items()))

    async with world() as w:

        def reported_resources() -> dict[str, ResourceRequirements | None]:
            return {each.name: each.resources for each in w.cluster.statuses["uid-web"].container_statuses}

        w.cluster.put(wanted(0))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.put(msgspec.structs.replace(wanted(1), status=w.cluster.statuses["uid-web"]))
        await w.cluster.until(lambda: reported_resources() == {name: after for name, (_, after) in changes.items()})
        assert {each.attempt for each in await w.running("uid-web")} == {0}


async def test_pod_level_resize_propagates_to_containers(autojump_clock: MockClock) -> None:
    """The resize changes the limits and the CPU shares of the container that sets no resources of its own."""

    def wanted(cpu: str, memory: str) -> Pod:
        whole = ResourceRequirements(requests={"cpu": cpu, "memory": memory}, limits={"cpu": "3", "memory": memory})
        return pod(containers=(container("sized", resources=size()), container("free")), resources=whole)

    async with world() as w:
        before, after = wanted("1", "2Gi"), wanted("2", "4Gi")
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        status = w.cluster.statuses["uid-web"]
        assert (status.resources, status.allocated_resources) == (before.spec.resources, {"cpu": "1", "memory": "2Gi"})
        w.cluster.put(msgspec.structs.replace(after, status=status))
        await w.cluster.until(lambda: w.cluster.statuses["uid-web"].resources == after.spec.resources)
        limits = {each.name: w.runtime.limits(each.id) for each in await w.running("uid-web")}
        assert limits["free"] == ResourceLimits(cpu_millis=3000, cpu_shares=1536, memory_bytes=4 * GIB)
        assert limits["sized"] == ResourceLimits(cpu_millis=500, cpu_shares=512, memory_bytes=GIB)
        assert {each.attempt for each in await w.running("uid-web")} == {0}
        too_much = msgspec.structs.replace(wanted("900", "4Gi"), status=w.cluster.statuses["uid-web"])
        w.cluster.put(too_much)
        await w.cluster.until(lambda: condition(w, "PodResizePending") is not None)
        assert w.cluster.statuses["uid-web"].allocated_resources["cpu"] == "2"


@pytest.mark.parametrize(("namespace", "shares"), [("kube-system", 8192), ("default", 2)])
async def test_proxy_from_an_earlier_release_gets_its_weight_without_a_restart(
    autojump_clock: MockClock, namespace: str, shares: int
) -> None:
    async with world() as w:
        proxy = pod(containers=(msgspec.structs.replace(container(), image=HAPROXY_IMAGE),))
        w.cluster.put(with_metadata(proxy, namespace=namespace))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        (running,) = await w.running("uid-web")
        await w.kill_agent()
        await w.runtime.update_container(running.id, ResourceLimits(cpu_shares=2))
        await w.start_agent()
        await trio.sleep(10)
        assert [each.id for each in await w.running("uid-web")] == [running.id]
        assert w.runtime.limits(running.id) == ResourceLimits(cpu_shares=shares)


async def test_resize_policy_restarts_the_container(autojump_clock: MockClock) -> None:
    async with world() as w:
        policy = (ContainerResizePolicy(resource_name="memory", restart_policy="RestartContainer"),)
        before = sized(size(), resize_policy=policy)
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        after = await change(w, before, size("1"))
        await w.cluster.until(lambda: really(w) == size("1"))
        assert w.cluster.restarts("uid-web") == 0
        await change(w, after, size("1", "2Gi"))
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        (running,) = await w.running("uid-web")
        assert w.runtime.limits(running.id).memory_bytes == 2 * GIB


async def test_pod_level_resize_restarts_container_that_inherits_the_limit(autojump_clock: MockClock) -> None:
    policy = (ContainerResizePolicy(resource_name="memory", restart_policy="RestartContainer"),)
    containers = (
        container("free", resize_policy=policy),
        container("sized", resources=size(), resize_policy=policy),
        container("easy"),
    )
    async with world() as w:
        for whole, restarts in ((size("1", "2Gi"), 0), (size("2", "2Gi"), 0), (size("2", "3Gi"), 1)):
            w.cluster.put(pod(containers=containers, resources=whole))
            await trio.sleep(60)
            status = w.cluster.statuses["uid-web"]
            assert status.is_ready and status.resources == whole
            assert [each.restart_count for each in status.container_statuses] == [restarts, 0, 0]


async def test_downward_api_files_follow_a_resize(autojump_clock: MockClock) -> None:
    """A container without a limit sees the limit of its pod."""
    items = tuple(
        DownwardAPIVolumeFile(
            path=name,
            resource_field_ref=ResourceFieldSelector(container_name=name, resource="limits.memory", divisor="1Gi"),
        )
        for name in ("sized", "free")
    )
    volumes = (Volume(name="self", downward_api=DownwardAPIVolumeSource(items=items)),)
    async with world() as w:
        for own, whole in ((1, 3), (2, 4)):
            containers = (container("sized", resources=size(memory=f"{own}Gi")), container("free"))
            w.cluster.put(pod(containers=containers, volumes=volumes, resources=size("1", f"{whole}Gi")))
            await trio.sleep(60)
            files = w.host.files["uid-web", "self"]
            assert {name: int(file.data) for name, file in files.items()} == {"sized": own, "free": whole}


async def test_resize_restarts_a_job_container_that_exits_with_zero(autojump_clock: MockClock) -> None:
    async with world() as w:
        policy = (ContainerResizePolicy(resource_name="cpu", restart_policy="RestartContainer"),)
        main = container(script="trap 'exit 0' TERM; serve", resources=size(), resize_policy=policy)
        before = pod(containers=(main,), restart_policy="OnFailure")
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await change(w, before, size("1"))
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        assert really(w) == size("1")


async def test_deferred_resize_applies_when_capacity_is_freed(autojump_clock: MockClock) -> None:
    async with world() as w:
        before, other = sized(size()), pod("other", containers=(container(resources=size("3", "1Gi")),))
        w.cluster.put(before)
        w.cluster.put(other)
        await w.cluster.until(lambda: w.cluster.ready("uid-web") and w.cluster.ready("uid-other"))
        await change(w, before, size("2"))
        await w.cluster.until(lambda: condition(w, "PodResizePending") is not None)
        pending = condition(w, "PodResizePending")
        assert pending is not None and pending.reason == "Deferred" and really(w) == size()
        w.cluster.delete(other, w.clock, grace_seconds=0)
        await w.cluster.until(lambda: really(w) == size("2"))
        assert condition(w, "PodResizePending") is None


async def test_memory_limit_below_usage_is_reported_and_retried(autojump_clock: MockClock) -> None:
    async with world() as w:
        before = sized(size())
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.runtime.stats.memory["main"] = GIB // 2
        await change(w, before, size(memory="256Mi"))
        await w.cluster.until(lambda: condition(w, "PodResizeInProgress") is not None)
        in_progress = condition(w, "PodResizeInProgress")
        await w.cluster.until(lambda: (condition(w, "PodResizeInProgress") or PodCondition()).reason == "Error")
        assert in_progress is not None and really(w) == size()
        w.runtime.stats.memory["main"] = GIB // 8
        await w.cluster.until(lambda: really(w) == size(memory="256Mi"))


async def test_agent_restart_keeps_resized_limits(autojump_clock: MockClock) -> None:
    async with world() as w:
        before = sized(size())
        w.cluster.put(before)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await change(w, before, size("1"))
        await w.cluster.until(lambda: really(w) == size("1"))
        await w.kill_agent()
        await w.start_agent()
        await w.cluster.until(lambda: really(w) == size("1"))
        assert w.cluster.restarts("uid-web") == 0


def test_no_container_gets_more_than_its_pod() -> None:
    wanted = pod(containers=(container(resources=size("2", "1Gi")),), resources=size("1", "2Gi"))
    limits = container_limits(wanted, wanted.spec.containers[0])
    assert (limits.cpu_millis, limits.memory_bytes) == (1000, GIB)


async def test_pod_runs_even_if_its_cgroup_cannot_be_created(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.fail = lambda verb: RuntimeFailed("read-only") if verb == "limit_pod" else None
        w.cluster.put(pod(resources=size()))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.cluster.until(lambda: ("FailedCreatePodContainer", "Error: read-only") in w.cluster.events)
