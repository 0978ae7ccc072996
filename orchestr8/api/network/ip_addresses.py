"""ServiceCIDR, an IP range for Services, and IPAddress, a single allocated address.

Source: the Kubernetes API reference, networking.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_text, check_unchanged, enumerate_paths
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.util.addresses import parse_address, parse_network


class ParentReference(ApiStruct, frozen=True, kw_only=True):
    """A ParentReference identifies the object that an IP address is allocated to."""

    group: Annotated[str | None, about("API group of the object.")] = None
    name: Annotated[str, about("Name of the object.")] = always("")
    namespace: Annotated[str | None, about("Namespace of the object.")] = None
    resource: Annotated[str, about("Plural resource name, such as services.")] = always("")


class IPAddressSpec(ApiStruct, frozen=True, kw_only=True):
    """IPAddressSpec identifies the owner of the address."""

    parent_ref: Annotated[ParentReference, about("Object that the address is allocated to.")] = empty(ParentReference)


class IPAddress(Object, frozen=True, kw_only=True):
    """An IPAddress records that an IP address is allocated. The object's name is the address."""

    api_version: str = always("networking.k8s.io/v1")
    kind: str = always("IPAddress")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[IPAddressSpec, about("Desired state.")] = empty(IPAddressSpec)


class ServiceCIDRSpec(ApiStruct, frozen=True, kw_only=True):
    """ServiceCIDRSpec lists the IP ranges for Services."""

    cidrs: Annotated[tuple[str, ...], about("One CIDR, or one per IP family.")] = ()


class ServiceCIDRStatus(ApiStruct, frozen=True, kw_only=True):
    """ServiceCIDRStatus describes the observed state of a ServiceCIDR."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", merge_key="type")] = ()


class ServiceCIDR(Object, frozen=True, kw_only=True):
    """A ServiceCIDR defines IP ranges for Services."""

    api_version: str = always("networking.k8s.io/v1")
    kind: str = always("ServiceCIDR")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ServiceCIDRSpec, about("Desired state.")] = empty(ServiceCIDRSpec)
    status: Annotated[ServiceCIDRStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ServiceCIDRStatus
    )


def canonical_address(text: str) -> str:
    """Check that an IPAddress's name is canonical, so that an address cannot be allocated twice."""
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


def _cidr_syntax(text: str) -> str:
    return syntax.network(text) if "/" in text else "must have a prefix length (such as 10.9.8.0/24)"


def check_ranges(errors: FieldErrors, ranges: ServiceCIDR) -> None:
    cidrs = ranges.spec.cidrs
    if not cidrs:
        errors.required("spec.cidrs", "at least one CIDR required")
    for path, cidr in enumerate_paths(errors, "spec.cidrs", cidrs):
        check_text(errors, path, cidr, _cidr_syntax)
    families = [parse_network(cidr).version for cidr in cidrs if not syntax.network(cidr)]
    if len(families) != len(set(families)):
        errors.invalid("spec.cidrs", cidrs, "may specify no more than one range for each IP family")


def check_ranges_update(errors: FieldErrors, old: ServiceCIDR, new: ServiceCIDR) -> None:
    """Check that the only change is an added CIDR of the other IP family."""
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
        columns=(NAME, Column("ParentRef", "Object that the address is allocated to.")),
        row=_address_row,
    ),
    Kind(
        cls=ServiceCIDR,
        level=2,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_ranges,
        validate_update=check_ranges_update,
        columns=(NAME, Column("CIDRs", "IP ranges for Services."), AGE),
        row=_ranges_row,
    ),
)
