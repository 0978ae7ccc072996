"""Compute a pod's total requests and limits, and its quality-of-service (QoS) class.

Source: Kubernetes, "Resource management for pods" and "Sidecar containers" (requests of init containers).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Container, Pod, PodSpec, ResourceRequirements


def peak_amounts(spec: PodSpec, amounts_of: Callable[[Container], Mapping[str, int]]) -> dict[str, int]:
    """Return the peak amount of each resource over the pod's lifetime. ``amounts_of`` gives one container's amounts.

    Init containers run sequentially, each alongside the sidecars that started before it. The main containers then run
    alongside all sidecars.
    """
    sidecars: dict[str, int] = {}
    peak: dict[str, int] = {}
    for container in spec.init_containers:
        if container.is_sidecar:
            add(sidecars, amounts_of(container))
            _raise_to(peak, sidecars)
        else:
            during_init = dict(sidecars)
            add(during_init, amounts_of(container))
            _raise_to(peak, during_init)
    for container in spec.containers:
        add(sidecars, amounts_of(container))
    if not peak:
        return sidecars
    _raise_to(peak, sidecars)
    return peak


def requests(spec: PodSpec) -> dict[str, int]:
    """Return the pod's total requests, including overhead, in units of 10^-9. Quantities must be valid."""
    amounts = peak_amounts(spec, lambda container: in_nanos((container.resources or _NO_RESOURCES).requests))
    amounts |= in_nanos((spec.resources or _NO_RESOURCES).requests)
    add(amounts, in_nanos(spec.overhead))
    return amounts


def limits(spec: PodSpec) -> dict[str, int]:
    """Return the pod's total limits in units of 10^-9. Containers without a limit count as zero."""
    amounts = peak_amounts(spec, lambda container: in_nanos((container.resources or _NO_RESOURCES).limits))
    amounts |= in_nanos((spec.resources or _NO_RESOURCES).limits)
    add(amounts, {name: amount for name, amount in in_nanos(spec.overhead).items() if name in amounts})
    return amounts


def in_nanos(amounts: Mapping[str, str]) -> dict[str, int]:
    """Convert quantities to units of 10^-9. They must be valid."""
    return {name: quantity.nanos(text) for name, text in amounts.items()}


def add(into: dict[str, int], amounts: Mapping[str, int]) -> None:
    for name, amount in amounts.items():
        into[name] = into[name] + amount if name in into else amount


def _raise_to(into: dict[str, int], amounts: Mapping[str, int]) -> None:
    for name, amount in amounts.items():
        into[name] = max(into[name], amount) if name in into else amount


_NO_RESOURCES = ResourceRequirements()
_QOS_RESOURCES = ("cpu", "memory")


def qos_class(pod: Pod) -> str:
    """Return the pod's QoS class.

    It is Guaranteed if every container has CPU and memory limits equal to its requests, and BestEffort if no container
    sets either. Pod-level resources take precedence over those of the containers.
    """
    pod_resources = pod.spec.resources
    if pod_resources is not None and _sets_any(pod_resources):
        return "Guaranteed" if _is_guaranteed(pod_resources) else "Burstable"
    containers = [each.resources for each in pod.spec.init_and_main_containers]
    if not any(_sets_any(each) for each in containers):
        return "BestEffort"
    return "Guaranteed" if all(_is_guaranteed(each) for each in containers) else "Burstable"


def _sets_any(resources: ResourceRequirements | None) -> bool:
    if resources is None:
        return False
    return any(
        _quantity(amounts.get(name)) for name in _QOS_RESOURCES for amounts in (resources.requests, resources.limits)
    )


def _is_guaranteed(resources: ResourceRequirements | None) -> bool:
    if resources is None:
        return False
    for name in _QOS_RESOURCES:
        limit = _quantity(resources.limits.get(name))
        if not limit or _quantity(resources.requests.get(name, resources.limits[name])) != limit:
            return False
    return True


def _quantity(text: str | None) -> object:
    """Return the quantity's value, or 0 if it is unset or invalid. Validation rejects invalid values later."""
    return quantity.parse(text) if text is not None and quantity.is_valid(text) else 0
