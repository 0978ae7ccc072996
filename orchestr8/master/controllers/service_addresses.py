"""Assign addresses to Services: cluster IPs, and a node port for each port that wants one.

The API server calls ``allocate`` while it admits a Service, so that the answer to POST already has them. Two masters
may then choose the same one at the same time; the controller finds that and gives the younger Service another.

A Service gets a cluster IP of each family that it wants and the cluster has a range of: spec.ipFamilies names them, and
a policy other than SingleStack adds the other one. A search starts where the Service's name decides and goes up from
there, so that an address is seldom reused soon and no randomness is needed. The lower part of each range is left for
addresses that users ask for. Ranges that ServiceCIDRs add are searched when the range of the settings is used up.

Source: Kubernetes, "Service ClusterIP allocation", "IPv4/IPv6 dual-stack", "NodePort" and port ranges.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.addresses import Network, parse_address
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.network.ip_addresses import IPAddress
from orchestr8.api.network.service import HEADLESS, Service, ServicePort, ServiceSpec
from orchestr8.errors import Cause, Invalid
from orchestr8.master import settings
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.service_ranges import Networks, ServiceRanges, added_ranges, networks_of, offers
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Update
from orchestr8.store.view import Change, View

_PROTOCOLS = ("TCP", "UDP", "SCTP")
_WITH_NODE_PORTS = ("NodePort", "LoadBalancer")
_PORTS_KEPT_LOW = 86  # of the default 2,768 node ports
FAMILIES = ("IPv4", "IPv6")
_LOOKED_AT_MAX = 65_536  # places of a large range; so many Services there never are


class OtherServices:
    """Answers whether other Services than this one hold a cluster IP, or a node port: (number, protocol).

    ``only_older``: younger ones must give way, so what they hold is not free, but this Service may keep it.
    """

    def __init__(self, view: View, service: Service, *, only_older: bool = False) -> None:
        self.view = view
        self._service = service
        self._only_older = only_older

    def hold(self, place: str | tuple[int, str]) -> bool:
        return any(True for _ in self._holders(place)) or self._is_reserved(place)

    def hold_port(self, number: int) -> bool:
        """Answer for a port of any protocol."""
        return any(self.hold((number, protocol)) for protocol in _PROTOCOLS)

    def keep(self, place: str | tuple[int, str]) -> bool:
        """Answer whether this Service may not hold it."""
        holders = self._holders(place)
        return any(not self._only_older or _age(each) < _age(self._service) for each in holders) or self._is_reserved(
            place
        )

    def is_unchanged(self, port: tuple[int, str]) -> bool:
        """Return whether an update keeps a stored node port, which stays allowed even if the range has shrunk.

        The controller (``only_older``) still reports such a port.
        """
        return not self._only_older and self.is_own(port)

    def is_own(self, address: str | tuple[int, str]) -> bool:
        """Answer whether this Service is stored with the address: it keeps that, whatever becomes of its range."""
        return any(each.metadata.uid == self._service.metadata.uid for each in self.view.services_holding(address))

    def _is_reserved(self, place: str | tuple[int, str]) -> bool:
        """Answer whether an IPAddress keeps it for something that is no Service. A Service that has it keeps it."""
        address = self.view.get(IPAddress, "", place) if isinstance(place, str) else None
        if address is None or self.view.services_holding(place):
            return False
        return bool(address.spec.parent_ref.group) or address.spec.parent_ref.resource != "services"

    def _holders(self, place: str | tuple[int, str]) -> Iterator[Service]:
        uid = self._service.metadata.uid
        return (each for each in self.view.services_holding(place) if each.metadata.uid != uid)


def allocate(service: Service, view: View, ranges: ServiceRanges) -> Service:
    """Return ``service`` with everything that its type needs; what it asks for is kept.

    Raises Invalid, naming the field, when what it asks for is taken or out of range, or when a range is used up.
    """
    return _allocate(service, OtherServices(view, service), ranges)


def _allocate(service: Service, others: OtherServices, ranges: ServiceRanges) -> Service:
    return _with_node_ports(_with_cluster_ips(service, others, ranges), others, ranges)


def decide(view: View, key: Key, now: Moment, ranges: ServiceRanges) -> Plan:
    """Plan the addresses of one Service. The oldest holder of an address keeps it."""
    service = view.get(Service, key.namespace, key.name)
    if service is None:
        return NOTHING
    ranges = ranges.with_ipv6(_ipv6_range(settings.cluster_settings(view)))
    others = OtherServices(view, service, only_older=True)
    released = _release(service, others)
    try:
        repaired = _allocate(released, others, ranges)
    except Invalid as error:
        return Plan(events=(PlannedEvent(service, "Warning", "AddressNotAvailable", error.message),))
    if repaired == service:
        return NOTHING
    message = f"another Service holds the same address: now {repaired.spec.cluster_ip}"
    notes = (PlannedEvent(service, "Warning", "AddressConflict", message),) if released != service else ()
    return Plan((Update(repaired),), notes)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a Service's own key and those that hold one of its addresses; all when the cluster gets another range."""
    after = change.after.obj if change.after is not None else None
    if isinstance(after, Service):
        yield change.key
        places: tuple[str | tuple[int, str], ...] = (*after.spec.held_cluster_ips, *after.spec.held_node_ports)
        for place in places:
            yield from (key_of(each) for each in view.services_holding(place) if key_of(each) != change.key)
    elif isinstance(after, ClusterSettings):
        before = change.before.obj if change.before is not None else None
        if not isinstance(before, ClusterSettings) or _ipv6_range(before) != _ipv6_range(after):
            yield from all_keys(view)


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("Service"))


