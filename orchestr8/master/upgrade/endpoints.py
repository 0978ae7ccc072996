"""The upgrade API at /orchestr8/v1/upgrade, for administrators. Any master serves it; the leader does the work.

    GET    upgrade                                   {upgrade}: the last upgrade, or null
    GET    upgrade/hosts                             {obstacles, byHand}: the hosts that cannot upgrade themselves
    PUT    upgrade/file?version=V&offset=N   bytes   the next chunk of a release file; an empty chunk completes it
    DELETE upgrade/file                              discard the file
    POST   upgrade/start      {version, ...}         check the file and the hosts, create a backup, and start
    POST   upgrade/rollback   {...}                  roll back to the previous version
    POST   upgrade/resume     {...}                  resume after a pause or a failure
    POST   upgrade/pause                             do not start on any more hosts

A POST returns {upgrade, obstacles, byHand}. If there is an obstacle, or with ``dryRun``, nothing is changed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace

from orchestr8.api import kinds
from orchestr8.backup.manager import BackupManager
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Request, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.upgrade import checks, record
from orchestr8.master.upgrade.decide import Observation
from orchestr8.master.upgrade.hosts import ClusterHosts
from orchestr8.master.upgrade.older_hosts import offline_obstacles
from orchestr8.master.upgrade.record import AWAY, DONE, PAUSED, RUNNING, WAITING, Upgrade
from orchestr8.raft.store import ReplicatedStore
from orchestr8.upgrade.messages import TRIAL_SECONDS_MAX, TRIAL_SECONDS_MIN, Version, WritePiece
from orchestr8.util.clock import Clock, to_seconds
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Attempts

_WORKERS_AT_ONCE = 3
_TIMEOUT_SECONDS = 120
_ATTEMPTS = 5


class _Params(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    version: Version | None = None
    dry_run: bool = False
    pause_after: str = ""
    workers_at_once: Annotated[int, msgspec.Meta(ge=1)] | None = None
    timeout_seconds: Annotated[int, msgspec.Meta(ge=TRIAL_SECONDS_MIN, le=TRIAL_SECONDS_MAX)] | None = None
    ignore_replication: bool = False


@dataclass(frozen=True, eq=False)
class UpgradeHandler:
    """Handles upgrade requests. If ``backups`` is None, no backup is created before an upgrade."""

    store: ReplicatedStore
    hosts: ClusterHosts
    backups: BackupManager | None
    names: NameGenerator
    clock: Clock

    async def answer(self, _deps: FeatureDeps, call: Call) -> Response:
        if not is_admin(call.identity, self.store.view()):
            raise Forbidden(f'User "{call.identity.user}" may not upgrade the cluster: only its administrators may')
        return json_response(await self._answer(call.request, call.rest))

    async def _answer(self, request: Request, rest: list[str]) -> dict[str, Any]:
        match request.method, rest:
            case "GET", []:
                last, _ = await self._last()
                return {"upgrade": last and record.as_json(last)}
            case "GET", ["hosts"]:
                observation = await self.hosts.observe()
                return {"obstacles": checks.by_hand_obstacles(observation), "byHand": checks.by_hand(observation)}
            case "PUT", ["file"]:
                _reject_if_busy(record.read(self.store.view())[0])
                await self.hosts.own.answer(_parse_chunk(request))
                return {}
            case "DELETE", ["file"]:
                _reject_if_busy((await self._last())[0])
                await self.hosts.own.discard()
                return {}
            case "POST", ["start"]:
                return await self._start(request.json(_Params))
            case "POST", ["rollback" | "resume" as verb]:
                return await self._continue(request.json(_Params), back=verb == "rollback")
            case "POST", ["pause"]:
                return await self._change_running(state=PAUSED, pause_after="")
        raise NotFound(NO_SUCH_RESOURCE)

    async def _last(self) -> tuple[Upgrade | None, int]:
        await self.store.read_barrier()
        return record.read(self.store.view())

    async def _start(self, params: _Params) -> dict[str, Any]:
        if params.version is None:
            raise BadRequest("version is required: specify the version of the uploaded file")
        last, revision = await self._last()
        _reject_if_busy(last)
        manifest = await self.hosts.own.verify(params.version)
        observation = await self.hosts.observe()
        oldest = checks.oldest_version(observation)
        upgrade = Upgrade(
            id="",
            version=manifest.version,
            from_version=oldest,
            old_level=kinds.LEVEL,
            started_at=to_seconds(self.clock.now()),
            workers_at_once=_WORKERS_AT_ONCE,
            timeout_seconds=_TIMEOUT_SECONDS,
        )
        if last is not None and not last.rollback:
            if last.version == upgrade.version:  # a repeated command keeps the same rollback target
                upgrade = last
            elif last.from_version == upgrade.from_version:  # this master may support a higher level than that version
                upgrade = replace(upgrade, old_level=last.old_level, backup=last.backup)
        upgrade = self._plan(upgrade, params, observation)
        obstacles = checks.upgrade_obstacles(upgrade, observation, manifest)
        obstacles = obstacles or list(offline_obstacles(self.store.view(), upgrade, manifest.upgrades_from))
        return await self._begin(upgrade, revision, params, observation, obstacles)

    async def _continue(self, params: _Params, *, back: bool) -> dict[str, Any]:
        last, revision = await self._last()
        if last is None:
            raise NotFound("`orchestr8 upgrade` has not upgraded this cluster: there is nothing to resume or roll back")
        if not back and last.state == RUNNING and params == _Params():
            return _answer(last)
        if not back and last.state == RUNNING and params == _Params(ignore_replication=True):
            return await self._change_running(ignore_replication=True)
        _reject_if_busy(last)
        if back and not last.rollback:
            now = to_seconds(self.clock.now())
            last = replace(last, rollback=True, version=last.from_version, from_version=last.version, started_at=now)
        observation = await self.hosts.observe()
        upgrade = self._plan(last, params, observation)
        obstacles = checks.continuing_obstacles(upgrade, observation)
        return await self._begin(upgrade, revision, params, observation, obstacles)

    async def _change_running(self, **changes: Any) -> dict[str, Any]:
        attempts = Attempts(
            _ATTEMPTS, exhausted=Conflict("the upgrade is progressing too quickly to be changed: try again")
        )
        while True:
            last, revision = await self._last()
            if last is None or last.state != RUNNING:
                raise Conflict("no upgrade is running")
            changed = replace(last, message="", **changes)
            with attempts:  # the leader updates the record too
                await self._write(changed, revision)
                return _answer(changed)

    def _plan(self, upgrade: Upgrade, params: _Params, observation: Observation) -> Upgrade:
        upgrade = replace(
            upgrade,
            id=self.names.uid(),
            message="",
            pause_after=params.pause_after,
            workers_at_once=params.workers_at_once or upgrade.workers_at_once,
            timeout_seconds=params.timeout_seconds or upgrade.timeout_seconds,
            ignore_replication=params.ignore_replication,
        )
        upgrade = checks.with_steps(upgrade, observation)
        return replace(upgrade, state=RUNNING if upgrade.having(WAITING) else DONE)

    async def _begin(
        self, upgrade: Upgrade, revision: int, params: _Params, observation: Observation, obstacles: list[str]
    ) -> dict[str, Any]:
        # Do not record an upgrade that changes no host, because that would only overwrite the rollback target.
        is_no_op = upgrade.version == upgrade.from_version and not upgrade.having(WAITING, AWAY)
        if not (obstacles or params.dry_run or is_no_op):
            if params.version is not None and upgrade.having(WAITING) and self.backups is not None:
                created = await self.backups.create("before upgrade")
                upgrade = replace(upgrade, backup=upgrade.backup or created.name)
            await self._write(upgrade, revision)
        return {
            **_answer(upgrade),
            "obstacles": obstacles,
            "byHand": checks.by_hand(observation),
            "leader": observation.leader,
        }

    async def _write(self, upgrade: Upgrade, revision: int) -> None:
        await self.store.propose(record.write(self.store.view(), upgrade, revision, self.names.uid()))


def _answer(upgrade: Upgrade) -> dict[str, Any]:
    return {"upgrade": record.as_json(upgrade), "obstacles": [], "byHand": []}


def _reject_if_busy(last: Upgrade | None) -> None:
    if last is not None and last.is_busy:
        raise Conflict(
            f"an upgrade is in progress, {record.summary(last)}: follow it with `orchestr8 upgrade`, or pause it "
            "with `orchestr8 upgrade --pause`"
        )


def _parse_chunk(request: Request) -> WritePiece:
    piece = {"version": request.query.text("version"), "offset": request.query.number("offset"), "data": request.body}
    try:
        return msgspec.convert(piece, WritePiece)
    except msgspec.ValidationError as error:
        raise BadRequest(f"specify version=VERSION&offset=BYTES: {error}") from error
