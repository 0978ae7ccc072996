"""Choose the seeds whose data moves into the next one, so that a chain stays short and mostly in use. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from orchestr8.limits import MIB

SEEDS_MAX = 6  # each takes a loop device in every copy
_DEAD_BYTES_MIN = 32 * MIB


class Layer(NamedTuple):
    """A seed. ``live_bytes`` is the part of its image that the newest files still use."""

    live_bytes: int
    allocated_bytes: int
    device: int


def choose_absorbed(layers: Sequence[Layer], new_bytes: int) -> list[Layer]:
    """Return the mostly dead layers, and the smallest ones if there is no room for a new one of this size.

    Merging goes on while the next layer is no larger than the result, so data moves only when its layer doubles.
    """
    absorbed = [
        each for each in layers if each.allocated_bytes - each.live_bytes > max(each.live_bytes, _DEAD_BYTES_MIN)
    ]
    kept = sorted(each for each in layers if each not in absorbed)
    if len(kept) >= SEEDS_MAX:
        while kept and (
            len(kept) >= SEEDS_MAX or kept[0].live_bytes <= new_bytes + sum(each.live_bytes for each in absorbed)
        ):
            absorbed.append(kept.pop(0))
    return absorbed
