"""Resolve the source and destination of an `orchestr8 volume restore` request, and run the restore."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from contextlib import suppress

import msgspec
import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi import CSIDriver
from orchestr8.api.storage.csi_volume import REPLACED_PREFIX
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.layout import BTRFS, TRASH_FEATURE, layout_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.trash_messages import TrashListRequest, data_uids
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import BACKUP_REFILL, BackupRecord, RefillRequest, RestoreConsent
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.csi_access import with_mount_pod
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.streams import receive_after_progress, receive_response
from orchestr8.master.storage.backups.catalog import list_backups, read_repository
from orchestr8.master.storage.backups.runner import doubt_backups
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.progress import Progress
from orchestr8.master.storage.provisioning.volume_growth import choose_class
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.transfer.placement import Destination
from orchestr8.master.storage.transfer.sizing import sized_for_backup, sized_for_data
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.store.view import View

LATEST = "latest"
_TRASH_PREFIX = "trash-"
_BIND_SECONDS, _POLL_SECONDS = 15.0, 0.1


class RestoreParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """``source`` is "latest", a backup's ID or a trash entry's ID. A dry run for an archive leaves it empty."""

    source: str = ""
    node: str = ""
    dry_run: bool = False


class RestorePlan(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What a restore does. ``pods`` are restarted, and ``keeps_data`` is false if the node is too old for a trash."""

    node: str
    previous_node: str
    pods: list[str]
    keeps_data: bool
    source: str = ""
    at: dt.datetime | None = None
    is_of_earlier_volume: bool = False
    is_of_earlier_namespace: bool = False  # lets the client warn; of a backup, only its time can tell
    keeps_files_in: str = ""  # where the present data goes, unless that is the trash of ``previous_node``
    is_replicated: bool = False
    changed: FileNotes = FileNotes()
    corrupt: FileNotes = FileNotes()
    left_out: FileNotes = FileNotes()
    remedy: str = ""  # keeps files from changing during later backups


def choose_backup(
    backups: Sequence[BackupRecord], source: str, volume: PersistentVolume, *, has_command: bool = False
) -> BackupRecord:
    """Return the named backup. The latest is the volume's own, or else that of an earlier claim of the same name.

    A backup with a corrupt database must be named by its ID, unless the claim's backup command writes a copy.
    """
    if source == LATEST:
        matches = [each for each in backups if each.volume_uid in data_uids(volume)] or backups
    else:
        matches = [each for each in backups if each.id == source]
    if not matches:
        what = "no backups" if source == LATEST else f'no backup "{source}"'
        raise NotFound(f"the claim has {what} in the target: see `orchestr8 volume backups`")
    if source == LATEST and matches[-1].corrupt and not has_command:
        raise BadRequest(_describe_corrupt_latest(matches))
    return matches[-1]


def _describe_corrupt_latest(backups: Sequence[BackupRecord]) -> str:
    latest, others = backups[-1], [each for each in backups if not each.corrupt]
    other = f", or --from {others[-1].id} for that of {others[-1].at:%Y-%m-%d %H:%M} UTC" if others else ""
    return (
        f"the latest backup has a corrupt database: {latest.corrupt.describe()}. Nothing was restored. Use "
        f"--from {latest.id} to restore it anyway{other}"
    )


