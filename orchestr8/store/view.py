"""Read the state and its recent changes, as controllers, scheduler, node sessions and the API server see them.

A view shows *now*: it reads the live indexes, costs nothing to make, and changes at the reader's next await. Whoever
needs one revision across awaits (pages of a list) asks ``at(revision)``, which undoes the newer changes. Lists are
ordered by (namespace, name). Objects carry ``metadata.resource_version``.

``ChangeHistory`` keeps the last changes in order, for watches and for reading the recent past. It is a ring of
limits.HISTORY_CHANGES changes, or fewer while the objects they replaced take more than limits.HISTORY_BYTES. Every
write has a revision of its own and revisions have no gaps, so the position of a revision in the ring is plain
arithmetic. A reader of a revision that fell out of the ring gets Expired and lists again. The history is not part of
the state's digest: a replica that started from a snapshot has a shorter one, but the same state.
"""

from __future__ import annotations

import builtins
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TypeVar

import msgspec

from orchestr8 import limits
from orchestr8.api import selectors
from orchestr8.api.meta import Object
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Expired
from orchestr8.store.command import Key
from orchestr8.store.index import ObjectIndex, ServiceEntry, node_of, owner_uids, service_entries
from orchestr8.store.stored import StoredObject


class Change(msgspec.Struct, frozen=True, gc=False):
    """Hold one write. ``before`` is None for a created object, ``after`` for one that was deleted at ``revision``.

    ``author`` and ``unix_millis`` are those of its transaction.
    """

    revision: int
    key: Key
    before: StoredObject | None
    after: StoredObject | None
    author: str = ""
    unix_millis: int = 0


class ChangeHistory:
    """Hold the changes from ``oldest + 1`` to ``newest``; ``oldest`` is the first revision that can still be read."""

    def __init__(self, revision: int, bound: int = limits.HISTORY_CHANGES) -> None:
        self._changes: deque[Change] = deque()
        self._bound = bound
        self._bytes = 0  # of replaced objects, which nothing else keeps in memory
        self.newest = revision

    @property
    def oldest(self) -> int:
        return self.newest - len(self._changes)

    def append(self, change: Change) -> None:
        self._changes.append(change)
        self._bytes += _replaced_bytes(change)
        self.newest = change.revision
        while len(self._changes) > self._bound or self._bytes > limits.HISTORY_BYTES:
            self._bytes -= _replaced_bytes(self._changes.popleft())

    def since(self, revision: int, at_most: int = limits.HISTORY_CHANGES) -> list[Change]:
        """Return the first changes after ``revision``, oldest first.

        Raise Expired when some are gone, or for a future revision.
        """
        changes = self.newest_first(revision)
        if self.newest - revision > at_most:
            first = revision - self.oldest
            return list(islice(self._changes, first, first + at_most))
        newest_first = list(changes)  # from the end: a reader that is nearly up to date does not walk the whole ring
        newest_first.reverse()
        return newest_first

    def newest_first(self, revision: int) -> Iterator[Change]:
        """Return the changes after ``revision``, newest first, which is the order in which they are undone."""
        if revision > self.newest:
            raise Expired(
                f"revision {revision} is newer than this master's {self.newest}: list again and watch from there"
            )
        if revision < self.oldest:
            raise Expired(f"revision {revision} is older than the history kept (from {self.oldest}): list again")
        return islice(reversed(self._changes), self.newest - revision)


def _replaced_bytes(change: Change) -> int:
    return len(change.before.json) if change.before is not None else 0


T = TypeVar("T", bound=Object)
Made = TypeVar("Made")


