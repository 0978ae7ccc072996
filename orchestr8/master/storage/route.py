"""Serve /orchestr8/v1/volumes, which gives access to the data of claims.

    GET  volumes                            all volumes, with their nodes and usage; or the caller's own volumes
    GET  volumes/NS/CLAIM/backup            the data as an archive (worker/agent/host/volumes/archive.py)
                                            (query: notes=true appends api/storage/archive_suffixes.py's notes;
                                            snapshot=ID reads a snapshot that master/exports/ holds)
    GET  volumes/NS/CLAIM/restore           a WebSocket: the client sends an archive on channel 0 and closes it;
                                            the server responds with a WriteResult on channel 1 and a Status on 3
                                            (query: node=NAME, stopPods=true, size=BYTES)
    POST volumes/NS/CLAIM/restore           {source, sourceClaim, node, dryRun}: restore from the target or the trash
    POST volumes/NS/CLAIM/move              {node, storageClass, stopPods}
    POST volumes/NS/CLAIM/protect           {dryRun, wait}: add a second copy (replication/operations.py)
    POST volumes/NS/CLAIM/unprotect         {dryRun}: remove the second copy
    POST volumes/NS/CLAIM/recover           {node, acceptLoss}: continue from an outdated copy
    POST volumes/NS/CLAIM/purge-snapshots   delete the restore points and periodic snapshots
    GET  volumes/NS/CLAIM/await-rules       respond once the nodes route the namespace's Services to its ready pods
    POST volumes/check-export               {server, path, options}: test an NFS export from the nodes (nas.py)

A restore or move starts an operation and follows it (master/operations/route.py). Anyone who may create operations in a
namespace may back up and restore its claims. Everything else except the list is limited to administrators, because a
client that can read or replace the data of every claim can do almost anything.
"""

from __future__ import annotations

import functools

import msgspec

from orchestr8.api.access.rbac import DEVELOPER_ROLE
from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Status
from orchestr8.api.operation import MOVE, RESTORE, MoveParameters
from orchestr8.api.storage.archive_suffixes import encode_failure, encode_notes
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.file_notes import ArchiveNotes
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.validation import syntax
from orchestr8.applications.held_data import SNAPSHOT_PREFIX
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import (
    AnyResponse,
    ClientGone,
    ClientSocket,
    Request,
    Send,
    SocketResponse,
    StreamResponse,
)
from orchestr8.master.apiserver.own_routes import Call, path_attributes
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.operations.progress import progress_response
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.storage import listing
from orchestr8.master.storage.backups.route import answer_backups
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.provisioning.nas import check_export
from orchestr8.master.storage.purges import purge_snapshots
from orchestr8.master.storage.replication.operations import ClaimReplication, RecoverParams, UnprotectParams
from orchestr8.master.storage.transfer import placement, sources
from orchestr8.master.storage.transfer.manager import VolumeDataManager, restart_check
from orchestr8.master.storage.transfer.restore import ClaimRestore, RestoreParams

SUBPROTOCOL = "v5.channel.k8s.io"
_DELEGATED = {  # with the command that sends each request
    ("POST", "restore"): "restore",
    ("POST", "backups"): "backup",
    ("GET", "backups"): "list-backups",
    ("GET", "await-rules"): "restore",
}
_OCTETS = "application/octet-stream"
_DATA, _RESULT, _STATUS, _CLOSE = 0, 1, 3, 255


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    return await _VolumeHandler(deps, call.identity).answer(call)


def _to_list_claims(namespace: str) -> Attributes:
    return Attributes("list", "", "persistentvolumeclaims", namespace=namespace)