class ClaimRestore:
    """One restore of one claim."""

    def __init__(self, deps: FeatureDeps, namespace: str, claim: str) -> None:
        self._deps = deps
        self._namespace = namespace
        self._claim = claim
        self._manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names)

    async def run(self, params: RestoreParams, progress: Progress) -> RestorePlan:
        """Restore from the target or the trash, unless this is a dry run. Raises NotFound, BadRequest or Conflict."""
        if params.source.startswith(_TRASH_PREFIX):
            return await self._from_trash(params, progress)
        if not params.source and not params.dry_run:
            raise BadRequest(f'source: give "{LATEST}", the ID of a backup, or the ID of a trash entry')
        if params.source and (claim := self._csi_claim()) is not None:
            return await self._into_csi_volume(claim, params, progress)
        view, volume = self._deps.store.view(), self._volume()
        if not params.source:
            return self._plan(volume, placement.destination(view, volume, params.node))
        repository = target_repository(view, volume_repository(self._namespace, self._claim))
        to = self._destination(volume, params.node, needs_restic=True)
        progress.step("reading the list of backups")
        if params.dry_run:  # the destination receives nothing, so it must not receive the password
            backups = await list_backups(view, self._deps.sessions, self._namespace, self._claim, volume)
        else:
            backups = await read_repository(self._deps.sessions, to.node.metadata.name, repository)
        backup = await self._choose(backups, params.source, volume)
        to = sized_for_backup(self._deps.store.view(), volume, to, backup)
        plan = self._plan(volume, to)
        if not params.dry_run:
            source = repository, backup
            try:
                left_out = await self._manager.restore_backup(await self.provisioned(to), to, source, progress)
            except BadRequest:
                await doubt_backups(self._deps, self._namespace, self._claim)
                raise
            plan = msgspec.structs.replace(plan, left_out=left_out)
        return self._with_backup(plan, backup, volume)

    async def _choose(self, backups: Sequence[BackupRecord], source: str, volume: PersistentVolume) -> BackupRecord:
        await doubt_backups(self._deps, self._namespace, self._claim, backups)
        claim = self._deps.store.view().get(PersistentVolumeClaim, self._namespace, self._claim)
        has_command = claim is not None and COMMAND in claim.metadata.annotations
        return choose_backup(backups, source, volume, has_command=has_command)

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
        deadline = trio.current_time() + _BIND_SECONDS
        while True:
            try:
                return listing.find_volume(self._deps.store.view(), self._namespace, self._claim)[1]
            except BadRequest:
                if trio.current_time() >= deadline:
                    raise
            await trio.sleep(_POLL_SECONDS)

    def _csi_claim(self) -> PersistentVolumeClaim | None:
        """Return the claim if it has a CSI volume, or is waiting for one."""
        view = self._deps.store.view()
        claim = view.get(PersistentVolumeClaim, self._namespace, self._claim)
        if claim is None or claim.spec.volume_name:
            return claim if self._volume().spec.csi is not None else None
        storage_class = view.get(StorageClass, "", storage.class_of(claim) or "")
        return claim if storage_class is not None and view.get(CSIDriver, "", storage_class.provisioner) else None

    async def _into_csi_volume(
        self, claim: PersistentVolumeClaim, params: RestoreParams, progress: Progress
    ) -> RestorePlan:
        """Restore through a mount pod. The volume may allow only one node, so its workload must be stopped."""
        deps, view = self._deps, self._deps.store.view()
        if params.node:
            raise BadRequest("--to does not apply to a CSI volume, whose driver decides where the data is")
        present = view.get(PersistentVolume, "", claim.spec.volume_name or "") or PersistentVolume()
        lock_steps.check_unused(view, (present,))
        repository = target_repository(view, volume_repository(self._namespace, self._claim))
        backup = await self._choose(
            await list_backups(view, deps.sessions, self._namespace, self._claim, present), params.source, present
        )

        async def refill(pod: Pod) -> tuple[str, FileNotes]:
            node, volume = pod.spec.node_name or "", self._volume()
            request = RefillRequest(
                repository=repository, backup=backup, name=volume.metadata.name, mounted_by=pod.metadata.uid
            )
            async with BACKUP_REFILL.open_on(deps.sessions, node, request) as stream:
                await receive_response(stream, node)  # the lock comes later, because it would also block the mount pod

                async def write(mark: str) -> tuple[str, FileNotes]:
                    lock_steps.check_unused(deps.store.view(), (volume,))
                    with suppress(trio.BrokenResourceError):  # the node's response contains the error
                        await stream.send(RestoreConsent(locked=True))
                    return node, (await receive_after_progress(stream, node, progress.report)).left_out or FileNotes()

                return await VolumeLocks(deps.store, deps.clock, deps.names).held((volume,), "restore", write)

        progress.step("mounting the volume")
        node, left_out = ("", FileNotes()) if params.dry_run else await with_mount_pod(deps, claim, refill)
        plan = RestorePlan(
            node=node,
            left_out=left_out,
            previous_node="",
            pods=[],
            keeps_data=True,
            keeps_files_in=f"the directory {REPLACED_PREFIX}TIME in the volume",
        )
        return self._with_backup(plan, backup, present)

    def _with_backup(self, plan: RestorePlan, backup: BackupRecord, volume: PersistentVolume) -> RestorePlan:
        namespace = self._deps.store.view().get(Namespace, "", self._namespace)
        claim = self._deps.store.view().get(PersistentVolumeClaim, self._namespace, self._claim)
        is_earlier = backup.volume_uid not in data_uids(volume)
        predates_namespace = namespace is not None and backup.at.timestamp() < namespace.metadata.created_seconds
        return msgspec.structs.replace(
            plan,
            source=backup.id,
            at=backup.at,
            changed=backup.changed,
            corrupt=backup.corrupt,
            remedy=backup_remedy(backup, claim, volume),
            is_of_earlier_volume=is_earlier,
            is_of_earlier_namespace=is_earlier and predates_namespace,
        )

    async def _from_trash(self, params: RestoreParams, progress: Progress) -> RestorePlan:
        view, volume = self._deps.store.view(), self._volume()
        survey = await survey_trash(view, self._deps.sessions, TrashListRequest(entry=params.source))
        item = next(iter(survey.items), None)
        if item is None:
            silent = f" that could be read ({survey.describe_problems()})" if survey.problems else ""
            raise NotFound(f'"{params.source}" is not in the trash{silent}: see `orchestr8 volume list --deleted`')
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
                f"the entry is from a volume of class `{needed}`: restore it to a claim of that class, or first "
                f"run `orchestr8 volume move {self._claim} -n {self._namespace} --class {needed} --stop-pods`"
            )
        to = placement.destination(view, volume, item.node, class_name)
        if kept.fs_type and kept.size_bytes > to.layout.size_bytes and self._grows(view, class_name):
            to = msgspec.structs.replace(to, layout=kept)
        plan = self._plan(volume, to)
        if not params.dry_run:
            await self._manager.restore_trash(await self.provisioned(to), to, item.entry.id, progress)
        origin = item.entry.origin
        is_known = origin.namespace == self._namespace and bool(origin.namespace_uid)
        is_earlier = is_known and not is_in_owning_namespace(view, origin)
        return msgspec.structs.replace(
            plan, source=item.entry.id, at=item.entry.trashed_at, is_of_earlier_namespace=is_earlier
        )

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
        is_on_old_worker = TRASH_FEATURE not in to.node.status.declared_features and placement.is_on(
            view, volume, to.node
        )
        if is_on_old_worker:  # it rejects an upload while pods use the volume
            lock_steps.check_unused(view, (volume,))
        lock_steps.check_replaceable(view, (volume,))
        return RestorePlan(
            node=to.node.metadata.name,
            previous_node=storage.node_of(volume) if to.layout.export is None else "",
            keeps_files_in="the trash" if to.layout.export is not None else "",
            pods=[pod.metadata.name for pod in lock_steps.pods_using(view, (volume,))],
            keeps_data=not is_on_old_worker,
            is_replicated=placement.will_be_replicated(volume, None),
        )
