"""Scheduling filters, which decide whether a pod can run on a node and explain why not.

``relevant`` returns whether a filter applies to a family. ``passes`` is the fast check for the search. ``inspect``
returns the cells for the table of ``orchestr8 why``, whether or not the node passes. ``retry_events`` lists the cluster
events that can turn a failure into a pass, so a pending pod is retried only when that can help.

Static filters depend only on the node, and their results are cached until it changes. Dynamic filters also depend on
the node's pods. To add a filter, write its class and add it to one of the two lists at the end.

Source: Kubernetes, "Assigning pods to nodes", "Taints and tolerations". The messages follow kube-scheduler's.
"""

from __future__ import annotations

from shlex import quote
from typing import Protocol

from orchestr8.api.cluster.node import Taint
from orchestr8.api.pods.host_ports import is_taken
from orchestr8.api.pods.matching import first_mismatch, matches_name, taint_text, term_matches, tolerates
from orchestr8.api.well_known import (
    DISK_PRESSURE_TAINT,
    HOSTNAME_LABEL,
    MEMORY_PRESSURE_TAINT,
    NOT_READY_TAINT,
    PID_PRESSURE_TAINT,
    UNSCHEDULABLE_TAINT,
)
from orchestr8.master.scheduler.csi import NodeVolumeLimitsFilter
from orchestr8.master.scheduler.devices.pod_devices import DeviceClaimsFilter
from orchestr8.master.scheduler.framework import (
    ClusterEvent,
    DynamicFilter,
    FilterResult,
    StaticFilter,
    free_storage_bytes,
    short_size,
)
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, NodeRequirements, PodFamily
from orchestr8.master.scheduler.volume_filters import VolumeCapacityFilter, VolumeClaimsFilter, VolumeNodeAffinityFilter

NOT_READY = Taint(key=NOT_READY_TAINT, effect="NoSchedule")
_PRESSURES = {  # pressure taint -> what the node needs
    DISK_PRESSURE_TAINT: "more free disk space",
    MEMORY_PRESSURE_TAINT: "more free memory",
    PID_PRESSURE_TAINT: "fewer processes",
}
UNSCHEDULABLE = Taint(key=UNSCHEDULABLE_TAINT, effect="NoSchedule")
AFFINITY_SUMMARY = "node(s) didn't match Pod's node affinity/selector"


class NodeReadyFilter:
    """Filter that requires the node to be Ready.

    A pod that tolerates the not-ready taint, as daemon pods can, also passes.
    """

    retry_events = ClusterEvent.NODE_READY
    passes_unrestricted = True

    def relevant(self, requirements: NodeRequirements) -> bool:
        return True

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return node.ready or tolerates(requirements.tolerations, NOT_READY)

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        if self.passes(requirements, node):
            return (FilterResult("ready", True),)
        return (FilterResult("ready", False, "not ready", "node(s) were not ready", f"node {node.name} were ready"),)


class NodeUnschedulableFilter:
    """Filter that requires the node not to be cordoned, unless the pod tolerates that."""

    retry_events = ClusterEvent.NODE_TAINTS
    passes_unrestricted = True

    def relevant(self, requirements: NodeRequirements) -> bool:
        return True

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return not node.unschedulable or tolerates(requirements.tolerations, UNSCHEDULABLE)

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        if self.passes(requirements, node):
            return (FilterResult("cordon", True),)
        remedy = f"orchestr8 uncordon {quote(node.name)}"
        return (FilterResult("cordon", False, "cordoned", "node(s) were unschedulable", remedy),)


class TaintTolerationFilter:
    """Filter that requires the pod to tolerate all of the node's NoSchedule and NoExecute taints."""

    retry_events = ClusterEvent.NODE_TAINTS
    passes_unrestricted = True

    def relevant(self, requirements: NodeRequirements) -> bool:
        return True

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return not node.taints or self._untolerated_taint(requirements, node) is None

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        taint = self._untolerated_taint(requirements, node)
        if taint is None:
            return (FilterResult("taint", True),)
        text = taint_text(taint)
        summary = f"node(s) had untolerated taint {{{taint.key}: {taint.value or ''}}}"
        shortage = _PRESSURES.get(taint.key)
        remedy = f"{node.name} had {shortage}" if shortage else f"the pod tolerated {text} on {node.name}"
        return (FilterResult("taint", False, text, summary, remedy),)

    def _untolerated_taint(self, requirements: NodeRequirements, node: NodeInfo) -> Taint | None:
        for taint in node.taints:
            # Cordons and unreadiness have their own filters. Skip the equivalent taints to avoid reporting them twice.
            if taint.effect == "PreferNoSchedule" or (taint.key == UNSCHEDULABLE.key and node.unschedulable):
                continue
            if taint.key == NOT_READY.key and taint.effect == "NoSchedule" and not node.ready:
                continue
            if not tolerates(requirements.tolerations, taint):
                return taint
        return None


class NodeSelectorFilter:
    """Filter that requires every label in the pod's nodeSelector."""

    retry_events = ClusterEvent.NODE_LABELS
    passes_unrestricted = False

    def relevant(self, requirements: NodeRequirements) -> bool:
        return bool(requirements.node_selector)

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        labels = node.labels
        for key, value in requirements.node_selector:  # noqa: SIM110 - this runs for every node; all() takes twice as long
            if labels.get(key) != value:
                return False
        return True

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        selector = ",".join(f"{key}={value}" for key, value in requirements.node_selector)
        column = f"selector {selector}"
        missing = [(key, value) for key, value in requirements.node_selector if node.labels.get(key) != value]
        if not missing:
            return (FilterResult(column, True),)
        detail = ", ".join(f"has {k}={node.labels[k]}" if k in node.labels else f"no label {k}" for k, _ in missing)
        arguments = " ".join(quote(f"{key}={value}") for key, value in missing)
        remedy = f"orchestr8 label node {quote(node.name)} {arguments}"
        if hostname := dict(missing).get(
            HOSTNAME_LABEL
        ):  # with that label, a node would pass for the one with the data
            remedy = f"the pod's nodeSelector did not require node {hostname}"
        return (FilterResult(column, False, detail, AFFINITY_SUMMARY, remedy),)


