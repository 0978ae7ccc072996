"""Replace the files of a CSI volume with a backup, through a mount pod."""

from __future__ import annotations

from contextlib import suppress

import msgspec
import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BACKUP_REFILL, BackupRecord, RefillRequest, Repository, RestoreConsent
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.csi_access import with_mount_pod
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.streams import receive_after_progress, receive_response
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.restore_plan import RestorePlan


async def refill_csi_volume(
    run: OperationRun, claim: PersistentVolumeClaim, repository: Repository, backup: BackupRecord, plan: RestorePlan
) -> None:
    """Do the work of a restore, and finish its operation."""
    deps = run.deps

    def find_volume() -> PersistentVolume:
        return listing.find_volume(deps.store.view(), claim.metadata.namespace, claim.metadata.name)[1]

    async def refill(pod: Pod) -> RestorePlan:
        node, volume = pod.spec.node_name or "", find_volume()
        request = RefillRequest(
            repository=repository, backup=backup, name=volume.metadata.name, mounted_by=pod.metadata.uid
        )
        async with BACKUP_REFILL.open_on(deps.sessions, node, request) as stream:
            await receive_response(stream, node)  # the lock comes later, because it would also block the mount pod

            async def write(mark: str) -> RestorePlan:
                lock_steps.check_unused(deps.store.view(), (volume,))
                await run.write(state={"node": node})
                with suppress(trio.BrokenResourceError):  # the node's response contains the error
                    await stream.send(RestoreConsent(locked=True))
                left_out = (await receive_after_progress(stream, node, run.progress.report)).left_out
                return msgspec.structs.replace(plan, node=node, left_out=left_out or FileNotes())

            locks = VolumeLocks(deps.store, deps.clock, deps.names)
            return await locks.held((volume,), "restore", write, run.operation)

    run.progress.step("mounting the volume")
    result = await with_mount_pod(deps, claim, refill)
    filled = find_volume()
    await run.succeed(result, lambda view: lock_steps.put_step(placement.restored_claims(view, filled)))
