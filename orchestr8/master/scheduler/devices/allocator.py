"""Find devices of one node that fulfil all requests of some claims together. Pure.

The search takes requests and devices in their order and goes back when it is stuck, so it finds the first solution in
that order, as kube-scheduler does. It is bounded, since some claims have very many ways to fail.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from orchestr8.api.devices.claims import (
    CLAIM_DEVICES_MAX,
    DeviceClass,
    DeviceConstraint,
    DeviceRequest,
    ExactDeviceRequest,
    ResourceClaim,
)
from orchestr8.api.devices.taints import DeviceId
from orchestr8.master.scheduler.devices.index import DeviceIndex, PublishedDevice
from orchestr8.master.scheduler.devices.selectors import AllocationFailed, Selectors, Wish, attribute, is_tolerated

_POD_REQUESTS_MAX = 256  # the search is a recursion over them
# Devices looked at for one pod: on all nodes together, and what each node gets whatever others took.
_POD_STEPS, _NODE_STEPS_MIN = 10_000, 500


@dataclass(frozen=True, slots=True)
class Way:
    """Holds one way to fulfil a request. ``name``: the request's, or ``request/subrequest``."""

    claim: ResourceClaim
    name: str
    wish: Wish
    device_class: DeviceClass

    @property
    def has_admin_access(self) -> bool:
        return isinstance(self.wish, ExactDeviceRequest) and bool(self.wish.admin_access)

    def is_among(self, requests: tuple[str, ...]) -> bool:
        """Return whether a constraint or a setting for these requests applies here."""
        return not requests or self.name in requests or self.name.partition("/")[0] in requests


Pick = tuple[Way, PublishedDevice]


class Allocator:
    """Searches node by node for the same claims. Raises AllocationFailed for claims that no node can fulfil."""

    def __init__(self, index: DeviceIndex, claims: Sequence[ResourceClaim]) -> None:
        self._index = index
        self._claims = claims
        self._selectors = Selectors()
        self._steps_left = _POD_STEPS

    @cached_property
    def _requests(self) -> list[list[Way]]:
        requests = [self._ways(claim, each) for claim in self._claims for each in claim.spec.devices.requests]
        if len(requests) > _POD_REQUESTS_MAX:
            raise AllocationFailed(f"the claims of a pod may have {_POD_REQUESTS_MAX} requests together")
        return requests

    def allocate(
        self, devices: Sequence[PublishedDevice], is_busy: Callable[[PublishedDevice], bool]
    ) -> tuple[Pick, ...] | None:
        """Return the devices for every request, or None when these do not suffice.

        ``is_busy``: tells the devices that are in use although no claim has them.
        """
        found: dict[int, list[PublishedDevice]] = {}

        def candidates(way: Way) -> list[PublishedDevice]:
            if id(way) not in found:
                found[id(way)] = self._candidates(way, devices, is_busy)
            return found[id(way)]

        self._steps_left = max(self._steps_left, _NODE_STEPS_MIN)
        return self._search(0, (), candidates)

    def _ways(self, claim: ResourceClaim, request: DeviceRequest) -> list[Way]:
        wishes: dict[str, Wish] = {f"{request.name}/{each.name}": each for each in request.first_available}
        if request.exactly is not None:
            wishes[request.name] = request.exactly
        ways = []
        for name, wish in wishes.items():
            device_class = self._index.classes.get(wish.device_class_name)
            if device_class is None:
                raise AllocationFailed(f"request {name}: device class {wish.device_class_name} does not exist")
            if wish.derived_attributes:
                raise AllocationFailed(f"request {name}: derivedAttributes are not computed, use the devices' own")
            ways.append(Way(claim, name, wish, device_class))
        return ways

    def _candidates(
        self, way: Way, devices: Sequence[PublishedDevice], is_busy: Callable[[PublishedDevice], bool]
    ) -> list[PublishedDevice]:
        """Return the devices that the way may take; none if it wants all and may not take one of them."""
        wish, claim = way.wish, f"{way.claim.metadata.namespace}/{way.claim.metadata.name}"

        def is_free(each: PublishedDevice) -> bool:
            # Shared counters and binding conditions need a driver's plugin, which nodes do not call.
            return (
                not (each.device.consumes_counters or each.device.binding_conditions)
                and (way.has_admin_access or not (each.id in self._index.allocated or is_busy(each)))
                and is_tolerated(self._index.taints(each), wish.tolerations)
            )

        wants_all = wish.allocation_mode == "All"
        asked = devices if wants_all else filter(is_free, devices)
        accepted = [each for each in asked if self._selectors.accept(wish, way.device_class, each, claim)]
        return [] if wants_all and not all(map(is_free, accepted)) else accepted

    def _search(
        self, position: int, picks: tuple[Pick, ...], candidates: Callable[[Way], list[PublishedDevice]]
    ) -> tuple[Pick, ...] | None:
        """Complete ``picks``, which fulfil the requests before ``position``."""
        if position == len(self._requests):
            return picks
        for way in self._requests[position]:
            devices = candidates(way)
            count = len(devices) if way.wish.allocation_mode == "All" else way.wish.count or 1
            of_claim = sum(other.claim is way.claim for other, _ in picks)
            if not 0 < count <= CLAIM_DEVICES_MAX - of_claim:
                continue
            taken = _taken(way, picks)
            for longer in self._choices(way, [each for each in devices if each.id not in taken], 0, count, picks):
                if (solution := self._search(position + 1, longer, candidates)) is not None:
                    return solution
        return None

    def _choices(
        self, way: Way, devices: list[PublishedDevice], start: int, count: int, picks: tuple[Pick, ...]
    ) -> Iterator[tuple[Pick, ...]]:
        """Yield ``picks`` with each choice of ``count`` more devices, from ``start`` on, that meets the constraints."""
        if not count:
            yield picks
            return
        constraints = [each for each in way.claim.spec.devices.constraints if way.is_among(each.requests)]
        for position in range(start, len(devices) - count + 1):
            self._steps_left -= 1 + len(devices) // 100  # the next request goes through them once more
            if self._steps_left < 0:
                raise AllocationFailed("timed out trying to allocate devices")
            pick = (way, devices[position])
            is_new = all(other is not way or device.id != pick[1].id for other, device in picks)
            if is_new and all(_meets(each, pick, picks) for each in constraints):
                yield from self._choices(way, devices, position + 1, count - 1, (*picks, pick))


def _taken(way: Way, picks: tuple[Pick, ...]) -> set[DeviceId]:
    """Return the picked devices that the way cannot have. With admin access, only those of its own claim."""
    return {
        device.id
        for other, device in picks
        if other.claim is way.claim or not (way.has_admin_access or other.has_admin_access)
    }


def _meets(constraint: DeviceConstraint, pick: Pick, picks: tuple[Pick, ...]) -> bool:
    name = constraint.match_attribute or constraint.distinct_attribute or ""
    value = attribute(pick[1], name)
    others = (device for way, device in picks if way.claim is pick[0].claim and way.is_among(constraint.requests))
    must_match = constraint.match_attribute is not None
    return value is not None and all((attribute(other, name) == value) == must_match for other in others)
