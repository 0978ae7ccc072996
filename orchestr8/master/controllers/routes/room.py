"""Share the room in a proxy's configuration among namespaces, when not all fits. Pure.

What is left out is all that one namespace has for one host, so that no path loses the rule that guards it. The
namespace that takes most loses first, and its newest host first: one that stays below an equal share loses nothing.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestr8.master.controllers.routes.model import Listener, VirtualHost

_MARGIN = 0.005  # of the room, since sizes are estimated; it grows with each try that does not fit
_LAST = "~"  # sorts behind every time


class Holding(NamedTuple):
    """Names what a namespace has for a host. A listener's further certificate counts alone, by its Secret's name."""

    namespace: str
    name: str


def overflow(listeners: Sequence[Listener], fill: Callable[[tuple[Listener, ...]], float]) -> frozenset[Holding]:
    """Return what must be left out. ``fill`` gives the part of the room that listeners take: 1 is all of it."""
    if (filled := fill(tuple(listeners))) <= 1:
        return frozenset()
    left_out: set[Holding] = set()
    kept, margin = _in_order(listeners), _MARGIN
    while filled > 1 and kept:
        sizes = list(accumulate(size_bytes for _, size_bytes in kept))
        count = sum(each < sizes[-1] * (1 - margin) / filled for each in sizes)
        left_out.update(holding for holding, _ in kept[count:])
        kept, margin = kept[:count], 3 * margin
        filled = fill(without(listeners, left_out))
    return frozenset(left_out)


def without(listeners: Iterable[Listener], left_out: Collection[Holding]) -> tuple[Listener, ...]:
    """Return the listeners without what is ``left_out``; their ports stay open."""
    kept, closed = [], {}
    for listener in listeners:
        if Holding(listener.namespace, listener.host.name) in left_out:
            closed[listener.port] = Listener(port=listener.port, protocol=listener.protocol)
            continue
        first, further = listener.certificates[:1], listener.certificates[1:]
        further = tuple(each for each in further if Holding(listener.namespace, each.secret) not in left_out)
        virtual_hosts = (_rest(each, left_out) for each in listener.virtual_hosts)
        kept.append(replace(listener, certificates=first + further, virtual_hosts=tuple(filter(None, virtual_hosts))))
    return (*kept, *closed.values())


def _rest(virtual: VirtualHost, left_out: Collection[Holding]) -> VirtualHost | None:
    name, default = virtual.host.name, virtual.default
    rules = tuple(rule for rule in virtual.rules if Holding(rule.namespace, name) not in left_out)
    if default is not None and Holding(default.namespace, name) in left_out:
        default = None
    return replace(virtual, rules=rules, default=default) if rules or default else None


def _in_order(listeners: Sequence[Listener]) -> list[tuple[Holding, int]]:
    """Return each holding with its size, by what its namespace takes up to and with it."""
    pieces: dict[str, dict[Holding, list[object]]] = defaultdict(lambda: defaultdict(list))
    for _, holding, piece in sorted(_pieces(listeners), key=lambda each: each[0]):
        if holding.namespace:
            pieces[holding.namespace][holding].append(piece)
    ranked = []
    for holdings in pieces.values():
        packer, counted, taken_bytes = zlib.compressobj(), set(), 0
        for holding, own in holdings.items():
            new = [each for each in dict.fromkeys(own) if each not in counted]
            counted.update(new)
            size_bytes = len(packer.compress(msgspec.msgpack.encode(new)) + packer.flush(zlib.Z_SYNC_FLUSH))
            taken_bytes += size_bytes
            ranked.append((taken_bytes, holding, size_bytes))
    return [(holding, size_bytes) for _, holding, size_bytes in sorted(ranked)]


def _pieces(listeners: Sequence[Listener]) -> Iterator[tuple[str, Holding, object]]:
    """Yield all that takes room: since when, whose it is, and the thing. Listeners come before their rules."""
    for listener in listeners:
        since = min((each.since for each in listener.virtual_hosts), default="")
        for piece in (listener.host, listener.client_certificates, *listener.certificates[:1]):
            yield since, Holding(listener.namespace, listener.host.name), piece
        yield from ((_LAST, Holding(listener.namespace, each.secret), each) for each in listener.certificates[1:])
    for virtual in (each for listener in listeners for each in listener.virtual_hosts):
        for rule in filter(None, (*virtual.rules, virtual.default)):
            for part in (virtual.host, rule):
                yield virtual.since, Holding(rule.namespace, virtual.host.name), part