def _ipv6_range(wanted: ClusterSettings) -> str | None:
    return wanted.spec.network.service_cidr_v6


# -- node ports -----------------------------------------------------------------------------------------------


def _with_node_ports(service: Service, others: OtherServices, ranges: ServiceRanges) -> Service:
    """Return the Service with node ports where its type has them, without where it has not."""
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
    """Return the port where balancers ask a node for endpoints; only traffic that may not leave the node needs it."""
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
    place = (number, port.protocol or "TCP")
    if not ranges.first_port <= number <= ranges.last_port and not others.is_unchanged(place):
        valid = f"The range of valid ports is {ranges.first_port}-{ranges.last_port}"
        raise invalid(field, f"Invalid value: {number}: provided port is not in the valid range. {valid}")
    if others.keep(place):
        raise invalid(field, f"Invalid value: {number}: provided port is already allocated")


def _free_port(service: Service, index: int, own: set[int], others: OtherServices, ranges: ServiceRanges) -> int:
    count = ranges.last_port - ranges.first_port + 1
    for offset in allocation_order(service, count, min(_PORTS_KEPT_LOW, count // 32)):
        number = ranges.first_port + offset
        if number not in own and not others.hold_port(number):
            return number
    message = f"the node port range {ranges.first_port}-{ranges.last_port} is used up: delete unused Services"
    raise invalid(f"spec.ports[{index}].nodePort", message)


# -- both -------------------------------------------------------------------------------------------------------


def _release(service: Service, others: OtherServices) -> Service:
    """Return the Service without the addresses that an older Service holds."""
    if any(map(others.keep, service.spec.held_cluster_ips)):
        service = _spec(service, cluster_ip=None, cluster_ips=())
    clashing = set(filter(others.keep, service.spec.held_node_ports))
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
    """Return the Service with its cluster IPs; what it asks for is kept.

    Raises Invalid, naming the field, when that cannot be.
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
        raise invalid("spec.clusterIP", f"{spec.cluster_ip} is not an {families[0]} address, the first of ipFamilies")
    assigned = []
    for family in families:
        address = requested.get(family, "")
        if address:
            field = "spec.clusterIP" if family == families[0] else "spec.clusterIPs[1]"
            _check(field, address, others, ranges)
        assigned.append(address or _free(service, others, ranges, family))
    return _changed(service, ip_families=families, cluster_ip=assigned[0], cluster_ips=tuple(assigned))


def allocation_order(service: Service, count: int, low: int) -> Iterator[int]:
    """Yield the offsets 0 to ``count - 1`` in the order of allocation.

    The upper part comes first, beginning where the Service's name decides.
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
    if spec.cluster_ip == HEADLESS and not spec.selector:  # neither it nor its endpoints take an address from here
        return families
    missing = [family for family in families if family not in networks]
    if missing and policy == "PreferDualStack" and families[0] in networks:
        return families[:1]
    if missing:
        what = f"this cluster has no {missing[0]} range for Services"
        hint = ": set spec.network.serviceCIDRv6 of ClusterSettings cluster" if missing[0] == "IPv6" else ""
        raise invalid("spec.ipFamilies" if families[0] == missing[0] else "spec.ipFamilyPolicy", what + hint)
    return families


def _check(field: str, text: str, others: OtherServices, ranges: ServiceRanges) -> None:
    family = _family(text)
    try:
        address = parse_address(text)
    except ValueError:
        raise invalid(field, f"{text!r} is not an {family} address or None") from None
    is_offered = any(offers(each, address) for each in ranges.open_networks(others.view, family))
    if not is_offered and not others.is_own(text):
        message = f"{text} is not in the service range {ranges.networks[family]}"
        for added in added_ranges(others.view):
            if any(address in each for each in networks_of(added)) and (why := ranges.obstacle(others.view, added)):
                message += f", and ServiceCIDR {added.metadata.name} is not ready ({why.message})"
                break
        raise invalid(field, message)
    if others.keep(text):
        raise invalid(field, f'Invalid value: "{text}": failed to allocate IP {text}: provided IP is already allocated')


def _free(service: Service, others: OtherServices, ranges: ServiceRanges, family: str) -> str:
    for network in ranges.open_networks(others.view, family):
        for address in _addresses(service, network):
            if not others.hold(address):
                return address
    remedy = "delete unused Services, or add a range with a ServiceCIDR"
    raise invalid("spec.clusterIP", f"the service range {ranges.networks[family]} is used up: {remedy}")


def _addresses(service: Service, network: Network) -> Iterator[str]:
    usable = min(network.num_addresses - 2, _LOOKED_AT_MAX)
    low = min(max(16, usable // 16), 256, usable)
    return (str(network.network_address + 1 + offset) for offset in allocation_order(service, usable, low))


def _family(text: str) -> str:
    return FAMILIES[1] if ":" in text else FAMILIES[0]


def _changed(service: Service, **changes: object) -> Service:
    spec = msgspec.structs.replace(service.spec, **changes)
    return service if spec == service.spec else msgspec.structs.replace(service, spec=spec)
