"""Let each operation begin once nothing conflicts with its declaration.

An operation holds its declaration once it has ``status.uses``, and its place in the order is stored too.
A new leader therefore comes to the same decisions.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.meta import controller_of
from orchestr8.api.operation import NEEDS, NODE, STOPS, Operation, Use
from orchestr8.master.access.operation_requests import is_sealed, unfinished_requests
from orchestr8.master.apiserver.deps import ApiStore
from orchestr8.master.operations.conflicts import Blocker, Demand, find_blockers
from orchestr8.store.view import View

POLL_SECONDS = 0.2
BUILD = "Build"  # the type of a Demand that is a build pod


class DeclaringType(Protocol):
    @property
    def declare(self) -> Callable[[View, Operation], Iterable[Use]]: ...

    @property
    def is_cluster_wide(self) -> bool: ...


class Arbiter:
    """The decisions of one leadership term."""

    def __init__(self, types: Mapping[str, DeclaringType]) -> None:
        self._types = types
        self._granting = trio.Lock()
        self._attempts: dict[str, Callable[[], Operation]] = {}
        self._waits: dict[str, Blocker] = {}  # recent decisions, so that each waiter does not compute them again
        self._waits_expire_at = 0.0

    @contextmanager
    def tracking(self, uid: str, current: Callable[[], Operation]) -> Iterator[None]:
        """Count an operation during the block even if it is deleted, because it may still be releasing its locks."""
        self._attempts[uid] = current
        try:
            yield
        finally:
            del self._attempts[uid]

    async def try_grant(
        self, store: ApiStore, operation: Operation, write: Callable[[tuple[Use, ...]], Awaitable[None]]
    ) -> Blocker | None:
        """Call ``write`` with the operation's ``status.uses``, or return what it must wait for."""
        if trio.current_time() >= self._waits_expire_at:
            self._waits, self._waits_expire_at = {}, trio.current_time() + POLL_SECONDS
        if blocker := self._waits.get(operation.obj.metadata.uid) or self._decide(store.view(), operation):
            return blocker
        async with self._granting:
            await store.read_barrier()  # the previous grant may have had an unknown outcome
            if (blocker := self._decide(store.view(), operation)) is None:
                await write(self.stored_uses(store.view(), operation.with_status(uses=None)))
            return blocker

    def stored_uses(self, view: View, operation: Operation) -> tuple[Use, ...]:
        """Return the part of a holder's declaration that cannot be derived again, or that admission needs."""
        is_cluster_wide = self._types[operation.spec.type].is_cluster_wide
        return tuple(
            each for each in self._held(operation, self._declare(view, operation)) if each.forbids or is_cluster_wide
        )

    def _decide(self, view: View, own: Operation) -> Blocker | None:
        found = {uid: each for uid, current in self._attempts.items() if is_holder(each := current())}
        found |= {each.obj.metadata.uid: each for each in unfinished_requests(view)}
        known = {uid: each for uid, each in found.items() if each.spec.type in self._types}
        has_drain = any(self._types[each.spec.type].is_cluster_wide for each in known.values())
        demands = [
            self._demand(view, each, is_asking=uid == own.obj.metadata.uid)
            for uid, each in known.items()
            if (has_drain or each.namespace == own.namespace) and is_sealed(view, each)
        ]
        stopped = {use.name for each in demands for use in each.wanted if use.access == STOPS}
        self._waits |= (blockers := find_blockers([*demands, *_builds_on(view, stopped)]))
        return blockers.get(own.obj.metadata.uid)

    def _demand(self, view: View, operation: Operation, *, is_asking: bool) -> Demand:
        """A drain that asks again also waits for the operations that have spread to a node which it holds."""
        meta, declared = operation.obj.metadata, self._declare(view, operation)
        held = self._held(operation, declared) if is_holder(operation) else ()
        wanted = (
            declared if is_asking else () if held == declared else tuple(each for each in declared if each not in held)
        )
        rank = operation.status.arrival, meta.created_seconds
        return Demand(meta, operation.spec.type, rank, held, wanted, self._types[operation.spec.type].is_cluster_wide)

    def _declare(self, view: View, operation: Operation) -> tuple[Use, ...]:
        return tuple(dict.fromkeys(self._types[operation.spec.type].declare(view, operation)))

    def _held(self, operation: Operation, declared: tuple[Use, ...]) -> tuple[Use, ...]:
        """A holder cannot stop halfway, so it also holds what it has declared since. Only a drain asks again."""
        if operation.status.uses is None or not self._types[operation.spec.type].is_cluster_wide:
            return declared
        granted = set(operation.status.uses)
        return tuple(each for each in declared if each in granted)


def _builds_on(view: View, nodes: Iterable[str]) -> Iterator[Demand]:
    """The command line also builds without an operation. Only the pod shows that."""
    for name in sorted(nodes):
        node = view.get(Node, "", name)
        for pod in view.pods_on(name) if node is not None and node.is_ready else ():
            if BUILD_LABEL in pod.metadata.labels and not pod.has_finished and controller_of(pod) is None:
                yield Demand(pod.metadata, BUILD, (math.inf, 0), held=(Use(NODE, name, NEEDS),))


def is_holder(operation: Operation) -> bool:
    return not operation.is_finished and operation.status.uses is not None
