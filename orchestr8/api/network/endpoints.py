"""Defaults, validation and table columns for Endpoints and EndpointSlice."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age, first_few
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.network.reservations import special_purpose_problem
from orchestr8.api.network.service import Endpoints, EndpointSlice, EndpointSubset, SliceEndpointPort
from orchestr8.api.pods.container_validation import PROTOCOLS
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors


def default_endpoints(endpoints: Endpoints) -> Endpoints:
    return change(endpoints, subsets=tuple(_default_subset(subset) for subset in endpoints.subsets))


def _default_subset(subset: EndpointSubset) -> EndpointSubset:
    return change(subset, ports=tuple(fill(port, protocol="TCP") for port in subset.ports))


def default_endpoint_slice(endpoint_slice: EndpointSlice) -> EndpointSlice:
    return change(endpoint_slice, ports=tuple(_default_slice_port(port) for port in endpoint_slice.ports))


def _default_slice_port(port: SliceEndpointPort) -> SliceEndpointPort:
    port = fill(port, protocol="TCP")
    return change(port, name="") if port.name is None else port


SLICE_ENDPOINTS_MAX = 1_000
SLICE_PORTS_MAX = 100


def check_endpoints(errors: FieldErrors, endpoints: Endpoints) -> None:
    for index, subset in enumerate(endpoints.subsets):
        path = f"subsets[{index}]"
        if not subset.addresses and not subset.not_ready_addresses:
            errors.required(path, "must specify `addresses` or `notReadyAddresses`")
        for field, addresses in (("addresses", subset.addresses), ("notReadyAddresses", subset.not_ready_addresses)):
            for position, address in enumerate(addresses):
                if problem := syntax.address(address.ip) or special_purpose_problem(address.ip):
                    errors.invalid(f"{path}.{field}[{position}].ip", address.ip, problem)
        for position, port in enumerate(subset.ports):
            item_path = f"{path}.ports[{position}]"
            if len(subset.ports) > 1 and not port.name:
                errors.required(f"{item_path}.name")
            if problem := syntax.port(port.port):
                errors.invalid(f"{item_path}.port", port.port, problem)
            errors.one_of(f"{item_path}.protocol", port.protocol, PROTOCOLS, optional=False)


def check_endpoint_slice(errors: FieldErrors, endpoint_slice: EndpointSlice) -> None:
    errors.one_of("addressType", endpoint_slice.address_type, ("FQDN", "IPv4", "IPv6"), optional=False)
    if len(endpoint_slice.endpoints) > SLICE_ENDPOINTS_MAX:
        errors.invalid("endpoints", len(endpoint_slice.endpoints), f"must have at most {SLICE_ENDPOINTS_MAX} items")
    if len(endpoint_slice.ports) > SLICE_PORTS_MAX:
        errors.invalid("ports", len(endpoint_slice.ports), f"must have at most {SLICE_PORTS_MAX} items")
    check_address = syntax.subdomain if endpoint_slice.address_type == "FQDN" else syntax.address
    for index, endpoint in enumerate(endpoint_slice.endpoints):
        path = f"endpoints[{index}].addresses"
        if not endpoint.addresses:
            errors.required(path, "must contain at least 1 address")
        for position, address in enumerate(endpoint.addresses):
            if problem := check_address(address) or special_purpose_problem(address):
                errors.invalid(f"{path}[{position}]", address, problem)
    names: set[str] = set()
    for index, port in enumerate(endpoint_slice.ports):
        if port.name in names:
            errors.duplicate(f"ports[{index}].name", port.name)
        names.add(port.name or "")
        errors.one_of(f"ports[{index}].protocol", port.protocol, PROTOCOLS)


def check_endpoint_slice_update(errors: FieldErrors, old: EndpointSlice, new: EndpointSlice) -> None:
    if old.address_type != new.address_type:
        errors.invalid("addressType", new.address_type, "field is immutable")


def _endpoints_row(endpoints: Endpoints, now: dt.datetime) -> list[Cell]:
    listed = [
        f"{address.ip}:{port.port}" if port is not None else address.ip
        for subset in endpoints.subsets
        for port in (subset.ports or (None,))
        for address in subset.addresses
    ]
    return [endpoints.metadata.name, first_few(listed, NONE), age(endpoints.metadata.creation_timestamp, now)]


def _endpoint_slice_row(endpoint_slice: EndpointSlice, now: dt.datetime) -> list[Cell]:
    ports = [str(port.port) if port.port is not None else "*" for port in endpoint_slice.ports]
    addresses = [address for endpoint in endpoint_slice.endpoints for address in endpoint.addresses]
    return [
        endpoint_slice.metadata.name,
        endpoint_slice.address_type,
        first_few(ports, "<unset>"),
        first_few(addresses, "<unset>"),
        age(endpoint_slice.metadata.creation_timestamp, now),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Endpoints,
        plural="endpoints",
        singular="endpoints",
        short_names=("ep",),
        level=0,
        defaults=default_endpoints,
        validate=check_endpoints,
        columns=(NAME, Column("Endpoints", "Addresses behind the Service."), AGE),
        row=_endpoints_row,
    ),
    Kind(
        cls=EndpointSlice,
        generation=True,
        level=0,
        defaults=default_endpoint_slice,
        validate=check_endpoint_slice,
        validate_update=check_endpoint_slice_update,
        columns=(
            NAME,
            Column("AddressType", "Type of the addresses in the slice."),
            Column("Ports", "Ports of the endpoints."),
            Column("Endpoints", "Addresses of the endpoints."),
            AGE,
        ),
        row=_endpoint_slice_row,
    ),
)
