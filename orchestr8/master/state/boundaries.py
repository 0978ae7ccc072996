"""The boundaries of the stored applications (applications/boundary.py). Pure."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from orchestr8.api.meta import controller_of
from orchestr8.applications.boundary import MEMBER_KINDS, REFERRING_KINDS, Boundaries, Outline, Ref, outline_of
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_KINDS = (*MEMBER_KINDS, "Job")
BOUNDARY_KINDS = frozenset(_KINDS)
_NAMESPACE_KIND = frozenset({"Namespace"})  # a cache that depends on this kind forgets deleted namespaces


class _Build(NamedTuple):
    """Boundaries, with the objects and the outlines from which they were built."""

    objects: list[StoredObject]
    outlines: list[Outline]
    boundaries: Boundaries


_EMPTY = _Build([], [], Boundaries(()))


def boundaries_in(view: View, namespace: str) -> Boundaries:
    current = view.derived(BOUNDARY_KINDS, _new_current)
    if namespace not in current:
        stored = (each for kind in _KINDS for each in view.stored_list(kind, namespace))
        if not (objects := [each for each in stored if each.kind != "Job" or not controller_of(each.obj)]):
            return _EMPTY.boundaries
        builds = view.derived(_NAMESPACE_KIND, _new_builds)
        builds[namespace] = _rebuild(builds.get(namespace, _EMPTY), objects)
        current[namespace] = builds[namespace].boundaries
    return current[namespace]


def _rebuild(earlier: _Build, objects: list[StoredObject]) -> _Build:
    """Most writes change a status, which leaves every outline as it was."""
    known = dict(zip(map(id, earlier.objects), earlier.outlines, strict=True))
    outlines = [known.get(id(each)) or _outline(each) for each in objects]
    return _Build(objects, outlines, earlier.boundaries if outlines == earlier.outlines else Boundaries(outlines))


def _new_current(_view: View) -> dict[str, Boundaries]:
    return {}


def _new_builds(_view: View) -> dict[str, _Build]:
    return {}


def _outline(stored: StoredObject) -> Outline:
    if stored.kind in REFERRING_KINDS:
        return outline_of(msgspec.json.decode(stored.json))
    return Outline(Ref(stored.kind, stored.name), stored.obj.metadata.labels)
