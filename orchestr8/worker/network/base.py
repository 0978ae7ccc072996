"""The agent's interface to the node's network. kernel.py implements it with netlink and nftables.

Callers always pass the complete desired state. An implementation compares it with the current state and applies only
the differences.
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

ANY_PROTOCOL = "any"


class NetworkFailed(Orchestr8Error):
    """Raised when the kernel rejects a change. ``message`` holds the tool's error output."""

    code = "NetworkFailed"


class PodPortRefused(Orchestr8Error):
    """Raised when nothing is listening on a pod's port."""

    code = "Refused"


class Backend(msgspec.Struct, frozen=True, order=True):
    ip: str
    port: int


class ProxyPort(msgspec.Struct, frozen=True, kw_only=True):
    """One port of a Service. All of its addresses are translated to the same backends.

    - ``name``: ``namespace/service/port``, unique within ``family``, the IP family of all its addresses.
    - ``protocol``: tcp, udp or sctp; or ANY_PROTOCOL with port 0, which translates all traffic for the cluster IP.
    - ``cluster_ip``, ``node_port``: "" and 0 mean none.
    - ``external_ips``: additional addresses of the Service.
    - ``restricted_ips``: additional addresses that accept only clients in ``source_ranges``.
    - ``bypassed_ips``: the external addresses that the host's own traffic reaches untranslated, unless they are local.
    - ``backends``: the endpoints that this node uses. ``local_backends``: the endpoints on this node.
    - ``affinity_seconds``: 0 without session affinity.
    - ``external_local_only``: outside traffic to the node port and external addresses goes only to local backends and
      keeps its source address. ``internal_local_only``: the same for the cluster IP.
    - ``host_addresses_only``: external addresses apply only while this host has them.
    - ``pod_uid``: the pod, for a hostPort. The node itself also reaches that port at ``loopback_ip``, if set.
    - ``sleep``: the mark of a Service that may sleep. Its clients are recorded, and while it is asleep, their packets
      are dropped, so that they try again.
    """

    name: str
    family: Literal["IPv4", "IPv6"] = "IPv4"
    cluster_ip: str = ""
    protocol: str
    port: int
    node_port: int = 0
    external_ips: tuple[str, ...] = ()
    restricted_ips: tuple[str, ...] = ()
    bypassed_ips: tuple[str, ...] = ()
    source_ranges: tuple[str, ...] = ()
    backends: tuple[Backend, ...] = ()
    local_backends: tuple[Backend, ...] = ()
    affinity_seconds: int = 0
    external_local_only: bool = False
    internal_local_only: bool = False
    host_addresses_only: bool = False
    pod_uid: str = ""
    loopback_ip: str = ""
    sleep: str = ""


class ServiceClient(msgspec.Struct, frozen=True):
    """An ``address`` that has just sent packets to ``cluster_ip``. It ``is_waiting`` if that Service is asleep."""

    address: str
    cluster_ip: str
    is_waiting: bool


class HandoverRoute(msgspec.Struct, frozen=True, kw_only=True):
    """The node that gets the packets for ``address`` that belong to no connection of this node."""

    address: str
    next_node_ip: str


class HealthCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A health check for load balancers: ``port`` reports how many usable local ``endpoints`` a Service has."""

    port: int
    namespace: str
    service: str
    endpoints: int


class ApiRelayConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The local address at which pods reach the API of ``masters``, each given as (host, port)."""

    address: str
    port: int
    masters: tuple[tuple[str, int], ...]


class ExternalTraffic:
    """The desired handling of traffic from outside the cluster.

    ``update`` sets it, and ``PodNetwork.serve_external_traffic`` implements it. ``addresses`` are those that the
    masters assigned to this node to announce. ``masters_reachable`` returns whether this node would have learnt of a
    reassignment by now. ``api_relay`` connects pods to masters that they cannot reach directly.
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
    """One generation of a node's public WireGuard key, and the UDP port on which it is used."""

    generation: int
    public_key: str
    port: int


class NatPath(msgspec.Struct, frozen=True, kw_only=True):
    """The path to a node in another site: to its ``public_address``, or through the node ``relay``.

    With neither, the other node opens the tunnel and WireGuard learns its address.
    """

    public_address: str = ""
    relay: str = ""


class NodeRoute(msgspec.Struct, frozen=True, kw_only=True):
    """A route to the ``pod_cidrs`` of ``node``, whose own addresses are ``node_ips``.

    Both have at most one entry per IP family, IPv4 first (see ``families.py``). ``keys`` are the node's published keys.
    It encrypts all of its traffic with keys of ``settled_generation`` or newer.

    ``nat`` is set if NAT separates the two nodes; ``node_ips`` then omits ambiguous addresses and may be empty. With
    ``needs_overlay_source``, the node's pods cannot reply to this node's own address, so this node sends from its
    address in its pod CIDR.
    """

    node: str
    node_ips: tuple[str, ...]
    pod_cidrs: tuple[str, ...]
    keys: tuple[PeerKey, ...] = ()
    settled_generation: int = 0
    nat: NatPath | None = None
    needs_overlay_source: bool = False


class OverlaySpec(msgspec.Struct, frozen=True, kw_only=True):
    """How packets travel between nodes.

    ``mode`` is wireguard, vxlan, routes or direct; direct means plain routes within a segment and VXLAN otherwise. If
    encryption is ``required``, no traffic may ever be unencrypted. An ``mtu`` of 0 derives the pod MTU from the node's
    interface. ``generation`` is the desired WireGuard key generation. Other sites open tunnels to a node that
    ``is_public``, and it may have to relay between them. If the cluster's first node has no WireGuard, it
    ``runs_alone``, and for all others it is the ``blocking_node``.
    """

    mode: str = "direct"
    required: bool = False
    mtu: int = 0
    wireguard_port: int = 51820
    vxlan_port: int = 4789
    generation: int = 0
    is_public: bool = False
    runs_alone: bool = False
    blocking_node: str = ""


