"""Keeps the kernel's Service rules and this node's announced addresses up to date.

It loads only what has changed, and applies the first change after an idle period immediately. It needs no master.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from orchestr8.api.network import reservations
from orchestr8.api.well_known import ZONE_LABEL
from orchestr8.error_boundary import Report, run_with_restarts
from orchestr8.logs import get_logger
from orchestr8.rpc.network import split_address
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node import address_handover
from orchestr8.worker.agent.node.api_address import ApiForwarder, desired_forwarding
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network import families
from orchestr8.worker.network.base import (
    ApiRelayConfig,
    ExternalTraffic,
    HandoverRoute,
    NetworkFailed,
    PodNetwork,
    ProxyPort,
)
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.services import ports
from orchestr8.worker.network.services.endpoints import LocalNode

LOAD_SECONDS = 0.05  # minimum interval between loads; batches bursts while applying each change within 0.1 s
RESYNC_SECONDS = 10.0  # rules that were flushed, for example by a firewall restart, are restored within this time
_RETRY_SECONDS = 1.0
_API_PORT, _RELAY_PORT = 6443, 6444


class NodeServices:
    """Loads the Service rules and announces this node's external addresses.

    ``ready`` is set once the host's network is prepared, and ``woken`` whenever an input changes. ``masters()`` returns
    all known masters as ``host:port``. ``in_touch()`` returns whether this node would have learnt by now that another
    node has taken over an address. ``on_handover`` is called when ``handover.finished`` changes. ``on_loaded``
    receives the assignments whose rules are in the kernel, and ``on_announcing`` whether this node announces addresses.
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
        report_error: Report = lambda message: None,
        on_handover: Callable[[], None] = lambda: None,
        on_loaded: Callable[[Assignments], None] = lambda assignments: None,
        on_announcing: Callable[[bool], None] = lambda announces: None,
    ) -> None:
        self._settings = settings
        self._host = host
        self._network = network
        self._addresses = addresses
        self._assignments = assignments
        self._masters = masters
        self._ready = ready
        self._woken = woken
        self._report_error = report_error
        self._on_loaded = on_loaded
        self._on_announcing = on_announcing
        self._ssh_ports: frozenset[int] = frozenset()
        self._translation = ports.ProxyState(self._local_node())
        self._announces_api = False
        self._external = ExternalTraffic(lambda: in_touch() and not self._is_announcement_stale())
        self._api_forwarder = ApiForwarder(host, woken.set)
        self.handover = address_handover.HandoverReporter(network, assignments, settings.node_name, on_handover)

    async def run(self) -> None:
        """Sync the rules and announcements until cancelled."""
        await self._ready.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._network.serve_external_traffic, self._external)
            nursery.start_soon(self._api_forwarder.run)
            nursery.start_soon(self.handover.run)
            await run_with_restarts("the Service rules", self._sync_rules, report=self._report_error)

    async def _sync_rules(self) -> None:
        applied: object = None
        # The API address is announced only once its rules are loaded. A connection that arrived earlier would hang.
        loaded_addresses: frozenset[str] = frozenset()
        announce_at = -math.inf
        applied_route: HandoverRoute | bool | None = False  # an earlier run may have left a route
        while True:
            due = next_tick(RESYNC_SECONDS) if applied is not None else trio.current_time()
            with trio.move_on_at(due if announce_at == -math.inf else min(due, announce_at)) as timeout:
                await self._woken.wait()
            if applied is None or timeout.cancelled_caught:
                self._ssh_ports = await self._host.ssh_ports()
            if trio.current_time() >= announce_at:
                announce_at = -math.inf
            self.handover.changed.set()
            assignments, name = self._assignments(), self._settings.node_name
            api_ports = (*address_handover.ingress_ports(assignments, name), *self._api_ports())
            is_announcer = assignments.settings().status.api.node == name
            api_addresses = frozenset(address for port in api_ports for address in port.external_ips if is_announcer)
            announced = api_addresses & loaded_addresses if announce_at == -math.inf else frozenset()
            ports = (*self._desired_ports(announced), *api_ports)
            route = address_handover.handover_route(assignments, name)
            if route != applied_route or (route is not None and timeout.cancelled_caught):
                await self._sync_handover(route)
                applied_route = route
            has_changed = ports != applied or loaded_addresses != api_addresses
            if not has_changed and not timeout.cancelled_caught:
                self._on_loaded(assignments)
                continue
            try:
                await self._network.sync_services(ports)
                applied = ports
                self._on_loaded(assignments)
                if loaded_addresses != api_addresses:
                    loaded_addresses = api_addresses
                    announce_at = trio.current_time() + address_handover.announce_delay_seconds(assignments)
                    self._woken.set()
            except NetworkFailed as error:
                get_logger().error("failed to apply Service rules", why=error.message)
                applied = None
                await trio.sleep(_RETRY_SECONDS)
            if has_changed:  # a pause after a resync would wake an idle worker once more
                await trio.sleep(LOAD_SECONDS)

    def _is_announcement_stale(self) -> bool:
        """Return whether the floating address has moved while the rules were loading, for example after a restart.

        The node must not claim the address then, because it cannot yet pass on the new node's connections.
        """
        return self._announces_api and self._assignments().settings().status.api.node != self._settings.node_name

    async def _sync_handover(self, route: HandoverRoute | None) -> None:
        try:
            await self._network.sync_handover(route)
        except NetworkFailed as error:  # the address must still be announced
            self._report_error(f"cannot pass on connections after a move of the floating address: {error.message}")

    def _api_ports(self) -> tuple[ProxyPort, ...]:
        assignments = self._assignments()
        forwarding = desired_forwarding(assignments, self._settings.node_name, self._masters(), _api_port(assignments))
        return self._api_forwarder.update(forwarding)

    def _desired_ports(self, api_addresses: frozenset[str]) -> tuple[ProxyPort, ...]:
        assignments, node = self._assignments(), self._local_node()
        before = self._translation if self._translation.node == node else ports.ProxyState(node)
        host_ports = ports.host_ports(assignments.pods().values(), self._addresses.by_pod(), node.reserved)
        api = self._api_relay(assignments)
        slices = ports.with_api_relay(api, assignments.slices()) if api is not None else assignments.slices()
        self._translation = ports.translate(assignments.services(), slices, before, host_ports, self._report_error)
        announced = (*ports.announced_addresses(self._translation), *api_addresses)
        self._announces_api = bool(api_addresses)
        self._on_announcing(bool(announced))
        self._external.update(announced, ports.health_checks(self._translation), api)
        return self._translation.ports

    def _api_relay(self, assignments: Assignments) -> ApiRelayConfig | None:
        """Return the relay configuration for IPv6-only masters, which pods cannot reach over their primary IPv4."""
        api, node = assignments.api_endpoints(), assignments.node(self._settings.node_name)
        cidr = families.first(4, node.spec.pod_cidrs) if node is not None else ""
        hosts = [host for host, _ in map(split_address, self._masters()) if families.is_v6(host)]
        if api is None or api.endpoints or not cidr or not hosts:
            return None
        port = _api_port(assignments)
        return ApiRelayConfig(
            address=node_address(cidr), port=_RELAY_PORT, masters=tuple((host, port) for host in hosts)
        )

    def _local_node(self) -> LocalNode:
        """Return the node properties that Services depend on.

        The zone comes from the Node object, where operators set it, or else from this node's own settings.
        """
        name, assignments = self._settings.node_name, self._assignments()
        node = assignments.node(name)
        masters = [split_address(each) for each in self._masters()]
        hosts, ports = [host for host, _ in masters], [port for _, port in masters]
        reserved = reservations.host_reservations(
            assignments.settings(), assignments.nodes(), assignments.api_endpoints(), hosts, (*ports, *self._ssh_ports)
        )
        labels = {**self._settings.labels, **(node.metadata.labels if node is not None else {})}
        return LocalNode(node_name=name, zone=labels.get(ZONE_LABEL, ""), reserved=reserved)


def _api_port(assignments: Assignments) -> int:
    api = assignments.api_endpoints()
    return next((each.port for each in (api.ports if api is not None else ()) if each.port), _API_PORT)
