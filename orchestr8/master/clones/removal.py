"""The leader's jobs that delete the copies which have expired, have lost their branch or were never completed.

A preview whose data was lost with its host is deleted too, so that previews.py creates it again.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import DIRECTORY_CREATED, NO_BACKUP, RESTORE_PENDING
from orchestr8.logs import get_logger
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.clones.record import NamespaceCopy, all_copies, find_copy
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.sources import record as sources
from orchestr8.master.storage import scratch
from orchestr8.master.storage.snapshots.sources import volume_of_claim
from orchestr8.pki.certificates import ADMINS
from orchestr8.store.view import View
from orchestr8.util.clock import Clock

SYSTEM_USER = Identity("system:clones", (ADMINS,))
_BRANCH_GONE = "its branch is no longer previewed"
_REHEARSED = "its rehearsal has ended"
_DELETE_SECONDS = 120.0


def removal_jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    for copy in all_copies(view):
        if removal_reason(view, copy, deps.clock):
            yield LeaderJob(copy.uid, partial(_remove, deps, copy.name), copy.name)


def removal_reason(view: View, copy: NamespaceCopy, clock: Clock) -> str:
    """Return why the copy is due for deletion, or ""."""
    if copy.rehearsal:
        release = find_operation(view, copy.source, copy.rehearsal)
        return _REHEARSED if release is None or release.is_finished or release.status.committed else ""
    if not copy.is_complete:
        operation = find_operation(view, copy.source, copy.operation)
        return "its operation has ended" if operation is None or operation.is_finished else ""
    if copy.preview is not None:
        source = sources.read(view, sources.key_of(copy.source, copy.preview.application))
        followed = source.application if source is not None else None
        if followed is None or copy.preview.branch not in followed.branches:
            return _BRANCH_GONE
        return "its data is lost and has no backup" if _has_lost_data(view, copy.name) else ""
    return "it has expired" if copy.expires_at and copy.expires_at <= clock.settled_now(copy.created_at) else ""


async def delete_copy(deps: ApiDeps, name: str, uid: str, *, purge_for: str) -> bool:
    """Delete the namespace if it still has this UID, and return whether it has disappeared in time.

    If ``purge_for`` names a user, its volumes are purged from the trash. They expire anyway if this is interrupted.
    """

    def exists() -> bool:
        namespace = deps.store.view().get(Namespace, "", name)
        return namespace is not None and namespace.metadata.uid == uid

    if not exists():
        return True
    client = ObjectClient.acting_as(deps, SYSTEM_USER)
    claims = list(_claims_with_data(deps.store.view(), name))
    await client.request("DELETE", client.target("v1", "Namespace", "", name), {"preconditions": {"uid": uid}})
    with trio.move_on_after(_DELETE_SECONDS):
        while exists():  # noqa: ASYNC110 - the store has no event for this
            await trio.sleep(scratch.POLL_SECONDS)
    if purge_for and not exists():
        await scratch.purge_claims(deps, claims, purge_for)
    return not exists()


def _has_lost_data(view: View, namespace: str) -> bool:
    claims = view.list(PersistentVolumeClaim, namespace)
    volumes = (volume_of_claim(view, namespace, each.metadata.name) for each in claims)
    return any(
        not isinstance(each, str) and each.metadata.annotations.get(RESTORE_PENDING) == NO_BACKUP for each in volumes
    )


def _claims_with_data(view: View, namespace: str) -> Iterator[PersistentVolumeClaim]:
    for claim in view.list(PersistentVolumeClaim, namespace):
        volume = volume_of_claim(view, namespace, claim.metadata.name)
        if not isinstance(volume, str) and DIRECTORY_CREATED in volume.metadata.annotations:
            yield claim


async def _remove(deps: ApiDeps, name: str, job: StartedJob) -> None:
    await deps.store.read_barrier()  # the TTL may just have been extended
    view = deps.store.view()
    if (copy := find_copy(view, name)) is not None and (reason := removal_reason(view, copy, deps.clock)):
        job.must_finish = True
        get_logger().info("deleting a copy of a namespace", namespace=name, why=reason)
        await delete_copy(
            deps, name, copy.uid, purge_for=SYSTEM_USER.user if reason in (_BRANCH_GONE, _REHEARSED) else ""
        )
