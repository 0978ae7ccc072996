"""Split items into batches that fit in one transaction or message. Pure.

The scheduler and the node services make many small decisions. Each is a ``TransactionStep``, and many steps are
committed in one transaction.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeVar

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put, Txn

T = TypeVar("T")
_STEP_BYTES = 512  # generous estimate for keys, revisions and framing


class TransactionStep(msgspec.Struct, frozen=True):
    """Preconditions and writes of one decision."""

    compares: tuple[Compare, ...]
    writes: tuple[Put | Delete, ...]


def batches(items: Iterable[T], cost: Callable[[T], tuple[int, ...]], max_cost: tuple[int, ...]) -> Iterator[list[T]]:
    """Yield the items in order, in batches whose total cost is at most ``max_cost``.

    An item that exceeds ``max_cost`` on its own gets its own batch.
    """
    batch: list[T] = []
    total = (0,) * len(max_cost)
    for item in items:
        item_cost = cost(item)
        added = tuple(map(operator.add, total, item_cost))
        if batch and any(map(operator.gt, added, max_cost)):
            yield batch
            batch, added = [], item_cost
        batch.append(item)
        total = added
    if batch:
        yield batch


def step_batches(steps: Iterable[tuple[T, TransactionStep]]) -> Iterator[list[tuple[T, TransactionStep]]]:
    """Yield (item, step) pairs in batches that fit in one transaction."""
    return batches(
        steps, lambda each: (len(each[1].writes), _size_bytes(each[1])), (limits.TXN_WRITES, limits.TXN_BYTES)
    )


def transaction(request_id: str, steps: Sequence[TransactionStep]) -> Txn:
    """Combine steps that were computed from the same view into one transaction."""
    compares = {compare.key: compare for step in steps for compare in step.compares}
    return Txn(request_id, tuple(compares.values()), tuple(write for step in steps for write in step.writes))


def key_of(obj: Object) -> Key:
    return Key(kinds.name_of(obj), obj.metadata.namespace, obj.metadata.name)


def unchanged(obj: Object) -> Compare:
    """Return the precondition that an object is unchanged since it was read, or absent if it was never stored."""
    return Compare(key_of(obj), int(obj.metadata.resource_version or ABSENT))


def put(obj: Object) -> Put:
    """Return the write that stores an object under its key."""
    return Put(key_of(obj), codec.encode(obj))


def _size_bytes(step: TransactionStep) -> int:
    return _STEP_BYTES + sum(len(write.data) for write in step.writes if isinstance(write, Put))
