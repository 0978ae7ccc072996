"""Tests of manually loaded images on an in-memory node whose masters relay blobs from other nodes."""

from __future__ import annotations

import datetime as dt
import hashlib
import io
import json
import tarfile
from typing import Any

import msgspec
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.images.loaded_image import (
    FAILED,
    LOADED,
    ImageBlob,
    LoadedImage,
    LoadedImageSpec,
    LoadedImageStatus,
    LoadedOn,
)
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.container import Container
from orchestr8.errors import Unavailable
from orchestr8.rpc.service import MessageStream, RpcPeer, RpcService
from orchestr8.worker.agent.images.loaded_images import LoadedImages
from orchestr8.worker.runtime.image_store import DiskUse
from tests.support.agent.world import World, pod, world
from tests.support.errors import Bug
from tests.support.rpc.services import untyped_service

NAME = "localhost/by-hand:1"


def digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


CONFIG, LAYER = b'{"config": 1}', b"layer" * 100_000
MANIFEST = json.dumps({"config": {"digest": digest(CONFIG)}, "layers": [{"digest": digest(LAYER)}]}).encode()
PARTS = {digest(part): part for part in (MANIFEST, CONFIG, LAYER)}


def loaded(name: str = "image-1", names: tuple[str, ...] = (NAME,)) -> LoadedImage:
    blobs = tuple(ImageBlob(digest=key, size_bytes=len(part)) for key, part in PARTS.items())
    return LoadedImage(metadata=ObjectMeta(name=name), spec=LoadedImageSpec(names=names, blobs=blobs))


