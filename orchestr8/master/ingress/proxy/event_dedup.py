"""Deduplicate the warning events about routes that a proxy does not serve. Pure.

The proxies' Secret stores a short hash of each event that has been recorded and still applies.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable
from itertools import chain, islice, zip_longest

from orchestr8.api.core.configuration import Secret
from orchestr8.store.plan import PlannedEvent

RECORDED_EVENTS_KEY = "told"
_HASH_BYTES = 6
_HASHES_MAX = 4096
RECORDED_EVENTS_BYTES_MAX = _HASHES_MAX * _HASH_BYTES


def events_by_hash(events: Iterable[PlannedEvent]) -> dict[bytes, PlannedEvent]:
    """Return the events by hash. Namespaces are interleaved, so that one cannot crowd out the others."""
    by_namespace: dict[str, list[PlannedEvent]] = defaultdict(list)
    for event in events:
        by_namespace[event.regarding.metadata.namespace].append(event)
    interleaved = filter(None, chain.from_iterable(zip_longest(*by_namespace.values())))
    return {_event_hash(event): event for event in islice(interleaved, _HASHES_MAX)}


def _event_hash(event: PlannedEvent) -> bytes:
    meta = event.regarding.metadata
    return hashlib.sha256(f"{meta.namespace}/{meta.name} {meta.uid} {event.message}".encode()).digest()[:_HASH_BYTES]


def unrecorded_events(events: dict[bytes, PlannedEvent], known: Secret | None) -> tuple[PlannedEvent, ...]:
    hashes = known.data.get(RECORDED_EVENTS_KEY, b"") if known is not None else b""
    recorded = {hashes[start : start + _HASH_BYTES] for start in range(0, len(hashes), _HASH_BYTES)}
    return tuple(event for digest, event in events.items() if digest not in recorded)
