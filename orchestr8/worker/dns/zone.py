"""Computes the records of the cluster zone. Pure apart from the objects that it indexes; uses no DNS library.

This follows Kubernetes' "DNS-Based Service Discovery", version 1.1. ``records(name)`` returns all records of a name, an
empty mapping for an empty non-terminal, and None for a name that does not exist. Names are lower case with no trailing
dot. A headless Service resolves to its ready endpoints; with publishNotReadyAddresses, the endpoints controller marks
all endpoints as ready.

As an extension, an annotation can give a Service aliases, such as ``my_db``, that are not valid Service names.
Another annotation makes a headless Service resolve to the cluster IP of a second Service, which does not change when a
pod is replaced. Its own pods still get the pods' addresses, because servers often listen on the address of their name.
So does an alias that starts with ``tasks.``, as in Swarm.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.meta import Object
from orchestr8.api.network.dns_service import DNS_SERVICE, dns_service
from orchestr8.api.network.service import SERVICE_NAME, Endpoint, EndpointSlice, Service
from orchestr8.api.well_known import DNS_ALIASES, RESOLVES_TO
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.util.addresses import parse_address
from orchestr8.worker.dns.base import ADDRESS, DockerClient

SPECIFICATION = "1.1.0"
_KINDS = ("Service", "EndpointSlice")
_PROTOCOLS = ("_tcp", "_udp", "_sctp")
_ALIASES_MAX = 64  # per Service, because every node stores them all
_FAMILIES = {4: "A", 6: "AAAA"}
# Configurations for nginx, HAProxy and others use this name as their resolver. This is the fallback if the Service does
# not exist.
_KUBE_DNS = dns_service(ADDRESS)

Names = Mapping[tuple[str, str, str], Object]


class SrvTarget(msgspec.Struct, frozen=True, order=True):
    """The data of an SRV record."""

    weight: int
    port: int
    host: str


Records = Mapping[str, tuple[str | SrvTarget, ...]]  # record data by type, in a stable order


class Zone:
    """The cluster zone. ``generation`` increases with every change that may affect an answer."""

    def __init__(self) -> None:
        self.generation = 0
        self._objects: dict[tuple[str, str, str], Object] = {}
        self._slices: dict[tuple[str, str], dict[str, EndpointSlice]] = {}
        self._namespaces: dict[str, int] = {}
        self._aliased: dict[tuple[str, str], dict[str, Service]] = {}  # by (namespace, alias), then by Service name
        # Keyed by address, then by the object that defines the name.
        self._ptr_names: dict[str, dict[tuple[str, str, str], str]] = {}

    def update(self, objects: Names) -> None:
        """Replace the objects. They are compared by identity, so unchanged objects cost nothing."""
        relevant = {name: obj for name, obj in objects.items() if name[0] in _KINDS}
        gone = [name for name in self._objects if name not in relevant]
        new = [name for name, obj in relevant.items() if self._objects.get(name) is not obj]
        for name in (*gone, *new):
            with ErrorBoundary("a DNS record", object=name):
                self._remove(name)
        for name in new:
            with ErrorBoundary("a DNS record", object=name):
                self._add(name, relevant[name])
        if gone or new:
            self.generation += 1

    def records(self, name: str, client: DockerClient | None = None) -> Records | None:
        if name == OWN_DOMAIN:
            return {"NS": (f"ns.dns.{OWN_DOMAIN}",)}
        if not name.endswith(f".{OWN_DOMAIN}"):
            return None
        match name.removesuffix(f".{OWN_DOMAIN}").split(".")[::-1]:
            case ["dns-version"]:
                return {"TXT": (SPECIFICATION,)}
            case ["dns"] | ["svc"] | ["pod"]:
                return {}
            case ["dns", "ns"]:
                return {"A": (ADDRESS,)}
            case ["pod", namespace]:
                return {} if namespace else None
            case ["pod", _, dashed]:
                return _dashed_address_records(dashed)
            case ["svc", "kube-system"]:
                return {}
            case ["svc", "kube-system", "kube-dns", *rest] if ("Service", *DNS_SERVICE) not in self._objects:
                return self._service_records(_KUBE_DNS, rest)
            case ["svc", namespace]:
                return {} if self._namespaces.get(namespace) else None
            case ["svc", namespace, service, *rest]:
                service_object = self._objects.get(("Service", namespace, service))
                own = None
                if isinstance(service_object, Service):
                    own = (
                        self._service_records(service_object, rest)
                        if rest
                        else self._name_records(service_object, client)
                    )
                if own is None and (rest or service_object is None):
                    return self._alias_records(namespace, ".".join((*reversed(rest), service)), client)
                return own
        return None

    def ptr_names(self, address: str) -> tuple[str, ...]:
        """Return the PTR names of an address. A Service's name comes before those of its endpoints."""
        return tuple(name for _, name in sorted(self._ptr_names.get(address, {}).items(), reverse=True))

    # -- one Service ----------------------------------------------------------------------------------------

    def _name_records(self, service: Service, client: DockerClient | None) -> Records | None:
        """Return the records of the Service's own name."""
        records, metadata = self._service_records(service, []), service.metadata
        stable = self._objects.get(("Service", metadata.namespace, metadata.annotations.get(RESOLVES_TO, "")))
        if not isinstance(stable, Service) or _is_headless(stable) or not service.spec.is_headless:
            return records
        stable_records = _addresses(_cluster_ips(stable))
        if client is None or not _selects(service, client):
            return stable_records
        # The pod may ask before it is published as an endpoint.
        own = (address for address in client.addresses if _family(address) in stable_records)
        return _addresses((*own, *(str(address) for data in (records or {}).values() for address in data)))

    def _service_records(self, service: Service, rest: list[str]) -> Records | None:
        if service.spec.type == "ExternalName":
            host = (service.spec.external_name or "").rstrip(".").lower()
            return {"CNAME": (host,)} if host and not rest else None
        endpoints = list(self._ready_endpoints(service))
        match rest:
            case []:
                if not _is_headless(service):
                    return _addresses(_cluster_ips(service))
                return _addresses(address for each, _ in endpoints for address in each.addresses[:1]) or None
            case [protocol] if protocol in _PROTOCOLS:
                has = any(f"_{(port.protocol or 'TCP').lower()}" == protocol for port in service.spec.ports)
                return {} if has else None
            case [hostname]:
                with_hostname = [each for each, _ in endpoints if _hostname(each) == hostname]
                return _addresses(address for each in with_hostname for address in each.addresses[:1]) or None
            case [protocol, port] if protocol in _PROTOCOLS and port.startswith("_"):
                return self._srv_records(service, endpoints, protocol[1:], port[1:])
        return None

    def _alias_records(self, namespace: str, alias: str, client: DockerClient | None) -> Records | None:
        """Return the addresses of all Services with this alias."""
        services = sorted(self._aliased.get((namespace, alias), {}).items())
        of_pods = alias.startswith("tasks.")
        records = (
            (self._service_records(service, []) if of_pods else self._name_records(service, client)) or {}
            for _, service in services
        )
        return _addresses(str(address) for each in records for data in each.values() for address in data) or None

    def _srv_records(
        self, service: Service, endpoints: list[tuple[Endpoint, EndpointSlice]], protocol: str, port_name: str
    ) -> Records | None:
        """Return the SRV records of a port. A port without a name has none."""
        if not _is_headless(service):
            ports = {
                port.port
                for port in service.spec.ports
                if (port.name or "").lower() == port_name and (port.protocol or "TCP").lower() == protocol
            }
            targets = {(port, _fqdn(service)) for port in ports}
        else:
            targets = {
                (port.number, f"{_hostname(each)}.{_fqdn(service)}")
                for each, part in endpoints
                for port in part.ports
                if (port.name or "").lower() == port_name and (port.protocol or "TCP").lower() == protocol
                if port.number
            }
        weight = max(1, 100 // len(targets)) if targets else 0
        return {"SRV": tuple(SrvTarget(weight, *target) for target in sorted(targets))} if targets else None

    def _ready_endpoints(self, service: Service) -> Iterator[tuple[Endpoint, EndpointSlice]]:
        for _, part in sorted(self._slices.get((service.metadata.namespace, service.metadata.name), {}).items()):
            for endpoint in part.endpoints:
                if endpoint.addresses and endpoint.is_ready and _family(endpoint.addresses[0]):
                    yield endpoint, part

    # -- changes --------------------------------------------------------------------------------------------

    def _add(self, name: tuple[str, str, str], obj: Object) -> None:
        self._objects[name] = obj
        _, namespace, own_name = name
        if isinstance(obj, Service):
            self._namespaces[namespace] = self._namespaces.get(namespace, 0) + 1
            for address in _cluster_ips(obj):
                self._ptr_names.setdefault(address, {})[name] = _fqdn(obj)
            for alias in _aliases(obj):
                self._aliased.setdefault((namespace, alias), {})[own_name] = obj
        elif isinstance(obj, EndpointSlice):
            service = obj.metadata.labels.get(SERVICE_NAME, "")
            self._slices.setdefault((namespace, service), {})[own_name] = obj
            for address, endpoint in _reverse(obj):
                fqdn = f"{_hostname(endpoint)}.{service}.{namespace}.svc.{OWN_DOMAIN}"
                self._ptr_names.setdefault(address, {})[name] = fqdn

    def _remove(self, name: tuple[str, str, str]) -> None:
        obj = self._objects.pop(name, None)
        _, namespace, own_name = name
        addresses: Iterable[str] = ()
        if isinstance(obj, Service):
            self._namespaces[namespace] -= 1
            if not self._namespaces[namespace]:
                del self._namespaces[namespace]
            addresses = _cluster_ips(obj)
            for alias in _aliases(obj):
                del self._aliased[(namespace, alias)][own_name]
                if not self._aliased[(namespace, alias)]:
                    del self._aliased[(namespace, alias)]
        elif isinstance(obj, EndpointSlice):
            parts = self._slices[(namespace, obj.metadata.labels.get(SERVICE_NAME, ""))]
            del parts[own_name]
            if not parts:
                del self._slices[(namespace, obj.metadata.labels.get(SERVICE_NAME, ""))]
            addresses = [address for address, _ in _reverse(obj)]
        for address in addresses:
            names = self._ptr_names.get(address, {})
            names.pop(name, None)
            if not names:
                self._ptr_names.pop(address, None)


def _aliases(service: Service) -> set[str]:
    written = service.metadata.annotations.get(DNS_ALIASES, "").split(",", _ALIASES_MAX)[:_ALIASES_MAX]
    return {alias.strip().lower() for alias in written} - {""}


def _selects(service: Service, client: DockerClient) -> bool:
    selector = service.spec.selector
    return (
        client.namespace == service.metadata.namespace and bool(selector) and selector.items() <= client.labels.items()
    )


def _is_headless(service: Service) -> bool:
    return not _cluster_ips(service)


def _cluster_ips(service: Service) -> tuple[str, ...]:
    addresses = service.spec.cluster_ips or ((service.spec.cluster_ip,) if service.spec.cluster_ip else ())
    return tuple(str(parse_address(ip)) for ip in addresses if _family(ip))


def _hostname(endpoint: Endpoint) -> str:
    """Return the endpoint's hostname, which defaults to its address with dashes."""
    return (endpoint.hostname or endpoint.addresses[0].replace(".", "-").replace(":", "-")).lower()


def _reverse(part: EndpointSlice) -> Iterator[tuple[str, Endpoint]]:
    for endpoint in part.endpoints:
        if endpoint.addresses and endpoint.is_ready and _family(endpoint.addresses[0]):
            yield str(parse_address(endpoint.addresses[0])), endpoint


def _fqdn(service: Service) -> str:
    return f"{service.metadata.name}.{service.metadata.namespace}.svc.{OWN_DOMAIN}"


def _addresses(addresses: Iterable[str]) -> Records:
    by_type: dict[str, dict[str | SrvTarget, None]] = {}
    for address in addresses:
        family = _family(address)
        if family:
            by_type.setdefault(family, {})[address] = None
    return {family: tuple(each) for family, each in by_type.items()}


def _family(address: str) -> str:
    """Return A or AAAA, or "" for anything that is not an address, such as a headless Service's "None"."""
    try:
        return _FAMILIES[parse_address(address).version]
    except ValueError:
        return ""


def _dashed_address_records(dashed: str) -> Records | None:
    """Return the address for a name such as ``10-70-1-5``, whether or not a pod has that address."""
    text = dashed.replace("-", ".") if dashed.count("-") == 3 and "--" not in dashed else dashed.replace("-", ":")
    return _addresses((text,)) or None
