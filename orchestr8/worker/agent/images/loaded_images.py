"""Replicates manually loaded images to this node, and removes those that were deleted.

Missing blobs are requested from the masters, which relay them from a node that has them. Existing blobs are never
fetched again, and interrupted transfers resume. An image is removed only when an up-to-date master confirms its
deletion.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.images.loaded_image import FAILED, FETCHING, LOADED, ImageBlob, LoadedImage, LoadedOn
from orchestr8.api.images.names import normalize
from orchestr8.error_boundary import raising
from orchestr8.errors import Conflict, NotFound, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import (
    IMAGE_CHECK,
    IMAGE_FETCH,
    IMAGE_LOADED,
    IMAGE_RECLAIM,
    CheckParams,
    FetchParams,
    LoadedParams,
    ReclaimParams,
    ReclaimUrgency,
)
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.images.loaded_blobs import archive
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable
from orchestr8.worker.runtime.image_store import ImagePullFailed

FILE = "loaded-images"
_RESYNC_SECONDS = 60.0
_RETRY_SECONDS = 3.0
_PROGRESS_SECONDS = 1.0  # each report is a write that every node receives, so larger clusters report less often
_NODES_PER_INTERVAL = 5
_CALL_SECONDS = 10.0
_REMOVAL_SECONDS, _POLL_SECONDS = 30.0, 0.1
_LOST_ROLLBACKS_KEPT = 100
_IDLE_TIMEOUT_SECONDS = 30.0  # the longest wait for more data of a blob
_ORPHAN_SECONDS = 3600.0  # blobs that never became part of an image are removed after this time
_UNDO_SECONDS = 86_400  # how long the blobs of an image stay after a restore of the cluster has removed it


class LoadedRecord(msgspec.Struct, frozen=True, kw_only=True):
    """This node's record of one LoadedImage."""

    names: tuple[str, ...]
    digests: tuple[str, ...]
    is_private: bool = False
    seen_revision: int = 0  # the image existed at this revision, which is recent enough to reveal a restore's jump
    kept_until: float = 0  # a Unix time


