"""Maintain the ``kubernetes`` Service in the default namespace, through which pods reach the API server.

Its IP is the first address of the Service CIDR, which is included in the masters' certificates. Its endpoints are the
masters that the leader can reach. User changes to the Service are preserved, and deleted objects are re-created.

Source: Kubernetes, "Accessing the Kubernetes API from a Pod".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import structlog
import trio

from orchestr8.api.machinery.defaults import apply_defaults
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
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.network.dns_service import missing_dns_service
from orchestr8.master.controllers.network.endpoint_mirroring import SKIP_MIRROR
from orchestr8.master.controllers.transactions import transactions
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Update, Write
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.wakeup import next_tick

NAMESPACE, NAME = "default", "kubernetes"
_POLL_SECONDS = 2.0
_PORT = 443
_LABELS = {"component": "apiserver", "provider": "kubernetes"}

_log = structlog.get_logger("orchestr8.master")


def api_server_names(service_cidr: str) -> tuple[str, ...]:
    """Return the names and IP address that pods use to reach the API server. Master certificates must include them."""
    names = (NAME, f"{NAME}.{NAMESPACE}", f"{NAME}.{NAMESPACE}.svc", f"{NAME}.{NAMESPACE}.svc.cluster.local")
    return (_address(service_cidr), *names)


def decide(view: View, masters: Iterable[str], api_port: int, service_cidr: str) -> Plan:
    """Plan the Service, its endpoints and the ``kube-dns`` Service.

    ``masters`` holds the ``host:port`` of each reachable master. Hosts that are not non-loopback IPv4 addresses are
    skipped.
    """
    writes: list[Write] = []
    if view.get(Service, NAMESPACE, NAME) is None:
        writes.append(Create(_service(api_port, service_cidr)))
    addresses = sorted(set(_addresses(masters)))
    endpoints, endpoint_slice = _endpoints(addresses, api_port), _slice(addresses, api_port)
    writes += _create_or_update(view, endpoint_slice, endpoints=endpoint_slice.endpoints, ports=endpoint_slice.ports)
    writes += _create_or_update(view, endpoints, subsets=endpoints.subsets)
    return Plan((*writes, *missing_dns_service(view, service_cidr)))


def _create_or_update(view: View, desired: Endpoints | EndpointSlice, **fields: Any) -> Iterator[Write]:
    """Create the object if it is missing. Otherwise update only ``fields``; the rest belongs to the user."""
    stored = view.get(type(desired), NAMESPACE, NAME)
    if stored is None:
        yield Create(desired)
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
    """Maintain the Service for one leadership term, until cancelled. Writes only if something changed."""
    settled: tuple[int, list[str]] | None = None  # revision and masters of the last check that found nothing to do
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
                _log.info("cannot write the kubernetes Service; will retry", why=error.message)
        await trio.sleep_until(next_tick(_POLL_SECONDS))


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
