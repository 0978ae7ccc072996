"""Tell a node's devices from the extended resources that somebody has written into its capacity.

The node counts its devices itself and hands them to containers. The others are only numbers for the scheduler.
Source: Kubernetes, "Advertise Extended Resources for a Node".
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.api.cluster.node import Node
from orchestr8.api.quantity import is_extended

# The extended resources that the node has ever reported, with commas between them. One whose devices are gone stays
# in it, so that no container starts without the device that it asks for.
DEVICES_ANNOTATION = "orchestr8.io/devices"


def device_resources(node: Node | None) -> frozenset[str]:
    listed = node.metadata.annotations.get(DEVICES_ANNOTATION, "") if node is not None else ""
    return frozenset(filter(None, listed.split(",")))


def advertised(node: Node, amounts: Mapping[str, str]) -> dict[str, str]:
    """Return those of the node's ``amounts`` that it does not report itself."""
    devices = device_resources(node)
    return {name: amount for name, amount in amounts.items() if is_extended(name) and name not in devices}
