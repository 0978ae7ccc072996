"""Enforce the maximum stored size of an object, which depends on its kind."""

from __future__ import annotations

from typing import Any

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, with_metadata
from orchestr8.errors import Cause

_LARGE_KINDS = ConfigMap | Secret
_HEADROOM_BYTES = 4 * limits.KIB  # reserved for fields that admission adds to a new object


def too_large(obj: Object, size_bytes: int) -> tuple[Cause, ...]:
    """Return an error that names the largest field if the object exceeds its size limit."""
    if size_bytes <= _limit_bytes(obj):
        return ()
    fields = codec.field_sizes(obj)
    field = max(fields, key=lambda name: fields[name])
    message = f"Too long: the object is {size_bytes} bytes, but the limit is {_limit_bytes(obj)}"
    content_bytes = codec.size(with_metadata(obj, managed_fields=()))
    if content_bytes <= _limit_bytes(obj):
        message += f"; metadata.managedFields accounts for {size_bytes - content_bytes} bytes: split the object"
    return (Cause(field, message, "FieldValueTooLong"),)


def without_oversized_managers(obj: Any) -> Any:
    """Drop metadata.managedFields, which repeats every key, if the object would otherwise be too large.

    Kubernetes does the same for every write except a server-side apply, which depends on the field.
    """
    fits = codec.size(obj) + _HEADROOM_BYTES <= _limit_bytes(obj)
    return obj if fits else with_metadata(obj, managed_fields=())


def _limit_bytes(obj: Object) -> int:
    return limits.OBJECT_BYTES_DATA if isinstance(obj, _LARGE_KINDS) else limits.OBJECT_BYTES
