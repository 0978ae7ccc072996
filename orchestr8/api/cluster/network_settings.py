"""The ``network`` section of ClusterSettings: the overlay network between nodes.

The operator writes ``spec.network``. Only the masters' overlay controller writes ``status.network``, based on the spec
and on what all nodes report (``NodeOverlay`` in a Node's status). Nodes follow the status, so they all use the same
mode and none falls back on its own.
"""

from __future__ import annotations

import ipaddress
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, about
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

OVERLAYS = ("auto", "wireguard", "vxlan", "routes")
ENCRYPTIONS = ("required", "preferred", "none")
DEFAULT_WIREGUARD_PORT = 51820
DEFAULT_VXLAN_PORT = 4789
WIREGUARD = "wireguard"
VXLAN = "vxlan"
ROUTES = "routes"
DIRECT = "direct"  # direct routes to nodes on the same segment, VXLAN to all others
ENCRYPTION_IMPOSSIBLE = "EncryptionImpossible"  # a reason of the node condition NetworkUnavailable
HOST_FITS_PODS = "HostFitsPods"  # node condition: nothing on the host prevents pods from working


class NetworkSettings(ApiStruct, frozen=True, kw_only=True):
    """NetworkSettings configures how pods on different nodes connect. Unset fields use the documented defaults."""

    overlay: Annotated[
        str | None,
        about(
            "auto, wireguard, vxlan or routes. The default, auto, uses WireGuard. Without encryption, it uses routes "
            "within a segment and VXLAN between segments."
        ),
    ] = None
    encrypt: Annotated[
        str | None,
        about(
            "preferred (default): a new cluster is encrypted, and an unencrypted one switches once every node can. "
            "required: switch at once; a node that cannot encrypt runs no pods. none: do not encrypt."
        ),
    ] = None
    mtu: Annotated[Int32 | None, about("MTU of pods in bytes. By default it is derived from the nodes' links.")] = None
    wireguard_port: Annotated[
        Int32 | None, about("UDP port for WireGuard. Defaults to 51820. Key rotation also uses the next port.")
    ] = None
    vxlan_port: Annotated[Int32 | None, about("UDP port for VXLAN. Defaults to 4789.")] = None
    key_generation: Annotated[
        Int32 | None,
        about("Increment to make every node generate new WireGuard keys: `orchestr8 network rotate-keys`."),
    ] = None
    pod_cidr_v6: Annotated[
        str | None, about("IPv6 CIDR for pods, such as fd00:70::/48; each node gets a /64. Unset means IPv4 only.")
    ] = None
    service_cidr_v6: Annotated[
        str | None, about("IPv6 CIDR for Services, such as fd00:96::/112. Unset means IPv4 only.")
    ] = None
    external_ip_ranges: Annotated[
        tuple[str, ...],
        about(
            "CIDRs that Services may use in spec.externalIPs, such as 192.0.2.0/28. By default any address is "
            "allowed, or none with hardened defaults."
        ),
    ] = ()


class NodeSite(ApiStruct, frozen=True, kw_only=True):
    """NodeSite describes where a node is in a cluster that spans NAT."""

    node: Annotated[str, about("Name of the node.")] = ""
    site: Annotated[str, about("The node's orchestr8.io/site label, or else its outside address, or else main.")] = ""
    nat: Annotated[bool, about("Whether other sites see a different address than the node's own.")] = False
    public_address: Annotated[str, about("Address at which other sites can reach the node, if there is one.")] = ""


class NetworkStatus(ApiStruct, frozen=True, kw_only=True):
    """NetworkStatus describes the network that the masters chose. Only the overlay controller writes it."""

    mode: Annotated[
        str | None, about("wireguard, vxlan, routes, or direct (routes within a segment and VXLAN between segments).")
    ] = None
    encrypted: Annotated[bool | None, about("Whether traffic between pods on different nodes is encrypted.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason for the chosen mode.")] = None
    message: Annotated[str | None, about("Human-readable explanation, with any suggested action.")] = None
    sites: Annotated[tuple[NodeSite, ...], about("Site of each node. Empty unless NAT separates some nodes.")] = ()
    relay: Annotated[str | None, about("Public node that forwards traffic between sites behind NAT.")] = None
    only_node: Annotated[
        str | None, about("The first node, if it has no WireGuard. No other node runs pods while this is set.")
    ] = None


class WireGuardKey(ApiStruct, frozen=True, kw_only=True):
    """A WireGuardKey is a node's public key of one generation. The private key never leaves the node."""

    generation: Annotated[
        Int32, about("The network.keyGeneration that the key was created for.", zero_matters=True)
    ] = 0
    public_key: Annotated[str, about("Curve25519 public key, base64-encoded.")] = ""
    port: Annotated[Int32, about("UDP port that uses this key.")] = 0


