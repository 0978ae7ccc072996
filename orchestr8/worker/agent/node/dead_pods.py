"""Notices that pods anywhere in the cluster have ended or restarted, and resets this node's connections with them.

It acts on changes of the masters' lists, because an address that is merely unlisted may belong to a new pod.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from orchestr8.api.network.pod_addresses import PodAddresses
from orchestr8.logs import get_logger
from orchestr8.util.addresses import parse_address, parse_network
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed, PodNetwork

_SETTLE_SECONDS = 0.3  # lets the Service rules drop the pod, and bounds the cost of a burst
_ROUNDS = 3  # a client may reconnect to the dead pod if the rules are late


class AddressTracker:
    """The pod addresses of the last assignments. Pure apart from that state."""

    def __init__(self, node_name: str) -> None:
        self.started: dict[str, int] = {}
        self._node_name = node_name
        self._by_node: dict[str, tuple[PodAddresses, dict[str, int]]] = {}

    def update(self, assignments: Assignments) -> set[str]:
        """Return the addresses that are gone, or whose processes have all been replaced."""
        lists = {each.metadata.name: each for each in assignments.pod_addresses()}
        if self._node_name not in lists:  # a 0.3.0 master sends none
            return set()
        before, after = dict[str, int](), dict[str, int]()
        for name in lists.keys() | self._by_node.keys():
            listed, known = self._by_node.get(name, (None, {}))
            if lists.get(name) is not listed:
                before |= known
                self._by_node.pop(name, None)
                if name in lists:
                    self._by_node[name] = lists[name], _trusted(assignments, lists[name], known)
                    after |= self._by_node[name][1]
        for address in before:
            self.started.pop(address, None)
        self.started |= after
        return {each for each, started in before.items() if each not in after or after[each] > started > 0}


def _trusted(assignments: Assignments, listed: PodAddresses, known: Mapping[str, int]) -> dict[str, int]:
    """A node reports its pods' addresses, so only those in its own CIDR count. Pods outlast a deleted Node."""
    node = assignments.node(listed.metadata.name)
    networks = [parse_network(each) for each in (node.spec.pod_ranges if node else ())]
    return {
        address: started or known.get(address, 0)  # after a power cut, a status may have no times for a while
        for text, started in listed.started.items()
        if (address := text if text in known else families.valid_address(text))
        and (address in known or any(parse_address(address) in each for each in networks))
    }


class DeadPodResets:
    """Resets connections. ``namespaces()`` returns the network namespace of each local pod address."""

    def __init__(
        self,
        node_name: str,
        network: PodNetwork,
        clock: Clock,
        assignments: Callable[[], Assignments],
        namespaces: Callable[[], Mapping[str, str]],
    ) -> None:
        self._network = network
        self._clock = clock
        self._assignments = assignments
        self._namespaces = namespaces
        self._tracker = AddressTracker(node_name)
        self._rounds_left: dict[str, int] = {}
        self._woken = Wakeup()

    def changed(self) -> None:
        if addresses := self._tracker.update(self._assignments()):
            self._rounds_left |= dict.fromkeys(addresses, _ROUNDS)
            self._woken.set()

    async def run(self, adopted: trio.Event) -> None:
        """Run until cancelled. The pods' namespaces are known once they have been ``adopted``."""
        await adopted.wait()
        while True:
            if not self._rounds_left:
                await self._woken.wait()
            await trio.sleep(_SETTLE_SECONDS)
            rounds, self._rounds_left = self._rounds_left, {}
            if rounds and await self._reset(rounds):
                self._rounds_left = {each: left - 1 for each, left in rounds.items() if left > 1} | self._rounds_left

    async def _reset(self, addresses: Mapping[str, object]) -> bool:
        """Return whether another round may find more."""
        now, started = self._clock.now().timestamp(), self._tracker.started
        dead = {each: now - started[each] if each in started else None for each in addresses}
        try:
            return await self._network.reset_connections(dead, self._namespaces())
        except NetworkFailed as error:
            get_logger().warning("failed to reset the connections with pods that are gone", why=error.message)
            return True
