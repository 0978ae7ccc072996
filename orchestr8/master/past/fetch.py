"""Bring earlier data to its claim's node while the application still serves.

The data goes into a temporary claim, where PostgreSQL also replays its WAL. Deleting that claim puts the result in the
node's trash, and the node rebuilds it inside the claim's volume if it can. The switch is then a rename on the node,
which needs neither the backup target nor another host, and a new leader can finish it without fetching anything again.
"""

from __future__ import annotations

from contextlib import suppress
from shlex import quote
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.machinery import quantity
from orchestr8.api.meta import owner_reference
from orchestr8.api.operation import CLAIM, WARNING
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi import CSIDriver
from orchestr8.api.storage.replication import is_replicated_class, read_replication
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.trash_messages import TrashItem, TrashListRequest, TrashPurgeRequest
from orchestr8.api.storage.volume import StorageClass
from orchestr8.applications.databases.objects import VOLUME, Database, claim_volume
from orchestr8.applications.databases.postgres_scripts import RECOVER_POSTGRES
from orchestr8.applications.databases.scratch import scratch_container, scratch_pod
from orchestr8.applications.objects import Document
from orchestr8.backup.restic.address import volume_repository
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.operations.requested import OperationFailed, OperationRun, is_transient
from orchestr8.master.past.databases import claim_like
from orchestr8.master.storage import scratch
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.backups.runner import doubt_backups
from orchestr8.master.storage.purges import purge_entry
from orchestr8.master.storage.recovery.choice import EarlierClaimData
from orchestr8.master.storage.recovery.versions import snapshot_volume
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.transfer.restore import ClaimRestore
from orchestr8.master.storage.transfer.sizing import sized_for_backup
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.rpc.methods.volumes import VOLUME_REBASE, RebaseRequest
from orchestr8.util.names import is_generated_for
from orchestr8.util.wakeup import Poll

# The plan has checked the requester's access to the data. Quotas and Pod Security still apply.
_IDENTITY = Identity("system:rewind", ("system:masters",))
_REPLAY_SECONDS, _TRASH_SECONDS = 3_600, 120.0
_Temporary = TypeVar("_Temporary", Pod, PersistentVolumeClaim)


def needs_fetch(data: EarlierClaimData, node: str) -> bool:
    """Return whether the data is in the backup target, or on another node than its destination."""
    return data.record is not None or (data.entry is not None and data.node not in ("", node))


