"""Distinguish a node's devices from extended resources that a user has added to its capacity.

The node counts its devices itself and assigns them to containers. Other extended resources are only numbers for the
scheduler. Source: Kubernetes, "Advertise Extended Resources for a Node".
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.quantity import is_extended

# Comma-separated list of all extended resources that the node has ever reported. A resource stays listed after its
# devices disappear, so that no container starts without a device that it requests.
DEVICES_ANNOTATION = "orchestr8.io/devices"


def device_resources(node: Node | None) -> frozenset[str]:
    listed = node.metadata.annotations.get(DEVICES_ANNOTATION, "") if node is not None else ""
    return frozenset(filter(None, listed.split(",")))


def advertised(node: Node, amounts: Mapping[str, str]) -> dict[str, str]:
    """Return the extended resources in ``amounts`` that the node does not report itself."""
    devices = device_resources(node)
    return {name: amount for name, amount in amounts.items() if is_extended(name) and name not in devices}
