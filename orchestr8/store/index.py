"""In-memory indexes over all objects, which make queries by the controllers, scheduler and API server cheap.

The indexes are updated incrementally and never rebuilt: sorted names per kind and namespace (so a list needs no
sorting), pods by node, dependents by owner uid, objects by label, and Services by their allocations and selectors. Sets
are represented as dicts without values, so that iteration order is the same in every process. Every result is sorted by
(namespace, name).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Any, NamedTuple, TypeVar

from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject

Names = dict[str, None]
# A plain tuple of strings, because the garbage collector stops tracking those but would keep tracking a Key.
ObjectPath = tuple[str, str, str]
ObjectPaths = dict[ObjectPath, None]
# A Service's cluster IP, its node port (number, protocol), or its namespace with one label from its selector.
ServiceEntry = str | tuple[int, str] | tuple[str, tuple[str, str]]
_Group = TypeVar("_Group")
_Derived = TypeVar("_Derived")
_Member = TypeVar("_Member")


class Usage(NamedTuple):
    """A number of objects and their total weight (weight.py), which is usually the size of their JSON."""

    objects: int
    bytes: int

    def plus(self, objects: int, size: int) -> Usage:
        return Usage(self.objects + objects, self.bytes + size)


NO_USAGE = Usage(0, 0)


class NamespaceObjects:
    """The objects of one kind in one namespace."""

    __slots__ = ("by_label", "objects", "sorted_names", "weight")

    def __init__(self) -> None:
        self.objects: dict[str, StoredObject] = {}
        self.sorted_names: list[str] = []
        self.by_label: dict[tuple[str, str], Names] = {}
        self.weight = 0

    def in_order(self) -> Iterator[StoredObject]:
        return map(self.objects.__getitem__, self.sorted_names)

    def copy(self) -> NamespaceObjects:
        clone = NamespaceObjects()
        clone.objects, clone.sorted_names = self.objects.copy(), self.sorted_names.copy()
        clone.by_label, clone.weight = _copy_groups(self.by_label), self.weight
        return clone


_NO_NAMESPACES: Mapping[str, NamespaceObjects] = {}


class ObjectIndex:
    """All objects. ``count`` is their number and ``json_bytes`` the total size of their JSON."""

    def __init__(self) -> None:
        self._by_kind: dict[str, dict[str, NamespaceObjects]] = {}
        self._by_node: dict[str, ObjectPaths] = {}
        self._by_owner: dict[str, ObjectPaths] = {}
        self._by_service_entry: dict[ServiceEntry, ObjectPaths] = {}
        self._derived: dict[object, Any] = {}
        # by kind, the keys of the cached values that depend on it
        self._derived_from: dict[str, dict[object, None]] = {}
        self.count = 0
        self.json_bytes = 0
        self.weight = 0
        self.usage_by_namespace: dict[str, Usage] = {}

    def copy(self) -> ObjectIndex:
        """Return an independent copy of the index. The objects are immutable, so they are shared."""
        clone = ObjectIndex()
        clone._by_kind = {
            kind: {name: objects.copy() for name, objects in namespaces.items()}
            for kind, namespaces in self._by_kind.items()
        }
        clone._by_node, clone._by_owner = _copy_groups(self._by_node), _copy_groups(self._by_owner)
        clone._by_service_entry = _copy_groups(self._by_service_entry)
        clone.count, clone.json_bytes, clone.weight = self.count, self.json_bytes, self.weight
        clone.usage_by_namespace = self.usage_by_namespace.copy()
        return clone

    # -- queries --------------------------------------------------------------------------------------

    def get(self, kind: str, namespace: str, name: str) -> StoredObject | None:
        objects = self._by_kind.get(kind, _NO_NAMESPACES).get(namespace)
        return objects.objects.get(name) if objects is not None else None

    def namespace_objects(self, kind: str, namespace: str) -> NamespaceObjects | None:
        return self._by_kind.get(kind, _NO_NAMESPACES).get(namespace)

    def in_order(self, kind: str, namespace: str | None) -> Iterable[StoredObject]:
        """Return the objects of one kind sorted by (namespace, name). ``namespace`` None means all namespaces.

        Every write queries about a dozen kinds that usually have no objects, so that case is the fast path.
        """
        namespaces = self._by_kind.get(kind)
        if not namespaces:
            return ()
        if namespace is not None:
            return namespaces[namespace].in_order() if namespace in namespaces else ()
        return chain.from_iterable(namespaces[each].in_order() for each in sorted(namespaces))

    def page(
        self, kind: str, namespace: str | None, after: tuple[str, str], limit: int
    ) -> tuple[list[StoredObject], int]:
        """Return up to ``limit`` objects that follow ``after``, a (namespace, name), and the number that remain."""
        objects: list[StoredObject] = []
        remaining = 0
        namespaces = self._by_kind.get(kind, {})
        for each in sorted(namespaces) if namespace is None else (namespace,):
            if each not in namespaces or each < after[0]:
                continue
            names = namespaces[each].sorted_names
            first = bisect_right(names, after[1]) if each == after[0] else 0
            taken = names[first : first + limit - len(objects)]
            objects += map(namespaces[each].objects.__getitem__, taken)
            remaining += len(names) - first - len(taken)
        return objects, remaining

    def count_of(self, kind: str, namespace: str | None) -> int:
        namespaces = self._by_kind.get(kind, {})
        return sum(len(objects.objects) for name, objects in namespaces.items() if namespace in (None, name))

    def on_node(self, node: str) -> list[StoredObject]:
        return self._look_up(self._by_node.get(node, ()))

    def owned_by(self, uid: str) -> list[StoredObject]:
        return self._look_up(self._by_owner.get(uid, ()))

    def services_under(self, entry: ServiceEntry) -> list[StoredObject]:
        return self._look_up(self._by_service_entry.get(entry, ()))

    def kinds(self) -> list[str]:
        return sorted(self._by_kind)

    def all_objects(self) -> list[StoredObject]:
        objects: list[StoredObject] = []
        for kind in self.kinds():
            for _, in_namespace in sorted(self._by_kind[kind].items()):
                objects.extend(in_namespace.in_order())
        return objects

    def derived(self, kinds: frozenset[str], make: Callable[[Any], _Derived], argument: object) -> _Derived:
        """Return ``make(argument)``, cached with ``make`` as the key until an object of one of ``kinds`` changes."""
        if make not in self._derived:
            self._derived[make] = make(argument)
            for kind in kinds:
                self._derived_from.setdefault(kind, {})[make] = None
        value: _Derived = self._derived[make]
        return value

    def _look_up(self, paths: Iterable[ObjectPath]) -> list[StoredObject]:
        return [self._by_kind[kind][namespace].objects[name] for kind, namespace, name in sorted(paths)]

    # -- changes --------------------------------------------------------------------------------------

    def put(self, stored: StoredObject) -> StoredObject | None:
        """Add an object and return the one that it replaces."""
        self._drop_derived(stored.kind)
        namespaces = self._by_kind.setdefault(stored.kind, {})
        siblings = namespaces.get(stored.namespace)
        if siblings is None:
            siblings = namespaces[stored.namespace] = NamespaceObjects()
        before = siblings.objects.get(stored.name)
        siblings.objects[stored.name] = stored
        if before is None:
            insort(siblings.sorted_names, stored.name)
            self._add_usage(siblings, stored.namespace, 1, len(stored.json), stored.weight)
            self._add_to_indexes(siblings, stored)
        else:
            size, weight = len(stored.json) - len(before.json), stored.weight - before.weight
            self._add_usage(siblings, stored.namespace, 0, size, weight)
            self._update_indexes(siblings, before, stored)
        return before

    def delete(self, key: Key) -> StoredObject | None:
        """Remove an object and return it."""
        self._drop_derived(key.kind)
        siblings = self.namespace_objects(key.kind, key.namespace)
        before = siblings.objects.pop(key.name, None) if siblings is not None else None
        if siblings is None or before is None:
            return None
        del siblings.sorted_names[bisect_left(siblings.sorted_names, key.name)]
        self._add_usage(siblings, key.namespace, -1, -len(before.json), -before.weight)
        self._remove_from_indexes(siblings, before)
        if not siblings.objects:
            del self._by_kind[key.kind][key.namespace]
            if not self._by_kind[key.kind]:
                del self._by_kind[key.kind]
        return before

    def _add_usage(self, siblings: NamespaceObjects, namespace: str, objects: int, size: int, weight: int) -> None:
        self.count += objects
        self.json_bytes += size
        self.weight += weight
        siblings.weight += weight
        usage = self.usage_by_namespace[namespace] = self.usage_by_namespace.get(namespace, NO_USAGE).plus(
            objects, weight
        )
        if not usage.objects:
            del self.usage_by_namespace[namespace]

    def _drop_derived(self, kind: str) -> None:
        for make in self._derived_from.pop(kind, ()):
            self._derived.pop(make, None)

    def _add_to_indexes(self, siblings: NamespaceObjects, stored: StoredObject) -> None:
        path = (stored.kind, stored.namespace, stored.name)
        for label in stored.obj.metadata.labels.items():
            siblings.by_label.setdefault(label, {})[stored.name] = None
        for owner in owner_uids(stored):
            self._by_owner.setdefault(owner, {})[path] = None
        node = node_of(stored)
        if node:
            self._by_node.setdefault(node, {})[path] = None
        for entry in service_entries(stored):
            self._by_service_entry.setdefault(entry, {})[path] = None

    def _remove_from_indexes(self, siblings: NamespaceObjects, stored: StoredObject) -> None:
        path = (stored.kind, stored.namespace, stored.name)
        for label in stored.obj.metadata.labels.items():
            _discard(siblings.by_label, label, stored.name)
        for owner in owner_uids(stored):
            _discard(self._by_owner, owner, path)
        node = node_of(stored)
        if node:
            _discard(self._by_node, node, path)
        for entry in service_entries(stored):
            _discard(self._by_service_entry, entry, path)

    def _update_indexes(self, siblings: NamespaceObjects, before: StoredObject, after: StoredObject) -> None:
        """Update the indexes for a changed object. Most writes only change the status and affect no index."""
        old, new = before.obj.metadata, after.obj.metadata
        if (
            old.labels != new.labels
            or old.owner_references != new.owner_references
            or node_of(before) != node_of(after)
            or (after.kind == "Service" and service_entries(before) != service_entries(after))
        ):
            self._remove_from_indexes(siblings, before)
            self._add_to_indexes(siblings, after)


def node_of(stored: StoredObject) -> str:
    """Return the node that a pod is bound to, or "" for any other object."""
    obj = stored.obj
    return obj.spec.node_name or "" if isinstance(obj, Pod) else ""


def service_entries(stored: StoredObject) -> tuple[ServiceEntry, ...]:
    """Return the index entries of a Service, or an empty tuple for any other object."""
    if stored.kind != "Service" or not isinstance(stored.obj, Service):
        return ()
    spec = stored.obj.spec
    selected = ((stored.namespace, min(spec.selector.items())),) if spec.selector else ()
    return (*spec.held_cluster_ips, *spec.held_node_ports, *selected)


def owner_uids(stored: StoredObject) -> list[str]:
    return [owner.uid for owner in stored.obj.metadata.owner_references]


def _copy_groups(groups: dict[_Group, dict[_Member, None]]) -> dict[_Group, dict[_Member, None]]:
    return {group: members.copy() for group, members in groups.items()}


def _discard(groups: dict[_Group, dict[_Member, None]], group: _Group, member: _Member) -> None:
    """Remove a member from its group, and delete the group if it is now empty."""
    members = groups.get(group)
    if members is not None:
        members.pop(member, None)
        if not members:
            del groups[group]
