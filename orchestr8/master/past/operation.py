"""The operation that takes an application, a workload or a database back.

    check -> commit -> fetch -> stop -> take a restore point -> write the objects, stopped -> switch the data -> start

No pod runs between the restore point and the start, so each step can be repeated, and a cancellation can interrupt any
of them. A failure before the start rewinds to the restore point, with the same steps. If only pod templates go back,
the operation just writes them, and the workloads roll out as usual.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.operation import (
    CLAIM,
    RESULT,
    REWIND_POINT_PREFIX,
    WARNING,
    RewindParameters,
    ServedBefore,
    undo_rewind_command,
)
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.applications.boundary import APPLICATION, DATABASE, Ref, Scope
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.objects import Document
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.ingress.holds import run_holding_sites
from orchestr8.master.operations.requested import OperationRun, Step, is_transient
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.past.branch import find_branch, pause_step, paused
from orchestr8.master.past.compose_jobs import outdate_jobs_step
from orchestr8.master.past.fetch import Fetch, needs_fetch
from orchestr8.master.past.hosts import check_returning_hosts
from orchestr8.master.past.moments import POINT_FORMAT, time_of
from orchestr8.master.past.objects import Change, TemplateChange, database_changes, find_change, template_changes
from orchestr8.master.past.plan import RewindPlan
from orchestr8.master.past.planner import check_permissions, plan_rewind, rewind_api, rollout_api
from orchestr8.master.past.rolled_back import restore_version_record
from orchestr8.master.past.scope import parse_target
from orchestr8.master.past.state import RewindState
from orchestr8.master.past.stopping import resumed, stopped
from orchestr8.master.past.switch import DataSwitch
from orchestr8.master.past.versions import label_of, read_revisions, read_version
from orchestr8.master.past.workloads import Workloads
from orchestr8.master.sources.route import restore_source
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.object_state import replacing_all_pods
from orchestr8.master.storage import scratch
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.recovery.choice import DataMoment
from orchestr8.master.storage.recovery.versions import read_versions
from orchestr8.master.storage.restore_points import notes
from orchestr8.store.command import Key
from orchestr8.store.view import View

_POLL_SECONDS = 0.1


class _Rewind:
    def __init__(self, run: OperationRun) -> None:
        self._run, self._namespace = run, run.operation.namespace
        self._target, self._parameters = parse_target(run.operation.spec.target), run.parameters(RewindParameters)

    @property
    def _state(self) -> RewindState:
        return self._run.state(RewindState)

    @property
    def _scope(self) -> Scope:
        return self._state.scope or self._target

    @property
    def _api(self) -> RequesterApi:
        return self._new_api(uses_history=self._state.revisions is None)

    @property
    def _noun(self) -> str:
        return "restore" if self._target.kind == DATABASE else "rewind" if self._state.revisions is None else "rollback"

    def _new_api(self, *, uses_history: bool) -> RequesterApi:
        run = self._run
        if self._parameters.rolls_out and not (run.is_committed and self._state.is_undoing):
            return rollout_api(run.deps, run.requester, self._namespace)
        return rewind_api(run.deps, run.requester, self._namespace, uses_history=uses_history)

    async def check_and_commit(self) -> None:
        run, parameters = self._run, self._parameters
        check_permissions(api := self._new_api(uses_history=False), self._target, parameters)
        plan = await plan_rewind(api, self._target, parameters)
        if plan.refusal:
            raise Conflict(plan.refusal)
        if parameters.token not in ("", plan.token):
            raise Conflict("the revisions or snapshots have changed, so nothing was rolled back: run the command again")
        revisions, destinations = plan.moment.revisions, plan.data.destinations([*filter(None, plan.wanted.values())])
        nodes = {each.claim: node for each in plan.data.items if needs_fetch(each, node := destinations[each.claim])}
        state = RewindState(
            to=plan.moment.data.point if revisions and plan.moment.data else parameters.to,
            keys=[*plan.wanted],
            workloads=plan.workloads,
            claims=plan.claims,
            data=plan.data.items,
            scope=plan.subject.scope,
            revisions=None
            if revisions is None
            else [
                (key, revisions[Ref(key.kind, key.name)].metadata["name"])
                for key in plan.wanted
                if (key.kind, key.name) in revisions
            ],
            database=plan.database,
            pauses_branch=plan.pauses_branch,
            remarks=plan.remarks,
            is_templates_only=bool(revisions),
            is_fetching=bool(nodes),
            nodes=nodes,
            point=run.deps.clock.now().strftime(POINT_FORMAT) if parameters.rolls_out else "",
        )
        await self._check(plan, state)
        await run.commit(state, lambda _: None)

    async def _check(self, plan: RewindPlan, state: RewindState) -> None:
        """Raise an error if a write would be refused, or if the pods could not start again."""
        run, api = self._run, self._new_api(uses_history=state.revisions is None)
        check_returning_hosts(api, plan.changes)
        for change in plan.changes:
            await change.send(api, dry_run=True)
        if self._parameters.rolls_out:
            return
        run.print(WARNING, *api.warnings)  # admission names the options that the earlier revision lacks
        workloads = Workloads(run, api, state)
        await workloads.check_may_stop()
        restored = (
            codec.from_builtins(each.key.kind, each.body)
            for each in plan.changes
            if isinstance(each, TemplateChange) and not plan.database
        )
        step = TransactionStep((), tuple(put(replacing_all_pods(each)) for each in restored))
        restart = PlannedRestart(workloads.pods(), run.requester, (lambda _: step) if step.writes else None)
        await run.deps.check_restart(run.deps, restart)

    async def roll_out(self) -> None:
        api = self._api
        for change in await self._changes(api, resumed):
            await change.send(api)
        if not self._parameters.token:  # otherwise the user has seen them with the plan
            self._run.print(WARNING, *api.warnings)
        await self._run.succeed({})

    async def perform(self) -> None:
        if self._state.is_fetching:
            await _until_cancelled(self._run, self._fetch)
        await self._holding_sites(self._switch_and_start)

    async def undo(self) -> None:
        state = self._state
        if self._parameters.rolls_out:
            await self._save(to=state.point, revisions=None)
            await self._write_objects(resumed)
        elif state.is_starting and not state.is_undoing:  # pods may have written to the rewound data
            await self._holding_sites(self._switch_and_start)
        else:
            if not state.is_fetching:
                await self._holding_sites(self._switch_back)
            for claim in self._state.nodes:
                await Fetch(self._run, claim).discard()

    async def _fetch(self) -> None:
        state = self._state
        wanted = {each.key: each.body for each in await self._changes(self._api, resumed)}

        def document(kind: str, name: str) -> Document | None:
            stored = self._run.deps.store.view().stored(kind, self._namespace, name)
            live = msgspec.json.decode(stored.json) if stored else None
            return (live if kind == CLAIM else None) or wanted.get(Key(kind, self._namespace, name)) or live

        servers = [document(key.kind, key.name) for key in state.workloads if key.kind == "Deployment"]
        by_claim = {found.claim: each for each in servers if each and (found := Database.of(each))}
        for data in (each for each in state.data if each.claim in state.nodes.keys() - state.fetched.keys()):
            if claim := document(CLAIM, data.claim):
                entry = await Fetch(self._run, data.claim).fetch(
                    data, state.nodes[data.claim], claim, by_claim.get(data.claim)
                )
                await self._save(fetched=self._state.fetched | {data.claim: entry})
        await self._save(is_fetching=False)

    async def _switch_and_start(self) -> None:
        run = self._run
        if not self._state.is_starting:
            await _until_cancelled(run, self._switch)
            run.check_cancelled()
            await self._begin_start()
        await Workloads(run, self._api, self._state).start()
        state = self._state
        await self._remove_replaced_claim()
        if state.revisions is None and self._scope.kind == APPLICATION:
            await restore_version_record(self._api, self._scope.name, time_of(state.to))
        run.print(
            RESULT, *state.remarks, f"To undo this {self._noun}: {undo_rewind_command(run.operation, state.point)}"
        )
        await run.write(result={"undoPoint": state.point}, served=await self._expected_to_serve())

    async def _switch(self) -> None:
        if not self._state.point:
            await Workloads(self._run, self._api, self._state).stop()
            switch = DataSwitch(self._run, self._state)
            await self._save(point=await switch.take_restore_point(self._scope), had_data=list(switch.volumes()))
        await self._replace()

    async def _switch_back(self) -> None:
        state, run = self._state, self._run
        if state.point and not state.is_undoing:
            await DataSwitch(run, state).end_restores()
            claims = [each.claim for each in state.data[: state.done + 1] if each.claim in state.had_data]
            moment = DataMoment(time_of(state.point), state.point, is_undo=True)
            versions = await read_versions(run.deps, self._namespace, claims)
            data = [found for each in versions.values() if (found := each.choose(moment))]
            await self._save(
                self._unlock_step, to=state.point, revisions=None, database=None, fetched={}, data=data, done=0
            )
        if state.point and not state.is_starting:
            await self._replace()
            await self._save(is_starting=True)
        await Workloads(run, self._api, self._state).start()

    async def _replace(self) -> None:
        self._run.progress.step("restoring the objects")
        await self._write_objects(stopped)
        for data in self._state.data[self._state.done :]:
            await DataSwitch(self._run, self._state).switch(data)
            await self._save(self._unlock_step, done=self._state.done + 1)

    async def _write_objects(self, then: Callable[[Document], Document]) -> None:
        api = self._api
        for change in await self._changes(api, then):
            await change.send(api)

    async def _changes(self, api: RequesterApi, then: Callable[[Document], Document]) -> list[Change]:
        """Return what remains to be written. ``then`` is applied to each object, and may keep a workload stopped."""
        state = self._state
        if state.database is not None:
            return await database_changes(api, state.database, then)
        if state.revisions is not None:
            await api.deps.store.read_barrier()
            revisions = {key: _find_revision(api, key, name) for key, name in state.revisions}
            return [*template_changes(api, revisions, [key for key in state.keys if key not in revisions], then)]
        version = await read_version(api, time_of(state.to), is_undo=state.to.startswith(REWIND_POINT_PREFIX))
        found = [await find_change(api, key, (wanted := version.find(key)) and then(wanted)) for key in state.keys]
        return [each for each in found if each is not None]

    async def _begin_start(self) -> None:
        """Record what the rewind has undone, so that the next release neither skips a Job nor reverts the rewind."""
        state, api, scope = self._state, self._api, self._scope
        if oldest := min((each.at for each in state.data), default=None):
            users = {
                user
                for each in state.data
                for user in boundaries_in(api.view, self._namespace).users_of(Ref(CLAIM, each.claim))
            }
            for user in sorted(users):
                await propose_steps(
                    api.deps, partial(outdate_jobs_step, namespace=self._namespace, scope=user, restored_to=oldest)
                )
        has_branch = state.revisions is None and scope.kind == APPLICATION
        if has_branch and (source := find_branch(api, await read_revisions(api), scope.name, time_of(state.to))):
            await restore_source(api.deps, api.identity, paused(source) if state.pauses_branch else source)
        pauses = has_branch and state.pauses_branch
        await self._save(lambda view: pause_step(api, scope.name, view) if pauses else None, is_starting=True)

    async def _remove_replaced_claim(self) -> None:
        """The claim of the major version that a database has left goes to the trash, from which an undo takes it."""
        state, api = self._state, self._api
        for name in (each for each in state.claims if state.database is not None and each != state.database.claim):
            if (claim := api.view.get(PersistentVolumeClaim, self._namespace, name)) is not None:
                await scratch.delete_object(api.client, claim)

    async def _expected_to_serve(self) -> ServedBefore:
        """The final check must also cover what was down or deleted, because that is what the rewind is to repair."""
        before, api, state = self._run.operation.status.served or ServedBefore(), self._api, self._state
        own = boundaries_in(api.view, self._namespace).of(self._scope).own
        keys = [key for key in state.workloads if key in state.keys or Ref(key.kind, key.name) in own]
        workloads = {
            f"deployment {self._namespace}/{key.name}" for key in Workloads(self._run, api, state).scaled_up(keys)
        }
        ingresses = (api.view.stored(*key) for key in state.keys if key.kind == "Ingress")
        hosts = {
            host
            for each in ingresses
            if each
            for host in ingress_hosts(msgspec.json.decode(each.json))
            if "*" not in host
        }
        return ServedBefore(tuple(sorted({*before.hosts, *hosts})), tuple(sorted({*before.workloads, *workloads})))

    async def _holding_sites(self, work: Callable[[], Awaitable[None]]) -> None:
        run = self._run
        boundaries = boundaries_in(run.deps.store.view(), self._namespace)
        owners = (boundaries.owner_of(Ref(key.kind, key.name)) for key in self._state.workloads)
        scopes = {self._scope, *filter(None, owners)}
        await run_holding_sites(run.deps, self._namespace, scopes, run.operation.obj.metadata.uid, work)

    def _unlock_step(self, view: View) -> TransactionStep | None:
        return lock_steps.release_all_step(view, self._run.operation)

    async def _save(self, step: Step = lambda _: None, /, **changes: object) -> None:
        await self._run.commit(msgspec.structs.replace(self._state, **changes), step)


async def perform_rewind(run: OperationRun) -> None:
    rewind = _Rewind(run)
    if not run.is_committed:
        await rewind.check_and_commit()
    await (rewind.roll_out() if run.parameters(RewindParameters).rolls_out else rewind.perform())


async def undo_rewind(run: OperationRun) -> str:
    try:
        await _Rewind(run).undo()
    except Orchestr8Error as error:
        if is_transient(error) or not (point := run.state(RewindState).point):
            raise
        if run.parameters(RewindParameters).rolls_out:
            return f"Some workloads may have gone back, because the undo failed too: {error.message}"
        command = undo_rewind_command(run.operation, point)
        return f"The application stays stopped, because the undo failed too: {error.message}. To retry it: {command}"
    is_database = run.operation.spec.target.startswith(f"{DATABASE}/")
    return f"The {'database' if is_database else 'application'} and its data are as before"


async def _until_cancelled(run: OperationRun, work: Callable[[], Awaitable[None]]) -> None:
    """Interrupt the work once the operation is cancelled. To its steps, that is like the death of the leader."""
    failures: list[Orchestr8Error] = []

    async def attempt(task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except Orchestr8Error as error:  # raised below, because the nursery would wrap it in a group
            failures.append(error)
        nursery.cancel_scope.cancel()

    async def watch() -> None:
        while True:
            run.check_cancelled()
            await trio.sleep(_POLL_SECONDS)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(attempt, watch)
        await attempt(work)
    if failures:
        raise failures[0]


def _find_revision(api: RequesterApi, key: Key, name: str) -> Revision:
    stored = api.view.stored(*key)
    revisions = (
        notes.revisions_of(api.view, stored.obj).values() if stored and isinstance(stored.obj, notes.Workload) else ()
    )
    if (found := next((each for each in revisions if each.metadata["name"] == name), None)) is None:
        raise Conflict(f"{label_of(key)} or its earlier revision was deleted")
    return found
