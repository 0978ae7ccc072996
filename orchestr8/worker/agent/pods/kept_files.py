"""Fill a claim from the anonymous volume that was kept for it (anonymous_volumes.py)."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from orchestr8.api.pods.pod import Container, Pod
from orchestr8.rpc.methods.volumes import CARRIED_FROM
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.storage.changes import summarize_changes


async def fill_from_kept(context: AgentContext, pod: Pod, container: Container, paths: Mapping[str, str]) -> None:
    """Give the container's claims the files that were kept for them. Raises RuntimeFailed or VolumeFailed."""
    mounted, kept = {each.name for each in container.volume_mounts}, context.runtime.anonymous_volumes
    for volume in pod.spec.volumes:
        source = volume.persistent_volume_claim if volume.name in mounted else None
        claim = context.assignments().claim(pod.metadata.namespace, source.claim_name) if source else None
        if claim is None or CARRIED_FROM not in claim.metadata.annotations:
            continue
        if directory := await kept.find_kept(claim.metadata.uid):
            if await context.host.volumes.may_fill(target := paths[volume.name]):
                await context.host.volumes.fill(target, directory, "/")
            else:  # an earlier attempt was interrupted, most likely after its copy
                changes = await trio.to_thread.run_sync(summarize_changes, directory, target)
                if changes.deleted or changes.modified:
                    raise VolumeFailed(f"{target} lacks some of the files that were kept for it in {directory}")
            await kept.release(claim.metadata.uid)
