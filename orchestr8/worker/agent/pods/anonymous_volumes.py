"""Report the files that a container has in anonymous volumes, and keep them for a claim.

A master has the node keep such a volume for a claim, and then replaces the pod. The first container that mounts the
claim starts only after the files are in it.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Awaitable, Callable, Mapping

import trio

from orchestr8.errors import NotFound
from orchestr8.rpc.methods import Empty, ReplyStream
from orchestr8.rpc.methods.volumes import ANONYMOUS_KEEP, ANONYMOUS_LIST, AnonymousQuery, AnonymousVolume, KeepRequest
from orchestr8.rpc.service import RpcService
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import disk_bytes, is_empty_directory
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.storage.changes import summarize_changes
from orchestr8.worker.runtime.base import Runtime, RuntimeContainer, Sandbox

_COMPARED_MAX = 40_000  # entries of both sides. A larger volume counts as changed.


def anonymous_volume_service(
    runtime: Runtime, tasks: Mapping[str, PodTask], wait_for_adoption: Callable[[], Awaitable[None]]
) -> RpcService:
    async def find(pod_uid: str, name: str) -> tuple[Sandbox, RuntimeContainer] | None:
        await wait_for_adoption()
        observed = tasks[pod_uid].observed if pod_uid in tasks else None
        container = observed.latest(name) if observed else None
        return (observed.sandbox, container) if observed and observed.sandbox and container else None

    async def describe(query: AnonymousQuery, stream: ReplyStream[list[AnonymousVolume]]) -> None:
        volumes = []
        if found := await find(query.pod_uid, query.container):
            sandbox, container = found
            for path, directory in sorted((await runtime.anonymous_volumes.directories(container.id)).items()):
                if path not in query.ignored:
                    root = await runtime.mount_image(sandbox, f"{container.name}.image", container.image_id)
                    volumes.append(await trio.to_thread.run_sync(_describe, root, path, directory))
        await stream.send(volumes)

    async def keep(request: KeepRequest, stream: ReplyStream[Empty]) -> None:
        if (found := await find(request.pod_uid, request.container)) is None:
            raise NotFound(f"container {request.container} has just been removed")
        await runtime.anonymous_volumes.keep(found[1].id, request.path, request.claim_uid)
        await stream.send(None)

    return RpcService(ANONYMOUS_LIST.streamed_by(describe), ANONYMOUS_KEEP.streamed_by(keep))


def _describe(image_root: str, path: str, directory: str) -> AnonymousVolume:
    has_own_files = True
    with contextlib.suppress(OSError):
        has_own_files = _differs_from_image(image_root, path, directory)
    return AnonymousVolume(path, has_own_files, disk_bytes(directory))


def _differs_from_image(image_root: str, path: str, directory: str) -> bool:
    try:
        with ConfinedDirectory(image_root) as image:
            original = image.open(path, as_root=True)
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
        return not is_empty_directory(directory)
    with closing_fd(original):
        changes = summarize_changes(f"/proc/self/fd/{original}/.", directory, _COMPARED_MAX)
    return bool(changes.added or changes.modified or not changes.complete)