class View:
    """Read the state at ``revision``, the newest write that this view shows."""

    def __init__(self, index: ObjectIndex, history: ChangeHistory, revision: int, level: int = 0) -> None:
        """Read the given indexes; kinds up to feature level ``level`` may be written (api/kinds.py)."""
        self._index = index
        self._history = history
        self.revision = revision
        self.level = level

    def get(self, cls: type[T], namespace: str, name: str) -> T | None:
        """Return an object or None; ``namespace`` is "" for cluster scope."""
        stored = self.stored(cls.__name__, namespace, name)
        return _as(cls, stored) if stored is not None else None

    def list(self, cls: type[T], namespace: str | None = None) -> builtins.list[T]:
        """Return the objects of a kind; ``namespace`` None means all namespaces."""
        objects = self._in_order(cls.__name__, namespace)
        return [_as(cls, stored) for stored in objects] if objects else []

    def matching(self, cls: type[T], namespace: str, selector: selectors.Selector) -> builtins.list[T]:
        """Return the objects of one namespace whose labels the selector accepts."""
        return [_as(cls, stored) for stored in self.stored_matching(cls.__name__, namespace, selector)]

    def pods_on(self, node: str) -> builtins.list[Pod]:
        """Return the pods bound to the node, including finished ones."""
        return [_as(Pod, stored) for stored in self._index.on_node(node)]

    def services_holding(self, address: str | tuple[int, str]) -> builtins.list[Service]:
        """Return the Services with this cluster IP, or this node port: (number, protocol)."""
        return self._services_under(address)

    def services_selecting(self, namespace: str, labels: dict[str, str]) -> builtins.list[Service]:
        """Return the Services of the namespace whose selector chooses pods with these labels."""
        candidates = (each for label in labels.items() for each in self._services_under((namespace, label)))
        return [each for each in candidates if each.spec.selector.items() <= labels.items()]

    def kinds(self) -> builtins.list[str]:
        """Return the names of all kinds, custom ones included, that there are objects of."""
        return self._index.kinds()

    def owned_by(self, uid: str) -> builtins.list[Object]:
        """Return the objects of any kind with an owner reference to ``uid``, by (kind, namespace, name)."""
        return [stored.obj for stored in self._index.owned_by(uid)]

    def stored(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        return self._index.get(kind, namespace, name)

    def stored_list(self, kind: str, namespace: str | None = None) -> builtins.list[StoredObject]:
        return list(self._in_order(kind, namespace))

    def stored_page(
        self, kind: str, namespace: str | None, after: tuple[str, str], limit: int
    ) -> tuple[builtins.list[StoredObject], int]:
        """Return the first ``limit`` objects behind ``after``, a (namespace, name), and how many follow them.

        It costs as much as the page is long, however many objects there are.
        """
        return self._index.page(kind, namespace, after, limit)

    def count(self, kind: str, namespace: str | None = None) -> int:
        return self._index.count_of(kind, namespace)

    def stored_matching(self, kind: str, namespace: str, selector: selectors.Selector) -> builtins.list[StoredObject]:
        """Return the same objects as ``matching``, encoded.

        An equality in the selector narrows the search by the label index.
        """
        objects = self._index.namespace_objects(kind, namespace)
        if objects is None:
            return []
        equalities = [(each.key, each.values[0]) for each in selector.requirements if _is_equality(each)]
        groups = [objects.by_label.get(label, {}) for label in equalities]
        smallest = min(groups, key=len) if groups else None
        names = sorted(smallest) if smallest is not None else objects.sorted_names
        candidates = (objects.objects[name] for name in names)
        return [stored for stored in candidates if selector.matches(stored.obj.metadata.labels)]

    def derived(self, kinds: frozenset[str], make: Callable[[View], Made]) -> Made:
        """Return ``make(self)``, and keep it for all callers until an object of one of ``kinds`` changes.

        ``make`` may read no other kinds.
        """
        return self._index.derived(kinds, make, self)

    @property
    def oldest_revision(self) -> int:
        """Return the first revision that ``at`` and ``changes_since`` still reach."""
        return self._history.oldest

    def changes_since(self, revision: int, at_most: int) -> builtins.list[Change]:
        """Return the first changes after ``revision``, oldest first. Raise Expired."""
        return self._history.since(revision, at_most)

    def copy_index(self) -> ObjectIndex:
        """Return the newest objects in an index of their own."""
        return self._index.copy()

    def at(self, revision: int) -> View:
        """Return the state as it was at ``revision``. Raise Expired when the history does not reach back that far."""
        if revision == self.revision:
            return self
        undone: dict[Key, StoredObject | None] = {}
        for change in self._history.newest_first(revision):
            undone[change.key] = change.before
        return PastView(self._index, self._history, revision, undone)

    def _services_under(self, entry: ServiceEntry) -> builtins.list[Service]:
        return [_as(Service, stored) for stored in self._index.services_under(entry)]

    def _in_order(self, kind: str, namespace: str | None) -> Iterable[StoredObject]:
        return self._index.in_order(kind, namespace)


class PastView(View):
    """Read an earlier revision: the live indexes with the newer changes undone.

    It is valid until the next await, too.
    """

    def __init__(
        self, index: ObjectIndex, history: ChangeHistory, revision: int, undone: dict[Key, StoredObject | None]
    ) -> None:
        super().__init__(index, history, revision)
        self._undone = undone

    def pods_on(self, node: str) -> builtins.list[Pod]:
        return [_as(Pod, stored) for stored in self._in_order("Pod", None) if node_of(stored) == node]

    def kinds(self) -> builtins.list[str]:
        candidates = {*super().kinds(), *(key.kind for key in self._undone)}
        return sorted(kind for kind in candidates if next(iter(self._in_order(kind, None)), None) is not None)

    def owned_by(self, uid: str) -> builtins.list[Object]:
        everything = (stored for kind in self.kinds() for stored in self._in_order(kind, None))
        return [stored.obj for stored in everything if uid in owner_uids(stored)]

    def derived(self, kinds: frozenset[str], make: Callable[[View], Made]) -> Made:
        return make(self)

    def stored(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        key = Key(kind, namespace, name)
        return self._undone[key] if key in self._undone else super().stored(kind, namespace, name)

    def stored_page(
        self, kind: str, namespace: str | None, after: tuple[str, str], limit: int
    ) -> tuple[builtins.list[StoredObject], int]:
        changed = {key: stored for key, stored in self._changed(kind, namespace).items() if key[1:] > after}
        # Each changed object takes the place of at most one other, so these are enough to choose from.
        newest, remaining = self._index.page(kind, namespace, after, limit + len(changed))
        gone = sum(self._index.get(*key) is not None for key in changed)
        past = [stored for stored in changed.values() if stored is not None]
        total = len(newest) + remaining - gone + len(past)
        page = sorted([*(each for each in newest if each.key not in changed), *past], key=_key)[:limit]
        return page, total - len(page)

    def count(self, kind: str, namespace: str | None = None) -> int:
        return len(self.stored_list(kind, namespace))

    def stored_matching(self, kind: str, namespace: str, selector: selectors.Selector) -> builtins.list[StoredObject]:
        return [each for each in self._in_order(kind, namespace) if selector.matches(each.obj.metadata.labels)]

    def at(self, revision: int) -> View:
        if revision > self.revision:
            raise Expired(f"revision {revision} is newer than this view of {self.revision}")
        return View(self._index, self._history, self._history.newest, self.level).at(revision)

    def _services_under(self, entry: ServiceEntry) -> builtins.list[Service]:
        services = self._in_order("Service", None)
        return [_as(Service, stored) for stored in services if entry in service_entries(stored)]

    def _changed(self, kind: str, namespace: str | None) -> dict[Key, StoredObject | None]:
        """Return the objects that have changed since, as they were."""
        return {
            key: stored
            for key, stored in self._undone.items()
            if key.kind == kind and (namespace is None or key.namespace == namespace)
        }

    def _in_order(self, kind: str, namespace: str | None) -> Iterable[StoredObject]:
        changed = self._changed(kind, namespace)
        if not changed:
            return self._index.in_order(kind, namespace)
        objects = [stored for stored in self._index.in_order(kind, namespace) if stored.key not in changed]
        objects.extend(stored for stored in changed.values() if stored is not None)
        return sorted(objects, key=_key)


def _is_equality(requirement: selectors.Requirement) -> bool:
    return requirement.operator == "In" and len(requirement.values) == 1


def _key(stored: StoredObject) -> Key:
    return stored.key


def _as(cls: type[T], stored: StoredObject) -> T:
    obj = stored.obj
    if not isinstance(obj, cls):
        raise TypeError(f"{stored.key} holds a {type(obj).__name__}, not a {cls.__name__}")
    return obj