class _VolumeHandler:
    def __init__(self, deps: ApiDeps, caller: Identity) -> None:
        self._deps = deps
        self._store = deps.store
        check = restart_check(deps, caller)
        self._manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names, check_restart=check)

    async def answer(self, call: Call) -> AnyResponse:
        """Raises Forbidden, NotFound, BadRequest or Conflict."""
        match call.rest:
            case [namespace, claim, verb] if (call.request.method, verb) in _DELEGATED:
                command = f"volume {_DELEGATED[call.request.method, verb]}"
                explanation = f"`{command}` needs the role admin in namespace {namespace}, or {DEVELOPER_ROLE}"
                call.require(operation_permission("create", namespace), explanation)
                await self._store.read_barrier()
                if verb == "await-rules":
                    return call.stream(progress_response(lambda _: self._deps.wait_for_rules(namespace)), None)
                if verb == "restore":
                    return self._restore(call, namespace, claim)
                return answer_backups(self._deps, call, namespace, claim, verb)
            case [] if call.request.method == "GET" and not call.may(path_attributes(call.request)):
                if any(call.may(_to_list_claims(each.name)) for each in self._store.view().stored_list("Namespace")):
                    return StreamResponse(functools.partial(self._list_own, call))
        call.require_path()
        request = call.request
        match request.method, call.rest:
            case "GET", []:
                return StreamResponse(self._list)
            case "POST", ["check-export"]:
                self._require_admin(call.identity)
                export = request.json(NfsExport)
                return progress_response(lambda progress: check_export(self._deps, export))
            case _, [namespace, claim, verb]:
                self._require_admin(call.identity)
                await self._store.read_barrier()
                if verb == "repository":
                    return answer_backups(self._deps, call, namespace, claim, verb)
                deps = self._deps
                restore = ClaimRestore(deps, namespace, claim, call.identity)
                replication = ClaimReplication(deps, namespace, claim)
                match request.method, verb:
                    case "POST", "protect":
                        return replication.protect(call)
                    case "POST", "unprotect":
                        return progress_response(
                            functools.partial(replication.unprotect, request.json(UnprotectParams))
                        )
                    case "POST", "recover":
                        return progress_response(functools.partial(replication.recover, request.json(RecoverParams)))
                    case "GET", "restore":
                        return self._restore_archive(request, restore)
                bound = listing.find(self._store.view(), namespace, claim)
                placement.check_not_csi(bound.volume)
                match request.method, verb:
                    case "GET", "backup":
                        return self._backup(
                            bound, request.query.text("snapshot"), with_notes=request.query.flag("notes")
                        )
                    case "POST", "purge-snapshots":
                        return progress_response(lambda _: purge_snapshots(deps, bound, call.identity.user))
                    case "POST", "move":
                        return self._move(call, bound)
        raise NotFound(NO_SUCH_RESOURCE)

    def _require_admin(self, identity: Identity) -> None:
        if not is_admin(identity, self._store.view()):
            raise Forbidden(f'User "{identity.user}" may not access volume data: only administrators may')

    async def _list(self, send: Send) -> None:
        listed = await self._manager.list_volumes()
        if any(row.replication for row in listed["volumes"]):
            problems = (await self._deps.recent_status_fn()).problems.values()
            listed["volumes"] = listing.with_failover_warnings(listed["volumes"], problems)
        await send(msgspec.json.encode(listed))

    async def _list_own(self, call: Call, send: Send) -> None:
        """List the volumes of the claims that the caller may list. The nodes' disks are omitted."""
        rows = (await self._manager.list_volumes())["volumes"]

        def is_own(row: listing.VolumeRow) -> bool:
            claim = self._store.view().get(PersistentVolumeClaim, row.namespace, row.claim)
            return (
                claim is not None and claim.spec.volume_name == row.volume and call.may(_to_list_claims(row.namespace))
            )

        await send(msgspec.json.encode({"volumes": [*map(listing.without_errors, filter(is_own, rows))], "nodes": []}))

    def _backup(self, bound: BoundClaim, snapshot: str, *, with_notes: bool) -> StreamResponse:
        if snapshot and (syntax.label(snapshot) or not snapshot.startswith(SNAPSHOT_PREFIX)):
            raise BadRequest("snapshot must be the ID of an export's snapshot")

        async def run(send: Send) -> None:
            has_begun, notes = False, [ArchiveNotes()]
            try:
                async with self._manager.read(bound, notes.append, snapshot) as next_chunk:
                    while (data := await next_chunk()) is not None:
                        has_begun = True
                        await send(data)
            except Orchestr8Error as error:
                if has_begun:
                    await send(encode_failure(error.message))
                raise
            if with_notes:
                await send(encode_notes(notes[-1]))

        return StreamResponse(run, content_type=_OCTETS)

    def _restore_archive(self, request: Request, restore: ClaimRestore) -> SocketResponse:
        restore.check_no_operation()
        to = restore.destination(request.query.text("node"), request.query.number("size") or 0)
        stop_pods = request.query.flag("stopPods")
        if not request.upgrade or SUBPROTOCOL not in request.subprotocols:
            raise BadRequest(f"a restore requires a WebSocket with {SUBPROTOCOL}")

        async def run(socket: ClientSocket) -> None:
            async def next_chunk() -> bytes | None:
                try:
                    message = await socket.receive()
                except ClientGone:
                    message = None
                if not message:
                    raise BadRequest("the client disconnected before the archive was complete; nothing was changed")
                if message[0] == _DATA:
                    return message[1:]
                if message[:2] == bytes((_CLOSE, _DATA)):
                    return None
                raise BadRequest(f"channel {message[0]} is unknown: only channel 0 carries data")

            try:
                volume = await restore.provisioned(to)
                written = await self._manager.restore_archive(volume, to, next_chunk, stop_pods=stop_pods)
                await socket.send(bytes((_RESULT,)) + msgspec.json.encode(written))
                status = Status(status="Success", message=str(written.bytes))
            except Orchestr8Error as error:
                status = status_of(error)
            await socket.send(bytes((_STATUS,)) + codec.encode(status))

        return SocketResponse(run, SUBPROTOCOL)

    def _restore(self, call: Call, namespace: str, claim: str) -> AnyResponse:
        params = call.request.json(RestoreParams)
        sources.check_claim_name(namespace, claim)
        if params.dry_run:
            restore = ClaimRestore(self._deps, namespace, claim, call.identity)
            return call.stream(progress_response(functools.partial(restore.preview, params)), None)
        return start_operation(self._deps, call, namespace, operation_spec(RESTORE, claim, params))

    def _move(self, call: Call, bound: BoundClaim) -> AnyResponse:
        params, claim = call.request.json(MoveParameters), bound.claim.metadata

        def check() -> None:
            placement.move_destination(self._store.view(), bound, params.node, params.storage_class)

        return start_operation(self._deps, call, claim.namespace, operation_spec(MOVE, claim.name, params), check=check)
