"""RPC methods through which nodes share manually loaded images.

A master never stores a blob: it relays chunks within the stream's flow-control window. Source nodes are tried in random
order to spread the load.
"""

from __future__ import annotations

import random

import msgspec

from orchestr8.api.images.loaded_image import LOADED, LoadedImage, LoadedImageStatus, LoadedOn
from orchestr8.errors import Forbidden, NotFound, Unavailable
from orchestr8.master.nodes.old_builds import choose_old_build
from orchestr8.master.nodes.sessions import WorkerSessions, node_name
from orchestr8.master.state.batches import TransactionStep, key_of, put, transaction, unchanged
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.rpc.methods.workers import IMAGE_BLOB_GET
from orchestr8.rpc.service import RpcPeer, RpcService
from orchestr8.store.command import Delete
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Attempts

_ATTEMPTS = 20  # many nodes may report the image concurrently


class LoadedImageService:
    """Handler of the nodes' image requests."""

    def __init__(
        self, store: NodeStore, workers: WorkerSessions, names: NameGenerator, rng: random.Random, clock: Clock
    ) -> None:
        self._clock = clock
        self._store = store
        self._workers = workers
        self._names = names
        self._rng = rng

    def service(self) -> RpcService:
        return RpcService(
            node_rpc.IMAGE_FETCH.handled_by(self._fetch),
            node_rpc.IMAGE_LOADED.handled_by(self._loaded),
            node_rpc.IMAGE_CHECK.handled_by(self._check),
            node_rpc.IMAGE_RECLAIM.handled_by(self._reclaim),
        )

    async def _fetch(self, peer: RpcPeer, request: node_rpc.FetchParams, stream: ReplyStream[bytes]) -> None:
        requesting_node = node_name(peer)
        nodes = [node for node in nodes_with_blob(self._store.view(), request.digest) if node != requesting_node]
        self._rng.shuffle(nodes)
        problems: list[str] = []
        for node in nodes:
            sent = False
            try:
                async with IMAGE_BLOB_GET.open_on(self._workers, node, request) as source:
                    async for chunk in source:
                        sent = True
                        await stream.send(chunk)
                return
            except (Unavailable, NotFound) as error:
                if sent:  # the node requests the remainder again
                    raise
                problems.append(f"{node}: {error.message}")
        raise Unavailable(f"no node that has {request.digest} is reachable ({'; '.join(problems) or 'no node has it'})")

    async def _loaded(self, peer: RpcPeer, report: node_rpc.LoadedParams) -> None:
        if report.on.node != node_name(peer):
            raise Forbidden(f"node {node_name(peer)} may not report on behalf of node {report.on.node}")
        attempts = Attempts(_ATTEMPTS)
        while True:
            with attempts:
                return await self._record(report)

    async def _record(self, params: node_rpc.LoadedParams) -> None:
        image = self._store.view().get(LoadedImage, "", params.image)
        if image is None:
            raise NotFound(f"loaded image {params.image} no longer exists")
        updated = with_node_state(image, params.on)
        if updated != image:
            step = TransactionStep((unchanged(image),), (put(updated),))
            await self._store.propose(transaction(self._names.uid(), [step]))

    async def _check(self, peer: RpcPeer, request: node_rpc.CheckParams) -> node_rpc.DeletedImages:
        node_name(peer)
        await self._store.read_barrier()  # a partitioned master must not cause images to be removed
        view = self._store.view()
        return node_rpc.DeletedImages([name for name in request.images if view.get(LoadedImage, "", name) is None])

    async def _reclaim(self, peer: RpcPeer, request: node_rpc.ReclaimParams) -> node_rpc.ReclaimedImage:
        node_name(peer)
        attempts = Attempts(_ATTEMPTS)
        while True:
            with attempts:
                return await self._delete_old_build(request)

    async def _delete_old_build(self, request: node_rpc.ReclaimParams) -> node_rpc.ReclaimedImage:
        await self._store.read_barrier()
        if (chosen := choose_old_build(self._store.view(), request, self._clock.settled_now())) is None:
            return node_rpc.ReclaimedImage()
        image, revisions = chosen
        deleted = [image, *(each.obj for each in revisions)]
        read = (*deleted, *(each.owner for each in revisions))  # a rollback changes the owner first
        step = TransactionStep(tuple(map(unchanged, read)), tuple(Delete(key_of(each)) for each in deleted))
        await self._store.propose(transaction(self._names.uid(), [step]))
        rollbacks = tuple((each.obj.metadata.namespace, each.describe()) for each in revisions)
        return node_rpc.ReclaimedImage(image.metadata.name, rollbacks)


def nodes_with_blob(view: View, digest: str) -> list[str]:
    """Return the nodes known to have a blob. Only blobs of existing images are shared."""
    nodes: dict[str, None] = {}
    for image in view.list(LoadedImage):
        if any(blob.digest == digest for blob in image.spec.blobs):
            nodes |= {entry.node: None for entry in image.status.nodes if entry.state == LOADED}
            if image.spec.source:
                nodes[image.spec.source] = None
    return list(nodes)


def with_node_state(image: LoadedImage, on: LoadedOn) -> LoadedImage:
    """Return the image with the node's previous state replaced by ``on``."""
    others = [entry for entry in image.status.nodes if entry.node != on.node]
    nodes = tuple(sorted([*others, on], key=lambda entry: entry.node))
    return msgspec.structs.replace(image, status=LoadedImageStatus(nodes=nodes))
