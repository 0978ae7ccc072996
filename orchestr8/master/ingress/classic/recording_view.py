"""Record the objects that a computation reads, so that its result can be reused until one of them changes."""

from __future__ import annotations

import builtins
from collections.abc import Callable, Sequence
from operator import is_, methodcaller

from orchestr8.api.machinery import selectors
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import T, View


class Reads:
    """The lookups and queries of one computation, with their results."""

    def __init__(self) -> None:
        self.lookups: dict[tuple[str, str, str], StoredObject | None] = {}
        self.queries: list[tuple[Callable[[View], Sequence[object]], Sequence[object]]] = []

    def are_unchanged_in(self, view: View) -> bool:
        for key, stored in self.lookups.items():
            if view.stored(*key) is not stored:
                return False
        for query, before in self.queries:
            if len(now := query(view)) != len(before) or not all(map(is_, now, before)):
                return False
        return True


class RecordingView(View):
    """A view that supports only ``get``, ``list`` and ``matching``. Other reads raise, so none can go unrecorded."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.reads = Reads()

    def stored(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        stored = self.reads.lookups[kind, namespace, name] = self._view.stored(kind, namespace, name)
        return stored

    def list(self, cls: type[T], namespace: str | None = None) -> builtins.list[T]:
        return self._query(methodcaller("list", cls, namespace))

    def matching(self, cls: type[T], namespace: str, selector: selectors.Selector) -> builtins.list[T]:
        return self._query(methodcaller("matching", cls, namespace, selector))

    def _query(self, query: Callable[[View], builtins.list[T]]) -> builtins.list[T]:
        found = query(self._view)
        self.reads.queries.append((query, tuple(found)))
        return found
