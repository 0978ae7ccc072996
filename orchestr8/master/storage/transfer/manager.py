"""Read, restore and move the data of claims.

This module does the I/O, and placement.py makes the decisions. The new data is first copied next to the old, with the
volume locked. Only then are the pods stopped and the data switched, and a single transaction assigns the volume to its
new node and releases the lock. If anything fails earlier, the volume is unchanged.

A stored operation commits just before the switch, and records its result in that last transaction.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial, reduce
from http import HTTPStatus
from operator import add
from typing import Any, NamedTuple, Protocol, TypeVar

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, node_versions, require_upgraded
from orchestr8.api.storage.file_notes import ArchiveNotes, FileNotes
from orchestr8.api.storage.layout import VolumeLayout, layout_of
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import REPLACED, origin_of
from orchestr8.api.storage.trash_messages import TrashListRequest
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.backup.restic.messages import BACKUP_RESTORE, BackupRecord, Repository, RestoreConsent, RestoreRequest
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps, ApiStore, PlannedRestart
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.access.serving_nodes import NO_NFS_NODE, known_exports
from orchestr8.master.storage.access.streams import (
    call_node,
    read_space,
    read_usage,
    receive_after_progress,
    receive_response,
)
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.recovery.choice import EarlierClaimData
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.placement import Destination, Replacement
from orchestr8.master.storage.transfer.sizing import sized_for_move
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.rpc.methods.volumes import ReadRequest, ReplaceRequest, UndeleteRequest, UploadEnd, WriteResult
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

T = TypeVar("T")
_RestartCheck = Callable[[Sequence[Replacement]], Awaitable[None]]
ReadChunk = Callable[[], Awaitable[bytes | None]]


class _FreeVolume(Protocol):
    async def __call__(self, *, to_switch: bool = True) -> None: ...


_USAGE_SECONDS = 10.0
_CLEANUP_SECONDS = 10.0


class ReplacementState(msgspec.Struct, frozen=True, rename="camel"):
    """What a restore or move stores when it commits: its destination, and the ``source`` of its journal."""

    node: str
    layout: VolumeLayout
    storage_class: str
    source: Any
    old_copy: str = ""
    replicates: bool = False

    def destination(self, view: View) -> Destination:
        node, storage_class = view.get(Node, "", self.node), view.get(StorageClass, "", self.storage_class)
        if node is None or (self.storage_class and storage_class is None):
            raise Conflict(f"node {self.node} or the storage class was removed during the operation")
        return Destination(node, self.layout, storage_class, self.old_copy, self.replicates)


class ReplacementJournal(NamedTuple):
    """The stored operation that replaces data. ``result`` converts the node's response to the operation's result."""

    run: OperationRun
    result: Callable[[Any], object]
    source: object = None


class VolumeDataManager:
    """Operations on the data of claims, over streams to their nodes.

    With ``stop_pods``, an operation stops the pods that use the volume. Otherwise it raises Conflict if there are any.
    ``check_restart`` is called before pods stop.
    """

    def __init__(
        self,
        store: ApiStore,
        sessions: StreamOpener,
        clock: Clock,
        names: NameGenerator,
        journal: ReplacementJournal | None = None,
        check_restart: _RestartCheck | None = None,
    ) -> None:
        self._journal = journal
        self._check_restart = check_restart
        self._store = store
        self._sessions = sessions
        self._clock = clock
        self._locks = VolumeLocks(store, clock, names)

    async def list_volumes(self) -> dict[str, Any]:
        """Return ``{volumes, nodes}``. A node that does not respond in time is listed with an error."""
        used: dict[str, volume_rpc.SpaceReport | str] = {}

        async def fetch_usage(node: str, export: NfsExport | None) -> None:
            place = export.address if export else node
            used[place] = f"no response within {_USAGE_SECONDS:.0f} s"
            with trio.move_on_after(_USAGE_SECONDS):
                try:
                    used[place] = await read_space(self._sessions, node, export)
                except Orchestr8Error as error:
                    used[place] = error.message

        async with trio.open_nursery() as nursery:
            for node in self._store.view().list(Node):
                nursery.start_soon(fetch_usage, node.metadata.name, None)
            for export, reader in known_exports(self._store.view()):
                used[export.address] = NO_NFS_NODE
                if reader is not None:
                    nursery.start_soon(fetch_usage, reader.metadata.name, export)
        view = self._store.view()
        return {
            "volumes": listing.volume_rows(view, used, self._clock.now()),
            "nodes": listing.node_disk_rows(view, used),
        }

    def read(
        self, bound: BoundClaim, on_notes: Callable[[ArchiveNotes], None], snapshot: str = ""
    ) -> AbstractAsyncContextManager[ReadChunk]:
        """Stream a claim's snapshot or current data as an archive, even while pods use it."""
        name, layout = bound.volume.metadata.name, layout_of(bound.volume)
        request = ReadRequest(name=name, layout=layout, version=snapshot, with_notes=True)
        return self._read(bound.node.metadata.name, request, on_notes)

    @asynccontextmanager
    async def _read(
        self, node: str, request: ReadRequest, on_notes: Callable[[ArchiveNotes], None]
    ) -> AsyncIterator[ReadChunk]:
        async with volume_rpc.VOLUME_READ.open_on(self._sessions, node, request) as stream:

            async def read_chunk() -> bytes | None:
                try:
                    while isinstance(message := await stream.receive(), ArchiveNotes):
                        on_notes(message)
                except trio.EndOfChannel:
                    return None
                return message

            yield read_chunk

    async def restore_archive(
        self, volume: PersistentVolume, to: Destination, read_chunk: ReadChunk, *, stop_pods: bool
    ) -> WriteResult:
        """Replace the data with the archive."""
        progress = Progress()

        async def fill(free_volume: _FreeVolume) -> WriteResult:
            return await self._write(volume, to, read_chunk, progress, free_volume)

        return await self._replace(volume, to, "restore", fill, progress, stop_pods=stop_pods)

    async def move(
        self,
        bound: BoundClaim,
        to: Destination,
        progress: Progress,
        *,
        stop_pods: bool,
        companions: Sequence[tuple[BoundClaim, Destination]] = (),
    ) -> WriteResult:
        """Move the data to another node or class. Either all ``companions`` move with it, or nothing moves."""
        if not self._is_committed:
            to = await sized_for_move(self._store.view(), self._sessions, bound, to, companions)

        async def fill(free_volume: _FreeVolume) -> WriteResult:
            await free_volume(to_switch=False)  # before reading, or the copy would miss the last writes
            notes, written = list[ArchiveNotes](), list[WriteResult]()
            for each, there in ((bound, to), *companions):
                placement.check_has_newest_data(self._store.view(), each)
                progress.step("copying the data")
                async with self.read(each, notes.append) as read_chunk:
                    written.append(await self._write(each.volume, there, read_chunk, progress, free_volume))
            left_out = reduce(add, [each.left_out for each in written] + [each.left_out for each in notes])
            return WriteResult(bytes=sum(each.bytes for each in written), left_out=left_out)

        operation, others = f"move-to-{to.node.metadata.name}", [(each.volume, there) for each, there in companions]
        return await self._replace(bound.volume, to, operation, fill, progress, stop_pods=stop_pods, others=others)

    async def restore_backup(
        self,
        volume: PersistentVolume,
        to: Destination,
        source: tuple[Repository, BackupRecord],
        progress: Progress,
        *,
        data_is_missing: bool = False,
    ) -> FileNotes:
        """Replace the data with a backup, and return what was left out.

        If the node has no data for the volume, its pods are just waiting for it.
        """
        node, (repository, backup) = to.node.metadata.name, source
        fields = msgspec.structs.asdict(_replace_request(volume, to)) | {"data_is_missing": data_is_missing}
        request = RestoreRequest(**fields, repository=repository, backup=backup)

        async def fill(free_volume: _FreeVolume) -> FileNotes:
            async with BACKUP_RESTORE.open_on(self._sessions, node, request) as stream:
                await receive_after_progress(stream, node, progress.report)
                if not data_is_missing:
                    await free_volume()
                try:
                    await stream.send(RestoreConsent(commit=True))
                except trio.BrokenResourceError as error:
                    raise Unavailable(f"node {node} abandoned the restore; the volume was not changed") from error
                return (await receive_after_progress(stream, node)).left_out or FileNotes()

        return await self._replace(volume, to, "restore", fill, progress, stop_pods=None if data_is_missing else True)

    async def restore_copy(
        self, volume: PersistentVolume, to: Destination, source: EarlierClaimData, progress: Progress
    ) -> FileNotes:
        """Replace the data with a copy of a snapshot or trash entry, which may be on another node."""
        require_upgraded(Feature.EARLIER_COPIES, node_versions([self._store.view().get(Node, "", source.node)]))
        version = source.snapshot or (source.entry.id if source.entry else "")
        request = ReadRequest(name=source.volume, layout=VolumeLayout(), version=version, with_notes=True)

        async def fill(free_volume: _FreeVolume) -> FileNotes:
            async with self._read(source.node, request, lambda _: None) as read_chunk:
                return (await self._write(volume, to, read_chunk, progress, free_volume)).left_out

        return await self._replace(volume, to, "restore", fill, progress, stop_pods=True)

    async def restore_trash(self, volume: PersistentVolume, to: Destination, entry: str, progress: Progress) -> None:
        """Replace the data with an entry in the trash of the destination node."""
        request = UndeleteRequest(**msgspec.structs.asdict(_replace_request(volume, to)), entry=entry)

        async def fill(free_volume: _FreeVolume) -> None:
            is_resumed = self._is_committed
            await free_volume()
            try:
                await call_node(self._sessions, to.node.metadata.name, volume_rpc.VOLUME_UNDELETE, request)
            except BadRequest:
                if not (is_resumed and await self._has_left_trash(volume, to, entry)):
                    raise

        await self._replace(volume, to, "restore", fill, progress, stop_pods=True)

    async def _has_left_trash(self, volume: PersistentVolume, to: Destination, entry: str) -> bool:
        """Return whether an earlier attempt has already made the entry the volume's data."""
        node, export = to.node.metadata.name, to.layout.export
        survey = await survey_trash(self._store.view(), self._sessions, TrashListRequest(entry=entry))
        if (export.address if export is not None else node) in survey.problems:
            raise Unavailable(f"cannot read the trash: {survey.describe_problems()}")
        return not survey.items and volume.metadata.name in await read_usage(self._sessions, node, export)

    @property
    def _is_committed(self) -> bool:
        return self._journal is not None and self._journal.run.is_committed

    async def _replace(
        self,
        volume: PersistentVolume,
        to: Destination,
        operation: str,
        fill: Callable[[_FreeVolume], Awaitable[T]],
        progress: Progress,
        *,
        stop_pods: bool | None,
        others: Sequence[Replacement] = (),
    ) -> T:
        """Lock the volume, let ``fill`` replace its data on the destination node, and record the result.

        ``fill`` must call its argument before the node switches to the new data. If ``stop_pods`` is None, pods are
        ignored. ``fill`` also copies ``others``, which only a stored operation may have.
        """

        journal, replacements = self._journal, [(volume, to), *others]
        volumes = [each for each, _ in replacements]

        async def check_pods() -> None:
            if stop_pods:
                lock_steps.check_replaceable(self._store.view(), volumes)
                if self._check_restart is not None:
                    await self._check_restart(replacements)
            elif stop_pods is not None:
                alternative = "" if operation == "restore" else ", or add --stop-pods"
                lock_steps.check_unused(self._store.view(), volumes, alternative)

        async def work(mark: str) -> T:
            async def free_volume(*, to_switch: bool = True) -> None:
                await check_pods()  # the cluster may have changed while the data was copied
                progress.step("stopping the pods")
                await self._locks.stop_pods(volumes, mark)
                if to_switch and journal is not None:
                    class_name = to.storage_class.metadata.name if to.storage_class is not None else ""
                    state = ReplacementState(
                        to.node.metadata.name, to.layout, class_name, journal.source, to.old_copy, to.replicates
                    )
                    await journal.run.commit(state, lambda view: lock_steps.pin_step(view, volumes, mark))
                progress.step("switching to the new data")

            if not stop_pods:
                await check_pods()  # a pod may have been scheduled before the lock was written
            if journal is not None:  # its undo discards the copy, which a retry may still need
                result = await fill(free_volume)
                switch = partial(placement.commit_step, replacements=replacements, mark=mark)
                await journal.run.write(switch, result=journal.result(result))
                return result
            try:
                result = await fill(free_volume)
                with trio.move_on_after(_CLEANUP_SECONDS, shield=True) as commit:  # even if the client has left
                    await self._commit(volume, to, mark)
                if commit.cancelled_caught:
                    raise OutcomeUnknown("the masters did not record the change in time: see `orchestr8 volume list`")
            except OutcomeUnknown:
                raise  # the volume may yet be assigned to the new copy, so that copy must stay
            except BaseException:
                await _discard_copy(self._store.view(), self._sessions, volume, to)
                raise
            return result

        await check_pods()
        return await self._locks.held(volumes, operation, work, journal.run.operation if journal else None)

    async def _write(
        self,
        volume: PersistentVolume,
        to: Destination,
        read_chunk: ReadChunk,
        progress: Progress,
        free_volume: _FreeVolume,
    ) -> WriteResult:
        node, request = to.node.metadata.name, _replace_request(volume, to)
        async with volume_rpc.VOLUME_WRITE.open_on(self._sessions, node, request) as stream:
            sent = 0
            try:
                while (data := await read_chunk()) is not None:
                    await stream.send(data)
                    sent += len(data)
                    await progress.report(sent, 0)
                await free_volume()
                await stream.send(UploadEnd())
            except trio.BrokenResourceError:
                pass  # the node's response contains the error
            return await receive_response(stream, node)

    async def _commit(self, volume: PersistentVolume, to: Destination, mark: str) -> None:
        """Record the new data in one transaction. If the outcome is unknown, read the state to find out."""
        try:
            await self._locks.propose(lambda view: placement.commit_step(view, [(volume, to)], mark))
        except (OutcomeUnknown, Unavailable):
            await self._store.read_barrier()
            current = lock_steps.current_volume(self._store.view(), volume)
            if lock_steps.holder_of(current) == mark or not placement.is_on(self._store.view(), volume, to.node):
                raise


