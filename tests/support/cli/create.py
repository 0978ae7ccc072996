"""A helper that normalises JSON output for comparison with kubectl's."""

from __future__ import annotations

import json
from typing import Any


def shown(text: str) -> Any:
    """Parse JSON and drop empty fields, which Go also writes."""
    return _without_empty(json.loads(text))


def _without_empty(value: Any) -> Any:
    if isinstance(value, dict):
        pruned = {key: _without_empty(item) for key, item in value.items()}
        return {key: item for key, item in pruned.items() if item not in (None, {}, [], "", 0)}
    return [_without_empty(item) for item in value] if isinstance(value, list) else value
