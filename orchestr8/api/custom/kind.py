"""Build a Kind from one version of a CustomResourceDefinition, with the same interface as built-in kinds. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

import msgspec

from orchestr8.api.admission.webhooks import WebhookClientConfig, review_version
from orchestr8.api.custom.definition import (
    CustomResourceColumnDefinition,
    CustomResourceDefinition,
    CustomResourceDefinitionVersion,
    CustomResourceSubresources,
    CustomResourceSubresourceScale,
    JSONSchemaProps,
    storage_version,
)
from orchestr8.api.custom.object import CustomObject, to_mapping, with_content
from orchestr8.api.machinery import jsonpath
from orchestr8.api.machinery.columns import NAME, Column, age
from orchestr8.api.machinery.kind import Kind, Subresource
from orchestr8.api.workloads.replicas import SCALE, Scale, new_scale

ANY_OBJECT = JSONSchemaProps(type="object", preserve_unknown_fields=True)
_VERSION = re.compile(r"v([1-9][0-9]{0,8})(?:(alpha|beta)([1-9][0-9]{0,8}))?")


class CustomKind(Kind, frozen=True, kw_only=True, eq=False):
    """One served version of a custom kind.

    ``storage`` is the storage version, and ``schemas`` holds the schemas of all versions by name. ``deprecation`` is
    the warning for clients of this version, or "". ``edition`` changes whenever the definition does. ``converter`` is
    the conversion webhook, which is called with ``review_version``; without one, conversion changes only the
    apiVersion. Instances compare by identity so that they can be cache keys.
    """

    schema: JSONSchemaProps
    storage: str
    deprecation: str = ""
    scale_paths: CustomResourceSubresourceScale | None = None
    terminating: bool = False
    edition: str
    other_versions: tuple[str, ...] = ()
    schemas: dict[str, JSONSchemaProps] = {}
    converter: WebhookClientConfig | None = None
    review_version: str = ""


def kinds_of(definition: CustomResourceDefinition) -> Iterator[CustomKind]:
    """Yield a kind for each served version, preferred versions first."""
    served = [version for version in definition.spec.versions if version.served]
    for version in sorted(served, key=lambda version: version_sort_key(version.name)):
        yield _kind(definition, version)


@lru_cache(256)
def kind_in_version(kind: CustomKind, version: str) -> CustomKind:
    """Return ``kind`` with the name and schema of another of its versions."""
    return msgspec.structs.replace(kind, version=version, schema=kind.schemas.get(version, ANY_OBJECT))


def version_sort_key(version: str) -> tuple[int, int, int, str]:
    """Return a sort key for versions: v2, v1, v1beta2, v1beta1, v1alpha1, then names of any other form."""
    match = _VERSION.fullmatch(version)
    if match is None:
        return 3, 0, 0, version
    stages = {None: 0, "beta": 1, "alpha": 2}
    return stages[match[2]], -int(match[1]), -int(match[3] or 0), version


def to_json_value(obj: CustomObject) -> dict[str, Any]:
    """Return the whole object as plain JSON values. The content is shared, so do not modify it."""
    return {**to_mapping(obj), "metadata": msgspec.json.decode(msgspec.json.encode(obj.metadata))}


def _kind(definition: CustomResourceDefinition, version: CustomResourceDefinitionVersion) -> CustomKind:
    spec, names = definition.spec, definition.status.accepted_names
    enabled = version.subresources or CustomResourceSubresources()
    subresources: tuple[Subresource, ...] = () if enabled.scale is None else (SCALE,)
    if enabled.status is not None:
        status = Subresource(name="status", kind=names.kind, group=spec.group, version=version.name)
        subresources = (status, *subresources)
    webhook = spec.conversion.webhook if spec.conversion is not None else None
    deprecation = version.deprecation_warning or f"{spec.group}/{version.name} {names.kind} is deprecated"
    kind = CustomKind(
        kind=names.kind,
        group=spec.group,
        version=version.name,
        plural=names.plural,
        singular=names.singular or names.kind.lower(),
        short_names=names.short_names,
        categories=names.categories,
        namespaced=spec.scope == "Namespaced",
        cls=CustomObject,
        generation=True,
        listed_as=names.list_kind or "",
        subresources=subresources,
        selectable_fields={
            each.json_path.removeprefix("."): _field_reader(each.json_path) for each in version.selectable_fields
        },
        schema=_schema(version),
        storage=storage_version(definition),
        deprecation=deprecation if version.deprecated else "",
        scale_paths=enabled.scale,
        other_versions=tuple(each.name for each in spec.versions if each.served and each.name != version.name),
        schemas={each.name: _schema(each) for each in spec.versions},
        converter=webhook.client_config if webhook is not None else None,
        review_version=review_version(webhook.conversion_review_versions) if webhook is not None else "",
        edition=f"{definition.metadata.uid}-{definition.metadata.generation}",
        terminating=definition.metadata.deletion_timestamp is not None,
    )
    printer_columns = version.additional_printer_columns
    return (
        msgspec.structs.replace(kind, columns=_columns(printer_columns), row=_row(printer_columns))
        if printer_columns
        else kind
    )


def _columns(printer_columns: tuple[CustomResourceColumnDefinition, ...]) -> tuple[Column, ...]:
    return NAME, *(
        Column(each.name, each.description or each.json_path, each.type, each.priority or 0, each.format or "")
        for each in printer_columns
    )


def _row(printer_columns: tuple[CustomResourceColumnDefinition, ...]) -> Callable[[Any, dt.datetime], list[Any]]:
    """Return a function that computes the table row for the definition's printer columns."""

    def row(obj: CustomObject, now: dt.datetime) -> list[Any]:
        value = to_json_value(obj)
        return [obj.metadata.name, *(_cell(each, value, now) for each in printer_columns)]

    return row