class NodeOverlay(ApiStruct, frozen=True, kw_only=True):
    """NodeOverlay is a node's report on its state in the overlay network."""

    wireguard: Annotated[bool | None, about("Whether the node can use WireGuard.", zero_matters=True)] = None
    problem: Annotated[str | None, about("Why WireGuard is unavailable, as reported by the tools.")] = None
    keys: Annotated[tuple[WireGuardKey, ...], about("Public keys in use, newest last.")] = ()
    settled_generation: Annotated[
        Int32 | None, about("All of the node's traffic uses keys of this generation or newer.", zero_matters=True)
    ] = None
    mode: Annotated[str | None, about("Overlay mode that the node is currently using.")] = None
    mtu: Annotated[Int32 | None, about("MTU of new pods on this node, in bytes.")] = None
    silent_peers: Annotated[tuple[str, ...], about("Nodes in other sites that do not answer this node's probes.")] = ()


MTU_MIN = 1280  # the minimum link MTU of IPv6 (RFC 8200)
MTU_MAX = 65_535
_NODE_PREFIX_V6 = 64
_SERVICE_PREFIX_V6_MIN = 108  # as in Kubernetes: at most a million addresses


def check_network(errors: FieldErrors, network: NetworkSettings, path: str) -> None:
    errors.one_of(f"{path}.overlay", network.overlay, OVERLAYS)
    errors.one_of(f"{path}.encrypt", network.encrypt, ENCRYPTIONS)
    if network.encrypt == "required" and network.overlay in ("vxlan", "routes"):
        errors.invalid(f"{path}.encrypt", "required", f"{network.overlay} does not encrypt: use wireguard or auto")
    if network.encrypt == "none" and network.overlay == WIREGUARD:
        errors.invalid(f"{path}.encrypt", "none", "wireguard always encrypts: use another overlay, or preferred")
    if network.mtu is not None and not MTU_MIN <= network.mtu <= MTU_MAX:
        errors.invalid(f"{path}.mtu", network.mtu, f"must be between {MTU_MIN} and {MTU_MAX}, inclusive")
    for name, port in (("wireguardPort", network.wireguard_port), ("vxlanPort", network.vxlan_port)):
        if port is not None and (problem := syntax.port(port)):
            errors.invalid(f"{path}.{name}", port, problem)
    if network.wireguard_port == 65_535:
        errors.invalid(
            f"{path}.wireguardPort", 65_535, "must be less than 65535, because key rotation also uses the next port"
        )
    errors.at_least(f"{path}.keyGeneration", network.key_generation, 0)
    _check_range(
        errors, f"{path}.podCIDRv6", network.pod_cidr_v6, 8, _NODE_PREFIX_V6, "each node needs a /64 from this range"
    )
    _check_range(
        errors, f"{path}.serviceCIDRv6", network.service_cidr_v6, _SERVICE_PREFIX_V6_MIN, 126, "as in Kubernetes"
    )
    for index, text in enumerate(network.external_ip_ranges):
        if problem := syntax.network(text):
            errors.invalid(f"{path}.externalIPRanges[{index}]", text, problem)
    pods, services = _parse_range(network.pod_cidr_v6), _parse_range(network.service_cidr_v6)
    if pods is not None and services is not None and pods.overlaps(services):
        errors.invalid(f"{path}.serviceCIDRv6", network.service_cidr_v6, f"overlaps podCIDRv6 {pods}")


def check_network_update(errors: FieldErrors, old: NetworkSettings, new: NetworkSettings, path: str) -> None:
    """Check that IPv6 ranges in use are unchanged and that the key generation does not decrease."""
    for name, before, after in (
        ("podCIDRv6", old.pod_cidr_v6, new.pod_cidr_v6),
        ("serviceCIDRv6", old.service_cidr_v6, new.service_cidr_v6),
    ):
        if before is not None and before != after:
            errors.forbidden(f"{path}.{name}", f"{before} is in use and cannot be changed or removed")
    if (old.key_generation or 0) > (new.key_generation or 0):
        errors.forbidden(
            f"{path}.keyGeneration",
            f"cannot be decreased: to rotate the keys, set it to {(old.key_generation or 0) + 1}",
        )


def check_overlay_crosses_nat(
    errors: FieldErrors, old: NetworkSettings, new: NetworkSettings, status: NetworkStatus
) -> None:
    """Reject a change that switches WireGuard off while sites depend on it."""
    if not status.relay:
        return
    node = next((each.node for each in status.sites if each.nat), "")
    why = f"node {node} is behind NAT, and only WireGuard works across NAT"
    if new.overlay != old.overlay and new.overlay in (VXLAN, ROUTES):
        errors.invalid("spec.network.overlay", new.overlay, f"{why}: use auto or wireguard")
    if new.encrypt != old.encrypt and new.encrypt == "none":
        errors.invalid("spec.network.encrypt", new.encrypt, f"{why}: use preferred or required")


def _check_range(errors: FieldErrors, path: str, text: str | None, shortest: int, longest: int, why: str) -> None:
    if text is None:
        return
    network = _parse_range(text)
    if network is None:
        errors.invalid(path, text, "must be an IPv6 CIDR (such as fd00:70::/48)")
    elif not shortest <= network.prefixlen <= longest:
        errors.invalid(path, text, f"prefix length must be from {shortest} to {longest}: {why}")


def _parse_range(text: str | None) -> ipaddress.IPv6Network | None:
    try:
        return ipaddress.IPv6Network(text) if text else None
    except ValueError:
        return None
