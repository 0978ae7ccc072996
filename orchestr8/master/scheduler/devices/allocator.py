"""Find devices on one node that together satisfy all requests of a set of claims. Pure.

A backtracking search tries requests and devices in order, so it finds the first solution in that order, as
kube-scheduler does. The search is bounded, because some claims have very many failing combinations.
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
from orchestr8.master.scheduler.devices.selectors import (
    AllocationFailed,
    ExactRequest,
    Selectors,
    attribute,
    is_tolerated,
)

_POD_REQUESTS_MAX = 256  # limits the recursion depth of the search
# Search budget for one pod, in devices examined: the total over all nodes, and the minimum for each node.
_POD_STEPS, _NODE_STEPS_MIN = 10_000, 500


@dataclass(frozen=True, slots=True)
class RequestOption:
    """One alternative for satisfying a request. ``name`` is ``request`` or ``request/subrequest``."""

    claim: ResourceClaim
    name: str
    request: ExactRequest
    device_class: DeviceClass

    @property
    def has_admin_access(self) -> bool:
        return isinstance(self.request, ExactDeviceRequest) and bool(self.request.admin_access)

    def is_among(self, requests: tuple[str, ...]) -> bool:
        """Return whether a constraint or configuration for these requests applies to this alternative."""
        return not requests or self.name in requests or self.name.partition("/")[0] in requests


Pick = tuple[RequestOption, PublishedDevice]


class Allocator:
    """Device search for one set of claims, node by node. Raises AllocationFailed if no node can satisfy them."""

    def __init__(self, index: DeviceIndex, claims: Sequence[ResourceClaim]) -> None:
        self._index = index
        self._claims = claims
        self._selectors = Selectors()
        self._steps_left = _POD_STEPS

    @cached_property
    def _requests(self) -> list[list[RequestOption]]:
        requests = [self._options(claim, each) for claim in self._claims for each in claim.spec.devices.requests]
        if len(requests) > _POD_REQUESTS_MAX:
            raise AllocationFailed(f"the claims of a pod can have at most {_POD_REQUESTS_MAX} requests in total")
        return requests

    def allocate(
        self, devices: Sequence[PublishedDevice], is_busy: Callable[[PublishedDevice], bool]
    ) -> tuple[Pick, ...] | None:
        """Return the devices for every request, or None if ``devices`` cannot satisfy them.

        ``is_busy`` identifies devices that are in use without being allocated to a claim.
        """
        found: dict[int, list[PublishedDevice]] = {}

        def candidates(option: RequestOption) -> list[PublishedDevice]:
            if id(option) not in found:
                found[id(option)] = self._candidates(option, devices, is_busy)
            return found[id(option)]

        self._steps_left = max(self._steps_left, _NODE_STEPS_MIN)
        return self._search(0, (), candidates)

    def _options(self, claim: ResourceClaim, request: DeviceRequest) -> list[RequestOption]:
        exact_requests: dict[str, ExactRequest] = {
            f"{request.name}/{each.name}": each for each in request.first_available
        }
        if request.exactly is not None:
            exact_requests[request.name] = request.exactly
        options = []
        for name, exact in exact_requests.items():
            device_class = self._index.classes.get(exact.device_class_name)
            if device_class is None:
                raise AllocationFailed(f"request {name}: device class {exact.device_class_name} does not exist")
            if exact.derived_attributes:
                raise AllocationFailed(
                    f"request {name}: derivedAttributes are not supported; use the devices' own attributes"
                )
            options.append(RequestOption(claim, name, exact, device_class))
        return options

    def _candidates(
        self, option: RequestOption, devices: Sequence[PublishedDevice], is_busy: Callable[[PublishedDevice], bool]
    ) -> list[PublishedDevice]:
        """Return the eligible devices. With allocationMode All, return none unless every matching device is free."""
        exact, claim = option.request, f"{option.claim.metadata.namespace}/{option.claim.metadata.name}"

        def is_free(each: PublishedDevice) -> bool:
            # Shared counters and binding conditions need a driver plugin, which workers do not call.
            return (
                not (each.device.consumes_counters or each.device.binding_conditions)
                and (option.has_admin_access or not (each.id in self._index.allocated or is_busy(each)))
                and is_tolerated(self._index.taints(each), exact.tolerations)
            )

        wants_all = exact.allocation_mode == "All"
        considered = devices if wants_all else filter(is_free, devices)
        accepted = [each for each in considered if self._selectors.accept(exact, option.device_class, each, claim)]
        return [] if wants_all and not all(map(is_free, accepted)) else accepted

    def _search(
        self, position: int, picks: tuple[Pick, ...], candidates: Callable[[RequestOption], list[PublishedDevice]]
    ) -> tuple[Pick, ...] | None:
        """Extend ``picks``, which satisfy the requests before ``position``, to a full solution."""
        if position == len(self._requests):
            return picks
        for option in self._requests[position]:
            devices = candidates(option)
            count = len(devices) if option.request.allocation_mode == "All" else option.request.count or 1
            claim_devices = sum(other.claim is option.claim for other, _ in picks)
            if not 0 < count <= CLAIM_DEVICES_MAX - claim_devices:
                continue
            taken = _taken(option, picks)
            for extended in self._choices(option, [each for each in devices if each.id not in taken], 0, count, picks):
                if (solution := self._search(position + 1, extended, candidates)) is not None:
                    return solution
        return None

    def _choices(
        self, option: RequestOption, devices: list[PublishedDevice], start: int, count: int, picks: tuple[Pick, ...]
    ) -> Iterator[tuple[Pick, ...]]:
        """Yield ``picks`` plus each combination of ``count`` devices, from ``start``, that meets the constraints."""
        if not count:
            yield picks
            return
        constraints = [each for each in option.claim.spec.devices.constraints if option.is_among(each.requests)]
        for position in range(start, len(devices) - count + 1):
            self._steps_left -= 1 + len(devices) // 100  # the next request scans the devices again
            if self._steps_left < 0:
                raise AllocationFailed("timed out trying to allocate devices")
            pick = (option, devices[position])
            is_new = all(other is not option or device.id != pick[1].id for other, device in picks)
            if is_new and all(_meets_constraint(each, pick, picks) for each in constraints):
                yield from self._choices(option, devices, position + 1, count - 1, (*picks, pick))


def _taken(option: RequestOption, picks: tuple[Pick, ...]) -> set[DeviceId]:
    """Return the picked devices that are unavailable to ``option``. Admin access conflicts only within a claim."""
    return {
        device.id
        for other, device in picks
        if other.claim is option.claim or not (option.has_admin_access or other.has_admin_access)
    }


def _meets_constraint(constraint: DeviceConstraint, pick: Pick, picks: tuple[Pick, ...]) -> bool:
    name = constraint.match_attribute or constraint.distinct_attribute or ""
    value = attribute(pick[1], name)
    others = (
        device for option, device in picks if option.claim is pick[0].claim and option.is_among(constraint.requests)
    )
    must_match = constraint.match_attribute is not None
    return value is not None and all((attribute(other, name) == value) == must_match for other in others)
