"""The neighbours that an application calls, which its previews and rehearsals copy too. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.applications.boundary import WORKLOAD_KINDS, Boundaries, Ref, Scope
from orchestr8.applications.objects import CALLED_KINDS, CALLS, CALLS_MAX, Document, annotations_of


def recorded_calls(workloads: Iterable[Document]) -> tuple[str, ...]:
    found = (text for each in workloads if (text := annotations_of(each).get(CALLS)))
    return tuple(next(found, "").split()[:CALLS_MAX])


def called_scope(call: str) -> Scope | None:
    """Return None for a text such as an edited annotation, which names nothing."""
    kind, _, name = call.partition("/")
    return Scope(CALLED_KINDS[kind], name) if kind in CALLED_KINDS else None


def describe_unknown_call(call: str, boundaries: Boundaries) -> str:
    """Return why the call names nothing that can be copied, or ""."""
    if (scope := called_scope(call)) is None:
        return f"{call[:80]} is not an application, database or workload"
    if boundaries.of(scope).workloads:
        return ""
    owners = (boundaries.owner_of(Ref(kind, scope.name)) for kind in WORKLOAD_KINDS)
    owner = next(filter(None, owners), None)
    return f"{call} cannot be copied under that name: use {owner}" if owner else f"{call} does not exist"