class Fetch:
    """The temporary claim and pod for one claim's data. Both belong to the operation."""

    def __init__(self, run: OperationRun, claim: str) -> None:
        self._run, self._deps, self._namespace, self._claim = run, run.deps, run.operation.namespace, claim
        self._name = f"rewind-{run.operation.id}-{claim[-200:].lstrip('-.')}"  # it ends with PostgreSQL's version
        owner = owner_reference(run.operation.obj, controller=False)
        self._owner: Document = msgspec.to_builtins(msgspec.structs.replace(owner, block_owner_deletion=None))
        self._client = ObjectClient.acting_as(run.deps, _IDENTITY, owner_uid=owner.uid)

    async def fetch(self, data: EarlierClaimData, node: str, claim: Document, server: Document | None) -> str:
        """Return the trash entry that has the data, or "" if the data must be restored directly.

        ``claim`` is the real claim, and ``server`` the Deployment of its database.
        """
        await self.discard()  # an earlier attempt may have been interrupted
        if (document := self._temporary_claim(claim)) is None:
            return ""
        deps, restore = self._deps, ClaimRestore(self._deps, self._namespace, self._name, _IDENTITY)
        try:
            await self._client.create(self._client.target("v1", CLAIM, self._namespace, ""), document)
            await deps.store.read_barrier()
            to = restore.destination(node)
            volume = await restore.provisioned(to)
            to = sized_for_backup(deps.store.view(), volume, to, data.record) if data.record else to
        except (BadRequest, RequestRejected) as error:
            if is_transient(error):
                raise
            self._run.print(WARNING, f"the data of claim {self._claim} cannot be fetched in advance: {error.message}")
            await self.discard()
            return ""
        manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names)
        self._run.progress.step(f"fetching the data of claim {self._claim} from {data.origin}")
        if data.record is None:
            await manager.restore_copy(volume, to, data, self._run.progress)
        else:
            repository = target_repository(deps.store.view(), volume_repository(self._namespace, data.claim))
            try:
                left_out = await manager.restore_backup(volume, to, (repository, data.record), self._run.progress)
            except BadRequest:
                await doubt_backups(deps, self._namespace, data.claim)
                raise
            self._run.print(WARNING, *[f"claim {self._claim} lacks {left_out.describe()}"] if left_out else ())
            if data.record.replay is not None and server is not None:
                await self._replay(server)
        item = await self._move_to_trash()
        await self._rebase(item)
        return item.entry.id

    async def discard(self) -> None:
        """Remove whatever is left of a fetch, including data that was never switched to."""
        await self._deps.store.read_barrier()
        await self._delete_objects()
        for item in await self._entries():
            with suppress(Orchestr8Error):  # otherwise the entry expires
                purge = TrashPurgeRequest(entry=item.entry.id, export=item.export)
                await purge_entry(self._deps, item.node, purge, item.entry.origin, _IDENTITY.user)

    def _temporary_claim(self, claim: Document) -> Document | None:
        """Return None for a CSI volume, which has no trash."""
        view, document = self._deps.store.view(), claim_like(claim, self._name)
        storage_class = view.get(StorageClass, "", document["spec"]["storageClassName"] or "")
        volume = present_volume(view, self._namespace, self._claim)
        if storage_class is None or view.get(CSIDriver, "", storage_class.provisioner) or (volume and volume.spec.csi):
            return None
        if is_replicated_class(storage_class) or rules.is_host_class(storage_class):
            document["spec"]["storageClassName"] = (
                storage.DISK_CLASS if is_replicated_class(storage_class) else storage.LOCAL_CLASS
            )
        if volume is not None:  # it may have grown
            document["spec"]["resources"] = {
                "requests": {"storage": quantity.format_bytes(rules.capacity_bytes(volume))}
            }
        annotations = document["metadata"]["annotations"] | {backup_policy.ENABLED: "false"}
        return document | {
            "metadata": {"name": self._name, "annotations": annotations, "ownerReferences": [self._owner]}
        }

    async def _replay(self, server: Document) -> None:
        """If the pod cannot run beside the server, the server replays the WAL when it starts."""
        database = Database.of(server)
        assert database is not None
        self._run.progress.step(f"replaying the WAL of database {database.name}")
        container = scratch_container(server, database.engine, "replay", database.image, RECOVER_POSTGRES)
        fields = {"containers": [container], "volumes": [claim_volume(VOLUME, self._name)]}
        pod = scratch_pod(server, self._name, self._owner, activeDeadlineSeconds=_REPLAY_SECONDS, **fields)
        try:
            await self._client.create(self._client.target("v1", "Pod", self._namespace, ""), pod)
            await scratch.wait_for_success(self._deps, self._namespace, self._name, Poll(scratch.POLL_SECONDS).pause)
        except scratch.ContainerFailed as error:  # the log may quote data, and this message becomes an event
            if "No space left on device" in error.log:
                raise OperationFailed(
                    "replaying the WAL needs more space than the node's disk or the claim has. Delete the copies "
                    "that you do not need, and purge their data from the trash",
                    "orchestr8 volume list",
                ) from error
            log = f"orchestr8 logs {quote(self._name)} -n {self._namespace} --deleted"
            raise OperationFailed(f"PostgreSQL cannot replay the WAL: {error.message}", log) from error
        except (OperationFailed, RequestRejected) as error:
            if is_transient(error):
                raise
            self._run.print(WARNING, f"the WAL cannot be replayed in advance: {error.message}")

    async def _move_to_trash(self) -> TrashItem:
        self._run.progress.step(f"preparing the data of claim {self._claim}")
        await self._delete_objects()
        if entries := [each for each in await self._entries() if each.entry.origin.reason == DELETED]:
            return entries[-1]
        raise Unavailable(f"the fetched data of claim {self._claim} has not arrived in its node's trash")

    async def _rebase(self, item: TrashItem) -> None:
        """This only saves space. If it fails, the switch moves the whole volume to the trash."""
        bound = snapshot_volume(self._deps.store.view(), self._namespace, self._claim)
        if bound is None or bound.node.metadata.name != item.node or read_replication(bound.volume) is not None:
            return
        request = RebaseRequest(bound.volume.metadata.name, item.entry.id)
        try:
            await call_node(self._deps.sessions, item.node, VOLUME_REBASE, request)
        except Orchestr8Error as error:
            get_logger().info("the fetched data cannot share blocks", volume=request.volume, why=error.message)

    async def _delete_objects(self) -> None:
        """Delete the pod and the claim, and wait until the claim's data has left its volume."""
        claim = self._find_own(PersistentVolumeClaim)
        for obj in (self._find_own(Pod), claim):
            if obj is not None:
                await scratch.delete_object(self._client, obj)
        with trio.move_on_after(_TRASH_SECONDS):
            poll = Poll(scratch.POLL_SECONDS)
            while self._find_own(PersistentVolumeClaim) or self._has_volume(claim):
                await poll.pause()

    def _has_volume(self, claim: PersistentVolumeClaim | None) -> bool:
        name = claim.spec.volume_name if claim is not None else None
        return bool(name and self._deps.store.view().stored("PersistentVolume", "", name))

    async def _entries(self) -> list[TrashItem]:
        """A user can give a claim any name, so only the UID shows that an entry is this operation's."""
        trash = await survey_trash(
            self._deps.store.view(), self._deps.sessions, TrashListRequest(namespace=self._namespace)
        )
        own = (each for each in trash.items if each.entry.origin.claim == self._name)
        return [each for each in own if is_generated_for(each.entry.origin.claim_uid, self._owner["uid"])]

    def _find_own(self, cls: type[_Temporary]) -> _Temporary | None:
        found = self._deps.store.view().get(cls, self._namespace, self._name)
        return found if found is not None and is_generated_for(found.metadata.uid, self._owner["uid"]) else None
