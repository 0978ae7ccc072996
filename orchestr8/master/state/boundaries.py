"""The boundaries of the stored applications (applications/boundary.py). Pure."""

from __future__ import annotations

from functools import lru_cache

import msgspec

from orchestr8.api.meta import controller_of
from orchestr8.applications.boundary import MEMBER_KINDS, REFERRING_KINDS, Boundaries, Outline, Ref, outline_of
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_KINDS = frozenset((*MEMBER_KINDS, "Job"))
_OUTLINES_MAX = 2_048


def boundaries_in(view: View, namespace: str) -> Boundaries:
    by_namespace = view.derived(_KINDS, _new_cache)
    if namespace not in by_namespace:
        stored = (each for kind in _KINDS for each in view.stored_list(kind, namespace))
        by_namespace[namespace] = Boundaries(
            _outline(each) for each in stored if each.kind != "Job" or not controller_of(each.obj)
        )
    return by_namespace[namespace]


def _new_cache(_view: View) -> dict[str, Boundaries]:
    return {}


def _outline(stored: StoredObject) -> Outline:
    if stored.kind in REFERRING_KINDS:
        return _decode_outline(stored.json)
    return Outline(Ref(stored.kind, stored.name), stored.obj.metadata.labels)


@lru_cache(_OUTLINES_MAX)
def _decode_outline(json: bytes) -> Outline:
    """Cached, because any write to a workload's status builds its namespace's boundaries again."""
    return outline_of(msgspec.json.decode(json))
