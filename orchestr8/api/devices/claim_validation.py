"""Defaults, validation and table columns for DeviceClass, ResourceClaim and ResourceClaimTemplate."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection
from typing import TypeVar

import msgspec

from orchestr8.api.cel.engine import compile_expression
from orchestr8.api.devices.claims import (
    AllocationResult,
    DeviceClaim,
    DeviceClass,
    DeviceRequest,
    DeviceSelector,
    DeviceSubRequest,
    DeviceToleration,
    ExactDeviceRequest,
    OpaqueDeviceConfiguration,
    ResourceClaim,
    ResourceClaimSpec,
    ResourceClaimTemplate,
)
from orchestr8.api.devices.names import full_attribute_name, pool_name
from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import (
    check_amount,
    check_conditions,
    check_text,
    check_unchanged,
    check_unique,
    driver_name,
    enumerate_paths,
)
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_annotations, check_labels
from orchestr8.errors import BadRequest

_MAX_ITEMS = 32  # limit for requests, selectors, constraints, configurations and allocated devices
_MAX_CONSUMERS = 256
_TEXT_BYTES = 10 * 1024  # limit for an expression and for a driver's parameters

R = TypeVar("R", ExactDeviceRequest, DeviceSubRequest)


def default_claim(claim: ResourceClaim) -> ResourceClaim:
    return change(claim, spec=_default_spec(claim.spec))


def default_template(template: ResourceClaimTemplate) -> ResourceClaimTemplate:
    return change(template, spec=change(template.spec, spec=_default_spec(template.spec.spec)))


def _default_spec(spec: ResourceClaimSpec) -> ResourceClaimSpec:
    requests = tuple(
        change(
            request,
            exactly=request.exactly and _default_request(request.exactly),
            first_available=tuple(map(_default_request, request.first_available)),
        )
        for request in spec.devices.requests
    )
    return change(spec, devices=change(spec.devices, requests=requests))


def _default_request(request: R) -> R:
    request = fill(request, allocation_mode="ExactCount")
    request = fill(request, count=1) if request.allocation_mode == "ExactCount" else request
    return change(request, tolerations=tuple(fill(each, operator="Equal") for each in request.tolerations))


def check_class(errors: FieldErrors, device_class: DeviceClass) -> None:
    spec = device_class.spec
    _check_selectors(errors, "spec.selectors", spec.selectors)
    for path, config in enumerate_paths(errors, "spec.config", spec.config, _MAX_ITEMS):
        _check_opaque(errors, f"{path}.opaque", config.opaque)
    name = spec.extended_resource_name
    if name is not None and (not quantity.is_extended(name) or syntax.qualified_name(name)):
        errors.invalid("spec.extendedResourceName", name, "must be an extended resource, such as example.com/gpu")


def _check_selectors(errors: FieldErrors, path: str, device_selectors: tuple[DeviceSelector, ...]) -> None:
    for item_path, selector in enumerate_paths(errors, path, device_selectors, _MAX_ITEMS):
        if selector.cel is None:
            errors.required(f"{item_path}.cel")
        elif not selector.cel.expression:
            errors.required(f"{item_path}.cel.expression")
        elif len(selector.cel.expression) > _TEXT_BYTES:
            errors.too_long(f"{item_path}.cel.expression", _TEXT_BYTES)
        elif problem := _expression_problem(selector.cel.expression):
            errors.invalid(f"{item_path}.cel.expression", selector.cel.expression, problem)


def _expression_problem(text: str) -> str:
    try:
        type_name = compile_expression(text, ("device",)).type_name
    except BadRequest as error:
        return f"compilation failed: {error.message}"
    return "" if type_name in ("BOOL", "DYN") else "must evaluate to bool"


def _check_opaque(errors: FieldErrors, path: str, opaque: OpaqueDeviceConfiguration | None) -> None:
    if opaque is None:
        errors.required(path)
        return
    check_text(errors, f"{path}.driver", opaque.driver, driver_name)
    if opaque.parameters is None:
        errors.required(f"{path}.parameters")
    elif not isinstance(opaque.parameters, dict):
        errors.invalid(f"{path}.parameters", opaque.parameters, "parameters must be a valid JSON object")
    elif len(msgspec.json.encode(opaque.parameters)) > _TEXT_BYTES:
        errors.too_long(f"{path}.parameters", _TEXT_BYTES)


def check_claim(errors: FieldErrors, claim: ResourceClaim) -> None:
    _check_devices(errors, "spec.devices", claim.spec.devices)
    status = claim.status
    uids: set[str] = set()
    for path, consumer in enumerate_paths(errors, "status.reservedFor", status.reserved_for, _MAX_CONSUMERS):
        check_unique(errors, path, consumer.uid, uids)
        for field, value in (("resource", consumer.resource), ("name", consumer.name), ("uid", consumer.uid)):
            if not value:
                errors.required(f"{path}.{field}")
    if status.allocation is not None:
        _check_allocation(errors, status.allocation, _request_names(claim.spec.devices))
    elif status.reserved_for:
        errors.forbidden("status.reservedFor", "may not be specified when `allocated` is not set")
    results = status.allocation.devices.results if status.allocation is not None else ()
    allocated = {(each.driver, each.pool, each.device, each.share_id) for each in results}
    for path, device in enumerate_paths(errors, "status.devices", status.devices):
        if (device.driver, device.pool, device.device, device.share_id) not in allocated:
            errors.invalid(
                path, f"{device.driver}/{device.pool}/{device.device}", "must be an allocated device in the claim"
            )
        check_conditions(errors, f"{path}.conditions", device.conditions, 8)


def _check_allocation(errors: FieldErrors, allocation: AllocationResult, requests: Collection[str]) -> None:
    for path, result in enumerate_paths(
        errors, "status.allocation.devices.results", allocation.devices.results, _MAX_ITEMS
    ):
        _check_request_name(errors, f"{path}.request", result.request, requests)
        check_text(errors, f"{path}.driver", result.driver, driver_name)
        check_text(errors, f"{path}.pool", result.pool, pool_name)
        check_text(errors, f"{path}.device", result.device, syntax.label)
    for path, config in enumerate_paths(
        errors, "status.allocation.devices.config", allocation.devices.config, 2 * _MAX_ITEMS
    ):
        errors.one_of(f"{path}.source", config.source, ("FromClaim", "FromClass"), optional=False)
        _check_opaque(errors, f"{path}.opaque", config.opaque)


def check_claim_update(errors: FieldErrors, old: ResourceClaim, new: ResourceClaim) -> None:
    check_unchanged(errors, {"spec": (old.spec, new.spec)})
    before, after = old.status.allocation, new.status.allocation
    if before is not None and after is not None:
        check_unchanged(errors, {"status.allocation": (before, after)})
    if new.metadata.deletion_timestamp is not None and not set(new.status.reserved_for) <= set(old.status.reserved_for):
        errors.forbidden("status.reservedFor", "new entries may not be added while the claim is being deleted")


def check_template(errors: FieldErrors, template: ResourceClaimTemplate) -> None:
    check_labels(errors, template.spec.metadata.labels, "spec.metadata.labels")
    check_annotations(errors, template.spec.metadata.annotations, "spec.metadata.annotations")
    _check_devices(errors, "spec.spec.devices", template.spec.spec.devices)


def check_template_update(errors: FieldErrors, old: ResourceClaimTemplate, new: ResourceClaimTemplate) -> None:
    check_unchanged(errors, {"spec": (old.spec, new.spec)})


def _check_devices(errors: FieldErrors, path: str, claim: DeviceClaim) -> None:
    seen: set[str] = set()
    for item_path, request in enumerate_paths(errors, f"{path}.requests", claim.requests, _MAX_ITEMS):
        check_unique(errors, item_path, request.name, seen)
        _check_request(errors, item_path, request)
    names = _request_names(claim)
    for item_path, constraint in enumerate_paths(errors, f"{path}.constraints", claim.constraints, _MAX_ITEMS):
        for name_path, name in enumerate_paths(errors, f"{item_path}.requests", constraint.requests, _MAX_ITEMS):
            _check_request_name(errors, name_path, name, names)
        if constraint.distinct_attribute is None:
            check_text(errors, f"{item_path}.matchAttribute", constraint.match_attribute, full_attribute_name)
        elif constraint.match_attribute is None:
            check_text(errors, f"{item_path}.distinctAttribute", constraint.distinct_attribute, full_attribute_name)
        else:
            errors.forbidden(item_path, "only one of matchAttribute and distinctAttribute may be set")
    for item_path, config in enumerate_paths(errors, f"{path}.config", claim.config, _MAX_ITEMS):
        for name_path, name in enumerate_paths(errors, f"{item_path}.requests", config.requests, _MAX_ITEMS):
            _check_request_name(errors, name_path, name, names)
        _check_opaque(errors, f"{item_path}.opaque", config.opaque)


def _request_names(claim: DeviceClaim) -> set[str]:
    subrequests = {
        f"{request.name}/{subrequest.name}" for request in claim.requests for subrequest in request.first_available
    }
    return subrequests | {request.name for request in claim.requests}


def _check_request_name(errors: FieldErrors, path: str, name: str, names: Collection[str]) -> None:
    if name not in names:
        errors.invalid(
            path, name, "must be the name of a request in the claim, or of a request and a subrequest separated by '/'"
        )


def _check_request(errors: FieldErrors, path: str, request: DeviceRequest) -> None:
    check_text(errors, f"{path}.name", request.name, syntax.label)
    if (request.exactly is not None) == bool(request.first_available):
        errors.required(path, "exactly one of `exactly` or `firstAvailable` is required")
    if request.exactly is not None:
        _check_request_details(errors, f"{path}.exactly", request.exactly)
    seen: set[str] = set()
    for item_path, subrequest in enumerate_paths(errors, f"{path}.firstAvailable", request.first_available, 8):
        check_text(errors, f"{item_path}.name", subrequest.name, syntax.label)
        check_unique(errors, item_path, subrequest.name, seen)
        _check_request_details(errors, item_path, subrequest)


def _check_request_details(errors: FieldErrors, path: str, request: ExactDeviceRequest | DeviceSubRequest) -> None:
    check_text(errors, f"{path}.deviceClassName", request.device_class_name, syntax.subdomain)
    _check_selectors(errors, f"{path}.selectors", request.selectors)
    errors.one_of(f"{path}.allocationMode", request.allocation_mode, ("All", "ExactCount"))
    if request.allocation_mode == "All" and request.count is not None:
        errors.invalid(f"{path}.count", request.count, "must not be specified when allocationMode is 'All'")
    errors.at_least(f"{path}.count", request.count, 1)
    for name, amount in (request.capacity.requests if request.capacity is not None else {}).items():
        check_amount(errors, f"{path}.capacity.requests[{name}]", amount)
    for item_path, toleration in enumerate_paths(errors, f"{path}.tolerations", request.tolerations, 16):
        _check_toleration(errors, item_path, toleration)


def _check_toleration(errors: FieldErrors, path: str, toleration: DeviceToleration) -> None:
    check_text(errors, f"{path}.key", toleration.key, syntax.qualified_name, optional=True)
    check_text(errors, f"{path}.value", toleration.value, syntax.label_value, optional=True)
    errors.one_of(f"{path}.operator", toleration.operator, ("Equal", "Exists"))
    errors.one_of(f"{path}.effect", toleration.effect, ("None", "NoExecute", "NoSchedule"))
    if toleration.operator == "Exists" and toleration.value:
        errors.invalid(f"{path}.value", toleration.value, "must be empty for operator `Exists`")


def _claim_row(claim: ResourceClaim, now: dt.datetime) -> list[Cell]:
    states = (
        ("deleted", claim.metadata.deletion_timestamp is not None),
        ("allocated", claim.status.allocation is not None),
        ("reserved", bool(claim.status.reserved_for)),
    )
    state = ",".join(name for name, applies in states if applies) or "pending"
    return [claim.metadata.name, state, age(claim.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(cls=DeviceClass, level=2, namespaced=False, generation=True, validate=check_class),
    Kind(
        cls=ResourceClaim,
        level=2,
        subresources=(STATUS,),
        defaults=default_claim,
        validate=check_claim,
        validate_update=check_claim_update,
        columns=(NAME, Column("State", "pending, or any of deleted, allocated and reserved."), AGE),
        row=_claim_row,
    ),
    Kind(
        cls=ResourceClaimTemplate,
        level=2,
        defaults=default_template,
        validate=check_template,
        validate_update=check_template_update,
    ),
)
