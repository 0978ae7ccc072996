"""Tests of distributing loaded images through the masters, and of sending registry credentials to nodes."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.loaded_image import ImageBlob, LoadedImage, LoadedImageSpec, LoadedImageStatus, LoadedOn
from orchestr8.api.meta import LocalObjectReference, ObjectMeta
from orchestr8.errors import Forbidden, NotFound, Unavailable
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.store.command import Key
from tests.support.nodes.fakes import FakeStore, Masters, masters
from tests.support.nodes.sessions import settled
from tests.support.rpc.services import untyped_service

DIGEST = f"sha256:{'a' * 64}"
PART = bytes(100_000)


def image(*, source: str = "", on: tuple[LoadedOn, ...] = ()) -> LoadedImage:
    spec = LoadedImageSpec(names=("r.lab/web:1",), blobs=(ImageBlob(digest=DIGEST, size_bytes=9),), source=source)
    return LoadedImage(metadata=ObjectMeta(name="image-1"), spec=spec, status=LoadedImageStatus(nodes=on))


def holder(asked: list[Any], *, lacks: bool = False) -> RpcService:
    """Return the RPC service of a worker that has the blob, unless ``lacks`` is set."""

    async def get(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        asked.append(params["offset"])
        if lacks:
            raise NotFound("it is not on this node")
        await stream.send(PART[params["offset"] :])

    return untyped_service(streams={"image.blob.get": get}, roles=(MASTERS,))


async def fetched(made: Masters, by: str, at: str, offset: int = 0) -> bytes:
    async with made.worker(by, at) as connection:
        params = {"digest": DIGEST, "offset": offset}
        async with connection.stream("image.fetch", params) as stream:
            return b"".join([piece async for piece in stream])


@pytest.mark.parametrize("at", ["m1", "m2"])
async def test_blob_is_fetched_from_its_node_through_any_master(at: str, autojump_clock: trio.abc.Clock) -> None:
    asked: list[Any] = []
    async with masters("m1", "m2") as made, made.worker("w1", "m1", holder(asked)):
        await settled(made)
        made.store.put(image(source="w1"))
        assert await fetched(made, "w2", at, 1000) == PART[1000:]
        assert asked == [1000]


async def test_fetch_falls_back_when_a_node_lacks_the_blob_or_is_offline(autojump_clock: trio.abc.Clock) -> None:
    on = (LoadedOn(node="w1", state="Loaded"), LoadedOn(node="w3", state="Loaded"), LoadedOn(node="w4", state="Loaded"))
    async with masters("m1") as made:
        async with made.worker("w1", "m1", holder([], lacks=True)), made.worker("w3", "m1", holder([])):
            await settled(made)
            made.store.put(image(on=on))
            for _ in range(5):
                assert await fetched(made, "w2", "m1") == PART


async def test_fetch_fails_for_unknown_blobs_and_when_no_other_node_has_the_blob(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with masters("m1") as made, made.worker("w1", "m1", holder([])):
        await settled(made)
        with pytest.raises(Unavailable, match="no node has it"):
            await fetched(made, "w2", "m1")
        made.store.put(image(on=(LoadedOn(node="w2", state="Loaded"), LoadedOn(node="w1", state="Fetching"))))
        with pytest.raises(Unavailable, match="no node has it"):  # neither the caller nor a node that is still fetching
            await fetched(made, "w2", "m1")


async def test_nodes_report_concurrently_and_only_for_themselves(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made:
        made.store.put(image())
        async with trio.open_nursery() as nursery:

            async def say(name: str) -> None:
                async with made.worker(name, "m1") as connection:
                    on = {"node": name, "state": "Loaded", "bytesReceived": 7}
                    await connection.call("image.loaded", {"image": "image-1", "on": on})

            for i in range(8):
                nursery.start_soon(say, f"w{i}")
        loaded_image = made.store.view().get(LoadedImage, "", "image-1")
        assert loaded_image is not None
        assert [(on.node, on.bytes_received) for on in loaded_image.status.nodes] == [(f"w{i}", 7) for i in range(8)]
        async with made.worker("w1", "m1") as connection:
            with pytest.raises(Forbidden):
                await connection.call("image.loaded", {"image": "image-1", "on": {"node": "w2", "state": "Failed"}})


async def test_partitioned_master_does_not_report_images_as_deleted(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as connection:
        made.store.put(image())
        answer = await connection.call("image.check", {"images": ["image-1", "image-2"]})
        assert answer == {"gone": ["image-2"]}
        made.store.cut_off = True
        with trio.move_on_after(30) as patience:
            await connection.call("image.check", {"images": ["image-2"]})
        assert patience.cancelled_caught


def test_registry_credentials_are_sent_to_nodes_and_withdrawn() -> None:
    store, assigned = FakeStore(), NodeAssignments("w1")
    secret = Secret(metadata=ObjectMeta(name="mirror", namespace="kube-system"), data={"username": b"x"})
    other = Secret(metadata=ObjectMeta(name="other", namespace="kube-system"), data={"username": b"x"})
    registry = RegistrySettings(prefix="r.lab", credentials=LocalObjectReference(name="mirror"))
    cluster_settings = ClusterSettings(
        metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(registries=(registry,))
    )
    store.put(secret, other, cluster_settings)
    (message,) = assigned.full_state(store.view())
    assert [item["kind"] for item in message["objects"]].count("Secret") == 1
    store.delete(cluster_settings)
    (change,) = assigned.changes(store.view(), [Key("ClusterSettings", "", "cluster")])
    assert ("Secret", "kube-system", "mirror") in change["gone"]
