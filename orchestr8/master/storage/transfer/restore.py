"""Resolve the source and destination of an `orchestr8 volume restore` request, and run the restore."""

from __future__ import annotations

import datetime as dt
from shlex import quote

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import MOVE, POINT_PREFIX, RestoreParameters
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi import CSIDriver
from orchestr8.api.storage.csi_volume import REPLACED_PREFIX
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.trash_entry import SUPERSEDED, TRASH_PREFIX, TrashOrigin, regains_replication
from orchestr8.api.storage.trash_messages import TrashListRequest, data_uids
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import BackupRecord, Repository
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound, OutcomeUnknown, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import operation_permission, unfinished_requests
from orchestr8.master.apiserver.admission.running_operations import check_edit
from orchestr8.master.apiserver.authorization import check, is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.backups.catalog import list_backups, read_repository
from orchestr8.master.storage.backups.runner import doubt_backups
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.provisioning.volume_growth import choose_class
from orchestr8.master.storage.recovery.choice import DataMoment, EarlierClaimData, describe_choice
from orchestr8.master.storage.recovery.history import (
    read_archive,
    read_history_at,
    wal_node,
)
from orchestr8.master.storage.recovery.instants import describe_gap, group_of, span_of
from orchestr8.master.storage.recovery.points import RecoveryPoint, show_time
from orchestr8.master.storage.recovery.versions import present_span, read_versions
from orchestr8.master.storage.transfer import placement, sources
from orchestr8.master.storage.transfer.csi_restore import refill_csi_volume
from orchestr8.master.storage.transfer.manager import (
    ReplacementJournal,
    ReplacementState,
    VolumeDataManager,
    restart_check,
)
from orchestr8.master.storage.transfer.placement import Destination
from orchestr8.master.storage.transfer.restore_plan import RestorePlan
from orchestr8.master.storage.transfer.sizing import sized_for_backup, sized_for_data
from orchestr8.master.storage.transfer.sources import LATEST
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.master.volume_rules.volume_backups import protected_until
from orchestr8.store.view import View
from orchestr8.util.wakeup import Poll

_BIND_SECONDS, _POLL_SECONDS = 15.0, 0.1


class RestoreParams(RestoreParameters, frozen=True):
    """The body of a request. A dry run for an archive has no ``source``."""

    dry_run: bool = False


class _Source(msgspec.Struct, frozen=True):
    """The resolved request: a ``backup``, data on a node to ``copy``, or else the trash entry that the plan names."""

    plan: RestorePlan
    backup: BackupRecord | None = None
    copy: EarlierClaimData | None = None


async def perform_restore(run: OperationRun) -> None:
    operation = run.operation
    restore = ClaimRestore(run.deps, operation.namespace, operation.spec.target, run.requester)
    await restore.perform(run, run.parameters(RestoreParameters))