class Nodes:
    """Fake of the masters' RPC methods for loaded images. ``cut_after`` is the number of transfers to interrupt."""

    def __init__(self, w: World) -> None:
        self._w = w
        self.sent: list[tuple[str, int]] = []
        self.reported: list[LoadedOn] = []
        self.cut_after = 0
        self.stall_after, self.is_stalled = 0, False
        self.gone: list[str] = []
        self.images: list[str] = []  # in the order of their first reports

    def service(self) -> RpcService:
        return untyped_service({"image.loaded": self._loaded, "image.check": self._check}, {"image.fetch": self._fetch})

    async def _fetch(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        data = PARTS[params["digest"]]
        self.sent.append((params["digest"], params["offset"]))
        if 0 < self.stall_after < len(data):
            await stream.send(data[: self.stall_after])
            self.is_stalled = True
            await trio.sleep(10)
            self.is_stalled = False
            return
        if self.cut_after and len(data) > 1000:
            self.cut_after -= 1
            await stream.send(data[params["offset"] : params["offset"] + 1000])
            raise Unavailable("the node that has it went away")
        await stream.send(data[params["offset"] :])

    async def _loaded(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        on = msgspec.convert(params["on"], LoadedOn)
        self.reported.append(on)
        self.images = list(dict.fromkeys([*self.images, params["image"]]))
        image = self._w.cluster.objects[("LoadedImage", "", params["image"])]
        self._w.cluster.put(msgspec.structs.replace(image, status=LoadedImageStatus(nodes=(on,))))
        return {}

    async def _check(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        return {"gone": [name for name in params["images"] if name in self.gone]}


def with_nodes(w: World) -> Nodes:
    nodes = Nodes(w)
    for master in w.masters.values():
        master.service.include(nodes.service())
    return nodes


async def test_new_node_loads_the_images_of_its_pods_first_and_then_the_newest(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        for day in (1, 2, 3, 4):
            metadata = ObjectMeta(name=f"image-{day}", creation_timestamp=dt.datetime(2025, 1, day, tzinfo=dt.UTC))
            w.cluster.put(msgspec.structs.replace(loaded(names=(f"localhost/shop:{day}",)), metadata=metadata))
        w.cluster.put(pod("shop", containers=(Container(name="shop", image="localhost/shop:2"),)))
        await w.start_agent()
        await w.cluster.until(lambda: len(nodes.images) == 4)
        assert nodes.images == ["image-2", "image-4", "image-3", "image-1"]


async def test_each_blob_is_fetched_once_and_the_image_is_loaded(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        assert sorted(nodes.sent) == sorted((key, 0) for key in PARTS)
        assert nodes.reported[-1].bytes_received == sum(map(len, PARTS.values()))
        (archive,) = w.runtime.images.loaded
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            index = json.load(tar.extractfile("index.json"))  # type: ignore[arg-type]
            for key, part in PARTS.items():
                assert tar.extractfile(f"blobs/{key.replace(':', '/')}").read() == part  # type: ignore[union-attr]
        assert index["manifests"][0]["annotations"]["org.opencontainers.image.ref.name"] == NAME


async def test_image_without_a_manifest_is_reported_as_failed(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        image, blob = loaded(), ImageBlob(digest=digest(LAYER), size_bytes=len(LAYER))
        w.cluster.put(msgspec.structs.replace(image, spec=msgspec.structs.replace(image.spec, blobs=(blob,))))
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Failed" for on in nodes.reported))
        assert "not a manifest" in nodes.reported[-1].message


async def test_status_is_resent_when_masters_show_a_stale_one(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        report_count = len(nodes.reported)
        w.cluster.put(loaded())  # the status after another node's report that was written before ours
        await w.cluster.until(lambda: len(nodes.reported) > report_count)
        assert nodes.reported[-1].bytes_received == sum(map(len, PARTS.values()))


async def test_interrupted_blob_transfer_resumes(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        nodes.cut_after = 2
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        assert [offset for key, offset in nodes.sent if key == digest(LAYER)] == [0, 1000, 2000]
        assert nodes.reported[-1].bytes_received == sum(map(len, PARTS.values()))


async def test_pod_waits_for_a_loading_image_without_pulling(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        nodes.cut_after = 3  # a few seconds each
        main = Container(name="main", image=NAME, command=("sh", "-c", "serve"))
        w.cluster.put(loaded())
        w.cluster.put(pod("early", containers=(main,)))
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.ready("uid-early"))
        assert w.runtime.images.pulled == []


async def test_after_a_restart_nothing_is_sent_or_loaded_again(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        w.runtime.images.add(NAME)
        await w.kill_agent()
        beats = len(w.cluster.heartbeats)
        await w.start_agent()
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats + 5)
        assert len(nodes.sent) == len(PARTS) and len(w.runtime.images.loaded) == 1


async def test_image_is_removed_only_after_a_master_confirms(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        w.runtime.images.add(NAME)
        w.cluster.remove(loaded())  # a master that is behind and lacks the object looks the same
        beats = len(w.cluster.heartbeats)
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats + 20)
        assert NAME in w.runtime.images.here and w.host.blobs.wholes
        nodes.gone = ["image-1"]
        await w.cluster.until(lambda: NAME not in w.runtime.images.here and not w.host.blobs.wholes)


async def remove_by_restore(w: World, nodes: Nodes) -> None:
    w.cluster.put(loaded())
    await w.start_agent()
    await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
    w.runtime.images.add(NAME)
    nodes.gone = ["image-1"]
    w.cluster.revision += limits.RESTORE_REVISIONS
    w.cluster.remove(loaded())
    await w.cluster.until(lambda: NAME not in w.runtime.images.here)


async def test_undoing_a_restore_loads_a_later_image_from_its_blobs(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        await remove_by_restore(w, nodes)
        await w.kill_agent()
        await trio.sleep(23 * 3600)
        await w.start_agent()
        beats = len(w.cluster.heartbeats)
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats + 5)
        w.cluster.revision += limits.RESTORE_REVISIONS
        w.cluster.put(loaded())
        await w.cluster.until(lambda: len(w.runtime.images.loaded) == 2 and len(nodes.reported) == 2)
        assert len(nodes.sent) == len(PARTS)
        w.cluster.remove(loaded())  # an ordinary deletion frees the space at once, despite the earlier restores
        with trio.fail_after(10):
            await w.cluster.until(lambda: not w.host.blobs.wholes)


async def test_blobs_of_an_image_that_a_restore_removed_expire_after_a_day(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        await remove_by_restore(w, with_nodes(w))
        await w.kill_agent()
        await trio.sleep(24 * 3600)
        assert set(w.host.blobs.wholes) == set(PARTS)
        await w.start_agent()
        with trio.fail_after(10):
            await w.cluster.until(lambda: not w.host.blobs.wholes)


async def test_blobs_being_uploaded_again_survive_removal_of_their_image(
    autojump_clock: MockClock,
) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        w.cluster.remove(loaded())
        beats = len(w.cluster.heartbeats)
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats + 2)  # no master has confirmed the removal yet
        params = {"digest": digest(LAYER), "size_bytes": len(LAYER), "offset": 0}
        async with w.connection().stream("image.blob.put", params) as stream:
            await stream.send_eof()
            assert await stream.receive() == {"bytes": len(LAYER), "complete": True}
        nodes.gone = ["image-1"]
        await w.cluster.until(lambda: set(w.host.blobs.wholes) == {digest(LAYER)})


async def test_full_disk_does_not_remove_a_loaded_image(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        with_nodes(w)
        w.host.saved["images"] = b'{"format":1,"images":{"same":{"names":["localhost/by-hand:1"],"last_used":0}}}'
        w.runtime.images.add(NAME)
        w.runtime.images.here[NAME] = msgspec.structs.replace(w.runtime.images.here[NAME], id="same")
        w.runtime.images.use = DiskUse(used_bytes=990, capacity_bytes=1000)
        w.cluster.put(loaded())
        await w.start_agent()
        beats = len(w.cluster.heartbeats)
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats + 3 * ImageSettings().minimum_age_seconds)
        assert NAME in w.runtime.images.here


async def test_names_with_and_without_library_are_the_same_image(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.runtime.images.registry = {}
        w.cluster.put(loaded(names=("docker.io/web:1",)))
        w.cluster.put(pod(containers=(Container(name="main", image="web:1", command=("sh", "-c", "serve")),)))
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.ready("uid-web") and any(on.state == "Loaded" for on in nodes.reported))
        nodes.reported.clear()
        w.cluster.put(loaded(names=("docker.io/library/web:1",)))
        await w.cluster.until(lambda: any(on.state == "Loaded" for on in nodes.reported))
        assert len(w.runtime.images.loaded) == 1 and "docker.io/library/web:1" in w.runtime.images.here


async def test_progress_is_reported_during_a_transfer(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        nodes.stall_after = 1000
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: bool(nodes.reported))
        assert nodes.is_stalled
        assert (nodes.reported[0].state, nodes.reported[0].bytes_received) == (
            "Fetching",
            len(MANIFEST + CONFIG) + 1000,
        )


async def test_layers_of_an_earlier_image_are_not_loaded_again(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        w.cluster.put(loaded("image-2", ("localhost/by-hand:2",)))
        await w.start_agent()
        await w.cluster.until(lambda: len(nodes.reported) >= 2)
        assert [LAYER in each for each in w.runtime.images.loaded] == [True, False]


async def test_exception_fails_only_its_image_and_is_retried(autojump_clock, monkeypatch, unexpected_errors):
    bug = Bug(monkeypatch, LoadedImages, "_unpack", "image-bad")

    def state(name: str) -> list[tuple[str, bool]]:
        image = w.cluster.objects["LoadedImage", "", name]
        return [(each.state, "internal error" in each.message) for each in image.status.nodes]

    async with world() as w:
        with_nodes(w)
        w.cluster.put(loaded("image-bad", ("localhost/bad:1",)))
        w.cluster.put(loaded())
        await w.cluster.until(lambda: state("image-bad") == [(FAILED, True)] and state("image-1") == [(LOADED, False)])
        bug.is_fixed = True
        await w.cluster.until(lambda: state("image-bad") == [(LOADED, False)])
    assert set(unexpected_errors.take()) == {"an image load"}


async def test_pruned_image_is_loaded_again_when_a_pod_needs_it(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        nodes = with_nodes(w)
        w.cluster.put(loaded())
        await w.start_agent()
        await w.cluster.until(lambda: any(on.state == LOADED for on in nodes.reported))
        assert await w.runtime.images.remove(NAME)
        w.cluster.put(pod("shop", containers=(Container(name="shop", image=NAME, image_pull_policy="Never"),)))
        await w.cluster.until(lambda: len(w.runtime.images.loaded) == 2)
        assert len(nodes.sent) == len(PARTS)
