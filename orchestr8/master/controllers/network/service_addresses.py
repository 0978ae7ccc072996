"""Allocate cluster IPs and node ports to Services.

The API server calls ``allocate`` during admission, so the response to a POST already contains them. Two masters can
allocate the same value concurrently. The controller detects this and reallocates the newer Service.

A Service gets a cluster IP for each requested family that the cluster has a range for. spec.ipFamilies lists the
families, and any policy other than SingleStack adds the other one. The search starts at an offset hashed from the
Service's name, which needs no randomness and makes quick reuse of an address unlikely. The lower part of each range is
allocated last, to keep it free for explicit requests. Ranges from ServiceCIDRs are searched once the configured range
is full.

Source: Kubernetes, "Service ClusterIP allocation", "IPv4/IPv6 dual-stack", "NodePort" and port ranges.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.network.ip_addresses import IPAddress
from orchestr8.api.network.service import HEADLESS, Service, ServicePort, ServiceSpec
from orchestr8.errors import Cause, Invalid
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.service_ranges import (
    Networks,
    ServiceRanges,
    added_ranges,
    contains_usable_address,
    networks_of,
)
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Update
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import Network, parse_address

_PROTOCOLS = ("TCP", "UDP", "SCTP")
_WITH_NODE_PORTS = ("NodePort", "LoadBalancer")
_STATIC_PORTS = 86  # of the 2,768 node ports in the default range
FAMILIES = ("IPv4", "IPv6")
_SEARCHED_MAX = 65_536  # addresses searched in a large range; no cluster has this many Services


class OtherServices:
    """The cluster IPs and node ports, as (number, protocol), that other Services hold.

    With ``only_older``, newer Services lose conflicts. Their values are not free to allocate, but this Service can keep
    them.
    """

    def __init__(self, view: View, service: Service, *, only_older: bool = False) -> None:
        self.view = view
        self._service = service
        self._only_older = only_older

    def hold(self, value: str | tuple[int, str]) -> bool:
        return any(True for _ in self._holders(value)) or self._is_reserved(value)

    def hold_port(self, number: int) -> bool:
        """Return whether the port is in use for any protocol."""
        return any(self.hold((number, protocol)) for protocol in _PROTOCOLS)

    def blocks(self, value: str | tuple[int, str]) -> bool:
        """Return whether another holder prevents this Service from using the address or port."""
        holders = self._holders(value)
        return any(not self._only_older or _age(each) < _age(self._service) for each in holders) or self._is_reserved(
            value
        )

    def is_unchanged(self, port: tuple[int, str]) -> bool:
        """Return whether an update keeps a stored node port, which remains valid even if the range has shrunk.

        The controller (``only_older``) still reports such a port.
        """
        return not self._only_older and self.is_own(port)

    def is_own(self, address: str | tuple[int, str]) -> bool:
        """Return whether the stored Service has the address. It keeps the address even if its range is removed."""
        return any(each.metadata.uid == self._service.metadata.uid for each in self.view.services_holding(address))

    def _is_reserved(self, value: str | tuple[int, str]) -> bool:
        """Return whether an IPAddress reserves the address for a non-Service, and no Service has it yet."""
        address = self.view.get(IPAddress, "", value) if isinstance(value, str) else None
        if address is None or self.view.services_holding(value):
            return False
        return bool(address.spec.parent_ref.group) or address.spec.parent_ref.resource != "services"

    def _holders(self, value: str | tuple[int, str]) -> Iterator[Service]:
        uid = self._service.metadata.uid
        return (each for each in self.view.services_holding(value) if each.metadata.uid != uid)


def allocate(service: Service, view: View, ranges: ServiceRanges) -> Service:
    """Return ``service`` with the addresses and ports that its type needs, keeping any that it requests.

    Raises Invalid, naming the field, if a requested value is taken or out of range, or if a range is full.
    """
    return _allocate(service, OtherServices(view, service), ranges)


def _allocate(service: Service, others: OtherServices, ranges: ServiceRanges) -> Service:
    return _with_node_ports(_with_cluster_ips(service, others, ranges), others, ranges)


def decide(view: View, key: Key, now: Moment, ranges: ServiceRanges) -> Plan:
    """Reconcile the addresses of one Service. In a conflict, the oldest Service keeps the address."""
    service = view.get(Service, key.namespace, key.name)
    if service is None:
        return NOTHING
    ranges = ranges.with_ipv6(_ipv6_range(cluster_settings.cluster_settings(view)))
    others = OtherServices(view, service, only_older=True)
    released = _release_conflicts(service, others)
    try:
        repaired = _allocate(released, others, ranges)
    except Invalid as error:
        return Plan(events=(PlannedEvent(service, "Warning", "AddressNotAvailable", error.message),))
    if repaired == service:
        return NOTHING
    message = f"another Service has the same address; the cluster IP is now {repaired.spec.cluster_ip}"
    events = (PlannedEvent(service, "Warning", "AddressConflict", message),) if released != service else ()
    return Plan((Update(repaired),), events)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed Service and those that conflict with it, or all Services if the IPv6 range changes."""
    after = change.after.obj if change.after is not None else None
    if isinstance(after, Service):
        yield change.key
        values: tuple[str | tuple[int, str], ...] = (*after.spec.held_cluster_ips, *after.spec.held_node_ports)
        for value in values:
            yield from (key_of(each) for each in view.services_holding(value) if key_of(each) != change.key)
    elif isinstance(after, ClusterSettings):
        before = change.before.obj if change.before is not None else None
        if not isinstance(before, ClusterSettings) or _ipv6_range(before) != _ipv6_range(after):
            yield from all_keys(view)


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("Service"))


