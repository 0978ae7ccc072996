"""Define the section ``network`` of ClusterSettings: the network between nodes.

``spec.network`` is the operator's; ``status.network`` has one writer, the overlay controller of the masters, which
decides from it and from what all nodes say of themselves (``NodeOverlay`` in a Node's status). Nodes do what the status
says, so that all of them do the same and none falls back on its own.
"""

from __future__ import annotations

import ipaddress
from typing import Annotated

from orchestr8.api import syntax
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, about

OVERLAYS = ("auto", "wireguard", "vxlan", "routes")
ENCRYPTIONS = ("required", "preferred", "none")
DEFAULT_WIREGUARD_PORT = 51820
DEFAULT_VXLAN_PORT = 4789
WIREGUARD = "wireguard"
VXLAN = "vxlan"
ROUTES = "routes"
DIRECT = "direct"  # a route to nodes on the same segment, VXLAN to all others
HOST_FITS_PODS = "HostFitsPods"  # condition of a node: nothing of its host keeps pods from working


class NetworkSettings(ApiStruct, frozen=True, kw_only=True):
    """NetworkSettings describes how pods on different nodes connect. An unset field has the default it names."""

    overlay: Annotated[
        str | None,
        about(
            "auto (default): WireGuard where every node's kernel has it, else routes on one segment and VXLAN across "
            "segments; or wireguard, vxlan, routes."
        ),
    ] = None
    encrypt: Annotated[
        str | None,
        about(
            "preferred (default): encrypted where it can be, and said plainly where not; required: a node that cannot "
            "encrypt runs no pods; none: not encrypted."
        ),
    ] = None
    mtu: Annotated[Int32 | None, about("Largest packet of a pod, in bytes; default: what the nodes' links leave.")] = (
        None
    )
    wireguard_port: Annotated[
        Int32 | None, about("UDP port of WireGuard, default 51820; the next one is used too while keys are rotated.")
    ] = None
    vxlan_port: Annotated[Int32 | None, about("UDP port of VXLAN, default 4789.")] = None
    key_generation: Annotated[
        Int32 | None, about("Raised by one, every node makes new WireGuard keys: orchestr8 network rotate-keys.")
    ] = None
    pod_cidr_v6: Annotated[
        str | None, about("IPv6 range for pods, a /64 of it for each node, such as fd00:70::/48. None: IPv4 only.")
    ] = None
    service_cidr_v6: Annotated[
        str | None, about("IPv6 range for Services, such as fd00:96::/112. None: IPv4 only.")
    ] = None
    external_ip_ranges: Annotated[
        tuple[str, ...],
        about(
            "Networks out of which spec.externalIPs of Services may be, such as 192.0.2.0/28; "
            "default any, hardened none."
        ),
    ] = ()


class NetworkStatus(ApiStruct, frozen=True, kw_only=True):
    """NetworkStatus describes the network that the masters chose. Only the overlay controller writes it."""

    mode: Annotated[
        str | None, about("wireguard, vxlan, routes, or direct: routes on one segment and VXLAN across segments.")
    ] = None
    encrypted: Annotated[bool | None, about("Whether packets between pods of different nodes are encrypted.")] = None
    reason: Annotated[str | None, about("Why, in one word for programs.")] = None
    message: Annotated[str | None, about("Why, for people, and what to do.")] = None


class WireGuardKey(ApiStruct, frozen=True, kw_only=True):
    """A WireGuardKey is a node's public key of one generation. The private key never leaves the node."""

    generation: Annotated[Int32, about("Which settings.network.keyGeneration it was made for.", zero_matters=True)] = 0
    public_key: Annotated[str, about("Curve25519, base64.")] = ""
    port: Annotated[Int32, about("UDP port it is reached at.")] = 0


class NodeOverlay(ApiStruct, frozen=True, kw_only=True):
    """NodeOverlay is what a node reports of its part in the network between nodes."""

    wireguard: Annotated[bool | None, about("Whether the node can use WireGuard.", zero_matters=True)] = None
    problem: Annotated[str | None, about("Why not, in the tools' own words.")] = None
    keys: Annotated[tuple[WireGuardKey, ...], about("Public keys in use, the newest last.")] = ()
    settled_generation: Annotated[
        Int32 | None, about("All its traffic uses keys of this generation or newer.", zero_matters=True)
    ] = None
    mode: Annotated[str | None, about("What the node runs at the moment.")] = None
    mtu: Annotated[Int32 | None, about("Largest packet of a new pod on this node, in bytes.")] = None


MTU_MIN = 1280  # IPv6 needs it of every link (RFC 8200)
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
        errors.invalid(f"{path}.wireguardPort", 65_535, "must leave the next port for the rotation of keys")
    errors.at_least(f"{path}.keyGeneration", network.key_generation, 0)
    _check_range(errors, f"{path}.podCIDRv6", network.pod_cidr_v6, 8, _NODE_PREFIX_V6, "each node needs a /64 of it")
    _check_range(
        errors,
        f"{path}.serviceCIDRv6",
        network.service_cidr_v6,
        _SERVICE_PREFIX_V6_MIN,
        126,
        "as Kubernetes has it",
    )
    for index, text in enumerate(network.external_ip_ranges):
        if problem := syntax.network(text):
            errors.invalid(f"{path}.externalIPRanges[{index}]", text, problem)
    pods, services = _range(network.pod_cidr_v6), _range(network.service_cidr_v6)
    if pods is not None and services is not None and pods.overlaps(services):
        errors.invalid(f"{path}.serviceCIDRv6", network.service_cidr_v6, f"overlaps podCIDRv6 {pods}")


def check_network_update(errors: FieldErrors, old: NetworkSettings, new: NetworkSettings, path: str) -> None:
    """Check that pods and Services keep the addresses that they have."""
    for name, before, after in (
        ("podCIDRv6", old.pod_cidr_v6, new.pod_cidr_v6),
        ("serviceCIDRv6", old.service_cidr_v6, new.service_cidr_v6),
    ):
        if before is not None and before != after:
            errors.forbidden(f"{path}.{name}", f"{before} is in use and cannot be changed or taken back")
    if (old.key_generation or 0) > (new.key_generation or 0):
        errors.forbidden(f"{path}.keyGeneration", f"it only grows: give {(old.key_generation or 0) + 1}")


def _check_range(errors: FieldErrors, path: str, text: str | None, shortest: int, longest: int, why: str) -> None:
    if text is None:
        return
    network = _range(text)
    if network is None:
        errors.invalid(path, text, "must be an IPv6 network with its prefix length (such as fd00:70::/48)")
    elif not shortest <= network.prefixlen <= longest:
        errors.invalid(path, text, f"prefix length must be from {shortest} to {longest}: {why}")


def _range(text: str | None) -> ipaddress.IPv6Network | None:
    try:
        return ipaddress.IPv6Network(text) if text else None
    except ValueError:
        return None
