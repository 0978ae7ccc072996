"""Validate metadata, label maps and label selectors."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from orchestr8.api.meta import LabelSelector, LabelSelectorRequirement, Object, ObjectMeta, OwnerReference
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

ANNOTATION_BYTES = 256 * 1024
Syntax = Callable[[str], str]


def check_metadata(
    errors: FieldErrors, meta: ObjectMeta, path: str, *, namespaced: bool | None, name_syntax: Syntax
) -> None:
    """Check an object's metadata.

    If ``namespaced`` is None, the object is a template and its name and namespace are not checked.
    """
    if namespaced is not None:
        _check_names(errors, meta, path, namespaced, name_syntax)
    check_labels(errors, meta.labels, f"{path}.labels")
    check_annotations(errors, meta.annotations, f"{path}.annotations")
    for index, finalizer in enumerate(meta.finalizers):
        if problem := syntax.qualified_name(finalizer):
            errors.invalid(f"{path}.finalizers[{index}]", finalizer, problem)
    if {"orphan", "foregroundDeletion"} <= set(meta.finalizers):
        errors.invalid(
            f"{path}.finalizers", list(meta.finalizers), "orphan and foregroundDeletion are mutually exclusive"
        )
    _check_owners(errors, meta.owner_references, f"{path}.ownerReferences")


def template_problem(meta: ObjectMeta) -> str:
    """Return why objects cannot be created from this template metadata, or "" if they can.

    As in Kubernetes, the API checks only the labels and annotations of a pod template. Controllers check the rest.
    """
    errors = FieldErrors()
    check_metadata(errors, meta, "metadata", namespaced=None, name_syntax=syntax.subdomain)
    return ", ".join(f"{each.field}: {each.message}" for each in errors.causes)


def check_metadata_update(errors: FieldErrors, old: Object, new: Object) -> None:
    """Check that the fields that identify an object are unchanged."""
    for field, before, after in (
        ("name", old.metadata.name, new.metadata.name),
        ("namespace", old.metadata.namespace, new.metadata.namespace),
        ("uid", old.metadata.uid, new.metadata.uid),
        ("creationTimestamp", old.metadata.creation_timestamp, new.metadata.creation_timestamp),
        ("deletionTimestamp", old.metadata.deletion_timestamp, new.metadata.deletion_timestamp),
    ):
        if before != after:
            errors.invalid(f"metadata.{field}", after, "field is immutable")
    if old.metadata.deletion_timestamp is not None:
        for added in sorted(set(new.metadata.finalizers) - set(old.metadata.finalizers)):
            errors.forbidden(
                "metadata.finalizers", f"finalizers cannot be added while the object is being deleted: {added}"
            )


def _check_names(errors: FieldErrors, meta: ObjectMeta, path: str, namespaced: bool, name_syntax: Syntax) -> None:
    # A generated name has a suffix, so the prefix may end with a dash.
    if meta.generate_name and (problem := name_syntax(meta.generate_name.rstrip("-") + "a")):
        errors.invalid(f"{path}.generateName", meta.generate_name, problem)
    if not meta.name:
        if not meta.generate_name:
            errors.required(f"{path}.name", "name or generateName is required")
    elif problem := name_syntax(meta.name):
        errors.invalid(f"{path}.name", meta.name, problem)
    if not namespaced:
        if meta.namespace:
            errors.forbidden(f"{path}.namespace", "not allowed on this type")
    elif not meta.namespace:
        errors.required(f"{path}.namespace")
    elif problem := syntax.label(meta.namespace):
        errors.invalid(f"{path}.namespace", meta.namespace, problem)


def check_labels(errors: FieldErrors, labels: Mapping[str, str], path: str) -> None:
    for key, value in labels.items():
        if problem := syntax.qualified_name(key):
            errors.invalid(path, key, problem)
        if problem := syntax.label_value(value):
            errors.invalid(path, value, problem)


def check_annotations(errors: FieldErrors, annotations: Mapping[str, str], path: str) -> None:
    for key in annotations:
        if problem := syntax.qualified_name(key.lower()):
            errors.invalid(path, key, problem)
    if sum(len(key) + len(value.encode()) for key, value in annotations.items()) > ANNOTATION_BYTES:
        errors.too_long(path, ANNOTATION_BYTES)


def _check_owners(errors: FieldErrors, owners: tuple[OwnerReference, ...], path: str) -> None:
    for index, owner in enumerate(owners):
        item_path = f"{path}[{index}]"
        for field, value in (
            ("apiVersion", owner.api_version),
            ("kind", owner.kind),
            ("name", owner.name),
            ("uid", owner.uid),
        ):
            if not value:
                errors.invalid(f"{item_path}.{field}", value, f"{field} must not be empty")
    controllers = [owner for owner in owners if owner.controller]
    if len(controllers) > 1:
        errors.invalid(
            path, [owner.name for owner in controllers], "only one reference can have controller set to true"
        )


def check_selector(errors: FieldErrors, selector: LabelSelector, path: str) -> None:
    check_labels(errors, selector.match_labels, f"{path}.matchLabels")
    for index, expression in enumerate(selector.match_expressions):
        _check_expression(errors, expression, f"{path}.matchExpressions[{index}]")


def _check_expression(errors: FieldErrors, expression: LabelSelectorRequirement, path: str) -> None:
    match expression.operator:
        case "In" | "NotIn":
            if not expression.values:
                errors.required(f"{path}.values", "must be specified when operator is 'In' or 'NotIn'")
        case "Exists" | "DoesNotExist":
            if expression.values:
                errors.forbidden(f"{path}.values", "may not be specified when operator is 'Exists' or 'DoesNotExist'")
        case _:
            errors.invalid(f"{path}.operator", expression.operator, "not a valid selector operator")
    if problem := syntax.qualified_name(expression.key):
        errors.invalid(f"{path}.key", expression.key, problem)
    for index, value in enumerate(expression.values):
        if problem := syntax.label_value(value):
            errors.invalid(f"{path}.values[{index}]", value, problem)
