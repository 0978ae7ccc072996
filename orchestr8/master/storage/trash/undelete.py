"""The leader's task that gives a reverted claim the data of its deleted volume.

``revert`` creates the claim with the deleted volume's name, so the claim stays Pending and no pod starts. Once the node
has moved the data to its trash, this task creates the volume again and has the node move the data back. The volume is
marked as created from the start: if the leader dies between the two steps, the node refuses to create an empty
directory, and the next leader continues from the volume's annotation.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.replication import is_replicated_class, with_new_replication, without_replication
from orchestr8.api.storage.trash_entry import REPLACED, origin_of
from orchestr8.api.storage.trash_messages import (
    UNDELETE,
    UNDELETE_ENTRY,
    UNDELETED_FROM,
    TrashItem,
    TrashListRequest,
    TrashSurvey,
)
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.error_boundary import raising
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.batches import TransactionStep, put, transaction, unchanged
from orchestr8.master.state.events import record_events
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.provisioning.new_volumes import provision_local_volume, provision_nfs_volume
from orchestr8.master.storage.provisioning.volume_binding import bound_volume
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules.deleted_data import may_undelete
from orchestr8.rpc.methods.volumes import VOLUME_UNDELETE, UndeleteRequest
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

_CHECK_SECONDS = 1.0
_IDLE_SECONDS = 5.0  # between surveys that found nothing to do
_UNDELETE_SECONDS = 60.0
_VOLUMES_PER_SURVEY = 1_000  # keeps the request within one frame
_COMPONENT = "volume-trash"
_NOT_APPROVED = (
    "the deleted data is not known to belong to this namespace, and no `orchestr8 revert` has approved the claim: "
    "create the claim again without spec.volumeName, and ask an administrator to fill it with `orchestr8 volume "
    "restore --from`"
)


def waiting_claims(view: View) -> list[PersistentVolumeClaim]:
    """Return the reverted claims whose old volume is gone, which means that its node has moved it to the trash."""
    return [
        claim
        for claim in view.list(PersistentVolumeClaim)
        if claim.spec.volume_name
        and claim.metadata.annotations.get(UNDELETE) == claim.spec.volume_name
        and claim.metadata.deletion_timestamp is None
        and claim.status.phase not in ("Bound", "Lost")
        and view.get(PersistentVolume, "", claim.spec.volume_name) is None
    ]


def recreated_volume(view: View, claim: PersistentVolumeClaim, item: TrashItem, node: Node) -> PersistentVolume:
    """Return the volume for the entry's data. The entry decides the layout, as the class may have changed since."""
    origin, class_name = item.entry.origin, storage.class_of(claim) or ""
    storage_class = view.get(StorageClass, "", class_name) or with_metadata(StorageClass(), name=class_name)
    marks = {storage.DIRECTORY_CREATED: "yes", UNDELETE_ENTRY: item.entry.id, UNDELETED_FROM: origin.uid}
    if item.export is not None:
        volume = provision_nfs_volume(claim, storage_class, item.export, origin.volume)
        return with_metadata(volume, annotations=volume.metadata.annotations | marks)
    volume = provision_local_volume(claim, storage_class, node)
    annotations = {
        storage.PROVISIONED_BY: storage.DISK_PROVISIONER if origin.layout.fs_type else storage.PROVISIONER,
        **marks,
    }
    local = storage.LocalVolumeSource(
        path=f"{node.metadata.annotations[storage.VOLUMES_PATH]}/{origin.volume}/data",
        fs_type=origin.layout.fs_type or None,
    )
    spec = msgspec.structs.replace(volume.spec, local=local)
    if origin.layout.fs_type and origin.layout.size_bytes > layout_of(volume).size_bytes:  # it grew beyond its request
        spec = msgspec.structs.replace(spec, capacity={"storage": quantity.format_bytes(origin.layout.size_bytes)})
    volume = msgspec.structs.replace(volume, spec=spec)
    volume = with_metadata(volume, name=origin.volume, annotations=annotations)
    if origin.layout.fs_type and is_replicated_class(storage_class):
        return with_new_replication(volume, node.metadata.name, view.revision)
    return without_replication(volume, node.metadata.name)


