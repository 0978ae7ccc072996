"""Locks volumes while their data is replaced, and stops the pods that use them.

Pods that use a locked volume are not scheduled, and a pod that is bound anyway waits on its node. The lock is an
annotation that expires unless it is renewed, so the pods start again if the master dies. An operation *pins* its
lock before the data changes, and the lock then stays until that operation has finished or undone itself.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import trio

from orchestr8.api.operation import Operation
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiStore
from orchestr8.master.state.batches import TransactionStep, transaction
from orchestr8.master.storage.access import lock_steps
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import OUTDATED_VIEW, Attempts
from orchestr8.util.wakeup import Poll

T = TypeVar("T")
_RENEW_SECONDS = lock_steps.HOLD_SECONDS / 3
_RELEASE_SECONDS = 10.0
_POLL_SECONDS = 0.2
_STOP_MARGIN_SECONDS = 120.0
_ATTEMPTS = 10


class VolumeLocks:
    def __init__(self, store: ApiStore, clock: Clock, names: NameGenerator) -> None:
        self._store = store
        self._clock = clock
        self._names = names

    async def held(
        self,
        volumes: Sequence[PersistentVolume],
        action: str,
        work: Callable[[str], Awaitable[T]],
        owner: Operation | None = None,
    ) -> T:
        """Run ``work`` with the volumes locked, and pass it the lock's mark. ``action`` is one word for users.

        ``owner`` takes over the locks of its earlier attempts. Raises Conflict if another operation holds a lock, or if
        the lock is lost, which cancels ``work``.
        """
        mark = lock_steps.mark_of(action, owner) if owner is not None else f"{action}-{self._names.suffix()}"
        results: list[T] = []
        failures: list[Orchestr8Error] = []

        async def renew(scope: trio.CancelScope) -> None:
            while True:
                await trio.sleep(_RENEW_SECONDS)
                try:
                    lock_steps.check_held(self._store.view(), volumes, mark)
                except Conflict as error:
                    failures.append(error)
                    scope.cancel()
                    return
                try:
                    await self.propose(lambda view: lock_steps.renew_step(view, volumes, mark, self._clock.now()))
                except Orchestr8Error as error:
                    get_logger().warning("cannot renew a volume lock", why=error.message)

        if owner is not None and owner.status.committed:  # without its lock, pods may have written since
            lock_steps.check_held(self._store.view(), volumes, mark)
        try:
            await self.propose(lambda view: lock_steps.hold_step(view, volumes, mark, self._clock.now()))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(renew, nursery.cancel_scope)
                try:
                    results.append(await work(mark))
                except Orchestr8Error as error:
                    failures.append(error)
                nursery.cancel_scope.cancel()
        finally:
            with trio.move_on_after(_RELEASE_SECONDS, shield=True):
                await self._release(volumes, mark)
        if not results:
            raise failures[0]
        return results[0]

    async def stop_pods(self, volumes: Sequence[PersistentVolume], mark: str) -> list[str]:
        """Delete the pods that use the locked volumes, wait until they have stopped, and return their names.

        Their controllers create them again, and they start once the lock is released. Raises Conflict, before deleting
        anything, if a pod would not be created again. When this returns, the lock has just been renewed.
        """
        pods = lock_steps.pods_using(self._store.view(), volumes)
        lock_steps.check_replaceable(self._store.view(), volumes)
        seconds = max(map(lock_steps.grace_seconds, pods), default=0) + _STOP_MARGIN_SECONDS
        with trio.move_on_after(seconds):
            poll = Poll(_POLL_SECONDS)
            while lock_steps.pods_using(self._store.view(), volumes):
                await self.propose(lambda view: lock_steps.stop_step(view, volumes, self._clock.now()))
                await poll.pause()
        lock_steps.check_unused(self._store.view(), volumes)
        await self.propose(lambda view: lock_steps.renew_step(view, volumes, mark, self._clock.now()))
        return [pod.metadata.name for pod in pods]

    async def propose(self, step: Callable[[View], TransactionStep | None]) -> None:
        """Propose a step, recomputing it after each conflict. Raises Conflict if every attempt fails."""
        attempts = Attempts(_ATTEMPTS, OUTDATED_VIEW)
        while (decided := step(self._store.view())) is not None:
            with attempts:
                await self._store.propose(transaction(self._names.uid(), [decided]))
                return

    async def _release(self, volumes: Sequence[PersistentVolume], mark: str) -> None:
        def release_unless_pinned(view: View) -> TransactionStep | None:
            current = filter(None, (view.get(PersistentVolume, "", each.metadata.name) for each in volumes))
            return lock_steps.release_step(view, [each for each in current if not lock_steps.is_pinned(each)], mark)

        try:
            await self.propose(release_unless_pinned)
        except Orchestr8Error as error:  # the lock expires anyway
            get_logger().warning("cannot release a volume lock", why=error.message)
