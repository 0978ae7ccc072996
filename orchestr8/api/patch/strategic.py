"""Apply a strategic merge patch: a merge patch that merges keyed lists item by item.

The models declare which lists are merged, and by which key. Supported directives: ``$patch`` (delete, replace),
``$retainKeys``, ``$setElementOrder/LIST`` and ``$deleteFromPrimitiveList/LIST``. Sources: the Kubernetes page "Update
API Objects in Place Using kubectl patch" and the community design page on strategic merge. The tests use kubectl as the
oracle.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.shape import FieldInfo, fields_of
from orchestr8.errors import BadRequest

_ORDER = "$setElementOrder/"
_REMOVE = "$deleteFromPrimitiveList/"


def strategic_merge_patch(cls: type[ApiStruct] | None, target: dict[str, Any], patch: Any) -> dict[str, Any]:
    """Apply ``patch`` to ``target``, an object of ``cls``, without modifying either.

    Without ``cls``, there are no merge keys and all lists are replaced. Raises BadRequest with the field's path.
    """
    if not isinstance(patch, dict):
        raise BadRequest("a strategic merge patch must be a JSON object")
    return _merge_object(cls, target, patch, "")


def _merge_object(
    cls: type[ApiStruct] | None, target: dict[str, Any], patch: dict[str, Any], path: str
) -> dict[str, Any]:
    directive = patch.get("$patch")
    if directive == "replace":
        return {key: _strip_directives(value) for key, value in patch.items() if key != "$patch" and value is not None}
    if directive == "delete":
        return {}
    if directive is not None:
        raise BadRequest(f"{path or 'patch'}: unknown $patch directive {directive!r}; use delete or replace")
    merged = _retain_keys(target, patch, path)
    fields = fields_of(cls) if cls is not None else {}
    for key in _changed_fields(patch):
        field_path = f"{path}.{key}" if path else key
        field = fields.get(key)
        value, order, removed = patch.get(key), patch.get(_ORDER + key), patch.get(_REMOVE + key)
        if key in patch and value is None and removed is None:
            merged.pop(key, None)
        elif isinstance(value, dict):
            merged[key] = _merge_value(field, merged.get(key), value, field_path)
        elif isinstance(value, list) or order is not None or removed is not None:
            merged_list = _merge_list(field, merged.get(key), value, order, removed, field_path)
            if merged_list is not None:
                merged[key] = merged_list
        else:
            merged[key] = value
    return merged


def _changed_fields(patch: dict[str, Any]) -> list[str]:
    """Return the fields that the patch mentions, directly or in a directive, in patch order."""
    names: dict[str, None] = {}
    for key in patch:
        name = key.removeprefix(_ORDER).removeprefix(_REMOVE)
        if not name.startswith("$"):
            names[name] = None
    return list(names)


def _retain_keys(target: dict[str, Any], patch: dict[str, Any], path: str) -> dict[str, Any]:
    """Return a copy of ``target`` with only the keys in ``$retainKeys``, which clears a union's other members."""
    retained = patch.get("$retainKeys")
    if retained is None:
        return dict(target)
    if not isinstance(retained, list):
        raise BadRequest(f"{path or 'patch'}: $retainKeys must be a list of field names")
    for key, value in patch.items():
        if not key.startswith("$") and value is not None and key not in retained:
            raise BadRequest(f"{path or 'patch'}: field {key!r} is set but not listed in $retainKeys")
    return {key: value for key, value in target.items() if key in retained}


def _merge_value(field: FieldInfo | None, target: Any, patch: dict[str, Any], path: str) -> Any:
    cls = field.shape.cls if field is not None and field.shape.form == "object" else None
    if field is not None and field.strategy == "replace":
        return _strip_directives(patch)
    if not isinstance(target, dict):
        return {} if patch.get("$patch") == "delete" else _strip_directives(patch)
    return _merge_object(cls, target, patch, path)


def _strip_directives(value: Any) -> Any:
    """Strip directives, nulls and deleted items from a part of the patch that has no counterpart in the target."""
    if isinstance(value, dict):
        return {
            key: _strip_directives(item) for key, item in value.items() if not key.startswith("$") and item is not None
        }
    if isinstance(value, list):
        return [_strip_directives(item) for item in value if not (isinstance(item, dict) and "$patch" in item)]
    return value


# -- lists -----------------------------------------------------------------------------------------


