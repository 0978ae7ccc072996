"""Brings every image that was loaded by hand to this node, and removes those that are gone.

What is missing of an image is asked of the masters, who hand it on from a node that has it; what is here is never asked
for again, and a blob that was cut off is continued. An image goes only when a master that has heard the others says
that it was removed: a master of an older version, which knows nothing of such images, does not answer that question.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.api.images.loaded_image import FAILED, FETCHING, LOADED, ImageBlob, LoadedImage, LoadedOn
from orchestr8.api.images.names import normalize
from orchestr8.errors import BadRequest, Conflict, NotFound, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.images.loaded_blobs import archive
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable
from orchestr8.worker.runtime.image_store import ImagePullFailed

FILE = "loaded-images"
_LOOK_SECONDS = 60.0
_RETRY_SECONDS = 3.0
_CALL_SECONDS = 10.0
_SILENT_SECONDS = 30.0  # without a byte of a blob that is fetched
_ORPHAN_SECONDS = 3600.0  # after this time blobs that never became an image are removed


class LoadedRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Records what this node has loaded of one LoadedImage."""

    names: tuple[str, ...]
    digests: tuple[str, ...]


class _Saved(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1
    images: Mapping[str, LoadedRecord] = {}


class LoadedImages:
    """Loads images that were loaded by hand, and removes them. ``connection()``: the one to the present master, if
    any."""

    def __init__(
        self, context: AgentContext, images: ImageManager, connection: Callable[[], RpcConnection | None]
    ) -> None:
        self._context = context
        self._images = images
        self._find_connection = connection
        self._records: dict[str, LoadedRecord] = {}
        self._checked: set[str] = set()  # images that the runtime was found to have since the agent started
        self._received: dict[str, int] = {}
        self._loaded: dict[str, LoadedOn] = {}  # as reported to the masters; what they show may be older
        self._expected: set[str] = set()  # blobs of images that are being sent here
        self._woken = Wakeup()

    def changed(self) -> None:
        self._woken.set()

    def received(self, digest: str, count: int) -> None:
        """Count the bytes of a blob that came.

        0 bytes: an operator is about to load an image with this blob. If it belongs to no known image, it must stay
        until the new one is known, whatever has become of an earlier image with it.
        """
        images = self._context.assignments().loaded_images()
        if not any(blob.digest == digest for image in images for blob in image.spec.blobs):
            self._expected.add(digest)
        self._received[digest] = self._received.get(digest, 0) + count

    async def run(self) -> None:
        self._records = _load(await self._context.host.load(FILE))
        while True:
            assigned = {image.metadata.name: image for image in self._context.assignments().loaded_images()}
            settled = True
            for image in assigned.values():
                settled = await self._settle(image) and settled
            settled = await self._remove_others(assigned) and settled
            await self._tidy(assigned)
            with trio.move_on_after(_LOOK_SECONDS if settled else _RETRY_SECONDS):
                await self._woken.wait()

    # -- bringing -------------------------------------------------------------------------------------

    async def _settle(self, image: LoadedImage) -> bool:
        """Bring the image to this node. Return whether nothing is left to do."""
        try:
            await self._bring(image)
            return await self._report(image, LOADED)
        except (Unavailable, NotFound, Conflict, RuntimeUnavailable, trio.TooSlowError) as error:
            get_logger().info("an image has yet to come", image=image.spec.names, why=str(error) or "no answer")
            await self._report(image, FETCHING)
        except (BadRequest, ImagePullFailed, RuntimeFailed, VolumeFailed) as error:
            get_logger().error("an image cannot be loaded", image=image.spec.names, why=str(error))
            await self._report(image, FAILED, str(error))
        return False

    async def _bring(self, image: LoadedImage) -> None:
        name, store = image.metadata.name, self._context.runtime.images
        before = self._records.get(name)
        same = before is not None and before.names == image.spec.normalized_names
        if same and (name in self._checked or await self._is_here(image)):
            self._checked.add(name)
            return
        for blob in image.spec.blobs:
            await self._fetch(blob)
        await store.load(archive(image, self._context.host.blobs))
        first, *others = image.spec.normalized_names
        for other in others:
            repository, _, tag = other.rpartition(":")
            await store.tag(first, repository, tag)
        for old in before.names if before is not None else ():
            if old not in image.spec.normalized_names:
                await store.remove(old)
        self._images.forget_all()
        digests = tuple(blob.digest for blob in image.spec.blobs)
        self._records[name] = LoadedRecord(names=image.spec.normalized_names, digests=digests)
        await self._save()
        self._checked.add(name)
        get_logger().info("loaded an image", image=image.spec.names)

    async def _is_here(self, image: LoadedImage) -> bool:
        return all([await self._context.runtime.images.find(name) is not None for name in image.spec.normalized_names])

    async def _fetch(self, blob: ImageBlob) -> None:
        """Fetch a blob from the masters. Raises BadRequest when another one came than was asked for."""
        blobs = self._context.host.blobs
        received = await blobs.look(blob.digest)
        if received.complete:
            return
        params = {"digest": blob.digest, "offset": received.here_bytes}
        async with self._connection().stream("image.fetch", params) as stream:
            while not received.complete:
                with trio.fail_after(_SILENT_SECONDS):
                    try:
                        piece = bytes(await stream.receive())
                    except trio.EndOfChannel:
                        raise Unavailable(f"{blob.digest} ended after {received.here_bytes} bytes") from None
                received = await blobs.append(blob.digest, received.here_bytes, piece, blob.size_bytes)
                self.received(blob.digest, len(piece))

    async def _report(self, image: LoadedImage, state: str, message: str = "") -> bool:
        """Report the state of the image here. Return whether the masters know it."""
        node = self._context.settings.node_name
        reported = next((entry for entry in image.status.nodes if entry.node == node), None)
        count = sum(self._received.get(blob.digest, 0) for blob in dict.fromkeys(image.spec.blobs))
        if (
            reported is not None
            and state == reported.state
            and message == reported.message
            and (state != FETCHING or not count)
        ):
            return True
        entry = LoadedOn(node=node, state=state, message=message, bytes_received=count)
        if state == LOADED:
            entry = self._loaded.get(image.metadata.name, entry)
        try:
            params = {"image": image.metadata.name, "on": msgspec.to_builtins(entry)}
            with trio.fail_after(_CALL_SECONDS):
                await self._connection().call("image.loaded", params)
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("no master takes down what is loaded here", why=str(error) or "no answer")
            return False
        if state == LOADED:  # a blob that another image has, too, counts once
            self._loaded[image.metadata.name] = entry
            for blob in image.spec.blobs:
                self._received.pop(blob.digest, None)
        return True

    # -- taking away ----------------------------------------------------------------------------------

    async def _remove_others(self, assigned: Mapping[str, LoadedImage]) -> bool:
        """Remove images that a master says are gone. Return whether one has answered. What a container is made of
        stays, and is tried again later."""
        doubtful = [name for name in self._records if name not in assigned]
        if not doubtful:
            return True
        try:
            with trio.fail_after(_CALL_SECONDS):
                answer: Any = await self._connection().call("image.check", {"images": doubtful})
            for name in answer["gone"]:
                record = self._records[name]
                still = {each for image in assigned.values() for each in image.spec.normalized_names}
                removed = [
                    await self._context.runtime.images.remove(each) for each in record.names if each not in still
                ]
                if all(removed):
                    del self._records[name]
                    self._loaded.pop(name, None)
                    self._checked.discard(name)
                    await self._save()
                    await self._drop(record.digests, assigned)
            self._images.forget_all()
        except (Orchestr8Error, trio.TooSlowError, KeyError) as error:
            get_logger().info("images that may have been removed stay for now", why=str(error) or "no answer")
            return False
        return True

    async def _drop(self, digests: tuple[str, ...], assigned: Mapping[str, LoadedImage]) -> None:
        needed = self._needed(assigned)
        for digest in digests:
            if digest not in needed and digest not in self._expected:
                await self._context.host.blobs.remove(digest)
                self._received.pop(digest, None)

    async def _tidy(self, assigned: Mapping[str, LoadedImage]) -> None:
        """Remove blobs of a load that was given up."""
        needed = self._needed(assigned)
        self._expected -= needed
        for blob in await self._context.host.blobs.everything():
            if blob.digest not in needed and blob.touched_seconds_ago > _ORPHAN_SECONDS:
                await self._context.host.blobs.remove(blob.digest)
                self._expected.discard(blob.digest)

    def _needed(self, assigned: Mapping[str, LoadedImage]) -> set[str]:
        needed = {blob.digest for image in assigned.values() for blob in image.spec.blobs}
        return needed | {digest for record in self._records.values() for digest in record.digests}

    # -- inside ---------------------------------------------------------------------------------------

    def _connection(self) -> RpcConnection:
        connection = self._find_connection()
        if connection is None:
            raise Unavailable("no master is connected")
        return connection

    async def _save(self) -> None:
        await self._context.host.save(FILE, msgspec.json.encode(_Saved(images=self._records)))


def _load(data: bytes | None) -> dict[str, LoadedRecord]:
    """Read the records. An unreadable file makes the node load its images again."""
    try:
        saved = msgspec.json.decode(data or b"{}", type=_Saved).images
    except (msgspec.DecodeError, msgspec.ValidationError):
        return {}
    return {
        name: LoadedRecord(names=tuple(dict.fromkeys(map(normalize, record.names))), digests=record.digests)
        for name, record in saved.items()
    }