def _ipv6_range(cluster: ClusterSettings) -> str | None:
    return cluster.spec.network.service_cidr_v6


# -- Node ports --


def _with_node_ports(service: Service, others: OtherServices, ranges: ServiceRanges) -> Service:
    """Allocate node ports if the Service's type uses them, and release them otherwise."""
    spec = service.spec
    if spec.type not in _WITH_NODE_PORTS:
        return _spec(service, ports=tuple(_port(port, None) for port in spec.ports), health_check_node_port=None)
    for index, port in enumerate(spec.ports):
        if port.node_port:
            _check_port(f"spec.ports[{index}].nodePort", port, others, ranges)
    own = {number for number, _ in spec.held_node_ports}
    ports: list[ServicePort] = []
    for index, port in enumerate(spec.ports):
        number = port.node_port
        if not number and (spec.type == "NodePort" or spec.allocate_load_balancer_node_ports is not False):
            number = _free_port(service, index, own, others, ranges)
            own.add(number)
        ports.append(_port(port, number))
    return _spec(service, ports=tuple(ports), health_check_node_port=_health_check_port(service, own, others, ranges))


def _health_check_port(service: Service, own: set[int], others: OtherServices, ranges: ServiceRanges) -> int | None:
    """Return the health check node port, which only load balancers with externalTrafficPolicy Local need."""
    spec = service.spec
    if not spec.needs_health_check_port:
        return None
    number = spec.health_check_node_port
    if not number:
        return _free_port(service, len(spec.ports), own, others, ranges)
    _check_port("spec.healthCheckNodePort", ServicePort(port=number, node_port=number), others, ranges)
    return number


def _check_port(field: str, port: ServicePort, others: OtherServices, ranges: ServiceRanges) -> None:
    number = port.node_port or 0
    value = (number, port.protocol or "TCP")
    if not ranges.first_port <= number <= ranges.last_port and not others.is_unchanged(value):
        valid = f"The range of valid ports is {ranges.first_port}-{ranges.last_port}"
        raise invalid(field, f"Invalid value: {number}: provided port is not in the valid range. {valid}")
    if others.blocks(value):
        raise invalid(field, f"Invalid value: {number}: provided port is already allocated")


