"""Decide how long a node stays Ready without heartbeats, from the ClusterSettings and the probes of its host. Pure.

An overloaded host delays its worker, and an overloaded master delays the heartbeats that it relays, but the kernel
responds to probes in both cases. A node therefore has two leases: a short one for a host that does not respond, and a
longer *busy lease*. Neither lease protects data, so they can have any length. The controllers of announced addresses
ignore both settings, because an address on a dead host fails every request.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.node_settings import busy_lease_seconds, lease_seconds
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.volume_rules.replicated_pods import Standby, standby_of
from orchestr8.store.view import View


class LeaseDetector(FailureDetector, frozen=True, kw_only=True):
    """A failure detector with the configured leases, in seconds."""

    lease: float
    busy_lease: float

    def lease_seconds(self, node: str, now: Moment) -> float:
        remaining = self.lease - self.silent_seconds(node, now)
        return max(remaining, self.heartbeats.expected_until(node) - now.monotonic_seconds)

    def keeps_readiness(self, view: View, node: Node, now: Moment) -> bool:
        """Return whether a node stays Ready after its short lease, because its host may only be overloaded.

        A probe that is still pending counts in the node's favour, because the leader itself may be overloaded. Probes
        never restore readiness: a host that has rebooted responds before its pods run. A pod whose replicated volume
        has lost its link cannot write, so its failover must not wait.
        """
        name = node.metadata.name
        evidence, seconds = self.hosts.evidence(name), self.silent_seconds(name, now)
        has_failed_probe = evidence.unanswered_at > now.monotonic_seconds - seconds
        return (
            node.is_ready
            and evidence.worker_was_heard
            and seconds < self.busy_lease
            and (not has_failed_probe or now.monotonic_seconds - evidence.answered_at < self.lease)
            and all(pod.has_finished or standby_of(view, pod) is not Standby.LINK_LOST for pod in view.pods_on(name))
        )

    def busy_seconds_left(self, node: str, now: Moment) -> float:
        """Return what remains of the busy lease, or 0 unless the host is responding to probes."""
        evidence = self.hosts.evidence(node)
        responds = self.host_answers(node, now) and now.monotonic_seconds - evidence.answered_at < self.lease
        return self.busy_lease - self.silent_seconds(node, now) if responds and evidence.worker_was_heard else 0


def with_leases(detector: FailureDetector, view: View) -> LeaseDetector:
    """Return a detector that uses the present settings, which can change during a leadership term."""
    nodes = cluster_settings(view).spec.nodes
    leases = {"lease": lease_seconds(nodes), "busy_lease": busy_lease_seconds(nodes)}
    return LeaseDetector(**(msgspec.structs.asdict(detector) | leases))
