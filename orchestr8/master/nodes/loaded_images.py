"""Serve nodes that share images which were loaded by hand.

    stream image.fetch {digest, offset}      -> the bytes of a blob from there on, from another node that has it
    image.loaded {image, on: LoadedOn}       -> {}           recorded in the image's status
    image.check {images: [name]}             -> {gone: [name]}

A master stores no blob, not even for a moment: pieces go through in the stream's window. Nodes are asked in random
order, so that the ones that have it share the work.
"""

from __future__ import annotations

import random
from typing import Annotated, Any

import msgspec

from orchestr8 import limits
from orchestr8.api.images.loaded_image import LOADED, LoadedImage, LoadedImageStatus, LoadedOn
from orchestr8.errors import Conflict, Forbidden, NotFound, Unavailable
from orchestr8.master.batches import TransactionStep, put, transaction, unchanged
from orchestr8.master.nodes.sessions import WorkerSessions, node_name
from orchestr8.master.protocols import NodeStore
from orchestr8.names import NameGenerator
from orchestr8.rpc.service import NODES, MessageStream, RpcPeer, RpcService
from orchestr8.store.view import View

_ATTEMPTS = 20  # many nodes may say at once that they have it


class FetchParams(msgspec.Struct, frozen=True, kw_only=True):
    digest: str
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0


class LoadedParams(msgspec.Struct, frozen=True, kw_only=True):
    image: str
    on: LoadedOn


class CheckParams(msgspec.Struct, frozen=True, kw_only=True):
    images: Annotated[tuple[str, ...], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)]


class LoadedImageService:
    """Answers the image calls of nodes."""

    def __init__(self, store: NodeStore, workers: WorkerSessions, names: NameGenerator, chance: random.Random) -> None:
        self._store = store
        self._workers = workers
        self._names = names
        self._chance = chance

    def service(self) -> RpcService:
        methods = {"image.loaded": self._loaded, "image.check": self._check}
        return RpcService(methods, {"image.fetch": self._fetch}, roles=(NODES,))

    async def _fetch(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, FetchParams)
        requesting_node = node_name(peer)
        nodes = [node for node in nodes_with_blob(self._store.view(), request.digest) if node != requesting_node]
        self._chance.shuffle(nodes)
        problems: list[str] = []
        for node in nodes:
            sent = False
            try:
                get = {"digest": request.digest, "offset": request.offset}
                async with self._workers.open_stream(node, "image.blob.get", get) as source:
                    async for piece in source:
                        sent = True
                        await stream.send(piece)
                return
            except (Unavailable, NotFound) as error:
                if sent:  # the node asks again for the rest
                    raise
                problems.append(f"{node}: {error.message}")
        raise Unavailable(
            f"no node that has {request.digest} can be asked now ({'; '.join(problems) or 'there is none'})"
        )

    async def _loaded(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        report = msgspec.convert(params, LoadedParams)
        if report.on.node != node_name(peer):
            raise Forbidden(f"node {node_name(peer)} may not speak for node {report.on.node}")
        for _ in range(_ATTEMPTS - 1):
            try:
                return await self._record(report)
            except Conflict:
                continue
        return await self._record(report)

    async def _record(self, params: LoadedParams) -> dict[str, Any]:
        image = self._store.view().get(LoadedImage, "", params.image)
        if image is None:
            raise NotFound(f"loaded image {params.image} is gone")
        shall = with_node_state(image, params.on)
        if shall != image:
            step = TransactionStep((unchanged(image),), (put(shall),))
            await self._store.propose(transaction(self._names.uid(), [step]))
        return {}

    async def _check(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        request = msgspec.convert(params, CheckParams)
        node_name(peer)
        await self._store.read_barrier()  # a master that is cut off must not have images removed
        view = self._store.view()
        return {"gone": [name for name in request.images if view.get(LoadedImage, "", name) is None]}


def nodes_with_blob(view: View, digest: str) -> list[str]:
    """Return the nodes that have a blob, as far as is known. Only blobs of images that exist now are handed on."""
    nodes: dict[str, None] = {}
    for image in view.list(LoadedImage):
        if any(blob.digest == digest for blob in image.spec.blobs):
            nodes |= {entry.node: None for entry in image.status.nodes if entry.state == LOADED}
            if image.spec.source:
                nodes[image.spec.source] = None
    return list(nodes)


def with_node_state(image: LoadedImage, on: LoadedOn) -> LoadedImage:
    """Return the image with this node's state in place of what the node reported before."""
    others = [entry for entry in image.status.nodes if entry.node != on.node]
    nodes = tuple(sorted([*others, on], key=lambda entry: entry.node))
    return msgspec.structs.replace(image, status=LoadedImageStatus(nodes=nodes))
