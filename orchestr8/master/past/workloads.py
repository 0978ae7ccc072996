"""Stop the workloads of a rewind, and start them again: the databases last, and then first."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import CLAIM, UNDOING
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.master.access.lost_requesters import is_cancelled
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.rescue import rescuable_claim, without_deletion
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed, OperationRun, wait_for_starting
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.past.objects import patch_workload
from orchestr8.master.past.state import RewindState
from orchestr8.master.past.stopping import is_stopped_template, resumed, stopped
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.restore_points.notes import revisions_of
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.volume_rules.data_rollback import unfinished_rollback
from orchestr8.store.command import Delete, Key
from orchestr8.store.view import View
from orchestr8.util.wakeup import Poll

_POLL_SECONDS = 0.05
_CREATE_SECONDS = 10.0
_STOP_MARGIN_SECONDS = 120.0


class Workloads:
    def __init__(self, run: OperationRun, api: RequesterApi, state: RewindState) -> None:
        self._run, self._api, self._state = run, api, state

    async def check_may_stop(self) -> None:
        lock_steps.check_replaceable(self._api.view, self._volumes())
        for key in self._state.workloads:
            await patch_workload(self._api, key, stopped, dry_run=True)

    async def stop(self) -> None:
        """All stop at once, to keep the hold short. The requests in flight have finished, so none needs a database."""
        await propose_steps(self._run.deps, self._rescue_step, author=self._api.identity.user)
        self._run.progress.step("stopping the pods")
        for key in self._state.workloads:
            await patch_workload(self._api, key, stopped)
        await self._wait_until_gone(self.pods)
        await self._wait_until_gone(lambda: self._reachable(lock_steps.pods_using(self._api.view, self._volumes())))
        await propose_steps(self._run.deps, self._take_over_step)

    async def start(self) -> None:
        """After a cancellation, the workloads still start, but nothing waits for them."""
        for group in self._start_order():
            for key in group:
                await patch_workload(self._api, key, resumed)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._end_when_cancelled, nursery.cancel_scope)
                with trio.move_on_after(_CREATE_SECONDS):
                    poll = Poll(_POLL_SECONDS)
                    while not all(self.pods([key]) for key in self.scaled_up(group)):
                        await poll.pause()
                await wait_for_starting(self._run, [key.name for key in self.scaled_up(group)])
                nursery.cancel_scope.cancel()
        await propose_steps(self._run.deps, self._forget_stopped_step)

    def pods(self, keys: Iterable[Key] | None = None) -> list[Pod]:
        stored = filter(
            None, (self._api.view.stored(*key) for key in (self._state.workloads if keys is None else keys))
        )
        return self._reachable(pod for each in stored for pod in pods_of(self._api.view, each.obj))

    def scaled_up(self, keys: Iterable[Key]) -> list[Key]:
        stored = filter(None, (self._api.view.stored(*key) for key in keys))
        return [each.key for each in stored if isinstance(each.obj, Deployment) and each.obj.spec.replicas]

    def _reachable(self, pods: Iterable[Pod]) -> list[Pod]:
        """Leave out the pods of a lost node whose data is replaced. The restore of that data removes them."""
        view = self._api.view
        lost = {each.metadata.name for each in view.list(Node) if not each.is_ready}
        replaced = lock_steps.pods_using(view, self._volumes()) if lost else []
        return [pod for pod in pods if not (pod.spec.node_name in lost and pod in replaced)]

    async def _wait_until_gone(self, find_pods: Callable[[], list[Pod]]) -> None:
        seconds = max(map(lock_steps.grace_seconds, find_pods()), default=0) + _STOP_MARGIN_SECONDS
        deadline, poll = trio.current_time() + seconds, Poll(_POLL_SECONDS)
        while pods := find_pods():
            if trio.current_time() >= deadline:
                raise OperationFailed(f"pod {pods[0].metadata.name} did not stop within {seconds:.0f} s")
            await poll.pause()

    async def _end_when_cancelled(self, scope: trio.CancelScope) -> None:
        operation = self._run.operation
        while operation.status.phase != UNDOING:
            current = find_operation(self._api.view, operation.namespace, operation.name)
            if current is None or is_cancelled(self._api.view, current):
                scope.cancel()
            await trio.sleep(_POLL_SECONDS)

    def _start_order(self) -> list[list[Key]]:
        stored = [each for key in self._state.workloads if (each := self._api.view.stored(*key))]
        databases = [each.key for each in stored if DATABASE_LABEL in each.obj.metadata.labels]
        return [databases, [each.key for each in stored if each.key not in databases]]

    def _volumes(self) -> list[PersistentVolume]:
        found = (present_volume(self._api.view, self._api.namespace, each.claim) for each in self._state.data)
        return [each for each in found if each is not None]

    def _rescue_step(self, view: View) -> TransactionStep | None:
        """A claim that is being deleted would go with its last pod."""
        found = (rescuable_claim(view, Key(CLAIM, self._api.namespace, each)) for each in self._state.claims)
        claims = [without_deletion(view, each) for each in found if each]
        return lock_steps.put_step(claims) if claims else None

    def _take_over_step(self, view: View) -> TransactionStep | None:
        """Free the volumes that an interrupted rollback has left locked, now that no pod can start on them."""
        locked = (view.get(PersistentVolume, "", each.metadata.name) for each in self._volumes())
        freed = [lock_steps.without_lock(each) for each in locked if each and unfinished_rollback(each)]
        return lock_steps.put_step(freed) if freed else None

    def _forget_stopped_step(self, view: View) -> TransactionStep | None:
        """Stopping a DaemonSet has added revisions that run no pods, to which `rollout undo` must not return."""
        stored = (each.obj for key in self._state.workloads if (each := view.stored(*key)))
        revisions = (each for obj in stored if isinstance(obj, DaemonSet) for each in revisions_of(view, obj).values())
        names = (each.metadata["name"] for each in revisions if is_stopped_template(each.template))
        deletions = tuple(Delete(Key("ControllerRevision", self._api.namespace, name)) for name in names)
        return TransactionStep((), deletions) if deletions else None
