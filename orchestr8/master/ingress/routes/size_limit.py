"""Divide the proxy configuration's size limit fairly among namespaces when the routes do not all fit. Pure.

A namespace's rules for one host are omitted together, so no path loses the rule that protects it. The largest namespace
loses hosts first, newest first. A namespace that stays below an equal share loses nothing.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestr8.master.ingress.routes.model import Listener, VirtualHost

_MARGIN = 0.005  # fraction of the limit, because sizes are estimates; it grows after each failed attempt
_LAST = "~"  # sorts after every timestamp


class ConfigEntry(NamedTuple):
    """A namespace's configuration for one host, or one additional listener certificate, named by its Secret."""

    namespace: str
    name: str


def overflow(listeners: Sequence[Listener], fill: Callable[[tuple[Listener, ...]], float]) -> frozenset[ConfigEntry]:
    """Return the entries to omit. ``fill`` returns the fraction of the size limit that the given listeners use."""
    if (filled := fill(tuple(listeners))) <= 1:
        return frozenset()
    left_out: set[ConfigEntry] = set()
    kept, margin = _rank_entries(listeners), _MARGIN
    while filled > 1 and kept:
        sizes = list(accumulate(size_bytes for _, size_bytes in kept))
        count = sum(each < sizes[-1] * (1 - margin) / filled for each in sizes)
        left_out.update(entry for entry, _ in kept[count:])
        kept, margin = kept[:count], 3 * margin
        filled = fill(without(listeners, left_out))
    return frozenset(left_out)


def without(listeners: Iterable[Listener], left_out: Collection[ConfigEntry]) -> tuple[Listener, ...]:
    """Return the listeners without the entries in ``left_out``. Their ports stay open."""
    kept, closed = [], {}
    for listener in listeners:
        if ConfigEntry(listener.namespace, listener.host.name) in left_out:
            closed[listener.port] = Listener(port=listener.port, protocol=listener.protocol)
            continue
        first, additional = listener.certificates[:1], listener.certificates[1:]
        additional = tuple(each for each in additional if ConfigEntry(listener.namespace, each.secret) not in left_out)
        virtual_hosts = (_remaining_virtual_host(each, left_out) for each in listener.virtual_hosts)
        kept.append(
            replace(listener, certificates=first + additional, virtual_hosts=tuple(filter(None, virtual_hosts)))
        )
    return (*kept, *closed.values())


def _remaining_virtual_host(virtual: VirtualHost, left_out: Collection[ConfigEntry]) -> VirtualHost | None:
    name, default = virtual.host.name, virtual.default
    rules = tuple(rule for rule in virtual.rules if ConfigEntry(rule.namespace, name) not in left_out)
    if default is not None and ConfigEntry(default.namespace, name) in left_out:
        default = None
    return replace(virtual, rules=rules, default=default) if rules or default else None


def _rank_entries(listeners: Sequence[Listener]) -> list[tuple[ConfigEntry, int]]:
    """Return each entry with its size, ordered by its namespace's cumulative size up to and including it."""
    parts: dict[str, dict[ConfigEntry, list[object]]] = defaultdict(lambda: defaultdict(list))
    for _, entry, part in sorted(_config_parts(listeners), key=lambda each: each[0]):
        if entry.namespace:
            parts[entry.namespace][entry].append(part)
    ranked = []
    for entries in parts.values():
        compressor, counted, taken_bytes = zlib.compressobj(), set(), 0
        for entry, own in entries.items():
            new = [each for each in dict.fromkeys(own) if each not in counted]
            counted.update(new)
            size_bytes = len(compressor.compress(msgspec.msgpack.encode(new)) + compressor.flush(zlib.Z_SYNC_FLUSH))
            taken_bytes += size_bytes
            ranked.append((taken_bytes, entry, size_bytes))
    return [(entry, size_bytes) for _, entry, size_bytes in sorted(ranked)]


def _config_parts(listeners: Sequence[Listener]) -> Iterator[tuple[str, ConfigEntry, object]]:
    """Yield (creation time, entry, object) for everything that takes up space, listeners before their rules."""
    for listener in listeners:
        since = min((each.since for each in listener.virtual_hosts), default="")
        for part in (listener.host, listener.client_certificates, *listener.certificates[:1]):
            yield since, ConfigEntry(listener.namespace, listener.host.name), part
        yield from ((_LAST, ConfigEntry(listener.namespace, each.secret), each) for each in listener.certificates[1:])
    for virtual in (each for listener in listeners for each in listener.virtual_hosts):
        for rule in filter(None, (*virtual.rules, virtual.default)):
            for item in (virtual.host, rule):
                yield virtual.since, ConfigEntry(rule.namespace, virtual.host.name), item
