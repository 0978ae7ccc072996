"""Merge an applied configuration into an object.

Fields in the configuration are merged in. Fields that the same manager applied earlier and now omits are removed,
unless another manager owns them.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from orchestr8.api.apply.field_sets import ITSELF, Fields, paths
from orchestr8.api.apply.layout import Layout
from orchestr8.errors import BadRequest


def check_unique(layout: Layout, config: Any, path: str = "") -> None:
    """Raise BadRequest if a list in the configuration has duplicate keys, which would make it ambiguous."""
    parts = layout.parts(config) or {}
    if isinstance(config, list) and parts and len(parts) < len(config):
        steps = [layout.step(item) for item in config]
        duplicate = next(step for step in steps if steps.count(step) > 1)
        raise BadRequest(f"{path}: duplicate entries for key {next(paths({duplicate: {}}))}")
    for step, item in parts.items():
        if isinstance(item, dict | list):
            check_unique(layout.below(step), item, path + next(paths({step: {}})))


def merge_config(layout: Layout, live: Any, config: Any) -> Any:
    """Return ``live`` with ``config`` merged in, modifying neither. A null does not remove existing parts."""
    live_parts, config_parts = layout.parts(live), layout.parts(config)
    if live_parts and config is None:
        return live
    if live_parts is None or config_parts is None:
        return config
    both = {
        step: merge_config(layout.below(step), live_parts[step], item) if step in live_parts else item
        for step, item in config_parts.items()
    }
    if isinstance(live, dict):
        return live | {step.removeprefix("f:"): item for step, item in both.items()}
    return _merge_order(
        [(layout.step(item), item) for item in live], both, [step for step in both if step in live_parts]
    )


def _merge_order(live: list[tuple[str, Any]], applied: dict[str, Any], shared: list[str]) -> list[Any]:
    """Order the applied items as in the configuration. Other items keep their positions between them."""
    result: list[Any] = []
    rest, expected = deque(live), deque(shared)
    for step, item in applied.items():
        while rest and (not expected or rest[0][0] != expected[0]):
            other, other_item = rest.popleft()
            if other not in applied:
                result.append(other_item)
        if expected and expected[0] == step:
            expected.popleft()
        result.append(item)
    return result + [item for step, item in rest if step not in applied]


def prune_dropped(layout: Layout, value: Any, before: Fields, others_fields: Fields, *, top: bool = True) -> Any:
    """Return a copy of ``value`` without the fields of ``before`` that are not in ``others_fields``.

    A list or map item is removed unless another manager owns the item itself, even if others own parts of it. A nested
    object is removed, along with its defaults, if no manager owns any part of it. Lists, maps and top-level objects
    lose only the applied entries, because the rest may have been written by the cluster, which does not always record
    it in ``managedFields``.
    """
    parts = layout.parts(value) or {}
    result: dict[str, Any] = {}  # None marks a removed part
    for step, applied in before.items():
        if step not in parts:
            continue
        part, others, below = parts[step], others_fields.get(step), layout.below(step)
        divisible = below.parts(part) is not None
        if layout.structure != "object":
            remove = _owns_whole_value(applied) and (others is None or not _owns_whole_value(others))
        else:
            remove = others is None and (not divisible or (below.structure == "object" and not top))
        if remove:
            result[step] = None
        elif divisible:
            rest = prune_dropped(below, part, applied, others or {}, top=False)
            result[step] = rest if rest or others is not None else None
    if not result:
        return value
    if isinstance(value, dict):
        items = {name: result.get(f"f:{name}", item) for name, item in value.items()}
        return {name: item for name, item in items.items() if item is not None or f"f:{name}" not in result}
    keyed_items = [(layout.step(item), item) for item in value]
    return [result.get(step, item) for step, item in keyed_items if result.get(step, item) is not None]


def _owns_whole_value(fields: Fields) -> bool:
    return not fields or ITSELF in fields
