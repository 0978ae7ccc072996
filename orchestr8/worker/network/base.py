"""Define the node's network as the agent sees it. kernel.py implements it with netlink and nftables.

The desired state is always given whole. An implementation compares it with what is there and changes only the
differences.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Literal, Protocol

import msgspec
import trio

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.doctor.model import OverlaySurvey
from orchestr8.errors import Orchestr8Error
from orchestr8.worker.network.host.problems import HostProblem, RequiredPort


class NetworkFailed(Orchestr8Error):
    """The kernel refused a change. ``message`` holds the tool's own words."""

    code = "NetworkFailed"


class PodPortRefused(Orchestr8Error):
    """Nothing listens on a port of a pod. ``message`` says so."""

    code = "Refused"


class Backend(msgspec.Struct, frozen=True, order=True):
    ip: str
    port: int


class ProxyPort(msgspec.Struct, frozen=True, kw_only=True):
    """Describe one port of a Service, all of whose addresses are translated to the same backends.

    ``name`` is ``namespace/service/port``, unique in its family; ``family`` is that of all its addresses, and
    ``protocol`` is tcp, udp or sctp. An empty ``cluster_ip`` and a ``node_port`` of 0 mean none. ``backends``
    are the endpoints that this node uses, and ``local_backends`` those that are on this node. ``affinity_seconds`` is 0
    without session affinity. With ``external_local_only``, traffic from elsewhere to the node port and to external
    addresses goes to backends of this node and keeps its source; ``internal_local_only`` says the same of traffic to
    the cluster address. ``external_ips`` are further addresses of the Service; ``restricted_ips`` are, too, but only
    for clients in ``source_ranges``. With ``host_addresses_only``, external addresses count only while this host has
    them. A pod's host port names the pod in ``pod_uid``; the node itself also reaches it at ``loopback_ip``, if any.
    """

    name: str
    family: Literal["IPv4", "IPv6"] = "IPv4"
    cluster_ip: str = ""
    protocol: str
    port: int
    node_port: int = 0
    external_ips: tuple[str, ...] = ()
    restricted_ips: tuple[str, ...] = ()
    source_ranges: tuple[str, ...] = ()
    backends: tuple[Backend, ...] = ()
    local_backends: tuple[Backend, ...] = ()
    affinity_seconds: int = 0
    external_local_only: bool = False
    internal_local_only: bool = False
    host_addresses_only: bool = False
    pod_uid: str = ""
    loopback_ip: str = ""


class HealthCheck(msgspec.Struct, frozen=True, kw_only=True):
    """Tell load balancers, at ``port`` of this node, how many usable ``endpoints`` of a Service it has."""

    port: int
    namespace: str
    service: str
    endpoints: int


class ApiRelayConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Say where on this node its pods reach the API of ``masters`` (host and port of each)."""

    address: str
    port: int
    masters: tuple[tuple[str, int], ...]


class ExternalTraffic:
    """Hold what this node does for traffic from outside the cluster. ``update`` sets it and
    ``PodNetwork.serve_external_traffic`` does it.

    ``addresses`` are those that the masters told this node to announce. ``masters_reachable`` tells whether the masters
    could have changed that by now. ``api_relay`` leads this node's pods to masters that they cannot reach themselves.
    """

    def __init__(self, masters_reachable: Callable[[], bool] = lambda: False) -> None:
        self.masters_reachable = masters_reachable
        self.addresses: tuple[str, ...] = ()
        self.health_checks: tuple[HealthCheck, ...] = ()
        self.api_relay: ApiRelayConfig | None = None
        self.addresses_changed = trio.Event()
        self.health_checks_changed = trio.Event()
        self.api_relay_changed = trio.Event()

    def update(
        self, addresses: tuple[str, ...], checks: tuple[HealthCheck, ...], api: ApiRelayConfig | None = None
    ) -> None:
        if addresses != self.addresses:
            self.addresses = addresses
            self.addresses_changed.set()
        if checks != self.health_checks:
            self.health_checks = checks
            self.health_checks_changed.set()
            self.health_checks_changed = trio.Event()
        if api != self.api_relay:
            self.api_relay = api
            self.api_relay_changed.set()
            self.api_relay_changed = trio.Event()


class PeerKey(msgspec.Struct, frozen=True, kw_only=True):
    """Hold a node's public WireGuard key of one generation and the UDP port where it is in use."""

    generation: int
    public_key: str
    port: int


class NodeRoute(msgspec.Struct, frozen=True, kw_only=True):
    """Send packets for the pods of ``pod_cidrs`` to ``node``, whose own addresses are ``node_ips``.

    Both have at most one entry for each IP family, IPv4 first (``families.py`` picks one). ``keys`` are those that the
    node has published. Everything that it sends is encrypted with a key of ``settled_generation`` or a newer one.
    """

    node: str
    node_ips: tuple[str, ...]
    pod_cidrs: tuple[str, ...]
    keys: tuple[PeerKey, ...] = ()
    settled_generation: int = 0


