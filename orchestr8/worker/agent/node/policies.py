"""Keeps the kernel's NetworkPolicy rules in sync with the assignments.

It works from the last accepted assignments, so it needs no master. The rules of a previous run stay in effect until the
first load.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec
import trio

from orchestr8.api.meta import Object
from orchestr8.api.network.allowed_traffic import (
    PodPolicies,
    PodPolicy,
    policy_of,
    resolve_policies,
    with_masters,
    with_terminating_pods,
)
from orchestr8.api.storage.replication import REPLICATION
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed, PodNetwork
from orchestr8.worker.network.ipam import node_address

LOAD_SECONDS = 0.05  # minimum interval between loads
RESYNC_SECONDS = 10.0  # rules that another program flushed are restored within this time
_RETRY_SECONDS = 1.0
_RESOLUTION = "the translation of network policies"
_KINDS = ("Node", "PersistentVolume", "Pod", "NetworkPolicy", "PeerSet")


class NodeNetworkPolicies:
    """Loads the network policy rules and notifies ``gate`` of the policies in effect.

    ``node_ips()`` returns this host's addresses. ``masters()`` returns those of all known masters as ``host:port``, and
    is polled on each cycle.
    """

    def __init__(
        self,
        network: PodNetwork,
        gate: PolicyGate,
        assignments: Callable[[], Assignments],
        addresses: Addresses,
        node_ips: Callable[[], tuple[str, ...]],
        masters: Callable[[], tuple[str, ...]],
        outbox: Outbox,
    ) -> None:
        self._network = network
        self._gate = gate
        self._assignments = assignments
        self._addresses = addresses
        self._node_ips = node_ips
        self._masters = masters
        self._outbox = outbox
        self._relevant: tuple[bool, Mapping[str, Object], Mapping[tuple[str, str, str], Object]] | None = None
        self._woken = Wakeup()

    def changed(self) -> None:
        """Wake the loader if the assignments changed in a way that affects policies. Most changes do not."""
        assignments = self._assignments()
        relevant = (
            bool(assignments.revision),
            assignments.static,
            {name: obj for name, obj in assignments.objects.items() if name[0] in _KINDS},
        )
        if relevant != self._relevant:
            self._relevant = relevant
            self._woken.set()

    async def run(self) -> None:
        """Sync the rules until cancelled. Nothing is changed until assignments are known."""
        applied: PodPolicies | None = None
        last: PodPolicies | None = None  # the policies last known to be in effect
        while True:
            with trio.move_on_at(next_tick(RESYNC_SECONDS) if applied is not None else trio.current_time()) as timeout:
                await self._woken.wait()
            assignments = self._assignments()
            if not assignments.revision:
                # There are no assignments yet, not even saved ones, so keep the existing rules.
                await self._woken.wait()
                continue
            leaving = self._addresses.by_pod().keys() - assignments.pods().keys()
            policies = with_terminating_pods(self._resolve(assignments), last, leaving)
            policies = with_masters(policies, self._masters(), self._node_ips())
            policies = msgspec.structs.replace(policies, node_addresses=_node_addresses(assignments))
            try:
                if policies != applied or timeout.cancelled_caught:
                    await self._network.sync_policies(policies)
                applied = last = policies
                self._gate.put(policies)
            except NetworkFailed as error:
                get_logger().error("failed to apply network policy rules", why=error.message)
                self._gate.fail(error.message)
                applied = None
                await trio.sleep(_RETRY_SECONDS)
            if not timeout.cancelled_caught:  # a pause after a resync would wake an idle worker once more
                await trio.sleep(LOAD_SECONDS)

    def _resolve(self, assignments: Assignments) -> PodPolicies:
        """Resolve the policies of all pods. A pod whose policies cannot be resolved is denied all traffic."""
        pods, policies, peer_sets = assignments.pods(), assignments.policies(), assignments.peer_sets()
        with ErrorBoundary(_RESOLUTION):
            return resolve_policies(pods.values(), policies, peer_sets)
        denied = []
        for uid, pod in list(pods.items()):
            with ErrorBoundary(_RESOLUTION, self._outbox.pod_error_reporter(pod), uid=uid) as boundary:
                policy_of(pod, policies)
            if boundary.message:
                denied.append(PodPolicy(uid, ingress=(), egress=()))
                del pods[uid]
        others = resolve_policies(pods.values(), policies, peer_sets)
        return msgspec.structs.replace(others, pods=tuple(sorted((*others.pods, *denied), key=lambda pod: pod.pod_uid)))


def _node_addresses(assignments: Assignments) -> tuple[str, ...]:
    """Return no addresses on a node without replicated volumes, which leaves their ports to other programs."""
    if not any(REPLICATION in volume.metadata.annotations for volume in assignments.volumes()):
        return ()
    ranges = (filter(None, map(families.valid_network, node.spec.pod_ranges)) for node in assignments.nodes())
    return tuple(sorted({node_address(cidr) for each in ranges if (cidr := families.first(4, tuple(each)))}))