class _Saved(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1
    images: Mapping[str, LoadedRecord] = {}


class LoadedImages:
    """Syncs this node's manually loaded images. ``connection()`` returns the current master connection, if any."""

    def __init__(
        self,
        context: AgentContext,
        images: ImageManager,
        connection: Callable[[], RpcConnection | None],
        on_loaded: Callable[[], None],
    ) -> None:
        self._context = context
        self._images = images
        self._find_connection = connection
        self._records: dict[str, LoadedRecord] = {}
        self._checked: set[str] = set()  # images confirmed to be in the runtime since the agent started
        self._received: dict[str, int] = {}
        self._loaded: dict[str, LoadedOn] = {}  # as last reported; the masters' copy may lag
        self._expected: set[str] = set()  # blobs of uploads in progress
        self._reporting, self._removing = trio.Lock(), trio.Lock()
        self._woken = Wakeup()
        self._on_loaded = on_loaded
        self._built: dict[str, set[str]] = {}  # the blobs of builds whose LoadedImage has not arrived, by manifest
        self._lost_rollbacks: list[tuple[str, str]] = []  # the namespace and message, until a build there shows it
        images.on_missing = self._check_again

    def changed(self) -> None:
        self._woken.set()

    def received(self, digest: str, count: int) -> None:
        """Count received bytes of a blob.

        A count of 0 means that an operator is about to load an image with this blob. If no known image uses the blob,
        it must be kept until the new image is known, even if an earlier image that used it is deleted.
        """
        images = self._context.assignments().loaded_images()
        if not any(blob.digest == digest for image in images for blob in image.spec.blobs):
            self._expected.add(digest)
        self._received[digest] = self._received.get(digest, 0) + count

    def keep(self, blobs: Sequence[ImageBlob]) -> None:
        """Keep the blobs of an image that was built here until its LoadedImage arrives."""
        self._built[blobs[0].digest] = {each.digest for each in blobs}

    async def delete_old_build(self, urgency: ReclaimUrgency, budget_bytes: int = 0) -> bool:
        """Have a master delete one old build, and wait until its space is free. Return whether there was one."""
        try:
            with trio.fail_after(_CALL_SECONDS):
                deleted = await IMAGE_RECLAIM.call(self._connection(), ReclaimParams(urgency, budget_bytes))
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("failed to delete an old build", why=str(error) or "timed out")
            return False
        for namespace, rollback in deleted.rollbacks:
            text = f"Deleted an old build to free disk space: you can no longer roll back {rollback} in {namespace}"
            self._context.outbox.node_warning(self._context.settings.node_name, "RollbackDeleted", text)
            self._lost_rollbacks = [*self._lost_rollbacks, (namespace, text)][-_LOST_ROLLBACKS_KEPT:]
        with trio.move_on_after(_REMOVAL_SECONDS):
            while deleted.image in self._records or self._removing.locked():  # noqa: ASYNC110 - a short, rare poll
                await trio.sleep(_POLL_SECONDS)
        return bool(deleted.image)

    def take_lost_rollbacks(self, namespace: str) -> list[str]:
        texts = [text for owner, text in self._lost_rollbacks if owner == namespace]
        self._lost_rollbacks = [each for each in self._lost_rollbacks if each[0] != namespace]
        return texts

    def _check_again(self, reference: str) -> None:
        """Load an image from its blobs again, because a pod needs it and another program has removed it."""
        if names := {name for name, record in self._records.items() if reference in record.names}:
            self._checked -= names
            self._woken.set()

    async def run(self) -> None:
        self._records = load_records(await self._context.host.load(FILE))
        self._publish_private_names()
        while True:
            settled = await self._sync_images()
            current = self._context.assignments()
            assigned = {image.metadata.name: image for image in current.loaded_images()}
            async with self._removing:
                settled = await self._remove_deleted(assigned, current.revision) and settled
                await self._mark_seen(assigned, current.revision)
            await self._remove_orphaned_blobs(assigned)
            with trio.move_on_after(_RESYNC_SECONDS if settled else _RETRY_SECONDS):
                await self._woken.wait()

    # -- loading --------------------------------------------------------------------------------------

    async def _sync_images(self) -> bool:
        """Load the images, most urgent first. Return whether nothing is left to do."""
        settled, done, queue = True, set[str](), by_urgency(self._context.assignments())
        while queue:
            image = queue.pop(0)
            done.add(image.metadata.name)
            is_new = image.metadata.name not in self._checked
            settled = await self._sync_image(image) and settled
            if is_new:  # a pod or a newer image may have arrived during the transfer
                queue = [each for each in by_urgency(self._context.assignments()) if each.metadata.name not in done]
        return settled

    async def _sync_image(self, image: LoadedImage) -> bool:
        """Load the image on this node and report its state. Return whether nothing is left to do."""
        try:
            with raising(RuntimeFailed, "an image load", (Orchestr8Error, trio.TooSlowError), image=image.spec.names):
                await self._load_with_progress(image)
            return await self._report(image, LOADED)
        except (Unavailable, NotFound, Conflict, RuntimeUnavailable, trio.TooSlowError) as error:
            get_logger().info("waiting for an image's blobs", image=image.spec.names, why=str(error) or "timed out")
            await self._report(image, FETCHING)
        except Orchestr8Error as error:
            get_logger().error("failed to load an image", image=image.spec.names, why=str(error))
            await self._report(image, FAILED, str(error))
        return False

    async def _load_with_progress(self, image: LoadedImage) -> None:
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            if image.metadata.name not in self._records:
                nursery.start_soon(self._report_progress, image)
            try:
                await self._load_image(image)
            except (Orchestr8Error, trio.TooSlowError) as error:
                failure = error  # raised below, so that the nursery does not wrap it in a group
            async with self._reporting:  # a cancelled report could still arrive after the final one
                nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _report_progress(self, image: LoadedImage) -> None:
        node = self._context.settings.node_name
        if any(each.node == node and each.state == FAILED for each in image.status.nodes):
            return  # the error stays visible during retries
        while True:
            await trio.sleep(_PROGRESS_SECONDS * max(1, len(image.status.nodes) / _NODES_PER_INTERVAL))
            assigned = self._context.assignments().loaded_images()
            image = next((each for each in assigned if each.metadata.name == image.metadata.name), image)
            async with self._reporting:
                await self._report(image, FETCHING)

    async def _unpack(self, image: LoadedImage) -> None:
        """Load the image into the runtime, without the layers that it already has."""
        store, blobs = self._context.runtime.images, self._context.host.blobs
        if omitted := {blob.digest for blob in image.spec.blobs[2:]} & await store.layer_digests():
            with contextlib.suppress(ImagePullFailed):  # a layer may have been removed meanwhile
                await store.load(archive(image, blobs, omitted))
                return
        await store.load(archive(image, blobs))

    async def _load_image(self, image: LoadedImage) -> None:
        name, store = image.metadata.name, self._context.runtime.images
        before = self._records.get(name)
        digests = tuple(blob.digest for blob in image.spec.blobs)
        record = LoadedRecord(
            names=image.spec.normalized_names, digests=digests, is_private=image.namespaces is not None
        )
        same = before is not None and msgspec.structs.replace(before, seen_revision=0) == record
        if same and (name in self._checked or await self._is_in_runtime(image)):
            self._checked.add(name)
            return
        for blob in image.spec.blobs:
            await self._fetch(blob)
        if record.is_private:  # its LoadedImage may be deleted before the record is saved
            self._images.private_names |= set(record.names)
        await self._unpack(image)
        first, *others = image.spec.normalized_names
        for other in others:
            repository, _, tag = other.rpartition(":")
            await store.tag(first, repository, tag)
        for old in before.names if before is not None else ():
            if old not in image.spec.normalized_names:
                await store.remove(old)
        self._images.forget_all()
        self._records[name] = record
        await self._save()
        self._checked.add(name)
        self._on_loaded()
        get_logger().info("loaded an image", image=image.spec.names)

    async def _is_in_runtime(self, image: LoadedImage) -> bool:
        return all([await self._context.runtime.images.find(name) is not None for name in image.spec.normalized_names])

    async def _fetch(self, blob: ImageBlob) -> None:
        """Fetch a blob from the masters. Raises BadRequest if the data does not match the digest."""
        blobs = self._context.host.blobs
        received = await blobs.stat(blob.digest)
        if received.complete:
            return
        params = FetchParams(digest=blob.digest, offset=received.here_bytes)
        async with IMAGE_FETCH.open(self._connection().stream, params) as stream:
            while not received.complete:
                with trio.fail_after(_IDLE_TIMEOUT_SECONDS):
                    try:
                        chunk = await stream.receive()
                    except trio.EndOfChannel:
                        raise Unavailable(
                            f"the transfer of {blob.digest} stopped after {received.here_bytes} bytes"
                        ) from None
                received = await blobs.append(blob.digest, received.here_bytes, chunk, blob.size_bytes)
                self.received(blob.digest, len(chunk))

    async def _report(self, image: LoadedImage, state: str, message: str = "") -> bool:
        """Report the image's state on this node. Return whether the masters have it."""
        node = self._context.settings.node_name
        reported = next((entry for entry in image.status.nodes if entry.node == node), None)
        count = sum(self._received.get(blob.digest, 0) for blob in dict.fromkeys(image.spec.blobs))
        if state == FETCHING:
            stored = [await self._context.host.blobs.stat(blob.digest) for blob in dict.fromkeys(image.spec.blobs)]
            count = sum(blob.here_bytes for blob in stored)
        if (
            reported is not None
            and state == reported.state
            and message == reported.message
            and (state != FETCHING or count == reported.bytes_received)
        ):
            return True
        entry = LoadedOn(node=node, state=state, message=message, bytes_received=count)
        if state == LOADED:
            entry = self._loaded.get(image.metadata.name, entry)
        try:
            with trio.fail_after(_CALL_SECONDS):
                await IMAGE_LOADED.call(self._connection(), LoadedParams(image=image.metadata.name, on=entry))
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("failed to report a loaded image's state", why=str(error) or "timed out")
            return False
        if state == LOADED:  # count a blob that several images share only once
            self._loaded[image.metadata.name] = entry
            for blob in image.spec.blobs:
                self._received.pop(blob.digest, None)
        return True

    # -- removal --------------------------------------------------------------------------------------

    async def _mark_seen(self, assigned: Mapping[str, LoadedImage], revision: int) -> None:
        cutoff = revision - limits.RESTORE_REVISIONS // 10
        if stale := [name for name, each in self._records.items() if name in assigned and each.seen_revision < cutoff]:
            for name in stale:
                self._records[name] = msgspec.structs.replace(self._records[name], seen_revision=revision)
            with contextlib.suppress(Orchestr8Error):  # an older revision only keeps blobs for longer
                await self._save()

    async def _remove_deleted(self, assigned: Mapping[str, LoadedImage], revision: int) -> bool:
        """Remove the images whose deletion a master confirms. Return whether a master responded.

        An image that a container still uses is kept and retried later. If a restore has removed the image, its blobs
        stay for a while, because they may be the only copy and the user may undo the restore.
        """
        now = self._context.clock.now().timestamp()
        unassigned = [name for name, each in self._records.items() if name not in assigned and each.kept_until <= now]
        if not unassigned:
            return True
        try:
            with trio.fail_after(_CALL_SECONDS):
                response = await IMAGE_CHECK.call(self._connection(), CheckParams(images=tuple(unassigned)))
            for name in response.gone:
                record = self._records[name]
                assigned_names = {each for image in assigned.values() for each in image.spec.normalized_names}
                removed = [
                    await self._context.runtime.images.remove(each)
                    for each in record.names
                    if each not in assigned_names
                ]
                if all(removed):
                    del self._records[name]
                    if record.names and revision - record.seen_revision >= limits.RESTORE_REVISIONS:
                        self._records[name] = msgspec.structs.replace(record, names=(), kept_until=now + _UNDO_SECONDS)
                    self._loaded.pop(name, None)
                    self._checked.discard(name)
                    await self._remove_unneeded_blobs(record.digests, assigned)  # a full disk would fail the save
                    await self._save()
            self._images.forget_all()
        except (Orchestr8Error, trio.TooSlowError, KeyError) as error:
            get_logger().info("failed to remove deleted images; will retry", why=str(error) or "timed out")
            return False
        return True

    async def _remove_unneeded_blobs(self, digests: tuple[str, ...], assigned: Mapping[str, LoadedImage]) -> None:
        needed = self._needed_digests(assigned).union(*self._built.values())
        for digest in digests:
            if digest not in needed and digest not in self._expected:
                await self._context.host.blobs.remove(digest)
                self._received.pop(digest, None)

    async def _remove_orphaned_blobs(self, assigned: Mapping[str, LoadedImage]) -> None:
        """Remove the blobs of abandoned uploads."""
        needed = self._needed_digests(assigned)
        self._expected -= needed
        self._built = {manifest: blobs for manifest, blobs in self._built.items() if manifest not in needed}
        for blob in await self._context.host.blobs.list_blobs():
            if blob.digest not in needed and blob.touched_seconds_ago > _ORPHAN_SECONDS:
                await self._context.host.blobs.remove(blob.digest)
                self._expected.discard(blob.digest)
                self._built.pop(blob.digest, None)

    def _needed_digests(self, assigned: Mapping[str, LoadedImage]) -> set[str]:
        needed = {blob.digest for image in assigned.values() for blob in image.spec.blobs}
        return needed | {digest for record in self._records.values() for digest in record.digests}

    # -- helpers --------------------------------------------------------------------------------------

    def _connection(self) -> RpcConnection:
        connection = self._find_connection()
        if connection is None:
            raise Unavailable("no master is connected")
        return connection

    def _publish_private_names(self) -> None:
        self._images.private_names = {name for each in self._records.values() if each.is_private for name in each.names}

    async def _save(self) -> None:
        self._publish_private_names()
        await self._context.host.save(FILE, msgspec.json.encode(_Saved(images=self._records)))


def by_urgency(assignments: Assignments) -> list[LoadedImage]:
    """Return the images of this node's pods first, and otherwise the newest first, so that old builds delay nothing."""
    images = assignments.loaded_images()
    pods = assignments.pods().values() if images else ()
    names = {each.image or "" for pod in pods for each in (*pod.spec.init_containers, *pod.spec.containers)}
    used = set(map(normalize, names))
    return sorted(
        images, key=lambda each: (used.isdisjoint(each.spec.normalized_names), -each.metadata.created_seconds)
    )


def load_records(data: bytes | None) -> dict[str, LoadedRecord]:
    """Decode the records. If the file is unreadable, the node loads its images again."""
    try:
        saved = msgspec.json.decode(data or b"{}", type=_Saved).images
    except (msgspec.DecodeError, msgspec.ValidationError):
        return {}
    return {
        name: msgspec.structs.replace(record, names=tuple(dict.fromkeys(map(normalize, record.names))))
        for name, record in saved.items()
    }