def _free_port(service: Service, index: int, own: set[int], others: OtherServices, ranges: ServiceRanges) -> int:
    count = ranges.last_port - ranges.first_port + 1
    for offset in allocation_order(service, count, min(_STATIC_PORTS, count // 32)):
        number = ranges.first_port + offset
        if number not in own and not others.hold_port(number):
            return number
    message = f"the node port range {ranges.first_port}-{ranges.last_port} is full: delete unused Services"
    raise invalid(f"spec.ports[{index}].nodePort", message)


# -- Cluster IPs and conflicts --


def _release_conflicts(service: Service, others: OtherServices) -> Service:
    """Return the Service without the addresses that an older Service holds."""
    if any(map(others.blocks, service.spec.held_cluster_ips)):
        service = _spec(service, cluster_ip=None, cluster_ips=())
    clashing = set(filter(others.blocks, service.spec.held_node_ports))
    if (service.spec.health_check_node_port, "TCP") in clashing:
        service = _spec(service, health_check_node_port=None)
    if clashing:
        service = _spec(
            service,
            ports=tuple(
                _port(port, None) if (port.node_port, port.protocol or "TCP") in clashing else port
                for port in service.spec.ports
            ),
        )
    return service


def _spec(service: Service, **changes: object) -> Service:
    spec = msgspec.structs.replace(service.spec, **changes)
    return service if spec == service.spec else msgspec.structs.replace(service, spec=spec)


def _port(port: ServicePort, node_port: int | None) -> ServicePort:
    return port if port.node_port == node_port else msgspec.structs.replace(port, node_port=node_port)


def _age(service: Service) -> tuple[float, str]:
    return (service.metadata.created_seconds, service.metadata.uid)


def _with_cluster_ips(service: Service, others: OtherServices, ranges: ServiceRanges) -> Service:
    """Return the Service with its cluster IPs, keeping any that it requests.

    Raises Invalid, naming the field, if they cannot be allocated.
    """
    spec = service.spec
    if spec.type == "ExternalName":
        return service
    families = _families(spec, ranges.networks)
    if spec.cluster_ip == HEADLESS:
        return _changed(service, ip_families=families, cluster_ips=(HEADLESS,))
    requested: dict[str, str] = {}
    for address in spec.cluster_ips or ((spec.cluster_ip,) if spec.cluster_ip else ()):
        requested[_family(address)] = address
    if spec.cluster_ip and _family(spec.cluster_ip) != families[0]:
        raise invalid(
            "spec.clusterIP",
            f"{spec.cluster_ip} is not an {families[0]} address, as the first entry of ipFamilies requires",
        )
    assigned = []
    for family in families:
        address = requested.get(family, "")
        if address:
            field = "spec.clusterIP" if family == families[0] else "spec.clusterIPs[1]"
            _check_cluster_ip(field, address, others, ranges)
        assigned.append(address or _free_cluster_ip(service, others, ranges, family))
    return _changed(service, ip_families=families, cluster_ip=assigned[0], cluster_ips=tuple(assigned))


def allocation_order(service: Service, count: int, low: int) -> Iterator[int]:
    """Yield the offsets 0 to ``count - 1`` in allocation order.

    The upper part comes first, starting at an offset hashed from the Service's name.
    """
    name = f"{service.metadata.namespace}/{service.metadata.name}".encode()
    start = int.from_bytes(hashlib.blake2b(name, digest_size=8).digest(), "big")
    upper = count - low
    for step in range(upper):
        yield low + (start + step) % upper
    yield from range(low)


def invalid(field: str, message: str) -> Invalid:
    return Invalid(f"{field}: {message}", (Cause(field, message),))


def _families(spec: ServiceSpec, networks: Networks) -> tuple[str, ...]:
    families = spec.ip_families or FAMILIES[:1]
    policy = spec.ip_family_policy or "SingleStack"
    if policy == "SingleStack":
        families = families[:1]
    elif len(families) == 1:
        families = (*families, *(other for other in FAMILIES if other not in families))
    if spec.cluster_ip == HEADLESS and not spec.selector:  # neither the Service nor its endpoints use a cluster range
        return families
    missing = [family for family in families if family not in networks]
    if missing and policy == "PreferDualStack" and families[0] in networks:
        return families[:1]
    if missing:
        problem = f"this cluster has no {missing[0]} range for Services"
        hint = ": set spec.network.serviceCIDRv6 in ClusterSettings cluster" if missing[0] == "IPv6" else ""
        raise invalid("spec.ipFamilies" if families[0] == missing[0] else "spec.ipFamilyPolicy", problem + hint)
    return families


def _check_cluster_ip(field: str, text: str, others: OtherServices, ranges: ServiceRanges) -> None:
    family = _family(text)
    try:
        address = parse_address(text)
    except ValueError:
        raise invalid(field, f"{text!r} is not an {family} address or None") from None
    is_offered = any(contains_usable_address(each, address) for each in ranges.open_networks(others.view, family))
    if not is_offered and not others.is_own(text):
        message = f"{text} is not in the service range {ranges.networks[family]}"
        for added in added_ranges(others.view):
            if any(address in each for each in networks_of(added)) and (
                obstacle := ranges.obstacle(others.view, added)
            ):
                message += f", and ServiceCIDR {added.metadata.name} is not ready ({obstacle.message})"
                break
        raise invalid(field, message)
    if others.blocks(text):
        raise invalid(field, f'Invalid value: "{text}": failed to allocate IP {text}: provided IP is already allocated')


def _free_cluster_ip(service: Service, others: OtherServices, ranges: ServiceRanges, family: str) -> str:
    for network in ranges.open_networks(others.view, family):
        for address in _addresses(service, network):
            if not others.hold(address):
                return address
    remedy = "delete unused Services, or add a range with a ServiceCIDR"
    raise invalid("spec.clusterIP", f"the service range {ranges.networks[family]} is full: {remedy}")


def _addresses(service: Service, network: Network) -> Iterator[str]:
    usable = min(network.num_addresses - 2, _SEARCHED_MAX)
    low = min(max(16, usable // 16), 256, usable)
    return (str(network.network_address + 1 + offset) for offset in allocation_order(service, usable, low))


def _family(text: str) -> str:
    return FAMILIES[1] if ":" in text else FAMILIES[0]


def _changed(service: Service, **changes: object) -> Service:
    spec = msgspec.structs.replace(service.spec, **changes)
    return service if spec == service.spec else msgspec.structs.replace(service, spec=spec)
