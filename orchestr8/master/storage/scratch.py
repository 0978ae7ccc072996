"""Follow the temporary pods of the leader's work on a database, and remove its temporary claims."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import ContainerStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.trash_messages import TrashListRequest, TrashPurgeRequest
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.storage.purges import purge_entry
from orchestr8.master.storage.trash.survey import survey_trash

POLL_SECONDS = 0.1
_START_SECONDS, _STUCK_SECONDS, _PURGE_SECONDS = 900.0, 30.0, 60.0
_STARTING = ("ContainerCreating", "PodInitializing")
_LOG_LINES = 6


class ContainerFailed(OperationFailed):
    """A container has run and failed. ``log`` is the end of its log, which may quote data."""

    def __init__(self, message: str, log: str) -> None:
        super().__init__(message)
        self.log = log


class PodProgress:
    """Distinguishes a pod that is slow from one that has failed or cannot start."""

    def __init__(self) -> None:
        self._started = self._unstuck = trio.current_time()

    def check(self, pod: Pod) -> None:
        """Raises ContainerFailed, or OperationFailed if the fault is not the container's."""
        now, statuses = trio.current_time(), (*pod.status.container_statuses, *pod.status.init_container_statuses)
        if pod.status.reason and pod.has_finished:
            raise OperationFailed(f"pod {pod.metadata.name} was stopped: {pod.status.message or pod.status.reason}")
        for status in statuses:
            for state in (status.state, status.last_state):
                if state is not None and (ended := state.terminated) is not None and ended.exit_code:
                    why = "ran out of memory" if ended.reason == "OOMKilled" else f"exited with code {ended.exit_code}"
                    log = "\n".join((ended.message or "").strip().splitlines()[-_LOG_LINES:])
                    raise ContainerFailed(f"pod {pod.metadata.name} {why}", log)
        obstacle = _obstacle(pod)
        self._unstuck = self._unstuck if obstacle else now
        is_late = pod.status.phase == "Pending" and now - self._started >= _START_SECONDS
        if is_late or now - self._unstuck >= _STUCK_SECONDS:
            raise OperationFailed(f"pod {pod.metadata.name} cannot start: {obstacle or 'it is still pending'}")


async def wait_for_success(deps: FeatureDeps, namespace: str, name: str, pause: Callable[[], Awaitable[None]]) -> None:
    """Wait until a pod's only container has succeeded. Raises as ``PodProgress.check`` does."""
    progress = PodProgress()
    await deps.store.read_barrier()
    while (pod := deps.store.view().get(Pod, namespace, name)) is not None and not pod.metadata.deletion_timestamp:
        if any(map(_has_succeeded, pod.status.container_statuses)):  # however a sidecar ends
            return
        progress.check(pod)
        if pod.has_finished:
            raise OperationFailed(f"pod {name} has failed")
        await pause()
    raise OperationFailed(f"pod {name} was deleted before it had finished")


async def delete_object(client: ObjectClient, obj: Pod | PersistentVolumeClaim) -> None:
    """Delete the object if it still exists, and never a successor with its name."""
    meta = obj.metadata
    target = client.target("v1", obj.kind, meta.namespace, meta.name)
    try:
        await client.request("DELETE", target, {"preconditions": {"uid": meta.uid}})
    except RequestRejected as error:
        if error.status != 404 and ((live := await client.find(target)) and live["metadata"]["uid"] == meta.uid):
            raise


async def discard_claim(deps: FeatureDeps, client: ObjectClient, claim: PersistentVolumeClaim, user: str) -> None:
    """Delete a claim that holds only a copy, and purge it from the trash, where it would pass for lost data."""
    await delete_object(client, claim)
    await purge_claims(deps, [claim], user)


async def purge_claims(deps: FeatureDeps, claims: Iterable[PersistentVolumeClaim], user: str) -> None:
    """Wait a while for the data of deleted claims to arrive in the trash, and purge it on behalf of ``user``.

    A user can name any volume in a claim, so only the entries that record the claim's UID are its own.
    """
    bound = [each for each in claims if each.status.phase == "Bound"]
    uids = {each.metadata.uid for each in bound}
    remaining = {each.spec.volume_name for each in bound if each.spec.volume_name}
    request = TrashListRequest(volumes=frozenset(remaining))
    with trio.move_on_after(_PURGE_SECONDS), suppress(Orchestr8Error):  # otherwise the entries expire
        while remaining:
            listed = (await survey_trash(deps.store.view(), deps.sessions, request)).items
            items = [each for each in listed if request.selects(each.entry) and each.entry.origin.claim_uid in uids]
            for each in items:
                purge = TrashPurgeRequest(entry=each.entry.id, export=each.export)
                await purge_entry(deps, each.node, purge, each.entry.origin, user)
            remaining -= {each.entry.origin.volume for each in items if each.entry.origin.reason == DELETED}
            await trio.sleep(1 if remaining else 0)


def _has_succeeded(status: ContainerStatus) -> bool:
    return status.state is not None and status.state.terminated is not None and not status.state.terminated.exit_code


def _obstacle(pod: Pod) -> str:
    for status in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        waiting = status.state.waiting if status.state is not None else None
        if waiting is not None and waiting.reason not in _STARTING:
            return waiting.message or waiting.reason or ""
    refusals = (each for each in pod.status.conditions if each.type == "PodScheduled" and each.status == "False")
    return next((each.message or "no node fits" for each in refusals), "")
