"""The operation that upgrades PostgreSQL to a new major version, by copying its data into a new claim.

    check -> PLANNED -> prepare -> PREPARED -> stop -> STOPPED -> copy -> COPIED -> start -> OPENING -> open

The new server rejects every client until OPENING is stored. Before that, a failure returns to the old server, which has
every acknowledged write. After that, the upgrade can only finish.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from shlex import quote
from typing import Any

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.api.operation import NOTE, RESULT, WARNING
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import DISK_CLASS
from orchestr8.api.well_known import SOURCE_MARK
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import DATABASE, Scope
from orchestr8.applications.databases import upgrade as objects
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import REPLICATED_CLASS, Database, claim_name
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.applications.update import CLAIM
from orchestr8.errors import Conflict, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.databases.session import UpgradeSession
from orchestr8.master.ingress.holds import run_holding_sites
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.storage import listing, scratch

_STOP_SECONDS = 120.0
_START_SECONDS = 300.0
_RESEND_SECONDS = 5.0


class UpgradeParameters(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The route sets ``claim`` to the present one, so that no restore or move of it runs at the same time."""

    version: int
    image: str = ""
    claim: str = ""


class _Stage(enum.IntEnum):
    PLANNED = 1
    PREPARED = 2
    STOPPED = 3
    COPIED = 4
    OPENING = 5


class _State(msgspec.Struct, frozen=True, kw_only=True):
    """``generation`` is that of the stopped Deployment. Any later one may have let the old server accept writes.

    ``old_claim_uid`` is empty if a leader of an earlier release has worked on the upgrade. Its objects are known only
    by their names, which is enough to continue, but not to purge the new claim.
    """

    stage: _Stage = _Stage.PLANNED
    old: Database
    new: Database
    facts: objects.ServerFacts
    node: str
    claim: Document
    backup_setting: str | None
    generation: int = 0
    old_claim_uid: str = ""


