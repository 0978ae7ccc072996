"""Keeps the kernel's rules for Services up to date, and the addresses that this node announces.

Every change wakes it, and it loads what changed; the first change after a pause at once. It needs no master.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.api.network import reservations
from orchestr8.api.well_known import ZONE_LABEL
from orchestr8.logs import get_logger
from orchestr8.rpc.network import split_address
from orchestr8.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network import families
from orchestr8.worker.network.base import ApiRelayConfig, ExternalTraffic, NetworkFailed, PodNetwork, ProxyPort
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.services import ports
from orchestr8.worker.network.services.endpoints import LocalNode

LOAD_SECONDS = 0.05  # the least time between two loads: a burst of changes needs few, each in force within 0.1 s
MEND_SECONDS = 10.0  # after this time rules are back that a restart of the host's firewall flushed, say
_RETRY_SECONDS = 1.0
_API_PORT, _RELAY_PORT = 6443, 6444


class NodeServices:
    """Loads the rules of Services, and announces the addresses of this node.

    ``ready``: set once the host's network is prepared. ``woken``: set by whoever changes what Services depend on.
    ``masters()``: ``host:port`` of all that are known; ``in_touch()``: whether they could have told this node by now
    that another one announces an address.
    """

    def __init__(
        self,
        settings: AgentSettings,
        host: Host,
        network: PodNetwork,
        addresses: Addresses,
        assignments: Callable[[], Assignments],
        masters: Callable[[], tuple[str, ...]],
        in_touch: Callable[[], bool],
        ready: trio.Event,
        woken: Wakeup,
    ) -> None:
        self._settings = settings
        self._host = host
        self._network = network
        self._addresses = addresses
        self._assignments = assignments
        self._masters = masters
        self._ready = ready
        self._woken = woken
        self._ssh_ports: frozenset[int] = frozenset()
        self._translation = ports.ProxyState(self._local_node())
        self._outside = ExternalTraffic(in_touch)

    async def run(self) -> None:
        """Keep the rules and announcements up to date for ever."""
        await self._ready.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._network.serve_external_traffic, self._outside)
            await self._keep_rules()

    async def _keep_rules(self) -> None:
        done: object = None
        while True:
            with trio.move_on_at(next_tick(MEND_SECONDS) if done is not None else trio.current_time()) as quiet:
                await self._woken.wait()
            if done is None or quiet.cancelled_caught:
                self._ssh_ports = await self._host.ssh_ports()
            ports = self._desired_ports()
            if ports == done and not quiet.cancelled_caught:
                continue
            try:
                await self._network.sync_services(ports)
                done = ports
            except NetworkFailed as error:
                get_logger().error("the rules of Services cannot be set", why=error.message)
                done = None
                await trio.sleep(_RETRY_SECONDS)
            await trio.sleep(LOAD_SECONDS)

    def _desired_ports(self) -> tuple[ProxyPort, ...]:
        assignments, node = self._assignments(), self._local_node()
        before = self._translation if self._translation.node == node else ports.ProxyState(node)
        host_ports = ports.host_ports(assignments.pods().values(), self._addresses.by_pod(), node.reserved)
        api = self._api_relay(assignments)
        slices = ports.with_api_relay(api, assignments.slices()) if api is not None else assignments.slices()
        self._translation = ports.translate(assignments.services(), slices, before, host_ports)
        self._outside.update(ports.announced_addresses(self._translation), ports.health_checks(self._translation), api)
        return self._translation.ports

    def _api_relay(self, assignments: Assignments) -> ApiRelayConfig | None:
        """Return how pods reach masters that have IPv6 addresses only: these are no endpoints for pods, whose first
        family is IPv4."""
        api, node = assignments.api_endpoints(), assignments.node(self._settings.node_name)
        cidr = families.first(4, node.spec.pod_cidrs) if node is not None else ""
        hosts = [host for host, _ in map(split_address, self._masters()) if families.is_v6(host)]
        if api is None or api.endpoints or not cidr or not hosts:
            return None
        port = next((each.port for each in api.ports if each.port), _API_PORT)
        return ApiRelayConfig(
            address=node_address(cidr), port=_RELAY_PORT, masters=tuple((host, port) for host in hosts)
        )

    def _local_node(self) -> LocalNode:
        """Return what Services depend on of this node. The zone is the one that the masters have, where operators set
        it; else that of this node's own settings."""
        name, assignments = self._settings.node_name, self._assignments()
        node = assignments.node(name)
        masters = [split_address(each) for each in self._masters()]
        hosts, ports = [host for host, _ in masters], [port for _, port in masters]
        reserved = reservations.host_reservations(
            assignments.settings(), assignments.nodes(), assignments.api_endpoints(), hosts, (*ports, *self._ssh_ports)
        )
        labels = {**self._settings.labels, **(node.metadata.labels if node is not None else {})}
        return LocalNode(node_name=name, zone=labels.get(ZONE_LABEL, ""), reserved=reserved)
