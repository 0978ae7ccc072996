"""Find the network policies that isolate pods from their own node, as in a copy of a namespace. Pure."""

from __future__ import annotations

from orchestr8.api.meta import Object
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.well_known import ISOLATE_FROM_NODE
from orchestr8.store.view import View


def is_isolating(policy: Object) -> bool:
    return policy.metadata.annotations.get(ISOLATE_FROM_NODE) == "true"


def isolating_policies(view: View, namespace: str | None = None) -> list[NetworkPolicy]:
    return list(filter(is_isolating, view.list(NetworkPolicy, namespace)))
