"""Rejects a transaction that would take a namespace beyond its share of the store (store/shares.py).

Every write passes through the leader, so the check covers both users and controllers. A namespace at its
share stays operable:

    write                                                              limit
    frees as much as it adds                                           none
    the cluster's own updates and events, batched across namespaces    none
    marks for deletion, scales down, or only updates a status          none, if it is small
    any other small update                                             above the share
    anything else                                                      the share

Like the rejections of write_admission.py, this one is neither appended to the log nor remembered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.errors import Forbidden
from orchestr8.store import shares
from orchestr8.store.command import Put, Result, Txn, decode_command
from orchestr8.store.index import NO_USAGE, Usage
from orchestr8.store.view import View
from orchestr8.store.weight import weight_of

_SMALL_UPDATE_BYTES = 16 * limits.KIB
_FIELD_MANAGERS = 16  # each further manager would let an object grow a little more, without end


@dataclass(slots=True)
class _Growth:
    """A transaction's effect on one namespace. ``updates`` has the old and new JSON of the objects that grow."""

    usage: Usage = NO_USAGE
    only_small_updates: bool = True
    updates: list[tuple[bytes, bytes]] = field(default_factory=list)


class ShareAdmission:
    """Checks commands on the leader. Commands that are not applied yet count, so concurrent ones cannot overshoot."""

    def __init__(self, view: Callable[[], View]) -> None:
        self._view = view
        self._pending: dict[str, Usage] = {}

    @contextmanager
    def admit(self, command: bytes) -> Iterator[Result | None]:
        """Yield the rejection of an encoded command, or None. Leave the block when the command's outcome is known."""
        txn, view = decode_command(command), self._view()
        growths = _growth_by_namespace(view, txn) if isinstance(txn, Txn) else {}
        for namespace, growth in growths.items():
            if problem := self._problem(view, namespace, growth):
                yield Result(0, Forbidden.code, problem)
                return
        self._add_pending(growths, 1)
        try:
            yield None
        finally:
            self._add_pending(growths, -1)

    def _problem(self, view: View, namespace: str, growth: _Growth) -> str:
        pending, own = self._pending.get(namespace, NO_USAGE), growth.usage
        total = Usage(own.objects and own.objects + pending.objects, own.bytes and own.bytes + pending.bytes)
        problem = shares.growth_problem(view, namespace, total, is_small_update=growth.only_small_updates)
        if problem and growth.only_small_updates and all(_is_essential(*each) for each in growth.updates):
            return ""
        return problem

    def _add_pending(self, growths: dict[str, _Growth], sign: int) -> None:
        for namespace, growth in growths.items():
            pending = self._pending.pop(namespace, NO_USAGE).plus(
                sign * growth.usage.objects, sign * growth.usage.bytes
            )
            if pending != NO_USAGE:
                self._pending[namespace] = pending


def _growth_by_namespace(view: View, txn: Txn) -> dict[str, _Growth]:
    """Return the namespaces that grow. Their usage is never negative."""
    growths: dict[str, _Growth] = {}
    for write in txn.writes:
        key = write.key
        if key.namespace in shares.SYSTEM_NAMESPACES:
            continue
        stored = view.stored(*key)
        before, after = stored.json if stored is not None else b"", write.data if isinstance(write, Put) else b""
        if after and not txn.author and (before or key.kind == "Event"):
            continue
        growth = growths.setdefault(key.namespace, _Growth())
        added = weight_of(after) - (stored.weight if stored is not None else 0)
        growth.usage = growth.usage.plus(bool(after) - bool(before), added)
        if added > 0 and before and added <= _SMALL_UPDATE_BYTES:
            growth.updates.append((before, after))
        elif added > 0:
            growth.only_small_updates = False
    for growth in growths.values():
        growth.usage = Usage(max(0, growth.usage.objects), max(0, growth.usage.bytes))
    return {namespace: growth for namespace, growth in growths.items() if growth.usage != NO_USAGE}


def _is_essential(before: bytes, after: bytes) -> bool:
    """Return whether an update only marks an object for deletion, scales it down or changes its status."""
    try:
        old, new = _Parts.of(before), _Parts.of(after)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return False
    if new.is_deleted and not old.is_deleted:
        return True
    if new.content_bytes > old.content_bytes or new.managers > max(old.managers, _FIELD_MANAGERS):
        return False
    # The generation changes if the status is an ordinary field, as in a custom kind without a status subresource.
    return new.replicas < old.replicas or (new.status != old.status and new.generation == old.generation)


class _Parts(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of an object. ``content_bytes`` excludes its status and the metadata that the API server maintains."""

    content_bytes: int
    status: Any
    generation: Any
    managers: int
    replicas: int
    is_deleted: bool

    @classmethod
    def of(cls, json: bytes) -> _Parts:
        members = msgspec.json.decode(json, type=dict[str, msgspec.Raw])
        status = bytes(members.pop("status", b""))
        metadata = msgspec.json.decode(members.pop("metadata", b"{}"), type=dict[str, Any])
        generation, managers = metadata.pop("generation", None), metadata.pop("managedFields", None) or ()
        metadata.pop("resourceVersion", None)
        spec = msgspec.json.decode(members.get("spec", b"null"))
        replicas = spec.get("replicas") if isinstance(spec, dict) else None
        return cls(
            content_bytes=len(msgspec.json.encode((metadata, members))),
            status=status,
            generation=generation,
            managers=len(managers),
            replicas=replicas if isinstance(replicas, int) else 0,
            is_deleted="deletionTimestamp" in metadata,
        )
