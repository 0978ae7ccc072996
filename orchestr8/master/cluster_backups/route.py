"""Serve /orchestr8/v1/backups, for administrators only.

    GET  backups                                                     list the backups of all masters, newest first
    POST backups                                 {reason}            create a backup on this master
    GET  backups/NAME                                                download the file
    POST backups/NAME/verify                                         verify the whole file
    POST backups/NAME/restore                    {recoveryKey}       replace the current state with the backup
    POST backups/NAME/volumes                    {recoveryKey}       describe how a restore affects the volumes
    PUT  backups/uploads/ID?offset=N             bytes               upload part of a file, in order
    POST backups/uploads/ID/verify, .../restore, .../volumes         as above
    GET  backups/target                                              show the backup target
    POST backups/target/set                      {address, secret}   test and store it; see TargetParams
    POST backups/target/remove                                       stop using the backup target
    POST backups/recovery-key/confirm            {recoveryKey}       record that the caller has a copy of the key

Slow operations respond with one JSON object per line: {"step": ...} while they run, then {"result": ...} or {"error":
Status}. If the client disconnects before a restore has replaced the state, the restore is cancelled and nothing
changes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8.backup import archive, manager, recovery_keys
from orchestr8.backup import restore as restoring
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.peers import BackupPeers
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Request, Response, Send, StreamResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.cluster_backups import target
from orchestr8.master.cluster_backups.saved_key import confirm_key
from orchestr8.master.cluster_backups.target_copies import TargetCopier
from orchestr8.master.cluster_backups.target_lock import LockKeeper
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.cluster_backups.volume_changes import describe_volume_changes
from orchestr8.master.state.drill_record import DRILL_CAUSE, DRILL_REMEDY, is_drill
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_KEEPALIVE_SECONDS = 10.0
_CHUNK_BYTES = 1 << 20
_OCTETS = "application/octet-stream"


class _BackupParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    reason: str = "by hand"
    recovery_key: str = ""


class BackupHandler:
    def __init__(self, keeper: BackupManager, peers: BackupPeers, names: NameGenerator, clock: Clock) -> None:
        self.keeper = keeper
        self.owner = TargetOwner(keeper, names)
        self.copier = TargetCopier(keeper, self.owner, peers.dial, clock)
        self._clock = clock
        self._peers = peers
        self._names = names

    async def run(self) -> None:
        """Create backups and copy them to the targets, forever."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.keeper.run)
            nursery.start_soon(self.owner.run, self._clock)
            nursery.start_soon(self.copier.run)
            nursery.start_soon(LockKeeper(self.keeper, self.owner, self._names, self._clock).run)

    async def answer(self, _deps: FeatureDeps, call: Call) -> Response | StreamResponse:
        """Raises Forbidden, NotFound, BadRequest or Conflict."""
        request = call.request
        if not is_admin(call.identity, self.keeper.store.view()):
            raise Forbidden(
                f'User "{call.identity.user}" may not access backups: they contain all secrets of the cluster'
            )
        if request.method != "GET" and is_drill(self.keeper.store.view()):
            raise Forbidden(f"{DRILL_CAUSE}. Next: {DRILL_REMEDY}")
        if call.rest[:1] == ["target"]:
            return await self._answer_target(request, call.rest[1:])
        match request.method, call.rest:
            case "GET", []:
                return json_response({"masters": await self._peers.list()})
            case "POST", []:
                reason = request.json(_BackupParams).reason
                return _progress_response(lambda _report: self.keeper.create(reason))
            case "POST", ["recovery-key", "confirm"]:
                await confirm_key(self.keeper.store, request.json(_BackupParams).recovery_key, self._names)
                return json_response({})
            case "GET", [name]:
                return _file_response(await trio.to_thread.run_sync(self.keeper.directory.find, name))
            case "PUT", ["uploads", upload]:
                return await self._receive(request, upload)
            case "POST", ["uploads", upload, "verify"]:
                path = await trio.to_thread.run_sync(self.keeper.directory.received, upload)
                keys = self._keys(request)
                return _progress_response(lambda _report: trio.to_thread.run_sync(_verify, path, keys))
            case "POST", ["uploads", upload, "restore"]:
                path = await trio.to_thread.run_sync(self.keeper.directory.received, upload)
                return self._restore(request, path, upload)
            case "POST", ["uploads", upload, "volumes"]:
                return self._compare(request, await trio.to_thread.run_sync(self.keeper.directory.received, upload))
            case "POST", [name, "volumes"]:
                return self._compare(request, await trio.to_thread.run_sync(self.keeper.directory.find, name))
            case "POST", [name, "verify"]:
                return _progress_response(lambda _report: self._verify(name))
            case "POST", [name, "restore"]:
                return self._restore(request, await trio.to_thread.run_sync(self.keeper.directory.find, name))
        raise NotFound(NO_SUCH_RESOURCE)

    def metrics(self) -> str:
        return manager.metrics(self.keeper.status, self._clock.now())

    async def _answer_target(self, request: Request, rest: list[str]) -> Response | StreamResponse:
        match request.method, rest:
            case "GET", []:
                is_current = await self.copier.is_current()
                return json_response({**target.describe_target(self.keeper), "isCurrent": is_current})
            case "POST", ["set"]:
                params = request.json(target.TargetParams)
                return _progress_response(
                    lambda _: target.set_target(self.keeper, self.owner, params, self._names, self._clock)
                )
            case "POST", ["remove"]:
                return json_response(await target.remove_target(self.keeper, self._names))
        raise NotFound(NO_SUCH_RESOURCE)

    def _compare(self, request: Request, path: Path) -> StreamResponse:
        keys = self._keys(request)

        async def compare(_report: restoring.ReportStep) -> list[str]:
            _, state = await trio.to_thread.run_sync(archive.load, path, keys)
            return describe_volume_changes(self.keeper.store.view(), state.view())

        return _progress_response(compare)

    async def _receive(self, request: Request, upload: str) -> Response:
        offset = request.query.number("offset")
        if offset is None:
            raise BadRequest("offset is missing: pass offset=N, the position of this part in the file")
        try:
            length = await trio.to_thread.run_sync(self.keeper.directory.receive, upload, offset, request.body)
        except OSError as error:
            raise _disk_error(error) from error
        return json_response({"bytes": length})

    async def _verify(self, name: str) -> dict[str, Any]:
        return _verification(await self.keeper.verify(name))

    def _restore(self, request: Request, path: Path, upload: str = "") -> StreamResponse:
        keys = self._keys(request)

        async def run_restore(report: restoring.ReportStep) -> Any:
            try:
                return await restoring.restore(
                    self.keeper.store,
                    path,
                    keys,
                    clusters=self.keeper.clusters,
                    before=lambda: self.keeper.before_restore(spare=path.name),
                    names=self._names,
                    report=report,
                )
            finally:
                if upload:
                    with trio.CancelScope(shield=True):
                        await trio.to_thread.run_sync(self.keeper.directory.drop, upload)

        return _progress_response(run_restore)

    def _keys(self, request: Request) -> tuple[RecoveryKey, ...]:
        text = request.json(_BackupParams).recovery_key
        return ((recovery_keys.parse(text),) if text else ()) + self.keeper.key_sync.keys


