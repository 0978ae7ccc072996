"""Release the pinned locks that belong to no operation, because it was deleted or an earlier release set them."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.volume_rules.data_rollback import unfinished_rollback


def orphaned_lock_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    """An interrupted rollback keeps its locks, because its volumes may not match its images until a rewind ends it."""
    view = deps.store.view()
    pinned = list(filter(lock_steps.is_pinned, view.list(PersistentVolume)))
    owners = {each.id for each in unfinished_requests(view)} if pinned else set()
    for volume in (
        each for each in pinned if lock_steps.owner_id(each) not in owners and not unfinished_rollback(each)
    ):
        mark = lock_steps.holder_of(volume)
        yield LeaderJob((volume.metadata.uid, mark), partial(_release, deps, volume, mark))


async def _release(deps: FeatureDeps, volume: PersistentVolume, mark: str, run: StartedJob) -> None:
    await propose_steps(deps, partial(lock_steps.release_step, volumes=(volume,), mark=mark))
