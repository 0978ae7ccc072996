"""The leader's jobs that give a reverted claim the data of its deleted volume.

``revert`` creates the claim with the deleted volume's name, so the claim stays Pending and no pod starts. Once the node
has moved the data to its trash, a job creates the volume again and has the node move the data back. The volume is
marked as created from the start: if the leader dies between the two steps, the node refuses to create an empty
directory, and the next leader continues from the volume's annotation.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object, ObjectReference, with_metadata
from orchestr8.api.operation import OperationSpec
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.replication import is_replicated_class, with_new_replication, without_replication
from orchestr8.api.storage.trash_entry import REPLACED, inherited_annotations, origin_of, regains_replication
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_ENTRY, TrashItem, TrashListRequest, TrashSurvey
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import emit_event, propose_steps
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.provisioning.bindings import bound_volume
from orchestr8.master.storage.provisioning.new_volumes import provision_local_volume, provision_nfs_volume
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules.deleted_data import may_undelete
from orchestr8.rpc.methods.volumes import VOLUME_UNDELETE, UndeleteRequest
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_UNDELETE_SECONDS = 60.0
_RETRY = Backoff(1, 10)
_IN_CLUSTER = TurnLimit("undeletes", 4)  # each one asks every node
_COMPONENT = "volume-trash"
_NOT_APPROVED = (
    "the deleted data is not known to belong to this namespace, and no `orchestr8 revert` has approved the claim: "
    "create the claim again without spec.volumeName, and ask an administrator to fill it with `orchestr8 volume "
    "restore CLAIM -n NAMESPACE --from ENTRY`"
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
    marks = {storage.DIRECTORY_CREATED: "yes", UNDELETE_ENTRY: item.entry.id, **inherited_annotations(origin)}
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
    if origin.layout.fs_type and (is_replicated_class(storage_class) or regains_replication(origin, node)):
        return with_new_replication(volume, node.metadata.name, view.revision)
    return without_replication(volume, node.metadata.name)


def undelete_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    """Yield one job for each claim. It keeps its key when it creates the volume."""
    view = deps.store.view()
    waiting: dict[tuple[str, str, str], Object] = {
        (each.metadata.namespace, each.metadata.name, each.spec.volume_name or ""): each
        for each in waiting_claims(view)
    }
    for volume in filter(_is_unfilled, view.list(PersistentVolume)):
        claim = volume.spec.claim_ref or ObjectReference()
        waiting[claim.namespace or "", claim.name or "", volume.metadata.name] = volume
    for key, obj in waiting.items():
        perform, report = partial(_undelete, deps, obj, key[2]), partial(_warn, deps, obj)
        yield LeaderJob(key, perform, key[0], _RETRY, report, OperationSpec("Undelete", key[1]))


def _is_unfilled(volume: PersistentVolume) -> bool:
    return UNDELETE_ENTRY in volume.metadata.annotations and volume.metadata.deletion_timestamp is None


async def _undelete(deps: FeatureDeps, obj: Object, volume_name: str, run: StartedJob) -> None:
    async with run.turn(_IN_CLUSTER):
        run.must_finish = True
        run.progress.step("moving the data out of the trash")
        query = TrashListRequest(volumes=frozenset({volume_name}))
        survey = await survey_trash(deps.store.view(), deps.sessions, query)
        if isinstance(obj, PersistentVolumeClaim):
            await propose_steps(deps, partial(_create_volume_step, deps, obj, survey))
        volume = deps.store.view().get(PersistentVolume, "", volume_name)
        if volume is not None and _is_unfilled(volume):
            await _fill_volume(deps, volume, survey)


def _create_volume_step(
    deps: FeatureDeps, listed: PersistentVolumeClaim, survey: TrashSurvey, view: View
) -> TransactionStep | None:
    claim = next((each for each in waiting_claims(view) if each.metadata.uid == listed.metadata.uid), None)
    if claim is None:
        return None
    item = survey.find_deleted(claim.spec.volume_name or "", claim.metadata.namespace, claim.metadata.name)
    if item is not None and not may_undelete(view, claim, item.entry.origin):
        raise Forbidden(_NOT_APPROVED)
    node = view.get(Node, "", item.node) if item is not None else None
    if item is None or node is None or storage.VOLUMES_PATH not in node.metadata.annotations:
        why = "the deleted data is not in the trash of any node"
        if survey.problems:
            why = f"the deleted data may be in a trash that cannot be read ({', '.join(survey.problems)})"
        raise NotFound(f"{why}; to start with an empty volume, delete the claim and create it again")
    now = deps.clock.now()
    volume = with_metadata(
        bound_volume(recreated_volume(view, claim, item, node), claim, now),
        uid=deps.names.uid(),
        creation_timestamp=now.replace(microsecond=0),
    )
    return TransactionStep((unchanged(claim), unchanged(volume)), (put(volume),))


async def _fill_volume(deps: FeatureDeps, volume: PersistentVolume, survey: TrashSurvey) -> None:
    meta, export = volume.metadata, volume_export(volume)
    node, entry = node_serving(deps.store.view(), volume), meta.annotations[UNDELETE_ENTRY]
    is_in_trash = any(item.entry.id == entry for item in survey.items)
    if node is None or (not is_in_trash and (export.address if export else node.metadata.name) in survey.problems):
        place = export.address if export is not None else f"node {storage.node_of(volume)}"
        raise Unavailable(f"waiting for {place}, which has the deleted data")
    if is_in_trash:  # otherwise an earlier attempt has already moved the data
        origin = origin_of(volume, REPLACED)
        request = UndeleteRequest(name=meta.name, layout=layout_of(volume), origin=origin, entry=entry)
        try:
            with trio.fail_after(_UNDELETE_SECONDS):
                await call_node(deps.sessions, node.metadata.name, VOLUME_UNDELETE, request)
        except (Orchestr8Error, trio.TooSlowError) as error:
            why = error.message if isinstance(error, Orchestr8Error) else "the request timed out"
            raise Unavailable(f"node {node.metadata.name} cannot restore the deleted data: {why}") from error

    def mark_as_filled(view: View) -> TransactionStep | None:
        current = view.get(PersistentVolume, "", meta.name)
        if current is None or current.metadata.uid != meta.uid:
            return None
        annotations = {key: value for key, value in current.metadata.annotations.items() if key != UNDELETE_ENTRY}
        return TransactionStep((unchanged(current),), (put(with_metadata(current, annotations=annotations)),))

    await propose_steps(deps, mark_as_filled)


async def _warn(deps: FeatureDeps, obj: Object, message: str) -> None:
    await emit_event(deps, _COMPONENT, PlannedEvent(obj, "Warning", "UndeleteWaiting", message))
