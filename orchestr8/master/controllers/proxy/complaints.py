"""Send each event about what a proxy does not serve once. Pure.

The proxies' Secret holds a short hash of each event that was sent and is still true.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable
from itertools import chain, islice, zip_longest

from orchestr8.api.config import Secret
from orchestr8.store.plan import PlannedEvent

TOLD_KEY = "told"
_MARK_BYTES = 6
_MARKS_MAX = 4096
TOLD_BYTES_MAX = _MARKS_MAX * _MARK_BYTES


def marked(events: Iterable[PlannedEvent]) -> dict[bytes, PlannedEvent]:
    """Return the events by their hashes. Namespaces take turns, so that none keeps the others' from being sent."""
    by_namespace: dict[str, list[PlannedEvent]] = defaultdict(list)
    for event in events:
        by_namespace[event.regarding.metadata.namespace].append(event)
    in_turns = filter(None, chain.from_iterable(zip_longest(*by_namespace.values())))
    return {_mark(event): event for event in islice(in_turns, _MARKS_MAX)}


def _mark(event: PlannedEvent) -> bytes:
    meta = event.regarding.metadata
    return hashlib.sha256(f"{meta.namespace}/{meta.name} {meta.uid} {event.message}".encode()).digest()[:_MARK_BYTES]


def untold(events: dict[bytes, PlannedEvent], known: Secret | None) -> tuple[PlannedEvent, ...]:
    marks = known.data.get(TOLD_KEY, b"") if known is not None else b""
    told = {marks[start : start + _MARK_BYTES] for start in range(0, len(marks), _MARK_BYTES)}
    return tuple(event for mark, event in events.items() if mark not in told)