class NodeAffinityFilter:
    """Filter that requires the node to match one term of the pod's required node affinity."""

    retry_events = ClusterEvent.NODE_LABELS
    passes_unrestricted = False

    def relevant(self, requirements: NodeRequirements) -> bool:
        return requirements.required_terms is not None

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return any(term_matches(term, node) for term in requirements.required_terms or ())

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        if self.passes(requirements, node):
            return (FilterResult("affinity", True),)
        terms = requirements.required_terms or ()
        mismatches = [first_mismatch(term, node) for term in terms]
        detail = " or ".join(dict.fromkeys(mismatches)) or "no term can match"
        remedy = f"the labels of {node.name} matched the pod's required node affinity ({detail})"
        if terms and not any(matches_name(term, node) for term in terms):
            remedy = ""
        return (FilterResult("affinity", False, detail, AFFINITY_SUMMARY, remedy),)


class NodeResourcesFilter:
    """Filter that requires free capacity for the pod's CPU, memory, storage, pod count and extended resources.

    Resources that the pod does not request are ignored, even if the node is overcommitted.
    """

    retry_events = ClusterEvent.POD_REMOVED | ClusterEvent.NODE_CAPACITY

    def relevant(self, family: PodFamily) -> bool:
        return True

    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool:
        requests = family.requests
        if usage.pods >= node.pods:
            return False
        if requests.cpu_millis > node.cpu_millis - usage.cpu_millis and requests.cpu_millis:
            return False
        if requests.memory_bytes > node.memory_bytes - usage.memory_bytes and requests.memory_bytes:
            return False
        if requests.storage_bytes and requests.storage_bytes > free_storage_bytes(node, usage):
            return False
        for name, amount in requests.extended:
            if amount > node.extended.get(name, 0) - usage.extended.get(name, 0):
                return False
        return True

    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]:
        requests = family.requests
        cells = []
        if requests.cpu_millis:
            cells.append(
                _amount_cell("cpu", requests.cpu_millis, node.cpu_millis - usage.cpu_millis, node.name, format_cores)
            )
        if requests.memory_bytes:
            free = node.memory_bytes - usage.memory_bytes
            cells.append(_amount_cell("memory", requests.memory_bytes, free, node.name, short_size))
        if requests.storage_bytes:
            free = free_storage_bytes(node, usage)
            cells.append(_amount_cell("ephemeral-storage", requests.storage_bytes, free, node.name, short_size))
        for name, amount in requests.extended:
            free = node.extended.get(name, 0) - usage.extended.get(name, 0)
            cells.append(_amount_cell(name, amount, free, node.name, str))
        if usage.pods < node.pods:
            cells.append(FilterResult("pods", True, f"{usage.pods}/{node.pods}"))
        else:
            remedy = f"{node.name} ran fewer pods"
            cells.append(FilterResult("pods", False, f"{usage.pods}/{node.pods}", "Too many pods", remedy))
        return tuple(cells)


class _Formatter(Protocol):
    def __call__(self, amount: int, /) -> str: ...


def _amount_cell(resource: str, requested: int, free: int, node: str, format_amount: _Formatter) -> FilterResult:
    column = f"{resource} {format_amount(requested)}"
    if requested <= free:
        return FilterResult(column, True, format_amount(free))
    detail = f"{format_amount(max(free, 0))} free"
    return FilterResult(
        column,
        False,
        detail,
        f"Insufficient {resource}",
        f"{node} had {format_amount(requested - free)} more {resource}",
    )


class HostPortsFilter:
    """Filter that requires the pod's host ports to be free. 0.0.0.0 conflicts with every address."""

    retry_events = ClusterEvent.POD_REMOVED

    def relevant(self, family: PodFamily) -> bool:
        return bool(family.requests.ports)

    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool:
        return not usage.ports or not any(is_taken(port, usage.ports) for port in family.requests.ports)

    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]:
        taken = [port for port in family.requests.ports if is_taken(port, usage.ports)]
        if not taken:
            return (FilterResult("ports", True),)
        detail = ", ".join(f"{number}/{protocol} taken" for _, protocol, number in taken)
        summary = "node(s) didn't have free ports for the requested pod ports"
        return (FilterResult("ports", False, detail, summary, f"that host port were free on {node.name}"),)


STATIC_FILTERS: tuple[StaticFilter, ...] = (
    NodeReadyFilter(),
    NodeUnschedulableFilter(),
    TaintTolerationFilter(),
    NodeSelectorFilter(),
    NodeAffinityFilter(),
    VolumeClaimsFilter(),
    VolumeNodeAffinityFilter(),
)
DYNAMIC_FILTERS: tuple[DynamicFilter, ...] = (
    NodeResourcesFilter(),
    HostPortsFilter(),
    VolumeCapacityFilter(),
    NodeVolumeLimitsFilter(),
    DeviceClaimsFilter(),
)


def format_cores(millis: int) -> str:
    return f"{millis / 1000:.3f}".rstrip("0").rstrip(".")
