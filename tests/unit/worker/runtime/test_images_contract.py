"""Contract tests of every runtime's image store. test_contract.py covers the rest of the runtime."""

from __future__ import annotations

import pytest
import trio

from orchestr8.worker.runtime.base import ContainerSpec, RuntimeFailed, SandboxSpec
from orchestr8.worker.runtime.image_store import ImagePullFailed, PullProgress, RegistryTrust
from tests.support.runtime.fixtures import IMAGE, OpenRuntime
from tests.support.runtime.images_contract import archive, digest, layer, pieces

OTHER, LOADED = "registry.invalid:5000/team/busybox:2", "by.hand/loaded:1"
VirtualClock = trio.abc.Clock | None


async def test_removing_a_second_tag_keeps_the_image(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        await runtime.images.tag(IMAGE, *OTHER.rsplit(":", 1))
        first, second = await runtime.images.find(IMAGE), await runtime.images.find(OTHER)
        assert first is not None and second is not None and first.id == second.id
        assert first.digest.startswith("sha256:") and first.size_bytes > 0
        assert await runtime.images.remove(OTHER)
        assert await runtime.images.find(OTHER) is None and await runtime.images.find(IMAGE) is not None
        assert await runtime.images.remove(OTHER), "removing a missing image must succeed"


async def test_loaded_image_cannot_be_removed_while_in_use(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        await runtime.images.load(pieces(archive(LOADED)))
        assert await runtime.images.find(LOADED) is not None
        assert digest(layer()) in await runtime.images.layer_digests()
        spec = SandboxSpec(pod_uid="uid-1", namespace="default", name="web", hostname="web", may_pin=True)
        sandbox = await runtime.create_sandbox(spec)
        await runtime.create_container(sandbox, ContainerSpec(name="c", attempt=0, image=LOADED, command=("/file",)))
        listed = {name: image.used for image in await runtime.images.list() for name in image.names}
        assert listed[LOADED]
        assert not await runtime.images.remove(LOADED)
        assert await runtime.images.find(LOADED) is not None
        await runtime.remove_sandbox(sandbox.id)
        assert await runtime.images.remove(LOADED)
        assert await runtime.images.find(LOADED) is None


async def test_unreachable_registry_raises_image_pull_failed(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    reports: list[PullProgress] = []
    async with open_runtime() as runtime:
        with pytest.raises(ImagePullFailed, match="not-there"):
            await runtime.images.pull("127.0.0.1:1/not-there:1", on_progress=reports.append)


async def test_disk_usage_is_reported_and_trust_can_be_set_and_cleared(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        use = await runtime.images.disk()
        assert 0 <= use.used_bytes <= use.capacity_bytes
        await runtime.images.trust(RegistryTrust(insecure=("plain.invalid:5000",)))
        await runtime.images.trust(RegistryTrust())
        await runtime.ping()


async def test_mounted_image_is_kept_until_its_sandbox_is_removed(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        await runtime.images.load(pieces(archive(LOADED)))
        spec = SandboxSpec(pod_uid="uid-1", namespace="default", name="web", hostname="web", may_pin=True)
        sandbox = await runtime.create_sandbox(spec)
        async with trio.open_nursery() as nursery:  # two containers of one pod do this at the same time
            nursery.start_soon(runtime.mount_image, sandbox, "data", LOADED)
            nursery.start_soon(runtime.mount_image, sandbox, "data", LOADED)
        directory = await runtime.mount_image(sandbox, "data", LOADED)
        assert directory.startswith("/")
        assert await runtime.mount_image(sandbox, "again", LOADED) != directory
        with pytest.raises(RuntimeFailed):
            await runtime.mount_image(sandbox, "other", "localhost/not-here:1")
        assert [listed.containers for listed in await runtime.list_sandboxes()] == [()]
        assert (await runtime.start_sandbox(sandbox.id)).containers == ()
        assert {name for image in await runtime.images.list() if image.used for name in image.names} >= {LOADED}
        assert not await runtime.images.remove(LOADED)
        await runtime.remove_sandbox(sandbox.id)
        assert await runtime.images.remove(LOADED)