def _verify(path: Path, keys: tuple[RecoveryKey, ...]) -> dict[str, Any]:
    return _verification(archive.verify(path, keys))


def _verification(verified: archive.Verified) -> dict[str, Any]:
    """Return the result without the backup's contents, which include the CA key."""
    return {"header": verified.header, "digest": verified.digest, "objects": verified.objects}


def _progress_response(work: Callable[[restoring.ReportStep], Awaitable[Any]]) -> StreamResponse:
    async def run(send: Send) -> None:
        async def line(value: Any) -> None:
            await send(msgspec.json.encode(value) + b"\n")

        async def keep_alive() -> None:
            while True:
                await trio.sleep(_KEEPALIVE_SECONDS)
                await line({})

        async def report(step: restoring.RestoreStep) -> None:
            await line({"step": step})

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_alive)
            try:
                last_line = {"result": await work(report)}
            except Orchestr8Error as error:
                last_line = {"error": status_of(error)}
            except OSError as error:
                last_line = {"error": status_of(_disk_error(error))}
            nursery.cancel_scope.cancel()
        await line(last_line)

    return StreamResponse(run)


def _disk_error(error: OSError) -> Orchestr8Error:
    return Unavailable(f"disk error on this master: {error.strerror or error}; nothing was changed")


def _file_response(path: Path) -> StreamResponse:
    async def run(send: Send) -> None:
        async with await trio.open_file(path, "rb") as file:
            while chunk := await file.read(_CHUNK_BYTES):
                await send(chunk)

    return StreamResponse(run, content_type=_OCTETS)
