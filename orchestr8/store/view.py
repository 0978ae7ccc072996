"""Read access to the state and its recent changes, for controllers, scheduler, node sessions and API server.

A view shows the current state. It reads the live indexes, so it is free to create but may change at the reader's next
await. A reader that needs a fixed revision across awaits, such as a paginated list, calls ``at(revision)``, which
undoes the newer changes. Lists are ordered by (namespace, name). Objects have ``metadata.resource_version`` set.
"""

from __future__ import annotations

import builtins
from collections.abc import Callable, Iterable
from typing import TypeVar

from orchestr8 import limits
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Expired
from orchestr8.store.changes import Change as Change
from orchestr8.store.changes import ChangeHistory
from orchestr8.store.command import Key
from orchestr8.store.index import NO_USAGE, ObjectIndex, ServiceEntry, Usage, node_of, owner_uids, service_entries
from orchestr8.store.stored import StoredObject

T = TypeVar("T", bound=Object)
Derived = TypeVar("Derived")


class View:
    """Read-only view of the state. ``revision`` is the latest write that it includes."""

    def __init__(self, index: ObjectIndex, history: ChangeHistory, revision: int, level: int = 0) -> None:
        """``level`` is the feature level, which determines the kinds that may be written (api/kinds.py)."""
        self._index = index
        self._history = history
        self.revision = revision
        self.level = level

    def get(self, cls: type[T], namespace: str, name: str) -> T | None:
        """Return an object or None. ``namespace`` is "" for a cluster-scoped kind."""
        stored = self.stored(cls.__name__, namespace, name)
        return _as(cls, stored) if stored is not None else None

    def list(self, cls: type[T], namespace: str | None = None) -> builtins.list[T]:
        """Return the objects of a kind; ``namespace`` None means all namespaces."""
        objects = self._in_order(cls.__name__, namespace)
        return [_as(cls, stored) for stored in objects] if objects else []

    def matching(self, cls: type[T], namespace: str, selector: selectors.Selector) -> builtins.list[T]:
        """Return the objects in a namespace whose labels match the selector."""
        return [_as(cls, stored) for stored in self.stored_matching(cls.__name__, namespace, selector)]

    def pods_on(self, node: str) -> builtins.list[Pod]:
        """Return the pods bound to the node, including finished ones."""
        return [_as(Pod, stored) for stored in self.stored_pods_on(node)]

    def stored_pods_on(self, node: str) -> builtins.list[StoredObject]:
        return self._index.on_node(node)

    def services_holding(self, address: str | tuple[int, str]) -> builtins.list[Service]:
        """Return the Services with this cluster IP, or this node port: (number, protocol)."""
        return self._services_under(address)

    def services_selecting(self, namespace: str, labels: dict[str, str]) -> builtins.list[Service]:
        """Return the Services in the namespace whose selector matches these labels."""
        candidates = (each for label in labels.items() for each in self._services_under((namespace, label)))
        return [each for each in candidates if each.spec.selector.items() <= labels.items()]

    def kinds(self) -> builtins.list[str]:
        """Return the names of all kinds that have objects, including custom kinds."""
        return self._index.kinds()

    def owned_by(self, owner: ObjectMeta) -> builtins.list[Object]:
        """Return the objects of any kind with an owner reference to ``owner``, by (kind, namespace, name).

        Anyone can name a UID, so a namespaced owner has no dependents outside its namespace.
        """
        return [each.obj for each in self._naming_owner(owner.uid) if owner.namespace in ("", each.namespace)]

    def _naming_owner(self, uid: str) -> builtins.list[StoredObject]:
        return self._index.owned_by(uid)

    def stored(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        return self._index.get(kind, namespace, name)

    def stored_list(self, kind: str, namespace: str | None = None) -> builtins.list[StoredObject]:
        return list(self._in_order(kind, namespace))

    def stored_page(
        self, kind: str, namespace: str | None, after: tuple[str, str], limit: int
    ) -> tuple[builtins.list[StoredObject], int]:
        """Return up to ``limit`` objects that follow ``after``, a (namespace, name), and the number that remain.

        The cost depends on the size of the page, not on the total number of objects.
        """
        return self._index.page(kind, namespace, after, limit)

    def count(self, kind: str, namespace: str | None = None) -> int:
        return self._index.count_of(kind, namespace)

    @property
    def total_usage(self) -> Usage:
        """Return the size of the store. All usage is that of the latest revision, even in a view of an earlier one."""
        return Usage(self._index.count, self._index.weight)

    @property
    def capacity(self) -> Usage:
        """Return the limits of the store, which are part of the state machine."""
        is_large = self._index.count_of("Node", None) >= limits.LARGE_CLUSTER_NODES
        return Usage(limits.STORE_OBJECTS, limits.LARGE_STORE_BYTES if is_large else limits.STORE_BYTES)

    def usage(self, namespace: str) -> Usage:
        return self._index.usage_by_namespace.get(namespace, NO_USAGE)

    def usage_by_kind(self, namespace: str) -> dict[str, Usage]:
        groups = ((kind, self._index.namespace_objects(kind, namespace)) for kind in self._index.kinds())
        return {kind: Usage(len(each.objects), each.weight) for kind, each in groups if each is not None}

    def used_namespaces(self) -> builtins.list[str]:
        """Return the namespaces that have objects, including "" for cluster-scoped objects."""
        return sorted(self._index.usage_by_namespace)

    def stored_matching(self, kind: str, namespace: str, selector: selectors.Selector) -> builtins.list[StoredObject]:
        """Return the same objects as ``matching``, in their stored form.

        If the selector has an equality requirement, the label index narrows the search.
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

    def derived(self, kinds: frozenset[str], make: Callable[[View], Derived]) -> Derived:
        """Return ``make(self)``, cached for all callers until an object of one of ``kinds`` changes.

        ``make`` must not read any other kind.
        """
        return self._index.derived(kinds, make, self)

    @property
    def oldest_revision(self) -> int:
        """Return the earliest revision that ``at`` and ``changes_since`` accept."""
        return self._history.oldest

    def changes_since(self, revision: int, at_most: int) -> builtins.list[Change]:
        """Return the first changes after ``revision``, oldest first. Raises Expired."""
        return self._history.since(revision, at_most)

    def copy_index(self) -> ObjectIndex:
        """Return an independent copy of the index of the latest objects."""
        return self._index.copy()

    def at(self, revision: int) -> View:
        """Return the state as it was at ``revision``. Raises Expired when the history does not reach back that far."""
        if revision == self.revision:
            return self
        return PastView(self._index, self._history, revision, self._history.versions_at(revision))

    def _services_under(self, entry: ServiceEntry) -> builtins.list[Service]:
        return [_as(Service, stored) for stored in self._index.services_under(entry)]

    def _in_order(self, kind: str, namespace: str | None) -> Iterable[StoredObject]:
        return self._index.in_order(kind, namespace)


class PastView(View):
    """View of an earlier revision: the live indexes with the newer changes undone.

    Like any view, it is valid only until the next await.
    """

    def __init__(
        self, index: ObjectIndex, history: ChangeHistory, revision: int, undone: dict[Key, StoredObject | None]
    ) -> None:
        super().__init__(index, history, revision)
        self._undone = undone

    def stored_pods_on(self, node: str) -> builtins.list[StoredObject]:
        return [stored for stored in self._in_order("Pod", None) if node_of(stored) == node]

    def kinds(self) -> builtins.list[str]:
        candidates = {*super().kinds(), *(key.kind for key in self._undone)}
        return sorted(kind for kind in candidates if next(iter(self._in_order(kind, None)), None) is not None)

    def _naming_owner(self, uid: str) -> builtins.list[StoredObject]:
        everything = (stored for kind in self.kinds() for stored in self._in_order(kind, None))
        return [stored for stored in everything if uid in owner_uids(stored)]

    def derived(self, kinds: frozenset[str], make: Callable[[View], Derived]) -> Derived:
        return make(self)

    def stored(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        key = Key(kind, namespace, name)
        return self._undone[key] if key in self._undone else super().stored(kind, namespace, name)

    def stored_page(
        self, kind: str, namespace: str | None, after: tuple[str, str], limit: int
    ) -> tuple[builtins.list[StoredObject], int]:
        changed = {key: stored for key, stored in self._changed(kind, namespace).items() if key[1:] > after}
        # Each changed object displaces at most one other object, so this many candidates are enough.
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
        """Return the earlier versions of the objects that have changed since this revision."""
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
