"""Ranks pods for eviction and builds the eviction message. Pure.

Pods whose usage exceeds their requests are evicted first, ordered by priority and then by the size of the excess. A
Guaranteed pod, or a Burstable pod within its requests, is therefore evicted only when no other is left. Critical pods
come last. Source: Kubernetes, "Node-pressure Eviction" (pod selection).

Unlike there, growth of memory (growth.py) counts before size, because the largest pod is rarely the one that leaks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from orchestr8.api.cluster.priority import is_critical
from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.well_known import MEMORY_PRESSURE_TAINT
from orchestr8.worker.agent.eviction.growth import is_database
from orchestr8.worker.agent.eviction.thresholds import DISK, MEMORY, PIDS, Shortage
from orchestr8.worker.agent.pods.container_spec import is_proxy

_REQUESTED = {MEMORY: "memory", DISK: "ephemeral-storage"}
_MEANINGFUL_BYTES_MAX = 256 << 20
_NOISE_BYTES = 8 << 20  # less growth than this says nothing
_ENTRY_BYTES = 12  # the least that a file takes in its directory, which bounds the inodes that a pod can hold


class Candidate(msgspec.Struct, frozen=True, kw_only=True):
    """A running pod that may be evicted. ``used`` is its usage of the low resource by container ("" for the pod)."""

    pod: Pod
    used: Mapping[str, int] = {}
    suspect_bytes: int = 0  # under memory pressure, how much may have leaked

    @property
    def uid(self) -> str:
        return self.pod.metadata.uid

    @property
    def total(self) -> int:
        return sum(self.used.values())

    @property
    def critical(self) -> bool:
        return is_critical(self.pod.spec.priority)


def ranked(condition: str, candidates: Iterable[Candidate]) -> list[Candidate]:
    """Return the candidates in eviction order."""

    def order(candidate: Candidate) -> tuple[bool, bool, int, int, bool, int, str]:
        excess = candidate.total - requested(candidate.pod, condition)
        priority = candidate.pod.spec.priority or 0
        within = condition != PIDS and excess <= 0
        growth = candidate.suspect_bytes if candidate.suspect_bytes >= _NOISE_BYTES else 0
        is_spared = condition == MEMORY and is_database(candidate.pod)
        return (candidate.critical, within, priority, -growth, is_spared, -excess, candidate.uid)

    return sorted(candidates, key=order)


def worth_evicting(short: Shortage, candidates: Iterable[Candidate]) -> list[Candidate]:
    """Return the candidates whose eviction helps. Every site needs the proxy, so it is never among them.

    A pod cannot return to a node under disk pressure. If evictions cannot end the pressure, a pod therefore stays until
    it holds more than is left, which stops a runaway writer before the disk is full.
    """
    others = [each for each in candidates if not is_proxy(each.pod, each.pod.spec.containers[0])]
    if short.threshold.condition != DISK:
        return others
    unit = _unit(short)
    large = [each for each in others if each.total // unit >= meaningful_amount(short)]
    if sum(each.total for each in large) // unit >= short.threshold.missing(short.level, reclaiming=False):
        return large
    return [each for each in large if each.total // unit >= short.level.available]


def fills_disk(short: Shortage, candidate: Candidate) -> bool:
    """Return whether a pod holds more, beyond its request, than the node keeps free."""
    excess = candidate.total - requested(candidate.pod, DISK)
    return excess // _unit(short) >= short.threshold.wanted(short.level.total)


def _unit(short: Shortage) -> int:
    return _ENTRY_BYTES if short.threshold.resource == "inodes" else 1


def meaningful_amount(short: Shortage) -> int:
    return min(short.level.total // 100, _MEANINGFUL_BYTES_MAX)


def requested(pod: Pod, condition: str) -> int:
    """Return the total request of the pod's long-running containers for the condition's resource."""
    name = _REQUESTED.get(condition)
    if name is None:
        return 0
    return sum(_request(container, name) for container in pod.spec.lasting_containers)


def message(short: Shortage, candidate: Candidate) -> str:
    """Return the message for the pod's status and event, in Kubernetes' wording."""
    threshold, level = short.threshold, short.level
    counted = threshold.resource in ("inodes", "pids")
    text = str if counted else _format_kib
    parts = [
        f"The node was low on resource: {threshold.resource}. Threshold quantity: "
        f"{text(threshold.wanted(level.total))}, available: {text(level.available)}."
    ]
    name = _REQUESTED.get(threshold.condition)
    containers = {each.name: each for each in candidate.pod.spec.init_and_main_containers}
    for container, used in candidate.used.items():
        request = _request(containers[container], name) if name is not None and container in containers else 0
        if container in containers and used > request and name is not None and not counted:
            parts.append(
                f"Container {container} was using {text(used)}, request is {text(request)}, has larger consumption of "
                f"{threshold.resource}."
            )
    return " ".join(parts)


def refusal_reason(pod: Pod, conditions: frozenset[str]) -> str:
    """Return why a new pod is rejected under these conditions, or "". Critical pods are always admitted."""
    if is_critical(pod.spec.priority) or not conditions:
        return ""
    if conditions == {MEMORY} and (qos_class(pod) != "BestEffort" or _tolerates_memory_pressure(pod)):
        return ""
    return f"Pod was rejected: The node had condition: [{', '.join(sorted(conditions))}]."


def _tolerates_memory_pressure(pod: Pod) -> bool:
    return any(
        toleration.operator == "Exists"
        and toleration.key in ("", None, MEMORY_PRESSURE_TAINT)
        and toleration.effect in ("", None, "NoSchedule")
        for toleration in pod.spec.tolerations
    )


def _request(container: Container, name: str) -> int:
    return quantity.memory_bytes((container.resources.requests if container.resources else {}).get(name, "0"))


def _format_kib(count: int) -> str:
    return f"{count // 1024}Ki"
