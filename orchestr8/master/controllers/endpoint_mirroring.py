"""Mirror Endpoints that users write for a Service without selector into the EndpointSlices that nodes route by. Pure.

Each subset becomes one slice for each family of addresses. A user who writes slices himself says so by the label
``endpointslice.kubernetes.io/skip-mirror: "true"`` on his Endpoints.

Source: Kubernetes, "EndpointSlices" (EndpointSlice mirroring).
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from orchestr8.api import selectors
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
from orchestr8.master.controllers.endpoint_slices import MANAGED_BY
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Update, Write
from orchestr8.store.view import Change, View

SKIP_MIRROR = "endpointslice.kubernetes.io/skip-mirror"
_MIRROR = "endpointslicemirroring-controller.k8s.io"
_ADDRESSES = 1_000  # of a subset; the rest is left out, as in Kubernetes


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan the slices of one Endpoints object, also when that is gone and left its slices behind."""
    endpoints = view.get(Endpoints, key.namespace, key.name)
    service = view.get(Service, key.namespace, key.name)
    is_mirrored = (
        endpoints is not None
        and endpoints.metadata.deletion_timestamp is None
        and endpoints.metadata.labels.get(SKIP_MIRROR) != "true"
        and service is not None
        and not service.spec.selector
    )
    wanted = {each.metadata.name: each for each in _slices(endpoints)} if endpoints is not None and is_mirrored else {}
    writes: list[Write] = []
    selector = selectors.from_labels({SERVICE_NAME: key.name, MANAGED_BY: _MIRROR})
    for stored in view.matching(EndpointSlice, key.namespace, selector):
        new = wanted.pop(stored.metadata.name, None)
        if new is None or new.address_type != stored.address_type:
            writes.append(Remove(stored))
        elif (new.endpoints, new.ports, new.metadata.labels) != (
            stored.endpoints,
            stored.ports,
            stored.metadata.labels,
        ):
            labelled = with_metadata(stored, labels=new.metadata.labels)
            writes.append(Update(msgspec.structs.replace(labelled, endpoints=new.endpoints, ports=new.ports)))
    return Plan((*writes, *map(Create, wanted.values())))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the Endpoints of that name; for a slice that is mirrored, the Endpoints behind it."""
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
                    endpoints=tuple(members[:_ADDRESSES]),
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