def _merge_list(
    field: FieldInfo | None, target: Any, patch: Any, order: Any, removed: Any, path: str
) -> list[Any] | None:
    """Return the merged list, or None if there was no list and the patch only orders or removes items."""
    for name, value in (("the list", patch), ("$setElementOrder", order), ("$deleteFromPrimitiveList", removed)):
        if value is not None and not isinstance(value, list):
            raise BadRequest(f"{path}: {name} must be a list")
    if not isinstance(target, list):
        return _strip_directives(patch) if patch is not None else None
    strategies = (field.strategy or "").split(",") if field is not None else []
    if "merge" not in strategies:
        return _strip_directives(patch) if patch is not None else target
    assert field is not None
    if removed is not None:
        target = [item for item in target if item not in removed]
    if field.merge_key is None:
        if not _are_scalars((*target, *(patch or ()), *(order or ()))):
            raise BadRequest(f"{path}: items must be scalar values")
        merged = list(dict.fromkeys((*target, *(patch or ()))))
        return _reorder(merged, order if order is not None else patch or (), target, None)
    item_cls = field.shape.item.cls if field.shape.item is not None else None
    merged, patched_keys = _merge_items(item_cls, target, patch or [], field.merge_key, path)
    if order is not None:
        ordered_keys = [_key(item, field.merge_key, path) for item in order]
        _check_order(patched_keys, ordered_keys, path)
        # As in kubectl: with $setElementOrder, new items take the positions of deleted items, after all kept items.
        before = target if _has_replace_directive(patch) else merged[: len(target)]
        return _reorder(merged, ordered_keys, before, field.merge_key)
    return merged if patch is None else _reorder(merged, patched_keys, target, field.merge_key)


def _has_replace_directive(patch: list[Any] | None) -> bool:
    return any(item.get("$patch") == "replace" for item in patch or ())


def _merge_items(
    cls: type[ApiStruct] | None, target: list[Any], patch: list[Any], merge_key: str, path: str
) -> tuple[list[Any], list[Any]]:
    """Return the merged items followed by the new items, and the keys that the patch lists, in patch order."""
    merged = list(target)
    additions: list[dict[str, Any]] = []
    for index, item in enumerate(patch):
        if not isinstance(item, dict):
            raise BadRequest(f"{path}[{index}]: must be an object")
        match item.get("$patch"):
            case None:
                additions.append(item)
            case "replace":
                pass
            case "delete":
                key = _key(item, merge_key, f"{path}[{index}]")
                merged = [other for other in merged if other.get(merge_key) != key]
            case other:
                raise BadRequest(f"{path}[{index}]: unknown $patch directive {other!r}; use delete or replace")
    if _has_replace_directive(patch):
        merged = []
    positions = {item.get(merge_key): index for index, item in reversed(list(enumerate(merged)))}
    patched_keys = []
    for index, item in enumerate(additions):
        key = _key(item, merge_key, f"{path}[{index}]")
        patched_keys.append(key)
        position = positions.get(key)
        if position is None:
            positions[key] = len(merged)
            merged.append(_strip_directives(item))
        else:
            merged[position] = _merge_object(cls, merged[position], item, f"{path}[{index}]")
    return merged, patched_keys


def _key(item: Any, merge_key: str, path: str) -> Any:
    key = item.get(merge_key) if isinstance(item, dict) else None
    if key is None or isinstance(key, dict | list):
        raise BadRequest(f"{path}: does not contain the list's merge key {merge_key}")
    return key


def _check_order(patched: Sequence[Any], order: Sequence[Any], path: str) -> None:
    """Check that the patch's own items appear in the order list, in the same order."""
    if not order:
        return
    remaining = iter(order)
    for key in patched:
        if key not in remaining:
            raise BadRequest(f"{path}: the order of the patch's items does not match $setElementOrder")


def _reorder(merged: list[Any], order: Sequence[Any], before: list[Any], merge_key: str | None) -> list[Any]:
    """Sort the items listed in ``order``, and keep the other items in their previous positions around them."""

    def key_of(item: Any) -> Any:
        return item.get(merge_key) if merge_key is not None and isinstance(item, dict) else item

    rank = {key: index for index, key in reversed(list(enumerate(order)))}
    position = {key_of(item): index for index, item in reversed(list(enumerate(before)))}
    named = sorted((item for item in merged if key_of(item) in rank), key=lambda item: rank[key_of(item)])
    others = [item for item in merged if key_of(item) not in rank]
    result: list[Any] = []
    while named and others:
        first, second = position.get(key_of(others[0])), position.get(key_of(named[0]))
        goes_first = first is not None and second is not None and first < second
        result.append(others.pop(0) if goes_first else named.pop(0))
    return result + named + others


def _are_scalars(items: Sequence[Any]) -> bool:
    return not any(isinstance(item, dict | list) for item in items)
