"""Tests of image volumes on an in-memory node: pulls, reported errors and image retention."""

from __future__ import annotations

from typing import Any

from trio.testing import MockClock

from orchestr8.api.meta import LocalObjectReference
from orchestr8.api.pods.pod import ImageVolumeSource, Volume, VolumeMount
from orchestr8.worker.runtime.base import ContainerSpec
from orchestr8.worker.runtime.image_store import DiskUse
from tests.fakes.runtime import FakeRuntime
from tests.support.agent.image_pulls import ANN, message, pull_secret
from tests.support.agent.world import World, container, pod, world

DATA = "r.lab/data:1"
MOUNT = VolumeMount(name="data", mount_path="/data")


def volume(policy: str = "IfNotPresent", reference: str = DATA) -> Volume:
    return Volume(name="data", image=ImageVolumeSource(reference=reference, pull_policy=policy))


def reader(name: str = "web", *mounts: VolumeMount, policy: str = "IfNotPresent", **spec: Any) -> Any:
    return pod(name, containers=(container(volume_mounts=mounts or (MOUNT,)),), volumes=(volume(policy),), **spec)


def made(runtime: FakeRuntime) -> list[ContainerSpec]:
    return [known.spec for known in runtime._containers.values()]


async def test_the_image_is_pulled_with_the_pods_secrets_and_mounted_read_only(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.logins[DATA] = ANN
        w.cluster.put(pull_secret())
        mounts = (MOUNT, VolumeMount(name="data", mount_path="/one", sub_path="some/file"))
        w.cluster.put(reader("web", *mounts, image_pull_secrets=(LocalObjectReference(name="login"),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.runtime.images.pulled == [(DATA, ANN)]
        (spec,) = made(w.runtime)
        whole, one = (mount for mount in spec.mounts if mount.target in ("/data", "/one"))
        assert whole.read_only and one.read_only
        assert w.host.volumes.mounted[("uid-web", "part-main-1")] == f"{whole.source}/some/file"


async def test_failed_pull_blocks_only_containers_that_mount_the_image(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.runtime.images.registry = set()
        containers = (container(volume_mounts=(MOUNT,)), container("other"))
        w.cluster.put(pod(containers=containers, volumes=(volume(),)))
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "ErrImagePull")
        assert DATA in message(w, "uid-web")
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "ImagePullBackOff")
        assert [state.name for state in await w.running("uid-web")] == ["other"]
        await w.cluster.until(lambda: ("BackOff", f'Back-off pulling image "{DATA}"') in w.cluster.events)
        w.runtime.images.registry = {DATA}
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))


async def test_restarted_container_keeps_its_volume_image(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(reader(policy="Always"))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.runtime.images.registry = set()  # any pull would fail now
        (state,) = await w.running("uid-web")
        w.runtime.kill(state.id)
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        assert w.runtime.images.pulled == [(DATA, None)]


async def test_volume_image_is_kept_until_its_pod_is_removed(autojump_clock: MockClock) -> None:
    async with world() as w:
        user = reader()
        w.cluster.put(user)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.runtime.images.use = DiskUse(used_bytes=900, capacity_bytes=1000)
        await looked_at_images(w)
        assert DATA in w.runtime.images.here
        w.cluster.delete(user, w.clock, 0)
        await w.cluster.until(lambda: DATA not in w.runtime.images.here)


async def looked_at_images(w: World) -> None:
    """Wait for image garbage collection, which reports on a full disk that it cannot free any space."""
    await w.cluster.until(lambda: "FreeDiskSpaceFailed" in [reason for reason, _ in w.cluster.events])


async def test_vanished_image_is_pulled_again(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(reader("first"))
        await w.cluster.until(lambda: w.cluster.ready("uid-first"))
        del w.runtime.images.here[DATA]  # removed by force, without the agent's knowledge
        w.cluster.put(reader("second"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-second") == "CreateContainerError")
        await w.cluster.until(lambda: w.cluster.ready("uid-second"))
        assert len(w.runtime.images.pulled) == 2
