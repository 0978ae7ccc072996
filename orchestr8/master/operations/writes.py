"""Write to the store on behalf of jobs."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress

from msgspec.structs import replace

from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiStore, FeatureDeps, WatchStream
from orchestr8.master.state.batches import TransactionStep, transaction
from orchestr8.master.state.events import record_events
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.store.command import Key, Result, Txn
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View
from orchestr8.util.retries import OUTDATED_VIEW, Attempts

_ATTEMPTS = 10


class FencedStore:
    """A store whose writes carry the leadership claim, so that no job can write after its master was deposed."""

    def __init__(self, store: ApiStore, leadership: TransactionProposer) -> None:
        self._store = store
        self._leadership = leadership

    @property
    def revision(self) -> int:
        return self._store.revision

    def view(self) -> View:
        return self._store.view()

    async def propose(self, txn: Txn) -> Result:
        return await self._leadership.propose(txn)

    async def read_barrier(self) -> int:
        return await self._store.read_barrier()

    def watch(self, since_revision: int, topic: Key | None = None) -> AbstractAsyncContextManager[WatchStream]:
        return self._store.watch(since_revision, topic)


async def propose_steps(deps: FeatureDeps, *steps: Callable[[View], TransactionStep | None], author: str = "") -> None:
    """Propose the steps in one transaction, recomputing them after each conflict. Raises Conflict if all tries fail."""
    attempts = Attempts(_ATTEMPTS, OUTDATED_VIEW)
    while decided := [each for step in steps if (each := step(deps.store.view())) is not None]:
        with attempts:
            await deps.store.propose(replace(transaction(deps.names.uid(), decided), author=author))
            return


async def emit_event(deps: FeatureDeps, component: str, event: PlannedEvent) -> None:
    """Record an event if possible. A lost event does not change the outcome that it describes."""
    txn = record_events(deps.store.view(), [(component, event)], deps.clock.now(), deps.names)
    if txn.writes:
        with suppress(Orchestr8Error):
            await deps.store.propose(txn)
