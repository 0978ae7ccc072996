"""The model of a custom object: standard metadata, plus any content that its definition allows.

The store keeps such objects without knowing their definition, under a kind name such as ``CronTab.stable.example.com``.
Any kind name with a dot is custom. The name can therefore be derived from the object itself, or from an owner
reference.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.meta import K, Object
from orchestr8.errors import BadRequest

_HEAD = ("apiVersion", "kind", "metadata")


class CustomObject(Object, frozen=True, kw_only=True):
    """An object of a custom kind.

    ``content`` holds all other top-level fields as plain JSON values, and is never modified in place.
    """

    content: dict[str, Any] = {}

    @property
    def spec(self) -> Any:
        return self.content.get("spec")

    @property
    def status(self) -> Any:
        return self.content.get("status")


def kind_name(kind: str, api_version: str) -> str:
    """Return the name under which the store keeps a custom kind: ``CronTab.stable.example.com``."""
    return f"{kind}.{api_version.rpartition('/')[0]}"


def is_custom(name: str) -> bool:
    return "." in name


def with_content(obj: CustomObject, **fields: Any) -> CustomObject:
    """Return ``obj`` with top-level fields such as ``status`` replaced; None removes a field."""
    content = {
        name: value for name, value in {**obj.content, **fields}.items() if name not in fields or value is not None
    }
    return msgspec.structs.replace(obj, content=content)


def to_mapping(obj: CustomObject) -> dict[str, Any]:
    """Return the fields of the object's JSON. The metadata is still a struct."""
    return {"apiVersion": obj.api_version, "kind": obj.kind, "metadata": obj.metadata, **obj.content}


def decode(name: str, data: bytes) -> CustomObject:
    """Decode a custom object from JSON. Raises msgspec.DecodeError and BadRequest."""
    head = _head.decode(data)
    if kind_name(head.kind, head.api_version) != name:
        # The wording is part of the replicated state (store/state.py) and must not change.
        raise BadRequest(f"{name}: the object says {head.kind} of {head.api_version}")
    content = {field: value for field, value in _content.decode(data).items() if field not in _HEAD}
    return CustomObject(api_version=head.api_version, kind=head.kind, metadata=head.metadata, content=content)


_head = msgspec.json.Decoder(Object)
_content = msgspec.json.Decoder(dict[str, Any])


def with_status(obj: K, status: Any) -> K:
    """Return an object of any kind with its status replaced. None removes the status of a custom object."""
    if isinstance(obj, CustomObject):
        return with_content(obj, status=status)  # type: ignore[return-value]
    return msgspec.structs.replace(obj, status=status)
