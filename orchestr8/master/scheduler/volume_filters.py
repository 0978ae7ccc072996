"""Filters that check that a node can access a pod's volumes and has space for new ones. Pure.

Their messages follow kube-scheduler's.
"""

from __future__ import annotations

from shlex import quote

from orchestr8.api.pods.matching import term_matches
from orchestr8.api.storage.layout import THIN_FEATURE
from orchestr8.api.storage.replication import REPLICATION_FEATURE
from orchestr8.api.storage.volume import TopologySelectorTerm
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult, free_storage_bytes, short_size
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, NodeRequirements, PodFamily, UnboundClaim

_INSUFFICIENT_STORAGE = "node(s) did not have enough free storage"


class VolumeClaimsFilter:
    """Filter that requires every claim to exist and to be either bound or waiting for its first consumer."""

    retry_events = ClusterEvent.VOLUMES | ClusterEvent.POD_REMOVED
    passes_unrestricted = False

    def relevant(self, requirements: NodeRequirements) -> bool:
        return bool(requirements.volumes.blockers)

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return False

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        return tuple(
            FilterResult("claims", False, blocker, blocker, f"this were resolved: {blocker}")
            for blocker in requirements.volumes.blockers[:1]
        )


class VolumeNodeAffinityFilter:
    """Filter that requires the node to have access to every bound volume, and a volume for every unbound claim."""

    retry_events = ClusterEvent.VOLUMES | ClusterEvent.NODE_LABELS | ClusterEvent.NODE_CAPACITY
    passes_unrestricted = False

    def relevant(self, requirements: NodeRequirements) -> bool:
        return bool(requirements.volumes.volume_node_terms or requirements.volumes.unbound_claims)

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        volumes = requirements.volumes
        return all(any(term_matches(term, node) for term in terms) for terms in volumes.volume_node_terms) and all(
            _has_existing(unbound_claim, node)
            or (_can_provision(unbound_claim, node) and _has_capacity(unbound_claim, node))
            for unbound_claim in volumes.unbound_claims
        )

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        if self.passes(requirements, node):
            return (FilterResult("volumes", True),)
        if not all(any(term_matches(term, node) for term in terms) for terms in requirements.volumes.volume_node_terms):
            command = f"orchestr8 volume move CLAIM -n NAMESPACE --to {quote(node.name)} --stop-pods"
            remedy = f"the pod's data were on {node.name} ({command})"
            return (FilterResult("volumes", False, "elsewhere", "node(s) had volume node affinity conflict", remedy),)
        if all(_has_existing(each, node) or _can_provision(each, node) for each in requirements.volumes.unbound_claims):
            remedy = f"the storage class had capacity for {node.name} (kubectl get csistoragecapacities -A)"
            return (FilterResult("volumes", False, "no capacity", _INSUFFICIENT_STORAGE, remedy),)
        unbound = (each for each in requirements.volumes.unbound_claims if not _has_existing(each, node))
        missing = frozenset().union(*(each.features for each in unbound)) - node.features
        if missing == {REPLICATION_FEATURE}:
            remedy = f"{node.name} had DRBD 8.4 (orchestr8 doctor)"
            return (FilterResult("volumes", False, "no DRBD", "node(s) cannot replicate volumes", remedy),)
        if missing:
            summary = "node(s) cannot create disk volumes"
            remedy = f"{node.name} had loop devices and the file system's tools"
            return (FilterResult("volumes", False, "no disk volumes", summary, remedy),)
        summary = "node(s) didn't find available persistent volumes to bind"
        return (FilterResult("volumes", False, "none to bind", summary, f"a matching volume existed on {node.name}"),)


class VolumeCapacityFilter:
    """Filter that requires enough unallocated disk space for the volumes to be provisioned."""

    retry_events = ClusterEvent.VOLUMES | ClusterEvent.NODE_CAPACITY | ClusterEvent.POD_REMOVED

    def relevant(self, family: PodFamily) -> bool:
        return family.requests.volume_bytes > 0

    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool:
        return _new_volume_bytes(family, node) <= _free_bytes(family, node, usage)

    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]:
        requested, free = _new_volume_bytes(family, node), _free_bytes(family, node, usage)
        if requested <= free:
            return (FilterResult(f"disk {short_size(requested)}", True, short_size(free)),)
        remedy = f"{node.name} had {short_size(requested - free)} more disk space for volumes"
        return (
            FilterResult(
                f"disk {short_size(requested)}",
                False,
                f"{short_size(max(free, 0))} free",
                _INSUFFICIENT_STORAGE,
                remedy,
            ),
        )


def _new_volume_bytes(family: PodFamily, node: NodeInfo) -> int:
    is_thin = THIN_FEATURE in node.features
    return sum(
        each.thin_volume_bytes if is_thin and each.new_volume_bytes <= node.disk_bytes else each.new_volume_bytes
        for each in family.requirements.volumes.unbound_claims
        if not _has_existing(each, node)
    )


def _free_bytes(family: PodFamily, node: NodeInfo, allocation: NodeAllocation) -> int:
    """Return the free disk space for volumes, which is 0 if the node's version does not support them."""
    return free_storage_bytes(node, allocation) - family.requests.storage_bytes if node.disk_bytes else 0


def _has_existing(unbound_claim: UnboundClaim, node: NodeInfo) -> bool:
    return any(
        terms is None or any(term_matches(term, node) for term in terms) for terms in unbound_claim.existing_volumes
    )


def _can_provision(unbound_claim: UnboundClaim, node: NodeInfo) -> bool:
    if not unbound_claim.features <= node.features:
        return False
    return (unbound_claim.new_volume_bytes > 0 or unbound_claim.is_provisioned_externally) and (
        not unbound_claim.topologies or any(_matches_topology(term, node) for term in unbound_claim.topologies)
    )


def _has_capacity(unbound_claim: UnboundClaim, node: NodeInfo) -> bool:
    node_selectors = unbound_claim.nodes_with_capacity
    return node_selectors is None or any(selector.matches(node.labels) for selector in node_selectors)


def _matches_topology(term: TopologySelectorTerm, node: NodeInfo) -> bool:
    return all(node.labels.get(each.key) in each.values for each in term.match_label_expressions)
