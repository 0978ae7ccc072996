"""This node's part in moving the floating address without breaking connections (design/services.md)."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable

import trio

from orchestr8.api.cluster import ingress_settings
from orchestr8.api.cluster.api_settings import CLOSING, CLOSING_SECONDS, MOVING
from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT, ROTATION_ANNOTATION, BalancerPhase
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import families
from orchestr8.worker.network.base import Backend, HandoverRoute, NetworkFailed, PodNetwork, ProxyPort
from orchestr8.worker.network.services.endpoints import is_unicast

_ANNOUNCE_DELAY_SECONDS = 1.0
_COUNT_SECONDS = 0.5
_POLL_SECONDS = 0.1
_MOVE_SECONDS = 10.0  # allows for an election, because the leader may be on the host that shuts down
_LOAD_BALANCER_SECONDS = (ingress_settings.BALANCER_DELAY + ingress_settings.BALANCER_CLOSING).total_seconds()


def ingress_ports(assignments: Assignments, node_name: str) -> tuple[ProxyPort, ...]:
    """Return the ports that lead from the floating address to this node's proxy, preserving the client's address."""
    settings, node = assignments.settings(), assignments.node(node_name)
    address, node_ip = settings.spec.api.address, _node_ip(assignments, node_name)
    if node is None or not node_ip or not settings.status.api.accepts_connections(node_name):
        return ()
    if not settings.spec.ingress.node_selector.items() <= node.metadata.labels.items():
        return ()
    return tuple(
        ProxyPort(
            name=f"ingress-address/{port}",
            family="IPv6" if families.is_v6(address) else "IPv4",
            protocol="tcp",
            port=port,
            external_ips=(address,),
            backends=(Backend(node_ip, port),),
            local_backends=(Backend(node_ip, port),),
            external_local_only=True,
        )
        for port in _port_numbers(assignments)
    )


def handover_route(assignments: Assignments, node_name: str) -> HandoverRoute | None:
    """Return where this node sends the packets of connections that it does not know.

    The ring is sorted by name. A move therefore does not reorder it, which a restarting worker could not follow.
    """
    settings = assignments.settings()
    status = settings.status.api
    names = (status.node, *(each.node for each in status.previous))
    ring = sorted(name for name in names if _node_ip(assignments, name))
    if node_name not in ring or len(ring) < 2:
        return None
    following = ring[(ring.index(node_name) + 1) % len(ring)]
    return HandoverRoute(address=settings.spec.api.address, next_node_ip=_node_ip(assignments, following))


def announce_delay_seconds(assignments: Assignments) -> float:
    """Return how long a new announcer waits, so that the old one learns of the move and does not defend the address."""
    previous = assignments.settings().status.api.previous
    return _ANNOUNCE_DELAY_SECONDS if previous and previous[0].phase == MOVING else 0.0


def shutdown_seconds(assignments: Assignments, node_name: str) -> float:
    """Return for how long a shutdown of the host may wait for clients to move to other nodes."""
    settings = assignments.settings()
    if not settings.spec.ingress.enabled or len(assignments.nodes()) < 2:
        return 0.0
    if settings.spec.api.address and settings.status.api.accepts_connections(node_name):
        return max(_MOVE_SECONDS + CLOSING_SECONDS, _load_balancer_seconds(assignments))
    return _load_balancer_seconds(assignments)


async def wait_for_clients_to_leave(assignments: Callable[[], Assignments], node_name: str) -> None:
    """Wait until the pods can stop without failing a request. The node must have reported its shutdown."""
    if not (seconds := shutdown_seconds(assignments(), node_name)):
        return
    get_logger().info("the host is shutting down: waiting for open requests", seconds=seconds)
    started = trio.current_time()
    with trio.move_on_after(seconds):
        while (status := assignments().settings().status.api).accepts_connections(node_name):
            if status.node == node_name and trio.current_time() > started + _MOVE_SECONDS:
                break  # no other node can take the address
            await trio.sleep(_POLL_SECONDS)
        await trio.sleep_until(started + _load_balancer_seconds(assignments()))


class HandoverReporter:
    """Notices when this node's last Ingress connection through the floating address has closed after a move.

    ``finished`` is the time of the last such move, and ``on_change`` is called when it changes.
    """

    def __init__(
        self, network: PodNetwork, assignments: Callable[[], Assignments], node_name: str, on_change: Callable[[], None]
    ) -> None:
        self._network = network
        self._assignments = assignments
        self._node_name = node_name
        self._on_change = on_change
        self.changed = Wakeup()
        self.finished: dt.datetime | None = None

    async def run(self) -> None:
        while True:
            await self.changed.wait()
            while (since := self._unfinished_move()) is not None:
                if await self._has_connections():
                    await trio.sleep(_COUNT_SECONDS)
                else:
                    self.finished = since
                    self._on_change()

    def _unfinished_move(self) -> dt.datetime | None:
        own = self._assignments().settings().status.api.find_previous(self._node_name)
        return own.since if own is not None and own.phase == CLOSING and own.since != self.finished else None

    async def _has_connections(self) -> bool:
        address, ports = self._assignments().settings().spec.api.address, _port_numbers(self._assignments())
        try:
            counts = [await self._network.count_connections(address, port) for port in ports]
        except NetworkFailed as error:
            get_logger().warning("cannot count the connections to the floating address", why=error.message)
            return True
        return any(counts)


def _load_balancer_seconds(assignments: Assignments) -> float:
    own = (pod.metadata for pod in assignments.pods().values() if pod.metadata.namespace == "kube-system")
    has_left = any(each.annotations.get(ROTATION_ANNOTATION) == BalancerPhase.OUT for each in own)
    return _LOAD_BALANCER_SECONDS if assignments.settings().spec.ingress.trusted_proxies and not has_left else 0.0


def _port_numbers(assignments: Assignments) -> tuple[int, ...]:
    ingress = assignments.settings().spec.ingress
    return tuple({ingress.http_port or HTTP_PORT, ingress.https_port or HTTPS_PORT}) if ingress.enabled else ()


def _node_ip(assignments: Assignments, name: str) -> str:
    """Return the node's address in the floating address's IP family, or "" if the floating address is unusable."""
    address, node = assignments.settings().spec.api.address, assignments.node(name)
    if not address or node is None or any(address in each.internal_addresses for each in assignments.nodes()):
        return ""
    family = "IPv6" if families.is_v6(address) else "IPv4"
    return next((each for each in node.internal_addresses if is_unicast(each, family)), "")
