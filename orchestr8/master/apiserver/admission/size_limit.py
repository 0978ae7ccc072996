"""Enforce the maximum stored size of an object, which depends on its kind, and the limits on its complexity."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.network.ingress import REGEX_CHARS_MAX, Ingress
from orchestr8.api.validation.unsupported_fields import pod_template_of
from orchestr8.errors import Cause
from orchestr8.store.weight import count_values

_LARGE_KINDS = ConfigMap | Secret
# Controllers and the store handle an object in one step, which takes about 50 ms at these limits.
MAX_LABELS = 5_000
MAX_POD_VALUES = 20_000
_NGINX = "nginx.ingress.kubernetes.io/"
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


def too_complex(old: Object | None, new: Object, size_bytes: int) -> tuple[Cause, ...]:
    """Return the limits on complexity that the object exceeds. One that an earlier version accepted stays editable."""
    if size_bytes <= REGEX_CHARS_MAX:  # too small to exceed any of the limits
        return ()
    accepted = {cause.field for cause in _exceeded_limits(old)} if old is not None else ()
    return tuple(cause for cause in _exceeded_limits(new) if cause.field not in accepted)


def _exceeded_limits(obj: Object) -> Iterator[Cause]:
    counts = {"metadata.labels": (len(obj.metadata.labels), MAX_LABELS, "labels")}
    path, template = pod_template_of(obj)
    if template is not None:
        counts[f"{path}metadata.labels"] = len(template.metadata.labels), MAX_LABELS, "labels"
        counts[f"{path}spec"] = count_values(msgspec.json.encode(template.spec)), MAX_POD_VALUES, "JSON values per pod"
    if isinstance(obj, Ingress):
        counts["spec.rules"] = _regex_chars(obj), REGEX_CHARS_MAX, "characters of regular expressions per Ingress"
    for field, (count, limit, unit) in counts.items():
        if count > limit:
            yield Cause(field, f"Too many: {count}: the limit is {limit} {unit}; remove some", "FieldValueTooMany")


def _regex_chars(ingress: Ingress) -> int:
    """Return a lower bound. The Ingress controller also counts paths that another Ingress turns into expressions."""
    annotations = ingress.metadata.annotations
    if annotations.get(f"{_NGINX}use-regex") != "true" and not annotations.get(f"{_NGINX}rewrite-target"):
        return 0
    paths = (path for rule in ingress.spec.rules if rule.http for path in rule.http.paths)
    return sum(len(path.path or "") for path in paths if path.path_type != "Exact")


def without_oversized_managers(obj: Any) -> Any:
    """Drop metadata.managedFields, which repeats every key, if the object would otherwise be too large.

    Kubernetes does the same for every write except a server-side apply, which depends on the field.
    """
    fits = codec.size(obj) + _HEADROOM_BYTES <= _limit_bytes(obj)
    return obj if fits else with_metadata(obj, managed_fields=())


def _limit_bytes(obj: Object) -> int:
    return limits.OBJECT_BYTES_DATA if isinstance(obj, _LARGE_KINDS) else limits.OBJECT_BYTES
