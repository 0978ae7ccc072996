"""Defaults, validation and table columns for ResourceSlice and DeviceTaintRule."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Mapping

from orchestr8.api.devices.names import attribute_name, pool_name
from orchestr8.api.devices.slices import (
    Counter,
    Device,
    DeviceAttribute,
    DeviceTaint,
    DeviceTaintRule,
    ResourceSlice,
    ResourceSliceSpec,
)
from orchestr8.api.fields import change, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.pods.placement_validation import check_node_term
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import (
    check_amount,
    check_conditions,
    check_count,
    check_length,
    check_text,
    check_unchanged,
    check_unique,
    driver_name,
    enumerate_paths,
)
from orchestr8.api.validation.field_errors import FieldErrors

_DEVICES, _DEVICES_WITH_TAINTS_OR_COUNTERS = 128, 64
_MAX_ENTRIES = 32  # limit for a device's attributes plus capacities, and for the counters in a set
_VALUE_BYTES = 64
_VERSION = re.compile(r"(?:(?:0|[1-9][0-9]*)\.){2}(?:0|[1-9][0-9]*)(?:-[-.0-9A-Za-z]+)?(?:\+[-.0-9A-Za-z]+)?")


def default_taint_rule(rule: DeviceTaintRule) -> DeviceTaintRule:
    taint = fill(rule.spec.taint, time_added=rule.metadata.creation_timestamp)
    return change(rule, spec=change(rule.spec, taint=taint))


def check_slice(errors: FieldErrors, resource_slice: ResourceSlice) -> None:
    spec = resource_slice.spec
    check_text(errors, "spec.driver", spec.driver, driver_name)
    check_text(errors, "spec.pool.name", spec.pool.name, pool_name)
    errors.at_least("spec.pool.generation", spec.pool.generation, 0)
    errors.at_least("spec.pool.resourceSliceCount", spec.pool.resource_slice_count, 1)
    selections = _check_nodes(errors, "spec", spec) + bool(spec.per_device_node_selection)
    if selections != 1:
        errors.required("spec", "exactly one of nodeName, nodeSelector, allNodes and perDeviceNodeSelection")
    has_taints_or_counters = any(device.taints or device.consumes_counters for device in spec.devices)
    most = _DEVICES_WITH_TAINTS_OR_COUNTERS if has_taints_or_counters else _DEVICES
    names: set[str] = set()
    for path, device in enumerate_paths(errors, "spec.devices", spec.devices, most):
        check_unique(errors, f"{path}.name", device.name, names)
        _check_device(errors, path, device)
        if _check_nodes(errors, path, device) != bool(spec.per_device_node_selection):
            errors.invalid(
                path,
                device.name,
                "must set one of nodeName, nodeSelector and allNodes if and only if spec.perDeviceNodeSelection is "
                "true",
            )
    if spec.devices and spec.shared_counters:
        errors.forbidden("spec.sharedCounters", "only one of devices and sharedCounters may be set")
    sets: set[str] = set()
    for path, counter_set in enumerate_paths(errors, "spec.sharedCounters", spec.shared_counters, 8):
        check_text(errors, f"{path}.name", counter_set.name, syntax.label)
        check_unique(errors, f"{path}.name", counter_set.name, sets)
        _check_counters(errors, f"{path}.counters", counter_set.counters)


def _check_nodes(errors: FieldErrors, path: str, owner: ResourceSliceSpec | Device) -> int:
    """Check the fields that select the nodes with access to a device, and return how many are set."""
    check_text(errors, f"{path}.nodeName", owner.node_name, syntax.subdomain, optional=True)
    if owner.all_nodes is False:
        errors.invalid(f"{path}.allNodes", False, "must be either unset or set to true")
    if owner.node_selector is not None:
        terms, terms_path = owner.node_selector.node_selector_terms, f"{path}.nodeSelector.nodeSelectorTerms"
        if len(terms) != 1:
            errors.invalid(terms_path, terms, "must have exactly one node selector term")
        for term_path, term in enumerate_paths(errors, terms_path, terms):
            check_node_term(errors, term, term_path)
    return sum(map(bool, (owner.node_name, owner.node_selector is not None, owner.all_nodes)))


def _check_device(errors: FieldErrors, path: str, device: Device) -> None:
    check_text(errors, f"{path}.name", device.name, syntax.label)
    if len(device.attributes) + len(device.capacity) > _MAX_ENTRIES:
        errors.invalid(
            path, device.name, f"the total number of attributes and capacities must not exceed {_MAX_ENTRIES}"
        )
    for name, attribute in device.attributes.items():
        check_text(errors, f"{path}.attributes[{name}]", name, attribute_name)
        _check_attribute(errors, f"{path}.attributes[{name}]", attribute)
    for name, capacity in device.capacity.items():
        check_text(errors, f"{path}.capacity[{name}]", name, attribute_name)
        check_amount(errors, f"{path}.capacity[{name}].value", capacity.value)
        if capacity.request_policy is not None and not device.allow_multiple_allocations:
            errors.forbidden(f"{path}.capacity[{name}].requestPolicy", "allowMultipleAllocations must be true")
    for taint_path, taint in enumerate_paths(errors, f"{path}.taints", device.taints, 16):
        _check_taint(errors, taint_path, taint)
    for item_path, consumed in enumerate_paths(errors, f"{path}.consumesCounters", device.consumes_counters, 2):
        check_text(errors, f"{item_path}.counterSet", consumed.counter_set, syntax.label)
        _check_counters(errors, f"{item_path}.counters", consumed.counters)
    check_count(errors, f"{path}.bindingConditions", device.binding_conditions, 4)
    check_count(errors, f"{path}.bindingFailureConditions", device.binding_failure_conditions, 4)


def _check_attribute(errors: FieldErrors, path: str, attribute: DeviceAttribute) -> None:
    if sum(getattr(attribute, name) not in (None, ()) for name in attribute.__struct_fields__) != 1:
        errors.invalid(path, attribute, "exactly one value must be specified")
    for text in (attribute.string, *attribute.strings):
        check_length(errors, f"{path}.string", text, _VALUE_BYTES)
    for text in (attribute.version, *attribute.versions):
        if text is not None and (len(text) > _VALUE_BYTES or not _VERSION.fullmatch(text)):
            errors.invalid(
                f"{path}.version", text, "must be a semantic version of at most 64 characters, such as 1.2.3"
            )


def _check_counters(errors: FieldErrors, path: str, counters: Mapping[str, Counter]) -> None:
    if not counters:
        errors.required(path)
    check_count(errors, path, counters, _MAX_ENTRIES)
    for name, counter in counters.items():
        check_text(errors, f"{path}[{name}]", name, syntax.label)
        check_amount(errors, f"{path}[{name}].value", counter.value)


def _check_taint(errors: FieldErrors, path: str, taint: DeviceTaint) -> None:
    check_text(errors, f"{path}.key", taint.key, syntax.qualified_name)
    check_text(errors, f"{path}.value", taint.value, syntax.label_value, optional=True)
    errors.one_of(f"{path}.effect", taint.effect, ("None", "NoExecute", "NoSchedule"), optional=False)


def check_slice_update(errors: FieldErrors, old: ResourceSlice, new: ResourceSlice) -> None:
    check_unchanged(
        errors,
        {
            "spec.driver": (old.spec.driver, new.spec.driver),
            "spec.nodeName": (old.spec.node_name, new.spec.node_name),
            "spec.pool.name": (old.spec.pool.name, new.spec.pool.name),
        },
    )


def check_taint_rule(errors: FieldErrors, rule: DeviceTaintRule) -> None:
    if (selector := rule.spec.device_selector) is not None:
        check_text(errors, "spec.deviceSelector.driver", selector.driver, driver_name, optional=True)
        check_text(errors, "spec.deviceSelector.pool", selector.pool, pool_name, optional=True)
        check_text(errors, "spec.deviceSelector.device", selector.device, syntax.label, optional=True)
    _check_taint(errors, "spec.taint", rule.spec.taint)
    check_conditions(errors, "status.conditions", rule.status.conditions, 8)


def _slice_row(resource_slice: ResourceSlice, now: dt.datetime) -> list[Cell]:
    meta, spec = resource_slice.metadata, resource_slice.spec
    return [meta.name, spec.node_name or "", spec.driver, spec.pool.name, age(meta.creation_timestamp, now)]


def _taint_rule_row(rule: DeviceTaintRule, now: dt.datetime) -> list[Cell]:
    meta, taint = rule.metadata, rule.spec.taint
    return [
        meta.name,
        taint.key,
        taint.value or "",
        taint.effect,
        age(taint.time_added, now),
        age(meta.creation_timestamp, now),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ResourceSlice,
        level=2,
        namespaced=False,
        generation=True,
        selectable_fields={
            "spec.driver": lambda obj: obj.spec.driver,
            "spec.nodeName": lambda obj: obj.spec.node_name,
            "spec.pool.name": lambda obj: obj.spec.pool.name,
        },
        validate=check_slice,
        validate_update=check_slice_update,
        columns=(
            NAME,
            Column("Node", "The node that has the devices."),
            Column("Driver", "Name of the driver."),
            Column("Pool", "Name of the pool."),
            AGE,
        ),
        row=_slice_row,
    ),
    Kind(
        cls=DeviceTaintRule,
        level=2,
        namespaced=False,
        generation=True,
        subresources=(STATUS,),
        defaults=default_taint_rule,
        validate=check_taint_rule,
        columns=(
            NAME,
            Column("Key", "Key of the taint."),
            Column("Value", "Value of the taint."),
            Column("Effect", "None, NoSchedule or NoExecute."),
            Column("TimeAdded", "Time since the taint was added."),
            AGE,
        ),
        row=_taint_rule_row,
    ),
)
