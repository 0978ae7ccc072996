"""Keep the pods of an isolated namespace off the nodes that cannot isolate them (policy/node_isolation.py). Pure."""

from __future__ import annotations

from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import ISOLATION_FEATURE
from orchestr8.master.policy.node_isolation import is_isolating
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import NodeInfo, NodeRequirements


class IsolationIndex:
    """The isolating policies of each namespace, and the unscheduled pods whose requirements depend on them."""

    def __init__(self) -> None:
        self._policies: dict[str, set[str]] = {}
        self._unscheduled: dict[tuple[str, str], Pod] = {}

    def is_isolated(self, namespace: str) -> bool:
        return namespace in self._policies

    def put_pod(self, key: tuple[str, str], pod: Pod | None) -> None:
        if pod is None or pod.spec.node_name:
            self._unscheduled.pop(key, None)
        else:
            self._unscheduled[key] = pod

    def put_policy(self, namespace: str, name: str, policy: Object | None) -> list[Pod]:
        """Add or remove a policy, and return the pods whose requirements have changed."""
        was_isolated = self.is_isolated(namespace)
        names = self._policies.pop(namespace, set()) - {name}
        if policy is not None and is_isolating(policy):
            names.add(name)
        if names:
            self._policies[namespace] = names
        if bool(names) == was_isolated:
            return []
        return [pod for key, pod in self._unscheduled.items() if key[0] == namespace]


class NodeIsolationFilter:
    """Filter that requires the node to enforce the network policy of an isolated namespace."""

    retry_events = ClusterEvent.NODE_CAPACITY  # includes a new feature
    passes_unrestricted = False

    def relevant(self, requirements: NodeRequirements) -> bool:
        return requirements.needs_isolation

    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool:
        return ISOLATION_FEATURE in node.features

    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]:
        if self.passes(requirements, node):
            return (FilterResult("isolation", True),)
        summary = "node(s) were too old to close the namespace's outgoing traffic"
        return (FilterResult("isolation", False, "too old", summary, f"{node.name} were upgraded"),)
