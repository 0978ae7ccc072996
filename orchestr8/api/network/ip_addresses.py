"""Define ServiceCIDR, a range of addresses for Services, and IPAddress, one address in use.

Source: the Kubernetes API reference, networking.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.addresses import parse_address, parse_network
from orchestr8.api import syntax
from orchestr8.api.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.common_rules import (
    check_text,
    check_unchanged,
    numbered,
)
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.kind import STATUS, Kind
from orchestr8.api.meta import Condition, Object, ObjectMeta


class ParentReference(ApiStruct, frozen=True, kw_only=True):
    """A ParentReference names the object that has an address."""

    group: Annotated[str | None, about("API group of the object.")] = None
    name: Annotated[str, about("Name of the object.")] = always("")
    namespace: Annotated[str | None, about("Namespace of the object.")] = None
    resource: Annotated[str, about("Plural of its kind, such as services.")] = always("")


class IPAddressSpec(ApiStruct, frozen=True, kw_only=True):
    """IPAddressSpec says whose address it is."""

    parent_ref: Annotated[ParentReference, about("The object that has the address.")] = empty(ParentReference)


class IPAddress(Object, frozen=True, kw_only=True):
    """An IPAddress records that the address which is its name is in use."""

    api_version: str = always("networking.k8s.io/v1")
    kind: str = always("IPAddress")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[IPAddressSpec, about("Desired state.")] = empty(IPAddressSpec)


class ServiceCIDRSpec(ApiStruct, frozen=True, kw_only=True):
    """ServiceCIDRSpec holds the ranges."""

    cidrs: Annotated[tuple[str, ...], about("One range, or one of each IP family.")] = ()


class ServiceCIDRStatus(ApiStruct, frozen=True, kw_only=True):
    """ServiceCIDRStatus says whether the ranges are in use."""

    conditions: Annotated[tuple[Condition, ...], about("Observations, one per type.", merge_key="type")] = ()


class ServiceCIDR(Object, frozen=True, kw_only=True):
    """A ServiceCIDR names ranges of addresses for Services."""

    api_version: str = always("networking.k8s.io/v1")
    kind: str = always("ServiceCIDR")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[ServiceCIDRSpec, about("Desired state.")] = empty(ServiceCIDRSpec)
    status: Annotated[ServiceCIDRStatus, about("Observed state; set by the system, not by users.")] = empty(
        ServiceCIDRStatus
    )


def canonical_address(text: str) -> str:
    """Check the name of an IPAddress: one address has only one spelling, so that it can be taken only once."""
    if problem := syntax.address(text):
        return problem
    canonical = str(parse_address(text))
    return "" if text == canonical else f'must be in canonical form ("{canonical}")'


def check_address(errors: FieldErrors, address: IPAddress) -> None:
    parent = address.spec.parent_ref
    if parent == ParentReference():
        errors.required("spec.parentRef")
        return
    check_text(errors, "spec.parentRef.group", parent.group, syntax.subdomain, optional=True)
    check_text(errors, "spec.parentRef.resource", parent.resource, syntax.path_segment)
    check_text(errors, "spec.parentRef.name", parent.name, syntax.path_segment)
    check_text(errors, "spec.parentRef.namespace", parent.namespace, syntax.path_segment, optional=True)


def check_address_update(errors: FieldErrors, old: IPAddress, new: IPAddress) -> None:
    check_unchanged(errors, {"spec.parentRef": (old.spec.parent_ref, new.spec.parent_ref)})


def _range(text: str) -> str:
    return syntax.network(text) if "/" in text else "must have a prefix length (such as 10.9.8.0/24)"


def check_ranges(errors: FieldErrors, ranges: ServiceCIDR) -> None:
    cidrs = ranges.spec.cidrs
    if not cidrs:
        errors.required("spec.cidrs", "at least one CIDR required")
    for path, cidr in numbered(errors, "spec.cidrs", cidrs):
        check_text(errors, path, cidr, _range)
    families = [parse_network(cidr).version for cidr in cidrs if not syntax.network(cidr)]
    if len(families) != len(set(families)):
        errors.invalid("spec.cidrs", cidrs, "may specify no more than one range for each IP family")


def check_ranges_update(errors: FieldErrors, old: ServiceCIDR, new: ServiceCIDR) -> None:
    """Let a range of the other family be added, and nothing else change."""
    if new.spec.cidrs[: len(old.spec.cidrs)] != old.spec.cidrs:
        errors.invalid("spec.cidrs", new.spec.cidrs, "field is immutable")


def _address_row(address: IPAddress, now: dt.datetime) -> list[Cell]:
    parent = address.spec.parent_ref
    resource = f"{parent.resource}.{parent.group}" if parent.group else parent.resource
    return [address.metadata.name, "/".join(filter(None, (resource.lower(), parent.namespace, parent.name)))]


def _ranges_row(ranges: ServiceCIDR, now: dt.datetime) -> list[Cell]:
    return [ranges.metadata.name, ",".join(ranges.spec.cidrs), age(ranges.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=IPAddress,
        level=2,
        short_names=("ip",),
        namespaced=False,
        name_syntax=canonical_address,
        validate=check_address,
        validate_update=check_address_update,
        columns=(NAME, Column("ParentRef", "The object that has the address.")),
        row=_address_row,
    ),
    Kind(
        cls=ServiceCIDR,
        level=2,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_ranges,
        validate_update=check_ranges_update,
        columns=(NAME, Column("CIDRs", "The ranges."), AGE),
        row=_ranges_row,
    ),
)