def restart_check(deps: ApiDeps, requester: Identity) -> _RestartCheck:
    """Return the check that a volume's pods can run with its data at the destination, and where it is now."""

    async def check(replacements: Sequence[Replacement]) -> None:
        pods = lock_steps.pods_using(deps.store.view(), (volume for volume, _ in replacements))
        switch = partial(placement.commit_step, replacements=replacements, mark="")  # the simulation has no locks
        await deps.check_restart(deps, PlannedRestart(pods, requester, switch))

    return check


async def undo_replacement(run: OperationRun) -> str:
    """Undo a restore or move that failed after it had committed."""
    view, state, error = run.deps.store.view(), run.state(ReplacementState), run.operation.status.error
    volumes, node = lock_steps.locked_by(view, run.operation), view.get(Node, "", state.node)
    if volumes and node is not None and not any(placement.has_copy_on(view, each, node) for each in volumes):
        for each in volumes:
            is_companion = each.spec.claim_ref is not None and each.spec.claim_ref.name != run.operation.spec.target
            layout = layout_of(each) if is_companion else state.layout
            await _discard_copy(view, run.deps.sessions, each, Destination(node, layout))
        return "The volume is unchanged"
    if volumes and error is not None and error.code == HTTPStatus.BAD_REQUEST:  # the node has refused
        return ""
    return (
        f"Node {state.node} may already have switched to the new data, and then has the previous data in its trash: "
        "see `orchestr8 volume list --deleted`"
    )


async def _discard_copy(view: View, sessions: StreamOpener, volume: PersistentVolume, to: Destination) -> None:
    """Move a failed operation's copy on another node to the trash. An unreachable node keeps it.

    A node with a replicated volume's second copy is left alone: that copy is either intact or will be rebuilt.
    """
    if placement.has_copy_on(view, volume, to.node):
        return
    with trio.move_on_after(_CLEANUP_SECONDS, shield=True):
        try:
            await call_node(sessions, to.node.metadata.name, volume_rpc.VOLUME_REMOVE, _replace_request(volume, to))
        except Orchestr8Error as error:
            get_logger().warning(
                "cannot discard the copy from a failed move", volume=volume.metadata.name, why=error.message
            )


def _replace_request(volume: PersistentVolume, to: Destination) -> ReplaceRequest:
    return ReplaceRequest(name=volume.metadata.name, layout=to.layout, origin=origin_of(volume, REPLACED))