class OverlaySpec(msgspec.Struct, frozen=True, kw_only=True):
    """Say how packets go between nodes.

    ``mode`` is wireguard, vxlan, routes, or direct, which means a route to nodes on the same segment and VXLAN to the
    others. If encryption is ``required``, nothing may go unencrypted, not even for a moment. With an ``mtu`` of 0, pods
    get what the node's link leaves. ``generation`` is that of the WireGuard keys that are to be in use.
    """

    mode: str = "direct"
    required: bool = False
    mtu: int = 0
    wireguard_port: int = 51820
    vxlan_port: int = 4789
    generation: int = 0


DIRECT = OverlaySpec()


class OverlayReport(msgspec.Struct, frozen=True, kw_only=True):
    """Report the state of the network between nodes after a sync.

    ``problem`` says why this node has no WireGuard and is empty if it has. New pods get ``mtu``. Packets to the nodes
    in ``unencrypted`` are not encrypted, and ``unreachable`` says why nothing goes to the pods of a node. ``refused``
    says why no pod may run here and is empty if pods may. ``failed`` holds the tool's own words for a change that the
    kernel refused; the other changes were made. While a change is ``pending``, sync again soon.
    """

    problem: str = ""
    keys: tuple[PeerKey, ...] = ()
    settled_generation: int = 0
    mode: str = ""
    mtu: int = 0
    unencrypted: tuple[str, ...] = ()
    unreachable: Mapping[str, str] = {}
    refused: str = ""
    failed: str = ""
    pending: bool = False


class PodNetwork(Protocol):
    async def own_ips(self, node_ip: str, towards: str, both_families: bool) -> tuple[str, ...]:
        """Return this host's addresses, IPv4 first: ``node_ip`` and, with ``both_families``, the IPv6 address of the
        same link.

        If no link has ``node_ip`` any more, return the address that has taken its place on the way to ``towards``. An
        empty ``towards`` means that the operator chose ``node_ip``, which then never changes. Raise NetworkFailed while
        the host has no address.
        """
        ...

    async def follow_addresses(self, news: Callable[[], None]) -> None:
        """Call ``addresses_changed`` whenever the host gets or loses an address, for ever."""
        ...

    async def open(self, node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...], service_cidrs: tuple[str, ...]) -> None:
        """Prepare the host: forwarding, the gateway address and the route for Services. Each argument has at most one
        entry for each IP family, IPv4 first; in ``service_cidrs`` the addresses of Services outside of these follow.

        Links, routes and Services of an earlier run stay in force until they are changed. ``pod_cidrs`` may be empty
        until the node has one. Call this again then, and whenever the node's addresses change.
        """
        ...

    async def attach(self, pod_uid: str, network_pid: int, ips: tuple[str, ...]) -> None:
        """Give the network namespace of ``network_pid`` the addresses, IPv4 first. Do nothing if it has them.

        A namespace that was lost because the sandbox was restarted is attached anew.
        """
        ...

    async def detach(self, pod_uid: str) -> None:
        """Remove the pod's link and route. Do nothing if there are none."""
        ...

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        """Return the addresses of each of our links on this host, by pod uid.

        A link that was only half made has none.
        """
        ...

    async def sync_routes(self, routes: tuple[NodeRoute, ...], spec: OverlaySpec = DIRECT) -> OverlayReport:
        """Set the routes to all other nodes' pods, and no others, as ``spec`` says.

        If the kernel refuses some, the others are set all the same, and the report says so. Another call restores what
        somebody else changed and continues a ``pending`` change. After a start, call this before ``sync_services``:
        traffic to any other address leaves with the node's address as its source.
        """
        ...

    async def survey_overlay(self) -> OverlaySurvey:
        """Send packets of the pods' size to the nodes of ``sync_routes`` and wait for replies of the same size."""
        ...

    async def sync_services(self, ports: tuple[ProxyPort, ...]) -> None:
        """Load the changed rules in one transaction and remove UDP conntrack entries whose backend is gone.

        Calls in quick succession are combined: each returns when its ports, or newer ones, are in force. Another call
        with the same ports restores what somebody else has changed.
        """
        ...

    async def check_host(self, required_ports: tuple[RequiredPort, ...]) -> tuple[HostProblem, ...]:
        """Repair the host's settings that keep pods from working, as far as that is ours to do, and return the other
        problems.

        ``required_ports`` are ports of this host, besides the network's own, that other hosts must reach. Call this
        often.
        """
        ...

    async def serve_external_traffic(self, external_traffic: ExternalTraffic) -> None:
        """Announce addresses and answer health checks, for ever. Call this once, after ``open``."""
        ...

    async def sync_policies(self, policies: PodPolicies) -> None:
        """Put exactly these policies in force before returning.

        The policies of before, or of an earlier run, stay in force until then, so there is no moment without any. This
        needs no ``open``. Another call with the same policies restores what somebody else has flushed.
        """
        ...

    async def dial(self, network_pid: int, port: int, address: str = "") -> trio.abc.HalfCloseableStream:
        """Open a TCP connection from inside the network namespace of ``network_pid`` to ``port`` of ``address`` or of
        localhost.

        Raise Refused when nothing listens there, and NetworkFailed when the namespace is gone.
        """
        ...

    async def close(self) -> None:
        """Remove everything that ``open`` and later calls made, for an uninstall or the end of a test.

        Pods lose their network.
        """
        ...
