"""Three-way merge patches, for programs that implement client-side apply.

`orchestr8 apply` merges on the server instead (server_side.py). Fields in the manifest are set, and fields that were
only in the last manifest are removed. All other fields, written by controllers or users, are kept. Lists are merged
item by item using the merge keys of their models. The result is a strategic merge patch, or {} if nothing changes. It
is compatible with kubectl, which writes the same annotation. Source: Kubernetes, "Declarative Management of Kubernetes
Objects Using Configuration Files".
"""

from __future__ import annotations

from typing import Any

from orchestr8.api import kinds
from orchestr8.api.apply.last_applied import last_applied, with_last_applied
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.shape import FieldInfo, Shape, fields_of

Object = dict[str, Any]


def is_built_in(manifest: Object) -> bool:
    """Return whether the manifest takes a strategic merge patch. Custom kinds take a plain merge patch."""
    return kinds.model_of(manifest) is not None


def patch(manifest: Object, live: Object) -> Object:
    """Return the patch that applies ``manifest`` to ``live``. Use ``is_built_in`` to find its type."""
    modified = with_last_applied(manifest)
    changes = _diff_object(kinds.model_of(manifest), last_applied(live), modified, live)
    changes.pop("apiVersion", None)
    changes.pop("kind", None)
    return changes


def _diff_object(cls: type[ApiStruct] | None, last: Object, desired: Object, live: Object) -> Object:
    fields = fields_of(cls) if cls is not None else {}
    changes: Object = {}
    for key, value in desired.items():
        field = fields.get(key)
        changes.update(_diff_field(key, field, last.get(key), value, live.get(key)))
    for key in last:
        if key not in desired and live.get(key) is not None:
            changes[key] = None
    return changes


def _diff_field(key: str, field: FieldInfo | None, last: Any, desired: Any, live: Any) -> Object:
    """Return the patch for one field: empty, the field, or the field with its directives."""
    if desired is None:
        return {key: None} if live is not None else {}
    strategy = (field.strategy or "") if field is not None else ""
    if isinstance(desired, dict) and isinstance(live, dict) and "replace" not in strategy:
        cls = _object_class(field.shape) if field is not None else None
        shape = field.shape if field is not None else None
        if shape is not None and shape.form == "map" and shape.item is not None and shape.item.cls is not None:
            nested = _diff_map(shape.item.cls, _as_dict(last), desired, live)
        else:
            nested = _diff_object(cls, _as_dict(last), desired, live)
        if nested and "retainKeys" in strategy:
            nested["$retainKeys"] = sorted(name for name, value in desired.items() if value is not None)
        return {key: nested} if nested else {}
    if isinstance(desired, list) and isinstance(live, list) and field is not None and "merge" in strategy:
        return _diff_list(key, field, _as_list(last), desired, live)
    return {} if desired == live else {key: desired}


def _diff_map(cls: type[ApiStruct], last: Object, desired: Object, live: Object) -> Object:
    changes: Object = {}
    for name, value in desired.items():
        current = live.get(name)
        if isinstance(value, dict) and isinstance(current, dict):
            nested = _diff_object(cls, _as_dict(last.get(name)), value, current)
            if nested:
                changes[name] = nested
        elif value != current:
            changes[name] = value
    changes.update({name: None for name in last if name not in desired and name in live})
    return changes


def _diff_list(key: str, field: FieldInfo, last: list[Any], desired: list[Any], live: list[Any]) -> Object:
    merge_key = field.merge_key
    if merge_key is None:
        return _diff_primitive_list(key, last, desired, live)
    by_key = [{_key(item, merge_key): item for item in items} for items in (last, desired, live)]
    last_items, desired_items, live_items = by_key
    if None in desired_items or len(desired_items) < len(desired):
        return {} if desired == live else {key: [{"$patch": "replace"}, *desired]}
    cls = field.shape.item.cls if field.shape.item is not None else None
    changes: list[Any] = []
    for name, item in desired_items.items():
        if name not in live_items:
            changes.append(item)
            continue
        nested = _diff_object(cls, _as_dict(last_items.get(name)), item, _as_dict(live_items[name]))
        if nested:
            changes.append({merge_key: name, **nested})
    changes += [
        {merge_key: name, "$patch": "delete"}
        for name in last_items
        if name is not None and name not in desired_items and name in live_items
    ]
    order = [{merge_key: name} for name in desired_items]
    in_order = [name for name in live_items if name in desired_items] == list(desired_items)
    if not changes and in_order:
        return {}
    return {f"$setElementOrder/{key}": order, **({key: changes} if changes else {})}


def _diff_primitive_list(key: str, last: list[Any], desired: list[Any], live: list[Any]) -> Object:
    added = [item for item in desired if item not in live]
    removed = [item for item in last if item not in desired and item in live]
    changes: Object = {}
    if added:
        changes[key] = added
    if removed:
        changes[f"$deleteFromPrimitiveList/{key}"] = removed
    return changes


def _key(item: Any, merge_key: str) -> Any:
    value = item.get(merge_key) if isinstance(item, dict) else None
    return value if isinstance(value, str | int) else None


def _object_class(shape: Shape) -> type[ApiStruct] | None:
    return shape.cls if shape.form == "object" else None


def _as_dict(value: Any) -> Object:
    return value if isinstance(value, dict) else {}


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []
