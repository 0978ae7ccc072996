"""Choose the node for a replicated volume's second copy. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import COPIES_PER_NODE, REPLICATION_FEATURE, read_replication, read_reports
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.api.well_known import ZONE_LABEL
from orchestr8.master.controllers.workloads.daemonset_nodes import NodeFit, node_fit
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.master.volume_rules.replicated_pods import pods_of
from orchestr8.store.view import View

_LISTED_MAX = 3


class SecondaryChoice(NamedTuple):
    """The chosen node, or "" and the reason why no node is suitable."""

    node: str
    problem: str = ""


def choose_secondary(view: View, volume: PersistentVolume, primary: str) -> SecondaryChoice:
    """Return the best node other than those that have a copy now, or else the node whose copy is unusable.

    A pod can fail over only to a node that has all of its volumes, so a node with its other volumes comes first. Then
    come a node in another zone than the primary, and the node with the most free space.
    """
    record, pods, volumes = read_replication(volume), pods_of(view, volume), view.list(PersistentVolume)
    taken = {primary, *(record.nodes if record is not None else ())}
    others = [node for node in view.list(Node) if node.metadata.name not in taken]
    problems = {node.metadata.name: _problem(view, volume, primary, node, pods) for node in others}
    suitable = [node for node in others if not problems[node.metadata.name]]
    if not suitable and (node := _node_of_unusable_copy(view, volume)) is not None:
        problems = {node.metadata.name: _problem(view, volume, primary, node, pods), **problems}
        suitable = [] if problems[node.metadata.name] else [node]
    if not suitable:
        reasons = [f"{name} {problem}" for name, problem in problems.items()][:_LISTED_MAX]
        return SecondaryChoice("", "; ".join(reasons) or "the cluster has no other node")
    own, siblings = view.get(Node, "", primary), list(_volumes_of(view, pods))
    own_zone = own.metadata.labels.get(ZONE_LABEL) if own is not None else None

    def rank(node: Node) -> tuple[int, bool, int, str]:
        shared = sum(volume_space.is_stored_on(each, node) for each in siblings)
        is_elsewhere = node.metadata.labels.get(ZONE_LABEL) != own_zone
        return shared, is_elsewhere, volume_space.free_bytes(volumes, node), node.metadata.name

    return SecondaryChoice(max(suitable, key=rank).metadata.name)


def _node_of_unusable_copy(view: View, volume: PersistentVolume) -> Node | None:
    """Return the secondary's node if it cannot open its copy. Each attempt adds to its trash, so it gets only one."""
    record = read_replication(volume)
    if record is None or record.is_rebuilt_in_place or record.secondary in record.current:
        return None
    report = read_reports(volume).get(record.secondary)
    return view.get(Node, "", record.secondary) if report is not None and report.disk == "Unavailable" else None


def _problem(view: View, volume: PersistentVolume, primary: str, node: Node, pods: Sequence[Pod]) -> str:
    """Return why the node cannot hold a copy, as the rest of a sentence about the node, or ""."""
    name, features, volumes = node.metadata.name, node.status.declared_features, view.list(PersistentVolume)
    storage_class = view.get(StorageClass, "", storage.class_of(volume) or "")
    sites = {each.node: each.site for each in cluster_settings(view).status.network.sites}
    needed_bytes = rules.target_layout(volume).reserved_bytes
    has_room = volume_space.free_bytes(volumes, node) >= needed_bytes and volume_space.has_spare(node, needed_bytes)
    specs = [pod.spec for pod in pods] or [PodSpec()]
    checks = (
        (node.is_ready, "is not ready"),
        (REPLICATION_FEATURE in features, "lacks DRBD 8.4 (see `orchestr8 doctor --all`)"),
        (layout_of(volume).features <= set(features), "cannot create disk volumes (see `orchestr8 doctor --all`)"),
        (not node.spec.unschedulable, "is cordoned"),
        (sites.get(name) == sites.get(primary), "is in another site"),
        (storage_class is None or rules.allows_node(storage_class, node), "is outside the class's allowedTopologies"),
        (all(_may_run(spec, node) for spec in specs), "does not match the pods' node affinity or tolerations"),
        (name not in storage.stale_nodes(volume), "is still moving an earlier copy to its trash"),
        (_copy_count(volumes, name) < COPIES_PER_NODE, f"already has {COPIES_PER_NODE} copies"),
        (has_room, f"lacks {quantity.format_bytes(needed_bytes)} free"),
    )
    return next((problem for holds, problem in checks if not holds), "")


def _may_run(spec: PodSpec, node: Node) -> bool:
    """Return whether a replacement for a pod with this spec could be scheduled to the node."""
    unbound = PodSpec(node_selector=spec.node_selector, affinity=spec.affinity, tolerations=spec.tolerations)
    return node_fit(unbound, node) is NodeFit.RUN


def _copy_count(volumes: Sequence[PersistentVolume], node: str) -> int:
    return sum(record is not None and node in record.nodes for record in map(read_replication, volumes))


def _volumes_of(view: View, pods: Sequence[Pod]) -> Iterator[PersistentVolume]:
    for namespace, name in {(pod.metadata.namespace, use.claim) for pod in pods for use in claims_of(pod)}:
        claim = view.get(PersistentVolumeClaim, namespace, name)
        if claim is not None and (volume := view.get(PersistentVolume, "", claim.spec.volume_name or "")) is not None:
            yield volume
