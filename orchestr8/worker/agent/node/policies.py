"""Keeps the kernel's rules for NetworkPolicies up to date with the assignments.

It works from the assignments accepted last, so it needs no master. Rules of an earlier run stay in force until the
first load.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from orchestr8.api.meta import Object
from orchestr8.api.network.allowed_traffic import PodPolicies, resolve_policies, with_masters, with_terminating_pods
from orchestr8.logs import get_logger
from orchestr8.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate
from orchestr8.worker.network.base import NetworkFailed, PodNetwork

LOAD_SECONDS = 0.05  # the least time between two loads
MEND_SECONDS = 10.0  # after this time rules that somebody else flushed are back
_RETRY_SECONDS = 1.0
_KINDS = ("Pod", "NetworkPolicy", "PeerSet")


class NodeNetworkPolicies:
    """Loads the rules of network policies. ``gate`` learns which are in force. ``node_ips()``: this host's own
    addresses. ``masters()``: the addresses of all known masters, as ``host:port``; looked at now and then."""

    def __init__(
        self,
        network: PodNetwork,
        gate: PolicyGate,
        assignments: Callable[[], Assignments],
        addresses: Addresses,
        node_ips: Callable[[], tuple[str, ...]],
        masters: Callable[[], tuple[str, ...]],
    ) -> None:
        self._network = network
        self._gate = gate
        self._assignments = assignments
        self._addresses = addresses
        self._node_ips = node_ips
        self._masters = masters
        self._relevant: tuple[bool, Mapping[str, Object], Mapping[tuple[str, str, str], Object]] | None = None
        self._woken = Wakeup()

    def changed(self) -> None:
        """Wake the loader if the assignments have changed in what concerns policies, which most changes do not."""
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
        """Keep the rules up to date for ever. Nothing is touched before any assignments are known."""
        done: PodPolicies | None = None
        last: PodPolicies | None = None  # the policies in force, as far as we know
        while True:
            with trio.move_on_at(next_tick(MEND_SECONDS) if done is not None else trio.current_time()) as quiet:
                await self._woken.wait()
            assignments = self._assignments()
            if not assignments.revision:
                # No assignments are known, not even from the disk: the rules in force stay.
                await self._woken.wait()
                continue
            pods = assignments.pods()
            leaving = self._addresses.by_pod().keys() - pods.keys()
            policies = with_terminating_pods(
                resolve_policies(pods.values(), assignments.policies(), assignments.peer_sets()), last, leaving
            )
            policies = with_masters(policies, self._masters(), self._node_ips())
            try:
                if policies != done or quiet.cancelled_caught:
                    await self._network.sync_policies(policies)
                done = last = policies
                self._gate.put(policies)
            except NetworkFailed as error:
                get_logger().error("the rules of network policies cannot be set", why=error.message)
                self._gate.fail(error.message)
                done = None
                await trio.sleep(_RETRY_SECONDS)
            await trio.sleep(LOAD_SECONDS)
