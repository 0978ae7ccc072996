"""Maintain the Service ``kubernetes`` in namespace default: how pods find the masters' API, by name and by address.

Its address is the first of the service range, which masters have in their certificates. Its endpoints are the masters
that the leader reaches. What users change of the Service stays as they want it; what they delete comes back.

Source: Kubernetes, "Accessing the Kubernetes API from a Pod".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import structlog
import trio

from orchestr8.api.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointAddress,
    EndpointConditions,
    EndpointPort,
    Endpoints,
    EndpointSlice,
    EndpointSubset,
    Service,
    ServicePort,
    ServiceSpec,
    SliceEndpointPort,
)
from orchestr8.clock import Clock
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.endpoint_mirroring import SKIP_MIRROR
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.dns_service import missing_dns_service
from orchestr8.names import NameGenerator
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Update, Write
from orchestr8.store.view import View
from orchestr8.wakeup import next_tick

NAMESPACE, NAME = "default", "kubernetes"
_LOOK_SECONDS = 2.0
_PORT = 443
_LABELS = {"component": "apiserver", "provider": "kubernetes"}

_log = structlog.get_logger("orchestr8.master")


def api_server_names(service_cidr: str) -> tuple[str, ...]:
    """Return the names and the address by which pods reach the masters: their certificates must contain them."""
    names = (NAME, f"{NAME}.{NAMESPACE}", f"{NAME}.{NAMESPACE}.svc", f"{NAME}.{NAMESPACE}.svc.cluster.local")
    return (_address(service_cidr), *names)


def decide(view: View, masters: Iterable[str], api_port: int, service_cidr: str) -> Plan:
    """Plan the Service and its endpoints, and the other Service that every cluster has.

    ``masters``: ``host:port`` of each that is reached; one whose host is no address that pods reach is left out.
    """
    writes: list[Write] = []
    if view.get(Service, NAMESPACE, NAME) is None:
        writes.append(Create(_service(api_port, service_cidr)))
    addresses = sorted(set(_addresses(masters)))
    endpoints, endpoint_slice = _endpoints(addresses, api_port), _slice(addresses, api_port)
    writes += _kept(view, endpoint_slice, endpoints=endpoint_slice.endpoints, ports=endpoint_slice.ports)
    writes += _kept(view, endpoints, subsets=endpoints.subsets)
    return Plan((*writes, *missing_dns_service(view, service_cidr)))


def _kept(view: View, wanted: Endpoints | EndpointSlice, **fields: Any) -> Iterator[Write]:
    """Create the object if it does not exist; otherwise update only these fields, the others are the user's."""
    stored = view.get(type(wanted), NAMESPACE, NAME)
    if stored is None:
        yield Create(wanted)
    elif (changed := msgspec.structs.replace(stored, **fields)) != stored:
        yield Update(changed)


async def maintain_kubernetes_service(
    leadership: Leadership,
    store: ReplicatedStore,
    clock: Clock,
    names: NameGenerator,
    *,
    api_port: int,
    service_cidr: str,
) -> None:
    """Maintain the Service during one term of leadership, until cancelled. Writes only when something changed."""
    settled: tuple[int, list[str]] | None = None  # the revision and the masters for which nothing was to be done
    while True:
        known, reached = store.members().members, {store.node_id, *store.connected}
        masters = [member.address for name, member in known.items() if name in reached]
        view = store.view()
        if settled != (view.revision, masters):
            plan = decide(view, masters, api_port, service_cidr)
            settled = None if plan.writes else (view.revision, masters)
            try:
                for txn in transactions(view, Key("Service", NAMESPACE, NAME), plan, clock.now(), names):
                    await leadership.propose(txn)
            except Orchestr8Error as error:
                _log.info("the Service of the masters is not written yet", why=error.message)
        await trio.sleep_until(next_tick(_LOOK_SECONDS))


def _addresses(masters: Iterable[str]) -> Iterator[str]:
    for master in masters:
        try:
            address = ipaddress.IPv4Address(master.rpartition(":")[0])
        except ValueError:
            continue
        if not address.is_loopback:
            yield str(address)


def _service(api_port: int, service_cidr: str) -> Service:
    address = _address(service_cidr)
    port = ServicePort(name="https", port=_PORT, target_port=api_port, protocol="TCP")
    spec = ServiceSpec(type="ClusterIP", cluster_ip=address, cluster_ips=(address,), ports=(port,))
    return apply_defaults(Service(metadata=ObjectMeta(name=NAME, namespace=NAMESPACE, labels=_LABELS), spec=spec))


def _address(service_cidr: str) -> str:
    return str(ipaddress.IPv4Network(service_cidr)[1])


def _endpoints(addresses: list[str], api_port: int) -> Endpoints:
    port = EndpointPort(name="https", port=api_port, protocol="TCP")
    ready = tuple(EndpointAddress(ip=address) for address in addresses)
    return Endpoints(
        metadata=ObjectMeta(name=NAME, namespace=NAMESPACE, labels={SKIP_MIRROR: "true"}),
        subsets=(EndpointSubset(addresses=ready, ports=(port,)),) if ready else (),
    )


def _slice(addresses: list[str], api_port: int) -> EndpointSlice:
    ready = EndpointConditions(ready=True)
    return EndpointSlice(
        metadata=ObjectMeta(name=NAME, namespace=NAMESPACE, labels={SERVICE_NAME: NAME}),
        address_type="IPv4",
        endpoints=tuple(Endpoint(addresses=(address,), conditions=ready) for address in addresses),
        ports=(SliceEndpointPort(name="https", port=api_port, protocol="TCP"),),
    )
