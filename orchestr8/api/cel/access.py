"""Field and index access on maps and lists. Accessing an optional value yields another optional value."""

from __future__ import annotations

from typing import Any

from orchestr8.api.cel.values import NO_OVERLOAD, NONE, Optional, type_of

_KEY_TYPES = ("string", "int", "uint", "bool", "double")


def item(container: Any, key: Any) -> Any:
    """Evaluate ``container[key]`` or ``container.key``."""
    if isinstance(container, dict):
        try:
            return container[checked_key(key)]
        except KeyError:
            raise ValueError(f"no such key: {key}") from None
    if isinstance(container, Optional):
        return optional_item(container, key)
    if not isinstance(container, list | tuple):
        raise ValueError(f"no such key: {checked_key(key)}")
    if not 0 <= (position := _position(key)) < len(container):
        raise ValueError(f"index out of bounds: {position}")
    return container[position]


def optional_item(container: Any, key: Any) -> Optional:
    """Evaluate ``container[?key]`` or ``container.?key``."""
    if isinstance(container, Optional):
        return optional_item(container.value, key) if container.has_value else NONE
    if isinstance(container, dict):
        try:
            return Optional(container[checked_key(key)])
        except KeyError:
            return NONE
    if isinstance(container, list | tuple) and 0 <= (position := _position(key)) < len(container):
        return Optional(container[position])
    return NONE


def checked_key(key: Any) -> Any:
    if type(key) is not str and type_of(key) not in _KEY_TYPES:
        raise ValueError(NO_OVERLOAD)
    return key


def _position(key: Any) -> int:
    name = type_of(key)
    if name in ("int", "uint") or (name == "double" and key.is_integer()):
        return int(key)
    raise ValueError(f"unsupported index type '{name}' in list")