class Undeleter:
    def __init__(self, deps: FeatureDeps) -> None:
        self._deps = deps
        self._reported: dict[str, str] = {}  # the last warning about each waiting object, by UID

    async def run(self) -> None:
        while True:
            is_stalled = await self.reconcile()
            await trio.sleep(_IDLE_SECONDS if is_stalled else _CHECK_SECONDS)

    async def reconcile(self) -> bool:
        """Advance every reverted claim, and return whether one of them has to wait."""
        view = self._deps.store.view()
        claims, volumes = waiting_claims(view), self._unfinished_volumes()
        uids = {each.metadata.uid for each in (*claims, *volumes)}
        self._reported = {uid: message for uid, message in self._reported.items() if uid in uids}
        names = sorted({each.spec.volume_name or "" for each in claims} | {each.metadata.name for each in volumes})
        for start in range(0, len(names), _VOLUMES_PER_SURVEY):
            batch = frozenset(names[start : start + _VOLUMES_PER_SURVEY])
            survey = await survey_trash(view, self._deps.sessions, TrashListRequest(volumes=batch))
            for claim in claims:
                if claim.spec.volume_name in batch:
                    await self._attempt(claim, self._create_volume(claim, survey))
            for volume in self._unfinished_volumes():
                if volume.metadata.name in batch:
                    await self._attempt(volume, self._fill_volume(volume, survey))
        return bool(self._reported)

    async def _attempt(self, obj: Object, step: Awaitable[None]) -> None:
        """Run one object's step, whose failure must not keep the other claims waiting."""
        try:
            with raising(Orchestr8Error, "a restore from the trash", name=obj.metadata.name):
                await step
        except Conflict:
            pass  # the object has changed, and the next pass sees its new version
        except Orchestr8Error as error:
            await self._warn(obj, f"cannot restore the deleted data: {error.message}")

    def _unfinished_volumes(self) -> list[PersistentVolume]:
        volumes = self._deps.store.view().list(PersistentVolume)
        return [
            each
            for each in volumes
            if UNDELETE_ENTRY in each.metadata.annotations and each.metadata.deletion_timestamp is None
        ]

    async def _create_volume(self, claim: PersistentVolumeClaim, survey: TrashSurvey) -> None:
        view, meta, now = self._deps.store.view(), claim.metadata, self._deps.clock.now()
        item = survey.find_deleted(claim.spec.volume_name or "", meta.namespace, meta.name)
        if item is not None and not may_undelete(view, claim, item.entry.origin):
            await self._warn(claim, _NOT_APPROVED)
            return
        node = view.get(Node, "", item.node) if item is not None else None
        if item is None or node is None or storage.VOLUMES_PATH not in node.metadata.annotations:
            why = "the deleted data is not in the trash of any node"
            if survey.problems:
                why = f"the deleted data may be in a trash that cannot be read ({', '.join(survey.problems)})"
            await self._warn(claim, f"{why}; to start with an empty volume, delete the claim and create it again")
            return
        volume = with_metadata(
            bound_volume(recreated_volume(view, claim, item, node), claim, now),
            uid=self._deps.names.uid(),
            creation_timestamp=now.replace(microsecond=0),
        )
        await self._propose(TransactionStep((unchanged(claim), unchanged(volume)), (put(volume),)))
        self._reported.pop(meta.uid, None)

    async def _fill_volume(self, volume: PersistentVolume, survey: TrashSurvey) -> None:
        meta, view = volume.metadata, self._deps.store.view()
        node, entry = node_serving(view, volume), meta.annotations[UNDELETE_ENTRY]
        export = volume_export(volume)
        is_in_trash = any(item.entry.id == entry for item in survey.items)
        if node is None or (not is_in_trash and (export.address if export else node.metadata.name) in survey.problems):
            place = export.address if export is not None else f"node {storage.node_of(volume)}"
            await self._warn(volume, f"waiting for {place}, which has the deleted data")
            return
        if is_in_trash:  # otherwise an earlier attempt has already moved the data
            origin = origin_of(volume, REPLACED)
            request = UndeleteRequest(name=meta.name, layout=layout_of(volume), origin=origin, entry=entry)
            try:
                with trio.fail_after(_UNDELETE_SECONDS):
                    await call_node(self._deps.sessions, node.metadata.name, VOLUME_UNDELETE, request)
            except (Orchestr8Error, trio.TooSlowError) as error:
                why = error.message if isinstance(error, Orchestr8Error) else "the request timed out"
                await self._warn(volume, f"node {node.metadata.name} cannot restore the deleted data: {why}")
                return
        current = self._deps.store.view().get(PersistentVolume, "", meta.name)
        if current is not None and current.metadata.uid == meta.uid:
            annotations = {key: value for key, value in current.metadata.annotations.items() if key != UNDELETE_ENTRY}
            finished = with_metadata(current, annotations=annotations)
            await self._propose(TransactionStep((unchanged(current),), (put(finished),)))
        self._reported.pop(meta.uid, None)

    async def _propose(self, step: TransactionStep) -> None:
        await self._deps.store.propose(transaction(self._deps.names.uid(), [step]))

    async def _warn(self, obj: Object, message: str) -> None:
        if self._reported.get(obj.metadata.uid) == message:
            return
        deps, event = self._deps, PlannedEvent(obj, "Warning", "UndeleteWaiting", message)
        with contextlib.suppress(Orchestr8Error):  # the next pass reports it again
            await deps.store.propose(
                record_events(deps.store.view(), [(_COMPONENT, event)], deps.clock.now(), deps.names)
            )
            self._reported[obj.metadata.uid] = message