DIRECT = OverlaySpec()


class OverlayReport(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the overlay after a sync.

    - ``problem``: why WireGuard is unavailable on this node, or "".
    - ``mtu``: the MTU for new pods.
    - ``unencrypted``: the nodes to which traffic is not encrypted.
    - ``unreachable``: why a node's pods cannot be reached, by node.
    - ``refused``: why no pod may run on this node, or "".
    - ``failed``: the tool's error for a change that the kernel rejected. The other changes were applied.
    - ``pending``: a transition is in progress, so sync again soon.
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
        """Return this host's addresses: ``node_ip`` and, with ``both_families``, its interface's other address.

        IPv4 comes first. If no interface has ``node_ip`` any more, it is replaced by the source address of the route to
        ``towards``. An empty ``towards`` means that the operator set ``node_ip``, which then never changes. Raises
        NetworkFailed while the host has no address.
        """
        ...

    async def follow_addresses(self, on_change: Callable[[], None]) -> None:
        """Call ``on_change`` whenever the host gains or loses an address. Runs until cancelled."""
        ...

    async def open(self, node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...], service_cidrs: tuple[str, ...]) -> None:
        """Prepare the host: IP forwarding, the gateway address and the Service route.

        Each argument has at most one entry per IP family, IPv4 first. In ``service_cidrs``, the Service addresses
        outside those CIDRs follow. Links, routes and Service rules from an earlier run stay in effect until they are
        changed. ``pod_cidrs`` may be empty until the node has one; call this again then, and whenever the node's
        addresses change.
        """
        ...

    async def attach(self, pod_uid: str, netns: str, ips: tuple[str, ...]) -> None:
        """Assign the addresses, IPv4 first, to the network namespace at the path ``netns``. Idempotent.

        If the sandbox was restarted, its new namespace is attached.
        """
        ...

    async def add_docker_resolver(self, netns: str) -> None:
        """Forward an attached pod's DNS queries for 127.0.0.11 to the node's DNS server. Idempotent."""
        ...

    async def detach(self, pod_uid: str) -> None:
        """Remove the pod's link and route, if they exist."""
        ...

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        """Return the addresses of each pod link on this host by pod UID. A partly created link has none."""
        ...

    async def sync_routes(self, routes: tuple[NodeRoute, ...], spec: OverlaySpec = DIRECT) -> OverlayReport:
        """Set exactly the routes to all other nodes' pods, according to ``spec``.

        If the kernel rejects some routes, the rest are still set and the report includes the error. Calling this again
        undoes external changes and continues a ``pending`` transition. At startup, call this before ``sync_services``,
        because traffic to any destination without a route is masqueraded.
        """
        ...

    async def survey_overlay(self) -> OverlaySurvey:
        """Probe the nodes given to ``sync_routes`` with packets of the pod MTU, in both directions."""
        ...

    async def sync_services(self, ports: tuple[ProxyPort, ...]) -> None:
        """Load the changed rules in one transaction, and remove UDP conntrack entries whose backend is gone.

        Calls in quick succession are coalesced: each returns once its ports, or newer ones, are in effect. Calling this
        again with the same ports undoes external changes.
        """
        ...

    def service_clients(self) -> list[ServiceClient]:
        """Return the recent clients of the Services that may sleep. The host itself counts only if it is waiting."""
        ...

    async def sync_handover(self, route: HandoverRoute | None) -> None:
        """Replace the route for other nodes' connections to the floating address. It outlives the worker."""
        ...

    async def count_connections(self, address: str, port: int) -> int:
        """Return the number of established TCP connections to the address and port that this node tracks."""
        ...

    async def reset_connections(self, dead: Mapping[str, float | None], namespaces: Mapping[str, str]) -> bool:
        """Fail the TCP connections of this host and its pods with ``dead`` addresses. Return whether any were open.

        An address has None if its pod is gone. Otherwise it has the age in seconds of the pod's new processes, and a
        connection that has heard from them stays. ``namespaces`` has the path for each local pod's address.
        """
        ...

    async def check_host(self, required_ports: tuple[RequiredPort, ...]) -> tuple[HostProblem, ...]:
        """Fix the host settings that break pods, where it is safe to do so, and return the remaining problems.

        ``required_ports`` are the ports that other hosts must reach, in addition to the overlay's own. Call this often.
        """
        ...

    async def serve_external_traffic(self, external_traffic: ExternalTraffic) -> None:
        """Announce addresses and serve health checks until cancelled. Call this once, after ``open``."""
        ...

    async def sync_policies(self, policies: PodPolicies) -> None:
        """Apply exactly these policies before returning.

        The previous policies, even those of an earlier run, stay in effect until then, so there is no gap. This does
        not require ``open``. Calling it again with the same policies restores rules that another program has flushed.
        """
        ...

    async def dial(self, netns: str, port: int, address: str = "") -> trio.abc.HalfCloseableStream:
        """Open a TCP connection to ``address`` or localhost from inside the network namespace at the path ``netns``.

        Raises PodPortRefused if nothing is listening, and NetworkFailed if the namespace is gone.
        """
        ...

    async def close(self) -> None:
        """Remove everything that ``open`` and later calls created, for an uninstall or a test. Pods lose their
        network.
        """
        ...
