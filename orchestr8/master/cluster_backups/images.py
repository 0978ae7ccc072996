"""The leader's task that has nodes back up, restore and prune loaded images, one job at a time."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.images.loaded_image import FETCHING, LoadedImage
from orchestr8.api.meta import ObjectMeta
from orchestr8.backup.restic import image_messages as image_rpc
from orchestr8.backup.restic.image_messages import ImageBackupRequest, ImagePruneRequest
from orchestr8.errors import Expired, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.master.volume_rules import image_backups as rules
from orchestr8.master.volume_rules.backup_target import put_settings, target_repository
from orchestr8.master.volume_rules.image_backups import RECORD_FIELD, RECORD_KEY, ImageBackupRecord, ImageJob
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.store.command import Key, Txn
from orchestr8.util.retries import Backoff

_TOPIC = Key("LoadedImage", "", "")
_RESYNC_SECONDS = 5.0  # notices changes of workloads, nodes and the target
_FETCHING_RESYNC_SECONDS = 1.0  # a restore may only be waiting for a node to become ready
_BACKOFF = Backoff(5.0, 600.0)
_ERROR_CHARS = 300


async def run_image_backups(leadership: TransactionProposer, deps: FeatureDeps) -> None:
    """Run until cancelled."""
    failures, retry_at = Counter[str](), dict[str, float]()
    while True:
        view = deps.store.view()
        jobs = {job.id: job for job in rules.needed_jobs(view, deps.clock.now())}
        for finished in failures.keys() - jobs.keys():
            del failures[finished], retry_at[finished]
        job = next((each for each in jobs.values() if retry_at.get(each.id, 0) <= trio.current_time()), None)
        if job is None:
            is_fetching = any(each.state == FETCHING for image in view.list(LoadedImage) for each in image.status.nodes)
            with trio.move_on_after(_FETCHING_RESYNC_SECONDS if is_fetching else _RESYNC_SECONDS), suppress(Expired):
                async with deps.store.watch(view.revision, _TOPIC) as changes:
                    await anext(changes)
            continue
        node, has_failed = job.nodes[failures[job.id] % len(job.nodes)], True
        try:
            record = await _perform(deps, job, node)
            await _write_record(leadership, deps, record)
            has_failed = job.image is not None and bool(record.error_of(job.image))
        except Orchestr8Error as error:
            get_logger().warning("an image backup job failed", job=job.id, node=node, why=error.message)
        failures[job.id] += has_failed
        # A restore that has succeeded also waits, because it seems necessary until the node's next report.
        retry_at[job.id] = trio.current_time() + _BACKOFF.after(max(failures[job.id], 1))


async def _perform(deps: FeatureDeps, job: ImageJob, node: str) -> ImageBackupRecord:
    """Run the job and return the new record. Only a prune raises its error, because it belongs to no image."""
    view, now = deps.store.view(), deps.clock.now()
    record = rules.read_image_record(view)
    if job.image is None:
        kept, repository = rules.without_expired(view, record, now), target_repository(view, image_rpc.IMAGE_REPOSITORY)
        prune = ImagePruneRequest(repository=repository, keep=tuple(kept.images), cutoff=now - rules.KEEP_UNUSED)
        present = await _call(deps, node, image_rpc.IMAGE_BACKUP_PRUNE, prune)
        # An image that the target has lost leaves the record, and so is backed up again.
        return msgspec.structs.replace(kept, images={key: kept.images[key] for key in kept.images if key in present})
    method = image_rpc.IMAGE_BACKUP_RESTORE if job.action == "restore" else image_rpc.IMAGE_BACKUP_CREATE
    try:
        repository = target_repository(view, image_rpc.IMAGE_REPOSITORY)
        await _call(deps, node, method, ImageBackupRequest(repository=repository, blobs=job.image.spec.blobs))
    except Orchestr8Error as error:
        return rules.with_outcome(
            record, job.image, f"node {node} cannot {job.action} the image: {error.message[:_ERROR_CHARS]}", now
        )
    get_logger().info("an image backup job finished", action=job.action, image=job.image.spec.names, node=node)
    return rules.with_outcome(record, job.image, "", now)


async def _call(deps: FeatureDeps, node: str, method: RpcStream[Params, None, Received], request: Params) -> Received:
    with trio.move_on_after(limits.VOLUME_COPY_SECONDS), suppress(trio.EndOfChannel):
        async with method.open_on(deps.sessions, node, request) as stream:
            return await stream.receive()
    raise Unavailable("it did not respond")


async def _write_record(leadership: TransactionProposer, deps: FeatureDeps, record: ImageBackupRecord) -> None:
    view = deps.store.view()
    if record != rules.read_image_record(view):
        metadata = ObjectMeta(name=RECORD_KEY.name, namespace=RECORD_KEY.namespace)
        stored = ConfigMap(metadata=metadata, data={RECORD_FIELD: msgspec.json.encode(record).decode()})
        await leadership.propose(Txn(deps.names.uid(), (), (put_settings(view, stored, deps.names, deps.clock.now()),)))
