"""Mirror the user-written Endpoints of a selectorless Service into EndpointSlices, which nodes route by. Pure.

Each subset becomes one slice per address family. Users who write their own slices opt out with the label
``endpointslice.kubernetes.io/skip-mirror: "true"`` on the Endpoints.

Source: Kubernetes, "EndpointSlices" (EndpointSlice mirroring).
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.meta import ObjectMeta, owner_reference, with_metadata
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointAddress,
    EndpointConditions,
    Endpoints,
    EndpointSlice,
    EndpointSubset,
    Service,
    SliceEndpointPort,
)
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.endpoint_slices import MANAGED_BY
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Update, Write
from orchestr8.store.view import Change, View

SKIP_MIRROR = "endpointslice.kubernetes.io/skip-mirror"
_MIRROR = "endpointslicemirroring-controller.k8s.io"
_ADDRESSES_MAX = 1_000  # per subset; further addresses are dropped, as in Kubernetes


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the slices of one Endpoints object, or delete them if it no longer exists."""
    endpoints = view.get(Endpoints, key.namespace, key.name)
    service = view.get(Service, key.namespace, key.name)
    is_mirrored = (
        endpoints is not None
        and endpoints.metadata.deletion_timestamp is None
        and endpoints.metadata.labels.get(SKIP_MIRROR) != "true"
        and service is not None
        and not service.spec.selector
    )
    desired = {each.metadata.name: each for each in _slices(endpoints)} if endpoints is not None and is_mirrored else {}
    writes: list[Write] = []
    selector = selectors.from_labels({SERVICE_NAME: key.name, MANAGED_BY: _MIRROR})
    for stored in view.matching(EndpointSlice, key.namespace, selector):
        new = desired.pop(stored.metadata.name, None)
        if new is None or new.address_type != stored.address_type:
            writes.append(Remove(stored))
        elif (new.endpoints, new.ports, new.metadata.labels) != (
            stored.endpoints,
            stored.ports,
            stored.metadata.labels,
        ):
            labelled = with_metadata(stored, labels=new.metadata.labels)
            writes.append(Update(msgspec.structs.replace(labelled, endpoints=new.endpoints, ports=new.ports)))
    return Plan((*writes, *map(Create, desired.values())))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the Endpoints with the changed object's name, or the source of a changed mirrored slice."""
    kind, namespace, name = change.key
    if kind != "EndpointSlice":
        yield Key("Endpoints", namespace, name)
        return
    for stored in (change.before, change.after):
        if stored is not None and stored.obj.metadata.labels.get(MANAGED_BY) == _MIRROR:
            yield Key("Endpoints", namespace, stored.obj.metadata.labels.get(SERVICE_NAME, ""))


def all_keys(view: View) -> Iterator[Key]:
    for stored in view.stored_list("Endpoints"):
        yield stored.key


def _slices(endpoints: Endpoints) -> Iterator[EndpointSlice]:
    meta = endpoints.metadata
    for number, subset in enumerate(endpoints.subsets):
        for family in ("IPv4", "IPv6"):
            members = [each for each in _members(subset) if (":" in each.addresses[0]) == (family == "IPv6")]
            if members:
                yield EndpointSlice(
                    metadata=ObjectMeta(
                        name=f"{meta.name}-mirrored-{number}-{family.lower()}",
                        namespace=meta.namespace,
                        labels={**meta.labels, SERVICE_NAME: meta.name, MANAGED_BY: _MIRROR},
                        owner_references=(owner_reference(endpoints),),
                    ),
                    address_type=family,
                    endpoints=tuple(members[:_ADDRESSES_MAX]),
                    ports=tuple(
                        SliceEndpointPort(
                            name=port.name or "", port=port.port, protocol=port.protocol, app_protocol=port.app_protocol
                        )
                        for port in subset.ports
                    ),
                )


def _members(subset: EndpointSubset) -> Iterator[Endpoint]:
    for addresses, ready in ((subset.addresses, True), (subset.not_ready_addresses, False)):
        yield from (_endpoint(address, ready) for address in addresses)


def _endpoint(address: EndpointAddress, ready: bool) -> Endpoint:
    return Endpoint(
        addresses=(address.ip,),
        conditions=EndpointConditions(ready=ready),
        hostname=address.hostname,
        node_name=address.node_name,
        target_ref=address.target_ref,
    )