def _schema(version: CustomResourceDefinitionVersion) -> JSONSchemaProps:
    return (version.schema.open_api_v3_schema if version.schema is not None else None) or ANY_OBJECT


def _field_reader(path: str) -> Callable[[Any], str | None]:
    """Return a function that reads a selectable field as a string, or returns None if it is absent."""

    def value(obj: CustomObject) -> str | None:
        field = jsonpath.parse(path).first(obj.content)
        return None if field is None else _text(field)

    return value


def _cell(column: CustomResourceColumnDefinition, value: dict[str, Any], now: dt.datetime) -> Any:
    """Return a column's cell, or None (shown as empty) if the value is missing or has the wrong type."""
    cell = jsonpath.parse(column.json_path).first(value)
    if cell is None:
        return None
    match column.type:
        case "integer":
            return int(cell) if _is_number(cell) else None
        case "number":
            return cell if _is_number(cell) else None
        case "boolean":
            return cell if isinstance(cell, bool) else None
        case "date":
            return _age(cell, now)
    return _text(cell)


def _age(timestamp: Any, now: dt.datetime) -> str:
    try:
        return age(msgspec.convert(timestamp, dt.datetime), now)
    except (msgspec.ValidationError, TypeError):
        return "<invalid>"


def _text(value: Any) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def scale_of(kind: CustomKind, obj: CustomObject) -> Scale:
    """Return the Scale of an object whose kind has that subresource. Non-numeric values count as 0."""
    paths = kind.scale_paths
    assert paths is not None
    selector = jsonpath.parse(paths.label_selector_path).first(obj.content) if paths.label_selector_path else None
    return new_scale(
        obj.metadata,
        desired=_count_at(obj, paths.spec_replicas_path),
        current=_count_at(obj, paths.status_replicas_path),
        selector=selector if isinstance(selector, str) else None,
    )


def with_replicas(kind: CustomKind, obj: CustomObject, replicas: int) -> CustomObject:
    """Return ``obj`` with its desired number of replicas replaced."""
    assert kind.scale_paths is not None
    name, *rest = jsonpath.parse(kind.scale_paths.spec_replicas_path).fields or ()
    return with_content(obj, **{name: _set_replicas(obj.content.get(name), rest, replicas)})


def _set_replicas(value: Any, fields: list[str], replicas: int) -> Any:
    if not fields:
        return replicas
    fields_before = value if isinstance(value, dict) else {}
    return {**fields_before, fields[0]: _set_replicas(fields_before.get(fields[0]), fields[1:], replicas)}


def _count_at(obj: CustomObject, path: str) -> int:
    count = jsonpath.parse(path).first(obj.content)
    return count if isinstance(count, int) and not isinstance(count, bool) else 0
