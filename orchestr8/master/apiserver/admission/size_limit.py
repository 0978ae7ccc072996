"""Hold objects to the size that the store keeps of their kind."""

from __future__ import annotations

from typing import Any

from orchestr8 import limits
from orchestr8.api import codec
from orchestr8.api.config import ConfigMap, Secret
from orchestr8.api.meta import Object, with_metadata
from orchestr8.errors import Cause

_LARGE = ConfigMap | Secret
_COMPLETION_BYTES = 4 * limits.KIB  # left for what admission adds to a new object


def too_large(obj: Object, size_bytes: int) -> tuple[Cause, ...]:
    """Return the error for an object above its limit, which names the longest field."""
    if size_bytes <= _limit_bytes(obj):
        return ()
    fields = codec.field_sizes(obj)
    field = max(fields, key=lambda name: fields[name])
    message = f"Too long: the object has {size_bytes} bytes, at most {_limit_bytes(obj)} are kept"
    content_bytes = codec.size(with_metadata(obj, managed_fields=()))
    if content_bytes <= _limit_bytes(obj):
        message += f"; {size_bytes - content_bytes} of them are metadata.managedFields: split the object"
    return (Cause(field, message, "FieldValueTooLong"),)


def without_oversized_managers(obj: Any) -> Any:
    """Drop metadata.managedFields of an object that has no room for them: they repeat each of its keys.

    Kubernetes does the same for every write but a server-side apply, which depends on them.
    """
    fits = codec.size(obj) + _COMPLETION_BYTES <= _limit_bytes(obj)
    return obj if fits else with_metadata(obj, managed_fields=())


def _limit_bytes(obj: Object) -> int:
    return limits.OBJECT_BYTES_DATA if isinstance(obj, _LARGE) else limits.OBJECT_BYTES