class _Upgrade:
    def __init__(self, run: OperationRun) -> None:
        self._run, self._session = run, UpgradeSession(run)
        self._version = run.parameters(UpgradeParameters).version
        self._state: _State

    async def perform(self) -> None:
        if not self._run.is_committed and not await self._plan():
            return
        self._state = self._run.state(_State)
        if self._state.stage < _Stage.PREPARED:
            await self._prepare()
        if self._state.stage < _Stage.STOPPED:
            await self._check_restart()  # again, because pulling the image may have taken minutes
        await self._holding_requests(self._switch)
        await self._finish()

    async def undo(self) -> str:
        session, state = self._session, self._run.state(_State)
        self._state, session.may_cancel = state, False
        if state.stage == _Stage.OPENING:
            if not await self._uses_new_claim():
                kept = f"The claims {state.old.claim} and {state.new.claim} were both kept"
                return f"{kept}. The Deployment does not use {state.new.claim}, which may have newer writes"
            await self._holding_requests(self._open)
            await self._finish()
            return ""
        for step in ("prepare", "copy"):
            await self._delete_pod(step)
        if state.stage >= _Stage.PREPARED:
            await self._holding_requests(self._restart_old)
        claim = session.deps.store.view().get(PersistentVolumeClaim, session.namespace, state.new.claim)
        if claim is not None and session.has_created(claim):
            self._run.progress.step("removing the copy")
            await scratch.discard_claim(session.deps, session.client, claim, self._run.requester.user)
        elif claim is not None:
            self._run.print(
                WARNING,
                f"The claim {state.new.claim} was kept, because it may not be this upgrade's copy. If you do not need "
                f"it: orchestr8 delete pvc/{quote(state.new.claim)} -n {session.namespace}",
            )
        pod, old = session.server_on(state.old.claim), f"PostgreSQL {state.facts.version}"
        if pod is not None and pod.is_ready:
            return f"{old} is serving, with all of its data"
        return (
            f"The data of {old} is unchanged, but it is not ready: see "
            f"`orchestr8 why deploy/{quote(session.name)} -n {session.namespace}`"
        )

    async def _plan(self) -> bool:
        """Check the database and the permissions, and commit. Return False if there is nothing to upgrade."""
        session, parameters = self._session, self._run.parameters(UpgradeParameters)
        deployment = await self._deployment()
        old = Database.of(deployment)
        if old is None or old.claim != parameters.claim:
            raise Conflict(f"database {session.name} has just changed: try again")
        if SOURCE_MARK in annotations_of(deployment):
            raise Conflict("a git source manages the database and would return it to the old claim: remove it first")
        if deployment["spec"].get("paused"):
            raise Conflict(
                f"the rollout is paused: orchestr8 rollout resume deploy/{quote(old.name)} -n {session.namespace}"
            )
        if (pod := session.server_on(old.claim)) is None or not pod.is_ready:
            raise OperationFailed(
                "the database is not ready", f"orchestr8 why deploy/{quote(old.name)} -n {session.namespace}"
            )
        session.check_may_execute()  # only now, because a later refusal would leave the new server closed
        self._run.progress.step("checking the database")
        facts = objects.ServerFacts.parse((await session.execute(pod, objects.INSPECT)).decode(errors="replace"))
        if facts.version == self._version:
            self._run.print(RESULT, f"{old.name} already runs PostgreSQL {facts.version}, from {old.image}.")
            await self._run.succeed({})
            return False
        if facts.version > self._version:
            raise OperationFailed(f"{old.name} runs PostgreSQL {facts.version}, and cannot be downgraded")
        if facts.obstacles:
            raise OperationFailed(f"the copy would lack {', '.join(facts.obstacles[:5])}", facts.remedy)
        image = objects.image_for(old, self._version, parameters.image)
        new = old._replace(image=image, claim=claim_name(old.name, POSTGRES, str(self._version)))
        old_claim = await session.client.request("GET", session.target(CLAIM, old.claim))
        if await session.find(CLAIM, new.claim) is not None:
            raise Conflict(
                f"the claim {new.claim} already exists, and may have writes that {old.claim} lacks. If you do not "
                f"need them, delete it and try again: orchestr8 delete pvc/{quote(new.claim)} -n {session.namespace}"
            )
        volume = listing.find_volume(session.deps.store.view(), session.namespace, old.claim)[1]
        storage_class = old_claim["spec"].get("storageClassName", "")
        if storage_class == DISK_CLASS and read_replication(volume) is not None:  # after `volume protect`
            storage_class = REPLICATED_CLASS
        claim = objects.new_claim(old_claim, new.claim, storage_class, facts)
        await session.create(claim, dry_run=True)
        await session.client.request("DELETE", session.target(CLAIM, old.claim), dryRun="All")
        await session.client.request("PATCH", session.target("Deployment", old.name), {}, MERGE_PATCH, dryRun="All")
        await self._check_restart()
        setting = annotations_of(old_claim).get(backup_policy.ENABLED)
        node = pod.spec.node_name or ""
        self._state = _State(old=old, new=new, facts=facts, node=node, claim=claim, backup_setting=setting)
        await self._save(old_claim_uid=old_claim["metadata"]["uid"])
        return True

    async def _check_restart(self) -> None:
        """The new server has the old one's node and resources, and the preparation proves that it has its image."""
        run = self._run
        await run.deps.check_restart(run.deps, PlannedRestart(self._session.server_pods(), run.requester))

    async def _prepare(self) -> None:
        session, state = self._session, self._state
        server = await self._wait_for_server(state.old, "reading the schema", fails_fast=False)
        schemas = await session.execute(server, objects.EXPORT_SCHEMAS)

        async def send_schemas() -> None:
            nonlocal schemas
            running = session.deps.store.view().get(Pod, session.namespace, name)
            if schemas and running is not None and running.status.phase == "Running":
                try:
                    await session.execute(running, objects.RECEIVE_SCHEMAS, "prepare", schemas)
                    schemas = b""
                except Orchestr8Error:  # the pod may have finished with an earlier leader's copy, or it will time out
                    await trio.sleep(_RESEND_SECONDS)
            await session.pause()

        await session.create(state.claim)
        await self._check_own(PersistentVolumeClaim, state.new.claim)
        name, deployment = session.pod_name("prepare"), await self._deployment()
        pod = objects.prepare_pod(deployment, name, session.owner, state.new, self._version, state.facts, state.node)
        await self._run_pod(pod, f"checking {state.new.image}, the free space and the schema", send_schemas)
        await self._save(stage=_Stage.PREPARED)

    async def _switch(self) -> None:
        session = self._session
        if self._state.stage < _Stage.STOPPED:
            await self._delete_pod("prepare")
            await self._stop_old()
        if self._state.stage < _Stage.COPIED:
            name, state = session.pod_name("copy"), self._state
            await self._check_own(PersistentVolumeClaim, state.new.claim)
            pod = objects.copy_pod(await self._deployment(), name, session.owner, state.old, state.new)
            await self._run_pod(pod, "copying and comparing the data", session.pause)
            self._run.print(NOTE, "The copy matches the original.")
            await self._save(stage=_Stage.COPIED)
        if self._state.stage < _Stage.OPENING:
            await self._delete_pod("copy")
            await session.change("Deployment", session.name, self._with_new_server)
            await self._wait_for_server(self._state.new, f"starting PostgreSQL {self._version}")
            self._run.check_cancelled()
            await self._save(stage=_Stage.OPENING)
        await self._open()

    async def _stop_old(self) -> None:
        def stop(live: Document) -> Document:
            if Database.of(live) != self._state.old:
                raise self._changed_meanwhile()
            return live | {"spec": live["spec"] | {"replicas": 0}}

        session = self._session
        self._run.check_cancelled()
        self._run.progress.step(f"stopping PostgreSQL {self._state.facts.version}")
        if (stopped := await session.change("Deployment", session.name, stop)) is None:
            raise self._changed_meanwhile()
        deadline = trio.current_time() + _STOP_SECONDS
        while session.server_pods() or (await self._deployment())["status"].get("replicas"):
            if trio.current_time() >= deadline:
                raise OperationFailed("the database's pod did not stop")
            await session.pause()
        await self._save(stage=_Stage.STOPPED, generation=stopped["metadata"]["generation"])

    def _with_new_server(self, live: Document) -> Document:
        is_switched = Database.of(live) == self._state.new  # by an earlier attempt
        if live["metadata"]["generation"] != self._state.generation + is_switched:
            raise self._changed_meanwhile()
        return objects.serving(live, self._state.new)

    async def _open(self) -> None:
        self._session.may_cancel = False
        if not await self._uses_new_claim():
            raise self._changed_meanwhile()
        pod = await self._wait_for_server(self._state.new, "admitting clients", fails_fast=False)
        await self._session.execute(pod, objects.OPEN)
        await self._session.deps.wait_for_rules(self._session.namespace)

    async def _finish(self) -> None:
        def resume_backups(live: Document) -> Document:
            annotations = {key: value for key, value in annotations_of(live).items() if key != backup_policy.ENABLED}
            annotations |= {backup_policy.ENABLED: state.backup_setting} if state.backup_setting else {}
            return live | {"metadata": live["metadata"] | {"annotations": annotations}}

        session, state = self._session, self._state
        await session.change(CLAIM, state.new.claim, resume_backups)
        if not await self._uses_new_claim():  # the Deployment may be back on the claim that is deleted next
            raise self._changed_meanwhile()
        old = session.deps.store.view().get(PersistentVolumeClaim, session.namespace, state.old.claim)
        if old is not None and state.old_claim_uid in ("", old.metadata.uid):
            await scratch.delete_object(session.client, old)
        self._run.print(
            RESULT,
            f"{session.name} runs PostgreSQL {self._version} on the claim {state.new.claim}.",
            f"The claim {state.old.claim} was deleted. To see its data as an administrator: "
            "orchestr8 volume list --deleted",
        )
        await self._run.write(result={})

    async def _restart_old(self) -> None:
        def restart(live: Document) -> Document:
            found = Database.of(live)
            if found is not None and found.claim == state.new.claim:
                return objects.serving(live, state.old)
            return live | {"spec": live["spec"] | {"replicas": live["spec"]["replicas"] or 1}}

        session, state = self._session, self._state
        if await session.change("Deployment", session.name, restart) is not None:
            with suppress(OperationFailed, Unavailable):  # the outcome says so
                await self._wait_for_server(state.old, f"starting PostgreSQL {state.facts.version}", fails_fast=False)
                await session.deps.wait_for_rules(session.namespace)

    async def _wait_for_server(self, database: Database, step: str, *, fails_fast: bool = True) -> Pod:
        progress, deadline = scratch.PodProgress(), trio.current_time() + _START_SECONDS
        self._run.progress.step(step)
        await self._session.deps.store.read_barrier()
        while (pod := self._session.server_on(database.claim)) is None or not pod.is_ready:
            if pod is not None and fails_fast:
                with _quoting_log():
                    progress.check(pod)
            if trio.current_time() >= deadline:
                raise OperationFailed(f"the server on the claim {database.claim} did not become ready")
            await self._session.pause()
        return pod

    async def _run_pod(self, pod: Document, step: str, pause: Callable[[], Awaitable[None]]) -> None:
        session = self._session
        self._run.progress.step(step)
        await session.create(pod)
        await self._check_own(Pod, pod["metadata"]["name"])
        with _quoting_log():
            await scratch.wait_for_success(session.deps, session.namespace, pod["metadata"]["name"], pause)

    async def _delete_pod(self, step: str) -> None:
        session = self._session
        pod = session.deps.store.view().get(Pod, session.namespace, session.pod_name(step))
        if pod is not None and not self._is_foreign(pod):
            await scratch.delete_object(session.client, pod)

    async def _check_own(self, cls: type[Pod | PersistentVolumeClaim], name: str) -> None:
        await self._run.deps.store.read_barrier()
        found = self._run.deps.store.view().get(cls, self._session.namespace, name)
        if found is not None and self._is_foreign(found):
            raise Conflict(f"another client created {found.kind.lower()}/{name} during the upgrade")

    def _is_foreign(self, obj: Object) -> bool:
        return bool(self._state.old_claim_uid) and not self._session.has_created(obj)

    async def _holding_requests(self, work: Callable[[], Awaitable[None]]) -> None:
        scopes, holder = [Scope(DATABASE, self._session.name)], self._run.operation.obj.metadata.uid
        await run_holding_sites(self._run.deps, self._session.namespace, scopes, holder, work)

    async def _deployment(self) -> Document:
        return await self._session.client.request("GET", self._session.target("Deployment", self._session.name))

    async def _uses_new_claim(self) -> bool:
        await self._run.deps.store.read_barrier()
        deployment = self._run.deps.store.view().get(Deployment, self._session.namespace, self._session.name)
        database = Database.of(codec.to_builtins(deployment)) if deployment is not None else None
        return database is not None and database.claim == self._state.new.claim

    def _changed_meanwhile(self) -> Conflict:
        return Conflict(f"another client changed deployment/{self._session.name} during the upgrade")

    async def _save(self, **changes: Any) -> None:
        self._state = msgspec.structs.replace(self._state, **changes)
        await self._run.commit(self._state, lambda view: None)


@contextmanager
def _quoting_log() -> Iterator[None]:
    try:
        yield
    except scratch.ContainerFailed as error:
        raise OperationFailed(f"{error.message}: {error.log}" if error.log else error.message) from error


async def perform_upgrade(run: OperationRun) -> None:
    await _Upgrade(run).perform()


async def undo_upgrade(run: OperationRun) -> str:
    return await _Upgrade(run).undo()
