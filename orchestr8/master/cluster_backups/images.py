"""The leader's jobs that have nodes back up, restore and prune loaded images."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.meta import ObjectMeta
from orchestr8.backup.restic import image_messages as image_rpc
from orchestr8.backup.restic.image_messages import IMAGE_REPOSITORY, ImageBackupRequest, ImagePruneRequest
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import JobSource, LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.volume_rules import image_backups as rules
from orchestr8.master.volume_rules.backup_target import put_settings, target_repository
from orchestr8.master.volume_rules.former_targets import former_repositories
from orchestr8.master.volume_rules.image_backups import RECORD_FIELD, RECORD_KEY, ImageBackupRecord, ImageJob
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.store.command import ABSENT, Compare
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_BACKOFF = Backoff(5.0, 600.0)
_ERROR_CHARS = 300
_URGENT = TurnLimit("restores of the images that pods wait for", 1)
_BACKGROUND = TurnLimit("other image jobs", 1)  # a prune must not overlap a backup


def _jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    for job in rules.needed_jobs(deps.store.view(), deps.clock.now()):
        yield LeaderJob(job.id, partial(_perform, deps, job), backoff=_BACKOFF)


IMAGE_JOBS = JobSource("an image backup or restore", _jobs, ("LoadedImage", "Node"))


async def _perform(deps: FeatureDeps, job: ImageJob, run: StartedJob) -> None:
    node = job.nodes[run.failures % len(job.nodes)]
    async with run.turn(_URGENT if job.is_urgent else _BACKGROUND):
        run.must_finish = True  # a restore ends the need for itself before its outcome is recorded
        await (_prune(deps, node) if job.image is None else _copy(deps, node, job.action, job.image))


async def _copy(deps: FeatureDeps, node: str, action: str, image: LoadedImage) -> None:
    address = rules.read_image_record(deps.store.view()).address
    try:
        if action == "restore":
            address = await _restore(deps, node, image)  # an image from a former target still needs its backup
        else:
            repository = target_repository(deps.store.view(), IMAGE_REPOSITORY)
            request = ImageBackupRequest(repository=repository, blobs=image.spec.blobs)
            await _call(deps, node, image_rpc.IMAGE_BACKUP_CREATE, request)
    except Orchestr8Error as error:
        failure = f"node {node} cannot {action} the image: {error.message[:_ERROR_CHARS]}"
        await _update_record(deps, address, lambda record: rules.with_outcome(record, image, failure, deps.clock.now()))
        raise
    await _update_record(deps, address, lambda record: rules.with_outcome(record, image, "", deps.clock.now()))


async def _restore(deps: FeatureDeps, node: str, image: LoadedImage) -> str:
    """Return the address of the target that had the image."""
    current, errors = target_repository(deps.store.view(), IMAGE_REPOSITORY), []
    for repository in (current, *former_repositories(deps.store.view(), current, image)):
        request = ImageBackupRequest(repository=repository, blobs=image.spec.blobs)
        try:
            await _call(deps, node, image_rpc.IMAGE_BACKUP_RESTORE, request)
        except Orchestr8Error as error:
            errors.append(error)
        else:
            return repository.address
    raise errors[-1]


async def _prune(deps: FeatureDeps, node: str) -> None:
    view, now = deps.store.view(), deps.clock.now()
    cutoff = deps.clock.settled_now() - rules.KEEP_UNUSED
    kept = rules.without_expired(view, rules.read_image_record(view), now, cutoff)
    repository = target_repository(view, IMAGE_REPOSITORY)
    request = ImagePruneRequest(repository=repository, keep=tuple(kept.images), cutoff=cutoff)
    present = await _call(deps, node, image_rpc.IMAGE_BACKUP_PRUNE, request)
    # An image that the target has lost leaves the record, and so is backed up again.
    pruned = msgspec.structs.replace(kept, images={key: state for key, state in kept.images.items() if key in present})
    await _update_record(deps, kept.address, lambda record: pruned)


async def _call(deps: FeatureDeps, node: str, method: RpcStream[Params, None, Received], request: Params) -> Received:
    with trio.move_on_after(limits.VOLUME_COPY_SECONDS), suppress(trio.EndOfChannel):
        async with method.open_on(deps.sessions, node, request) as stream:
            return await stream.receive()
    raise Unavailable("it did not respond")


async def _update_record(
    deps: FeatureDeps, address: str, update: Callable[[ImageBackupRecord], ImageBackupRecord]
) -> None:
    """Change the record, unless the target is no longer the one at ``address``."""

    def step(view: View) -> TransactionStep | None:
        before, stored = rules.read_image_record(view), view.stored(*RECORD_KEY)
        if before.address != address or (record := update(before)) == before:
            return None
        metadata = ObjectMeta(name=RECORD_KEY.name, namespace=RECORD_KEY.namespace)
        fresh = ConfigMap(metadata=metadata, data={RECORD_FIELD: msgspec.json.encode(record).decode()})
        unchanged = Compare(RECORD_KEY, stored.revision if stored else ABSENT)
        return TransactionStep((unchanged,), (put_settings(view, fresh, deps.names, deps.clock.now()),))

    await propose_steps(deps, step)