class ClaimRestore:
    """One restore of one claim. Its methods raise NotFound, BadRequest, Forbidden or Conflict.

    A requester who is not an administrator gets only data that belongs to the namespace, and cannot choose its node.
    """

    def __init__(self, deps: FeatureDeps, namespace: str, claim: str, requester: Identity) -> None:
        self._deps = deps
        self._namespace = namespace
        self._claim = claim
        self._requester = requester
        self._is_admin = is_admin(requester, deps.store.view())

    async def preview(self, params: RestoreParameters, progress: Progress) -> RestorePlan:
        """Return what the restore would do. Without a source, the data is an archive."""
        if not params.source:
            self._require_admin("restore a file")
            volume = self._volume()
            return self._plan(volume, placement.destination(self._deps.store.view(), volume, params.node))
        self._check_origin(params)
        if self._csi_claim(params) is not None:
            return (await self._resolve_for_csi(params)).plan
        return (await self._resolve(params, progress, is_preview=True))[0].plan

    async def perform(self, run: OperationRun, params: RestoreParameters) -> None:
        """Restore from the target or the trash, or resume that."""
        deps = self._deps
        if not params.source:
            raise BadRequest(f'source: give "{LATEST}", or the ID of a backup, restore point or trash entry')
        self._check_origin(params)
        if run.is_committed:
            state = run.state(ReplacementState)
            source, to = msgspec.convert(state.source, _Source), state.destination(deps.store.view())
        elif (claim := self._csi_claim(params)) is not None:
            await self._into_csi_volume(run, claim, params)
            return
        else:
            named = deps.store.view().get(Node, "", params.node)
            if run.is_resumed and named is not None and not named.is_ready:  # its worker may be restarting
                raise Unavailable(f"node {params.node} is not ready")
            source, to = await self._resolve(params, run.progress, is_preview=False)

        def result(left_out: FileNotes | None) -> RestorePlan:
            return msgspec.structs.replace(source.plan, left_out=left_out or FileNotes())

        journal, check_restart = ReplacementJournal(run, result, source), restart_check(run.deps, self._requester)
        manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names, journal, check_restart)
        volume = await self.provisioned(to)
        if source.copy is not None:
            await manager.restore_copy(volume, to, source.copy, run.progress)
            return
        if source.backup is None:
            await manager.restore_trash(volume, to, source.plan.source, run.progress)
            return
        try:
            await manager.restore_backup(volume, to, (self._repository(params), source.backup), run.progress)
        except BadRequest:
            await doubt_backups(deps, *self._origin(params))
            raise

    async def _resolve(
        self, params: RestoreParameters, progress: Progress, *, is_preview: bool
    ) -> tuple[_Source, Destination]:
        if params.source.startswith(TRASH_PREFIX):
            return await self._resolve_trash_entry(params, is_preview=is_preview)
        volume = self._volume()
        if params.lost_host not in ("", storage.node_of(volume)):
            raise Conflict(f"the volume is no longer on {params.lost_host}, so it keeps its present data")
        if params.at is None and not params.source.startswith(POINT_PREFIX):
            self._repository(params)  # raises if there is no target, which is the more basic problem
        to = self._destination(volume, params.node if self._is_admin else "", needs_restic=True)
        if params.node not in ("", to.node.metadata.name) and to.layout.export is None:
            self._require_admin("choose the node of a restore")
        if params.lost_host:
            to = msgspec.structs.replace(to, old_copy=SUPERSEDED)
        progress.step("reading the list of backups")
        # The destination of a preview receives nothing, so it must not receive the password.
        data, note = await self.choose(params, None if is_preview else to)
        if data.record is None:
            plan = msgspec.structs.replace(self._plan(volume, to), source=data.snapshot, at=data.at, note=note)
            return _Source(self._with_gap(plan, data.at), copy=data), to
        to = sized_for_backup(self._deps.store.view(), volume, to, data.record)
        return self._with_backup(self._plan(volume, to), data, note, params), to

    async def choose(self, params: RestoreParameters, reader: Destination | None) -> tuple[EarlierClaimData, str]:
        """Return the data, and a note for the user. ``reader`` is the node that lists the backups."""
        deps, view, (namespace, name) = self._deps, self._deps.store.view(), self._origin(params)
        volume = sources.present_volume(view, namespace, name)
        if params.at is not None:
            data = await self._choose_at(namespace, name, params.at)
            return data, describe_choice(data)
        hint = f": see `orchestr8 volume list-backups {quote(name)} -n {namespace}`"
        if not params.source_claim:
            hint += ". For another claim's data, write --from NAMESPACE/CLAIM:ID"
        if params.source.startswith(POINT_PREFIX):
            return await self._choose_point(namespace, name, params.source, hint), ""
        if reader is None:
            backups = await list_backups(view, deps.sessions, namespace, name, volume)
        else:
            backups = await read_repository(deps.sessions, reader.node.metadata.name, self._repository(params))
        await doubt_backups(deps, namespace, name, backups)
        if not self._is_admin:
            backups = [each for each in backups if not sources.is_of_earlier_namespace(view, namespace, each, volume)]
        claim = view.get(PersistentVolumeClaim, namespace, name)
        has_command = claim is not None and COMMAND in claim.metadata.annotations
        subject = f"the claim {params.source_claim}" if params.source_claim else "the claim"
        backup = sources.choose_backup(
            backups, params.source, volume, has_command=has_command, subject=subject, hint=hint
        )
        option = f"--from {quote(params.source_claim)}:" if params.source_claim else "--from "
        note = sources.check_earlier_volume(backups, backup, option) if params.source == LATEST else ""
        # After the loss of a host or a claim the user wants every write. Otherwise the WAL would repeat the mistake.
        is_host_lost = volume is not None and bool(storage.node_of(volume)) and not wal_node(view, volume)
        if sources.is_last_of_lost_volume(backups, backup, volume, is_host_lost=is_host_lost or bool(params.lost_host)):
            point = (await read_archive(deps, namespace, name, backups)).newest_point(backup)
            data = EarlierClaimData.of_backup(point)
            return data, describe_choice(data) if point.backup.replay else note
        return EarlierClaimData.of_backup(RecoveryPoint(name, backup, backup.at)), note

    async def _choose_at(self, namespace: str, name: str, at: dt.datetime) -> EarlierClaimData:
        deps, moment = self._deps, DataMoment(at)
        versions = (await read_versions(deps, namespace, [name]))[name]
        if versions.needs_target(moment):
            history = await read_history_at(deps, self._requester, namespace, name, at)
            if (then := history.claim_at(at)) != name:
                raise Conflict(f"the database used the claim {then} then: use `orchestr8 database restore NAME`")
            versions = versions._replace(target=history)
        if (data := versions.choose(moment)) is None or data.at > at:
            raise NotFound(f"nothing can be restored as of {show_time(at, at)}: {versions.describe_earliest(at)}")
        return data

    async def _choose_point(self, namespace: str, name: str, point: str, hint: str) -> EarlierClaimData:
        versions = (await read_versions(self._deps, namespace, [name]))[name]
        if (data := versions.at_point(point)) is not None:
            return data
        if versions.unread:
            raise Unavailable(f"cannot list the snapshots, so nothing was changed: {versions.unread}")
        raise NotFound(f'claim {name} has no restore point "{point[:80]}", or no longer has it{hint}')

    def _origin(self, params: RestoreParameters) -> tuple[str, str]:
        """Return the namespace and name of the claim whose backups are read."""
        if not params.source_claim:
            return self._namespace, self._claim
        namespace, _, claim = params.source_claim.partition("/")
        sources.check_claim_name(namespace, claim)
        return namespace, claim

    def _check_origin(self, params: RestoreParameters) -> None:
        """Data may leave a namespace only for someone who could restore it there and read it in a pod."""
        namespace, name = self._origin(params)
        self._check_version(name)
        if params.at is not None and params.source != LATEST:
            raise BadRequest(f'source: must be "{LATEST}" in a restore to a point in time')
        if params.source_claim and params.source.startswith(TRASH_PREFIX):
            raise BadRequest("the ID of a trash entry is enough: omit the claim from --from")
        if namespace != self._namespace:
            may_mount = Attributes("create", "", "pods", namespace=namespace)
            for permission in (operation_permission("create", namespace), may_mount):
                check(self._requester, permission, self._deps.store.view())

    def _repository(self, params: RestoreParameters) -> Repository:
        return target_repository(self._deps.store.view(), volume_repository(*self._origin(params)))

    def _check_version(self, origin: str) -> None:
        claim = self._deps.store.view().get(PersistentVolumeClaim, self._namespace, self._claim)
        sources.check_same_version(claim, origin)

    def _require_admin(self, action: str) -> None:
        if not self._is_admin:
            raise Forbidden(f'User "{self._requester.user}" may not {action}: only administrators may')

    def check_no_operation(self) -> None:
        """An upload cannot wait, and would break the same operations as a deletion of the claim."""
        view = self._deps.store.view()
        check_edit(view, self._requester, view.get(PersistentVolumeClaim, self._namespace, self._claim), None)

    def destination(self, node: str, data_bytes: int = 0) -> Destination:
        volume = self._volume()
        return sized_for_data(self._deps.store.view(), volume, self._destination(volume, node), data_bytes)

    def _destination(self, volume: PersistentVolume, node: str, *, needs_restic: bool = False) -> Destination:
        """Return the destination. A claim that awaits its class gets the class that a pod on that node would cause."""
        view = self._deps.store.view()
        to = placement.destination(view, volume, node, needs_restic=needs_restic)
        claim, default = self._claim_without_class(view), view.get(StorageClass, "", storage.LOCAL_CLASS)
        if claim is None or default is None:
            return to
        chosen = choose_class(view, claim, default, to.node, view.list(PersistentVolume)).claim
        return placement.destination(view, volume, to.node.metadata.name, storage.class_of(chosen) or "")

    def _claim_without_class(self, view: View) -> PersistentVolumeClaim | None:
        claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
        return claim if claim and rules.awaits_class(claim, rules.default_class(view.list(StorageClass))) else None

    async def provisioned(self, to: Destination) -> PersistentVolume:
        """Return the claim's volume. If no pod has used the claim yet, have one provisioned on the destination."""

        def select_node(view: View) -> TransactionStep | None:
            claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
            if claim is None or claim.spec.volume_name or rules.selected_node(claim):
                return None
            annotations = {**claim.metadata.annotations, storage.SELECTED_NODE: to.node.metadata.name}
            return lock_steps.put_step([with_metadata(claim, annotations=annotations)])

        await VolumeLocks(self._deps.store, self._deps.clock, self._deps.names).propose(select_node)
        deadline, poll = trio.current_time() + _BIND_SECONDS, Poll(_POLL_SECONDS)
        while True:
            try:
                return listing.find_volume(self._deps.store.view(), self._namespace, self._claim)[1]
            except BadRequest:
                if trio.current_time() >= deadline:
                    raise
            await poll.pause()

    def _csi_claim(self, params: RestoreParameters) -> PersistentVolumeClaim | None:
        """Return the claim if a backup is restored to it, and it has a CSI volume or is waiting for one."""
        if params.source.startswith(TRASH_PREFIX):
            return None
        view = self._deps.store.view()
        claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
        if claim is None or claim.spec.volume_name:
            return claim if self._volume().spec.csi is not None else None
        storage_class = view.get(StorageClass, "", storage.class_of(claim) or "")
        return claim if storage_class is not None and view.get(CSIDriver, "", storage_class.provisioner) else None

    async def _resolve_for_csi(self, params: RestoreParameters) -> _Source:
        if params.node:
            raise BadRequest("--to does not apply to a CSI volume, whose driver decides where the data is")
        view = self._deps.store.view()
        if (present := sources.present_volume(view, self._namespace, self._claim)) is not None:
            lock_steps.check_unused(view, (present,))
        kept_in = f"the directory {REPLACED_PREFIX}TIME in the volume"
        plan = RestorePlan(node="", previous_node="", pods=[], keeps_files_in=kept_in)
        data, note = await self.choose(params, None)
        if data.record is None or data.record.replay:
            raise BadRequest("a CSI volume can be restored only from a plain backup: name an earlier one by its ID")
        return self._with_backup(plan, data, note, params)

    async def _into_csi_volume(
        self, run: OperationRun, claim: PersistentVolumeClaim, params: RestoreParameters
    ) -> None:
        """Restore through a mount pod. The volume may allow only one node, so its workload must be stopped.

        A pinned lock would also keep out the mount pod of a retry. The node therefore gets only one attempt.
        """
        if run.operation.status.state is not None:
            run.may_retry = False
            raise OutcomeUnknown(
                "the restore was interrupted, and is not repeated because pods may have written since. If it had "
                f"replaced the files, the previous ones are in the volume's directory {REPLACED_PREFIX}TIME"
            )
        source = await self._resolve_for_csi(params)
        assert source.backup is not None
        await refill_csi_volume(run, claim, self._repository(params), source.backup, source.plan)

    def _with_backup(self, plan: RestorePlan, data: EarlierClaimData, note: str, params: RestoreParameters) -> _Source:
        view = self._deps.store.view()
        namespace, name = self._origin(params)
        backup = data.record
        assert backup is not None
        claim, volume = view.get(PersistentVolumeClaim, namespace, name), sources.present_volume(view, namespace, name)
        plan = msgspec.structs.replace(
            plan,
            source=backup.id,
            at=data.at,
            size_bytes=backup.size_bytes,
            note=note,
            changed=backup.changed,
            corrupt=backup.corrupt,
            remedy=backup_remedy(backup, claim, volume),
            is_of_earlier_volume=volume is None or backup.volume_uid not in data_uids(volume),
            is_of_earlier_namespace=sources.is_of_earlier_namespace(view, namespace, backup, volume),
        )
        is_last = volume is not None and not params.source_claim and _is_last(volume, backup) and params.at is None
        until = protected_until(view, volume, self._deps.clock.now()) if volume is not None and is_last else None
        has_wal_left = backup.base is not None and backup.replay is None
        return _Source(self._with_gap(plan, data.at, None if has_wal_left else until), backup)

    def _with_gap(self, plan: RestorePlan, at: dt.datetime, until: dt.datetime | None = None) -> RestorePlan:
        """Compare the restored data, which was current until ``until``, with the rest of its application's."""
        view, span = self._deps.store.view(), span_of(self._claim, at, until)
        group = group_of(view, self._namespace, self._claim)
        others = (each for each in group.claims if each != self._claim)
        spans = [
            span,
            *filter(None, (present_span(view, self._namespace, each, self._deps.clock.now()) for each in others)),
        ]
        users = [*map(str, group.users)] if spans[1:] else []
        return msgspec.structs.replace(plan, until=span.until, gap=describe_gap(spans), applications=users)

    async def _resolve_trash_entry(self, params: RestoreParameters, *, is_preview: bool) -> tuple[_Source, Destination]:
        view, volume = self._deps.store.view(), self._volume()
        survey = await survey_trash(view, self._deps.sessions, TrashListRequest(entry=params.source))
        item = next((each for each in survey.items if self._is_admin or self._owns(view, each.entry.origin)), None)
        if item is None:
            silent = f" that could be read ({survey.describe_problems()})" if survey.problems else ""
            error = Unavailable if silent and not is_preview else NotFound  # an operation then tries again
            raise error(f'"{params.source}" is not in the trash{silent}: see `orchestr8 volume list --deleted`')
        self._check_version(item.entry.origin.claim)
        export = volume_export(volume)
        if (item.export and item.export.address) != (export and export.address):
            raise BadRequest(
                f"the entry is on {item.location}, so it can be restored only to a claim that is stored there"
            )
        if export is None and params.node not in ("", item.node):
            raise BadRequest(f"the entry is on node {item.node}: restore it without --to, and then move the volume")
        kept = item.entry.origin.layout
        class_name = ""
        if self._claim_without_class(view) is not None and kept.fs_type in ("", BTRFS):
            class_name = storage.DISK_CLASS if kept.fs_type else storage.LOCAL_CLASS
        elif kept.size_bytes and kept.fs_type != layout_of(volume).fs_type:
            needed = storage.DISK_CLASS if kept.fs_type else storage.LOCAL_CLASS
            raise BadRequest(
                f"the entry is from a volume of class `{needed}`: restore it to a claim of that class, or first run "
                f"`orchestr8 volume move {quote(self._claim)} -n {self._namespace} --class {quote(needed)} "
                "--stop-pods`"
            )
        to = placement.destination(view, volume, item.node, class_name)
        if kept.fs_type and kept.size_bytes > to.layout.size_bytes and self._grows(view, class_name):
            to = msgspec.structs.replace(to, layout=kept)
        origin = item.entry.origin
        if (origin.namespace, origin.claim) == (self._namespace, self._claim) and to.layout.fs_type:
            to = msgspec.structs.replace(to, replicates=regains_replication(origin, to.node))
        is_known = origin.namespace == self._namespace and bool(origin.namespace_uid)
        plan = msgspec.structs.replace(
            self._plan(volume, to),
            source=item.entry.id,
            at=item.entry.trashed_at,
            is_of_earlier_namespace=is_known and not self._owns(view, origin),
        )
        return _Source(self._with_gap(plan, item.entry.trashed_at)), to

    def _owns(self, view: View, origin: TrashOrigin) -> bool:
        return origin.namespace == self._namespace and is_in_owning_namespace(view, origin)

    def _grows(self, view: View, new_class: str) -> bool:
        claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
        return claim is not None and growth.grows(growth.with_growth(claim) if new_class else claim)

    def _volume(self) -> PersistentVolume:
        """Return the claim's volume or, if it has none yet, the volume that it would get."""
        view = self._deps.store.view()
        claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
        if claim is not None and not claim.spec.volume_name and claim.spec.data_source_ref is None:
            class_name = storage.LOCAL_CLASS if self._claim_without_class(view) else storage.class_of(claim)
            storage_class = view.get(StorageClass, "", class_name or "")
            if storage_class is not None and rules.is_local(storage_class):
                return placement.future_volume(claim, storage_class)
        return listing.find_volume(view, self._namespace, self._claim)[1]

    def _plan(self, volume: PersistentVolume, to: Destination) -> RestorePlan:
        view = self._deps.store.view()
        lock_steps.check_replaceable(view, (volume,), is_plan=True)
        requests = ((each.spec.type, each.spec.target) for each in unfinished_requests(view, self._namespace))
        return RestorePlan(
            node=to.node.metadata.name,
            previous_node=storage.node_of(volume) if to.layout.export is None else "",
            keeps_files_in="the trash" if to.layout.export is not None else "",
            pods=[pod.metadata.name for pod in lock_steps.pods_using(view, (volume,))],
            has_snapshots=layout_of(volume).fs_type == BTRFS and bool(storage.node_of(volume)),
            is_replicated=to.replicates or placement.will_be_replicated(volume, None),
            is_moving=(MOVE, self._claim) in requests,
        )


def _is_last(volume: PersistentVolume, backup: BackupRecord) -> bool:
    last = read_backup_status(volume).last
    return last is not None and last.at <= backup.at and backup.volume_uid in data_uids(volume)
