"""The operation that rewinds an application.

    check -> commit -> stop -> take a restore point -> write the objects, stopped -> replace the data -> start

No pod runs between the restore point and the start, so each step can be repeated. A failure before the start rewinds to
the restore point, with the same steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

import msgspec
import trio

from orchestr8.api.operation import CLAIM, RESTORE, RESULT, SUCCEEDED, RestoreParameters, ServedBefore
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.history.rescue import rescuable_claim, without_deletion
from orchestr8.master.ingress.holds import run_holding_sites
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed, OperationRun, Step, is_transient, wait_for_starting
from orchestr8.master.operations.route import operation_spec, start_child
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.past.branch import find_branch, pause_step
from orchestr8.master.past.data import ClaimVersions, EarlierClaimData, ask_node, snapshot_volume
from orchestr8.master.past.objects import find_change
from orchestr8.master.past.plan import POINT_FORMAT, RewindParameters, plan_rewind, rewind_api
from orchestr8.master.past.stopping import resumed, stopped
from orchestr8.master.past.versions import read_revisions, read_version
from orchestr8.master.sources.route import restore_source
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import list_snapshots
from orchestr8.master.storage.rollback.compose_jobs import outdate_jobs_step
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.rpc.methods.volumes import SNAPSHOT_CREATE, SNAPSHOT_ROLL_BACK, SnapshotReference, SnapshotRequest
from orchestr8.store.command import Key
from orchestr8.store.view import View
from orchestr8.util.names import is_generated_for

_POLL_SECONDS = 0.1
_LIST_SECONDS = 5.0
_CREATE_SECONDS = 10.0
_STOP_SECONDS = 180.0


class _State(msgspec.Struct, frozen=True, kw_only=True):
    """The objects are read from the history at each attempt, so no Secret is stored here.

    ``done`` counts the finished items of ``data``. ``had_data`` lists the claims that had a volume at the ``point``.
    """

    to: str
    keys: list[Key]
    workloads: list[Key]
    claims: list[str]
    data: list[EarlierClaimData]
    remarks: list[str] = []
    point: str = ""
    had_data: list[str] = []
    done: int = 0
    is_starting: bool = False


class _Rewind:
    def __init__(self, run: OperationRun) -> None:
        self._run, self._namespace = run, run.operation.namespace
        self._name = run.operation.spec.target.rpartition("/")[2]
        self._api = rewind_api(run.deps, run.requester, self._namespace)

    @property
    def _state(self) -> _State:
        return self._run.state(_State)

    async def check_and_commit(self) -> None:
        run = self._run
        api = self._api
        parameters = self._run.parameters(RewindParameters)
        plan = await plan_rewind(api, self._name, parameters)
        if parameters.token not in ("", plan.token):
            raise Conflict("the snapshots or backups have changed, so nothing was rewound: run the command again")
        for change in plan.changes:
            await change.send(api, dry_run=True)
        lock_steps.check_replaceable(api.view, list(self._volumes(plan.data).values()))
        await run.deps.check_restart(run.deps, PlannedRestart(self._pods(plan.workloads), run.requester))
        state = _State(
            to=parameters.to,
            keys=[*plan.wanted],
            workloads=plan.workloads,
            claims=plan.claims,
            data=plan.data,
            remarks=plan.remarks,
        )
        await run.commit(state, lambda _: None)

    async def perform(self) -> None:
        run, api = self._run, self._api
        if not self._state.point:
            await self._stop()
            await self._take_restore_point()
        if not self._state.is_starting:
            await self._replace(run.check_cancelled)
            run.check_cancelled()
            at = RewindParameters(self._state.to).at
            if source := find_branch(api, await read_revisions(api), self._name, at):
                await restore_source(api.deps, api.identity, source)
            oldest = min((each.at for each in self._state.data), default=at)
            await propose_steps(run.deps, lambda view: outdate_jobs_step(view, self._namespace, oldest))
            await self._save(partial(pause_step, api, self._name), is_starting=True)
        await self._start()
        for sentence in self._state.remarks:
            run.print(RESULT, sentence)
        run.print(RESULT, f"To undo this rewind: {_undo_command(run)}")
        await run.write(result={"undoPoint": self._state.point}, served=await self._expected_to_serve())

    async def undo(self) -> None:
        state = self._state
        if state.is_starting and state.to != state.point:  # pods may have written to the rewound data
            await self.perform()
            return
        if state.point and state.to != state.point:
            await self._wait_for_restores()
            at = RewindParameters(state.point).at
            claims = (each.claim for each in state.data[: state.done + 1])
            versions = [await ClaimVersions(self._api, each).read() for each in claims if each in state.had_data]
            data = [found for each in versions if (found := each.choose_for_undo(state.point, at))]
            await self._save(self._unlock_step, to=state.point, data=data, done=0)
        if state.point and not state.is_starting:
            await self._replace(lambda: None)
            await self._save(is_starting=True)
        await self._start()

    async def _stop(self) -> None:
        def rescue(view: View) -> TransactionStep | None:
            """A claim that is being deleted would go with its last pod."""
            found = (rescuable_claim(view, Key(CLAIM, self._namespace, each)) for each in self._state.claims)
            claims = [without_deletion(view, each) for each in found if each]
            return lock_steps.put_step(claims) if claims else None

        await propose_steps(self._run.deps, rescue, author=self._api.identity.user)
        self._run.progress.step("stopping the application")
        for group in reversed(self._start_order()):
            for key in group:
                await self._api.change(key.kind, key.name, stopped)
            await self._wait_until_gone(partial(self._pods, group))
        await self._wait_until_gone(
            lambda: lock_steps.pods_using(self._api.view, self._volumes(self._state.data).values())
        )

    async def _wait_until_gone(self, find_pods: Callable[[], list[Pod]]) -> None:
        deadline = trio.current_time() + _STOP_SECONDS
        while pods := find_pods():
            self._run.check_cancelled()
            if trio.current_time() >= deadline:
                raise OperationFailed(f"pod {pods[0].metadata.name} did not stop within {_STOP_SECONDS:.0f} s")
            await trio.sleep(_POLL_SECONDS)

    async def _take_restore_point(self) -> None:
        state = self._state
        view = self._api.view
        now = self._run.deps.clock.now()
        self._run.progress.step("taking a restore point")
        # With this note, `rollback --with-data` knows that the data no longer descends from the earlier points.
        main = next(filter(None, (view.get(Deployment, *key[1:]) for key in self._start_order()[1])), None)
        bound = [found for each in state.claims if (found := snapshot_volume(self._api, each))]
        held, _ = await list_snapshots(self._run.deps, bound, _LIST_SECONDS)
        note = notes.build_note(view, main, now, held.values()) if main else {"time": now.isoformat()}
        point = now.strftime(POINT_FORMAT)
        targets = {each.claim: each.snapshot for each in state.data}
        for claim in state.claims:
            await self._snapshot(claim, point, note | {"restores": targets.get(claim) or state.to})
        await self._save(point=point, had_data=list(self._volumes(state.data)))

    async def _replace(self, check_cancelled: Callable[[], None]) -> None:
        self._run.progress.step("restoring the objects")
        version = await read_version(self._api, RewindParameters(self._state.to).at)
        for key in self._state.keys:
            wanted = version.find(key)
            if change := await find_change(self._api, key, wanted and stopped(wanted)):
                await change.send(self._api)
        for data in self._state.data[self._state.done :]:
            check_cancelled()
            self._run.progress.step(f"restoring claim {data.claim} from {data.origin}")
            if source := data.entry.id if data.entry else data.backup:
                await self._restore(data.claim, RestoreParameters(source, at=data.at if data.replays_wal else None))
            if data.snapshot:
                await self._roll_back(data)
            await self._save(self._unlock_step, done=self._state.done + 1)

    async def _restore(self, claim: str, parameters: RestoreParameters) -> None:
        name = await start_child(self._run, operation_spec(RESTORE, claim, parameters))
        await self._wait_for_restores()
        child = find_operation(self._api.view, self._namespace, name)
        if child is None or child.status.phase != SUCCEEDED:
            raise OperationFailed(
                f"cannot restore claim {claim}: {child.status.message if child else 'it was cancelled'}"
            )

    async def _wait_for_restores(self) -> None:
        def is_running() -> bool:
            others = unfinished_requests(self._api.view, self._namespace)
            return any(is_generated_for(each.obj.metadata.uid, self._run.operation.obj.metadata.uid) for each in others)

        while is_running():  # noqa: ASYNC110 - a restore has its own timeouts
            await trio.sleep(_POLL_SECONDS)

    async def _roll_back(self, data: EarlierClaimData) -> None:
        deps = self._run.deps
        state = self._state
        mark = lock_steps.mark_of("rewind", self._run.operation)
        if (bound := snapshot_volume(self._api, data.claim)) is None:
            raise Conflict(f"claim {data.claim} has lost its volume")
        await propose_steps(deps, lambda view: lock_steps.hold_step(view, [bound.volume], mark, deps.clock.now()))
        await propose_steps(deps, lambda view: lock_steps.pin_step(view, [bound.volume], mark))
        if data.entry is not None:  # its last writes are in no snapshot yet
            name = f"before-{data.entry.id}" if data.claim in state.had_data else state.point
            await self._snapshot(
                data.claim, name, {"time": data.entry.trashed_at.isoformat(), "restores": data.snapshot}
            )
        request = SnapshotReference(volume=bound.volume.metadata.name, id=data.snapshot)
        await ask_node(self._api, bound.node.metadata.name, SNAPSHOT_ROLL_BACK, request)

    async def _snapshot(self, claim: str, name: str, note: dict[str, str]) -> None:
        if bound := snapshot_volume(self._api, claim):
            request = SnapshotRequest(volume=bound.volume.metadata.name, id=name, automatic=True, note=note)
            await ask_node(self._api, bound.node.metadata.name, SNAPSHOT_CREATE, request)

    async def _start(self) -> None:
        for group in self._start_order():
            for key in group:
                await self._api.change(key.kind, key.name, resumed)
            with trio.move_on_after(_CREATE_SECONDS):
                while not all(self._pods([key]) for key in self._scaled_up(group)):  # noqa: ASYNC110 - it is brief
                    await trio.sleep(_POLL_SECONDS)
            await wait_for_starting(self._run, [key.name for key in self._scaled_up(group)])

    async def _expected_to_serve(self) -> ServedBefore:
        """The final check must also cover what was down or deleted, because that is what the rewind is to repair."""
        before = self._run.operation.status.served or ServedBefore()
        keys = self._state.keys
        workloads = {f"deployment {self._namespace}/{key.name}" for key in self._scaled_up(keys)}
        ingresses = [await self._api.find(key.kind, key.name) for key in keys if key.kind == "Ingress"]
        hosts = {host for each in ingresses if each for host in ingress_hosts(each) if "*" not in host}
        return ServedBefore(tuple(sorted({*before.hosts, *hosts})), tuple(sorted({*before.workloads, *workloads})))

    def _start_order(self) -> list[list[Key]]:
        stored = [each for key in self._state.workloads if (each := self._api.view.stored(*key))]
        databases = [each.key for each in stored if DATABASE_LABEL in each.obj.metadata.labels]
        return [databases, [each.key for each in stored if each.key not in databases]]

    def _scaled_up(self, keys: Iterable[Key]) -> list[Key]:
        stored = filter(None, (self._api.view.stored(*key) for key in keys))
        return [each.key for each in stored if isinstance(each.obj, Deployment) and each.obj.spec.replicas]

    def _pods(self, keys: Iterable[Key]) -> list[Pod]:
        stored = filter(None, (self._api.view.stored(*key) for key in keys))
        return [pod for each in stored for pod in pods_of(self._api.view, each.obj)]

    def _volumes(self, data: Iterable[EarlierClaimData]) -> dict[str, PersistentVolume]:
        view = self._api.view
        return {each.claim: volume for each in data if (volume := present_volume(view, self._namespace, each.claim))}

    def _unlock_step(self, view: View) -> TransactionStep | None:
        return lock_steps.release_all_step(view, self._run.operation)

    async def _save(self, step: Step = lambda _: None, /, **changes: object) -> None:
        await self._run.commit(msgspec.structs.replace(self._state, **changes), step)


async def perform_rewind(run: OperationRun) -> None:
    rewind = _Rewind(run)
    if not run.is_committed:
        await rewind.check_and_commit()
    scopes = boundaries_in(run.deps.store.view(), run.operation.namespace).scopes
    await run_holding_sites(run.deps, run.operation.namespace, scopes, run.operation.obj.metadata.uid, rewind.perform)


async def undo_rewind(run: OperationRun) -> str:
    operation = run.operation
    try:
        scopes = boundaries_in(run.deps.store.view(), operation.namespace).scopes
        await run_holding_sites(run.deps, operation.namespace, scopes, operation.obj.metadata.uid, _Rewind(run).undo)
    except Orchestr8Error as error:
        if is_transient(error) or not run.state(_State).point:
            raise
        command = _undo_command(run)
        return f"The application stays stopped, because the undo failed too: {error.message}. To retry it: {command}"
    return "The application and its data are as before"


def _undo_command(run: OperationRun) -> str:
    operation = run.operation
    return f"orchestr8 rollback {operation.spec.target} -n {operation.namespace} --to-point {run.state(_State).point}"
