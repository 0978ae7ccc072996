"""Wait until the nodes have loaded the Service rules for a namespace's current endpoints.

Each master asks only its own workers, because a link between masters has too few streams to relay a question to every
node. One poll of the masters serves all waiting callers, and runs only while there are any. Nothing is stored.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.network.endpoints import has_outdated_slices
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.methods.workers import RULES_LOADED, RulesParams
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.util.retries import poll_pause
from orchestr8.util.wakeup import Wakeup

_POLL_SECONDS = 0.05
_MANY_NODES, _SLOW_POLL_SECONDS = 100, 0.15  # each poll visits every node
_RESPONSIVE_SECONDS = 0.5  # a worker that is still loading its rules responds more often than this
_RETRY_SECONDS = 1.0


class RulesReport(msgspec.Struct, frozen=True):
    """The revision that each of a master's workers has loaded, and the lowest among those that are still loading."""

    loaded: Annotated[dict[str, int], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)]
    slowest: int | None = None


MASTER_RULES = RpcCall[RulesParams, RulesReport]("master.rules", MASTERS)


@dataclass
class _Worker:
    revision: int = 0
    loading_at: float = -math.inf  # when it responded that it is still behind
    is_being_asked: bool = False


class RuleConfirmations:
    """Collects the revisions of the nodes' Service rules. ``run`` must be running."""

    def __init__(self, store: NodeStore, sessions: WorkerSessions, sent_revision: Callable[[str], int | None]) -> None:
        self._store = store
        self._sessions = sessions
        self._sent_revision = sent_revision
        self._workers: dict[str, _Worker] = {}
        self._awaited = 0  # the highest revision that a caller on this master has waited for
        self._requested = 0  # the same for all masters
        self._confirmed = 0  # loaded by every ready node
        self._slowest = math.inf  # the lowest revision among the nodes that are still loading
        self._poll_due, self._questions_due, self._polled = Wakeup(), Wakeup(), trio.Event()
        self.service = RpcService(MASTER_RULES.handled_by(self._handle_poll))

    async def wait_for_namespace(self, namespace: str, silence_seconds: float = limits.RULES_SILENCE_SECONDS) -> None:
        """Wait until the namespace's Services lead to the pods that are ready now. This never fails.

        A node that does not respond is assumed to have the rules after ``silence_seconds``.
        """
        started = trio.current_time()
        with trio.move_on_after(limits.RULES_SECONDS_MAX):
            for stored in list(self._store.view().stored_list("Service", namespace)):
                await trio.lowlevel.checkpoint()
                while has_outdated_slices(self._store.view(), stored.key):  # noqa: ASYNC110 (only for a moment)
                    await trio.sleep(poll_pause(trio.current_time() - started, _POLL_SECONDS))
            await self.wait_for_slices(namespace, silence_seconds)

    async def wait_for_slices(self, namespace: str, silence_seconds: float = limits.RULES_SILENCE_SECONDS) -> None:
        """Wait for the EndpointSlices that this master has now, even if they lag behind the pods."""
        # Every node is sent every slice, so its assignments reach this revision, but not always a later one.
        slices = self._store.view().stored_list("EndpointSlice", namespace)
        revision = max((each.revision for each in slices), default=0)
        self._awaited = max(self._awaited, revision)
        with trio.move_on_after(limits.RULES_SECONDS_MAX), trio.move_on_after(silence_seconds) as silence:
            while self._confirmed < revision:
                self._poll_due.set()
                await self._polled.wait()
                if self._slowest < revision:
                    silence.deadline = trio.current_time() + silence_seconds

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._poll_masters)
            while True:
                await self._questions_due.wait()
                for node, worker in self._workers.items():
                    if worker.revision >= self._requested or worker.is_being_asked:
                        continue
                    sent = self._sent_revision(node)
                    if sent is not None and sent <= worker.revision:  # its turn in the broadcast has not come yet
                        worker.loading_at = trio.current_time()
                    else:
                        worker.is_being_asked = True
                        nursery.start_soon(
                            self._ask_worker, node, worker, min(self._requested, sent or self._requested)
                        )

    async def _poll_masters(self) -> None:
        busy_since = -math.inf
        while True:
            idle_since = trio.current_time()
            await self._poll_due.wait()
            if trio.current_time() - idle_since >= _POLL_SECONDS:
                busy_since = trio.current_time()
            params = RulesParams(self._awaited)
            reports = [self._report(params), *await self._sessions.ask_masters(MASTER_RULES, params)]
            loaded = {node: revision for report in reports for node, revision in report.loaded.items()}
            ready = (node.metadata.name for node in self._store.view().list(Node) if node.is_ready)
            self._confirmed = min((loaded.get(node, 0) for node in ready), default=params.revision)
            self._slowest = min((each.slowest for each in reports if each.slowest is not None), default=math.inf)
            self._polled.set()
            self._polled = trio.Event()
            pause = poll_pause(trio.current_time() - busy_since, _POLL_SECONDS)
            await trio.sleep(pause if len(loaded) <= _MANY_NODES else _SLOW_POLL_SECONDS)

    async def _handle_poll(self, peer: RpcPeer, params: RulesParams) -> RulesReport:
        self._sessions.check_master(peer)
        return self._report(params)

    def _report(self, params: RulesParams) -> RulesReport:
        """Return the responses so far, and ask the workers that are behind again."""
        self._workers = {node: self._workers.get(node) or _Worker() for node in self._sessions.own_workers()}
        self._requested = max(self._requested, params.revision)
        self._questions_due.set()
        since = trio.current_time() - _RESPONSIVE_SECONDS
        slowest = min((each.revision for each in self._workers.values() if each.loading_at > since), default=None)
        return RulesReport({node: each.revision for node, each in self._workers.items()}, slowest)

    async def _ask_worker(self, node: str, worker: _Worker, revision: int) -> None:
        params = RulesParams(revision)
        with trio.move_on_after(limits.RULES_SECONDS_MAX):
            try:
                async with RULES_LOADED.open_on(self._sessions, node, params) as stream:
                    worker.revision = await stream.receive()
                worker.loading_at = trio.current_time() if worker.revision < self._requested else -math.inf
            except (Orchestr8Error, trio.EndOfChannel):  # it has disconnected, or cannot load rules
                await trio.sleep(_RETRY_SECONDS)
        worker.is_being_asked = False
