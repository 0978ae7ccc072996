"""Decide whether a node that stopped sending heartbeats is dead, and when to evict its pods. Pure.

Missed heartbeats prove little: the host may be busy, or the worker may be restarting. A node therefore counts as dead
only when its host responds to no probe, and its pods are then replaced immediately. If the host still responds, the
pods wait for limits.ANSWERING_EVICTION_SECONDS. After a site-wide power failure hosts boot in any order, so a node that
no master has seen since the masters started gets Kubernetes' longer default delay. So does a node whose remote site
was unreachable at any time during its silence, because the nodes of a site do not all reconnect at the same moment.

A pod whose replicated volumes can fail over waits less, because a wrong guess costs it only a restart. After a power
failure it waits no longer than for a host that responds. If a second copy has lost its link as well, the pod cannot
write, so a response to a probe no longer delays its replacement.

Silence is measured in monotonic seconds since the last heartbeat or the start of this leadership term, whichever is
later. Neither a clock step nor a leader change can make a node appear dead.
"""

from __future__ import annotations

import math
from typing import Protocol

import msgspec

from orchestr8 import limits
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.volume_rules.replicated_pods import Standby

_NO_NODE = ""  # no node has this name


class HeartbeatTimes(Protocol):
    """Source of each node's last heartbeat time."""

    def last_seen(self, node: str) -> float:
        """Return the monotonic time of the last heartbeat or, if there was none, when this master started listening."""
        ...

    def expected_until(self, node: str) -> float:
        """Return the monotonic time until which missed heartbeats are expected because the worker is restarting."""
        ...


class HostEvidence(msgspec.Struct, frozen=True):
    """Probe results for the host of a silent node. Times are monotonic seconds.

    ``answered_at`` is the time of the last response. ``unanswered_at`` is the start of the last probe that got no
    response. ``worker_was_heard`` is whether any master has received a heartbeat from the worker since the masters
    started, or its open port shows that it was connected before. ``site_lost_at`` is the start of the last probe for
    which no node of a remote site could be asked. The defaults mean that nothing probes the host, so heartbeats alone
    decide.
    """

    answered_at: float = -math.inf
    unanswered_at: float = math.inf
    worker_was_heard: bool = True
    site_lost_at: float = -math.inf


class HostEvidenceSource(Protocol):
    """Source of probe results for nodes' hosts."""

    def evidence(self, node: str) -> HostEvidence: ...


class _NoProbes:
    def evidence(self, node: str) -> HostEvidence:
        return HostEvidence()


NO_HOST_EVIDENCE: HostEvidenceSource = _NoProbes()  # used when hosts are not probed


class FailureDetector(msgspec.Struct, frozen=True):
    """Failure detector for one leadership term.

    ``leading_since`` is the monotonic start of the term. ``eviction_seconds`` is the value from the cluster settings.
    """

    heartbeats: HeartbeatTimes
    leading_since: float
    eviction_seconds: int = limits.EVICTION_SECONDS
    hosts: HostEvidenceSource = NO_HOST_EVIDENCE

    def silent_seconds(self, node: str, now: Moment) -> float:
        """Return the time since the last heartbeat or the start of this term, whichever is later."""
        return now.monotonic_seconds - max(self.heartbeats.last_seen(node), self.leading_since)

    def is_silent(self, node: str, now: Moment) -> bool:
        return self.lease_seconds(node, now) <= 0

    def lease_seconds(self, node: str, now: Moment) -> float:
        """Return the time until the node's lease expires, unless another heartbeat arrives."""
        remaining = limits.NODE_LEASE_SECONDS - self.silent_seconds(node, now)
        return max(remaining, self.heartbeats.expected_until(node) - now.monotonic_seconds)

    def has_heartbeat(self, node: str) -> bool:
        """Return whether a heartbeat arrived in this term.

        A new leader has not yet missed any heartbeat, which does not mean that the node is alive.
        """
        return self.heartbeats.last_seen(node) > max(self.heartbeats.last_seen(_NO_NODE), self.leading_since)

    def host_answers(self, node: str, now: Moment) -> bool:
        """Return whether the host has responded to a probe since the worker's last heartbeat."""
        return self.hosts.evidence(node).answered_at > now.monotonic_seconds - self.silent_seconds(node, now)

    def is_host_lost(self, node: str, now: Moment) -> bool:
        """Return whether the node's lease has expired, and its host does not respond either."""
        silent_since = now.monotonic_seconds - self.silent_seconds(node, now)
        return self.is_silent(node, now) and is_dead(self.hosts.evidence(node), silent_since, now.monotonic_seconds)

    def eviction_delay_seconds(self, node: str, pod: Pod, now: Moment, standby: Standby = Standby.NONE) -> int:
        """Return the delay between lease expiry and eviction, for a pod that does not set its own toleration."""
        evidence = self.hosts.evidence(node)
        silent_since = now.monotonic_seconds - self.silent_seconds(node, now)
        patient, brief = limits.PATIENT_EVICTION_SECONDS, limits.ANSWERING_EVICTION_SECONDS
        if controller_of(pod) is None and pod.metadata.deletion_timestamp is None:
            min_seconds = patient
        elif not evidence.worker_was_heard:
            min_seconds = patient if standby is Standby.NONE else brief
        elif evidence.site_lost_at > silent_since:  # with its link up, the pod has kept working in its site
            min_seconds = brief if standby is Standby.LINK_LOST else patient
        elif standby is Standby.LINK_LOST or is_dead(evidence, silent_since, now.monotonic_seconds):
            min_seconds = 0
        else:
            min_seconds = brief
        return max(min_seconds, self.eviction_seconds)


def is_dead(evidence: HostEvidence, silent_since: float, now: float) -> bool:
    """Return whether a probe has failed since the last heartbeat and the host has not responded for a full lease."""
    return evidence.unanswered_at > silent_since and now - evidence.answered_at >= limits.NODE_LEASE_SECONDS
