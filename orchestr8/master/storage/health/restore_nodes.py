"""Choose the node that a volume is restored on. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.matching import NodeLabels, term_matches, tolerates
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.growth import grows_on_node
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.master.volume_rules.space import has_spare, needed_bytes, recorded_use_bytes


class NodeSpace(msgspec.Struct, frozen=True):
    """A node and the disk space that it has not allocated to volumes."""

    node: Node
    free_bytes: int


def choose_restore_node(
    alive: Mapping[str, NodeSpace],
    volume: PersistentVolume,
    siblings: Sequence[PersistentVolume],
    pods: Sequence[Pod],
    features: frozenset[str],
) -> str:
    """Return the name of a node that has the features and the space for the volume and accepts its pods, or "".

    ``alive`` is keyed by hostname. ``siblings`` are the pods' other volumes, which must all end up on the same node.
    The volume's own node is preferred, and then the node with the most free space.
    """
    own = node_of(volume)
    required = {node_of(each) for each in siblings} & alive.keys()
    arriving = [volume, *(each for each in siblings if node_of(each) not in alive)]
    candidates = [
        (hostname != own, -each.free_bytes, each.node.metadata.name)
        for hostname, each in alive.items()
        if required <= {hostname}
        and each.node.is_ready
        and not each.node.spec.unschedulable
        and features <= set(each.node.status.declared_features)
        and (hostname == own or _holds(each, arriving))
        and all(_accepts(each.node, pod) for pod in pods)
    ]
    return min(candidates)[2] if candidates else ""


def _holds(space: NodeSpace, volumes: Sequence[PersistentVolume]) -> bool:
    needed = (needed_bytes(layout_of(each), space.node, is_elastic=grows_on_node(each)) for each in volumes)
    return sum(needed) <= space.free_bytes and has_spare(space.node, sum(map(recorded_use_bytes, volumes)))


def _accepts(node: Node, pod: Pod) -> bool:
    spec = pod.spec
    affinity = spec.affinity.node_affinity if spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    return (
        spec.node_selector.items() <= node.metadata.labels.items()
        and (required is None or any(term_matches(term, NodeLabels.of(node)) for term in required.node_selector_terms))
        and all(taint.effect == "PreferNoSchedule" or tolerates(spec.tolerations, taint) for taint in node.spec.taints)
    )
