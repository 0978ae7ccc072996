"""Which namespaces may run pods only on nodes that can isolate a pod from the node itself. Pure.

An older worker ignores ISOLATE_FROM_NODE, so a copy of a namespace could reach production through its Ingress proxy.
The rule covers the policy's whole namespace, because a pod's labels can change after it is placed.
"""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.well_known import ISOLATE_FROM_NODE, ISOLATION_FEATURE
from orchestr8.store.view import View


def is_isolating(policy: Object) -> bool:
    return policy.metadata.annotations.get(ISOLATE_FROM_NODE) == "true"


def can_isolate(node: Node | None) -> bool:
    return node is not None and ISOLATION_FEATURE in node.status.declared_features


def isolating_policies(view: View, namespace: str | None = None) -> list[NetworkPolicy]:
    return list(filter(is_isolating, view.list(NetworkPolicy, namespace)))
