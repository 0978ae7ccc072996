"""Read and write the annotation of client-side apply, and support migration to server-side apply.

kubectl applies first and only then takes over the fields of `kubectl-client-side-apply`. That first apply must not fail
on fields from the user's own manifests, so they do not conflict with kubectl while they still have their last applied
values. Source: Kubernetes, "Server-Side Apply", section on upgrading from client-side apply.
"""

from __future__ import annotations

import json
from typing import Any

from orchestr8.api.apply.field_sets import Fields, difference, without_below
from orchestr8.api.apply.layout import Layout, differences, fields_of_value
from orchestr8.api.validation.metadata import ANNOTATION_BYTES

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
KUBECTL = "kubectl"

Object = dict[str, Any]
_GO_JSON_ESCAPES = {ord(char): f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"}


def with_last_applied(manifest: Object) -> Object:
    """Return the manifest with an annotation that holds the manifest itself as one line of JSON."""
    metadata = dict(manifest.get("metadata") or {})
    annotations = {key: value for key, value in (metadata.get("annotations") or {}).items() if key != LAST_APPLIED}
    plain = {**manifest, "metadata": {**metadata, "annotations": annotations}}
    line = json.dumps(plain, sort_keys=True, separators=(",", ":"), ensure_ascii=False) + "\n"
    line = line.translate(_GO_JSON_ESCAPES)
    return {**manifest, "metadata": {**metadata, "annotations": {**annotations, LAST_APPLIED: line}}}


def last_applied(live: Object) -> Object:
    """Return the last applied manifest, or {} if the object was not created by apply."""
    text = ((live.get("metadata") or {}).get("annotations") or {}).get(LAST_APPLIED)
    try:
        manifest = json.loads(text) if text else {}
    except ValueError:
        return {}
    return manifest if isinstance(manifest, dict) else {}


def with_updated_annotation(value: Object, manifest: Object) -> Object:
    """Update the annotation of ``value``, if present, to ``manifest``, so that client-side apply keeps working.

    An annotation that has grown too long is removed, since client-side apply could not use it either.
    """
    metadata = value.get("metadata") or {}
    annotations: dict[str, str] = metadata.get("annotations") or {}
    if LAST_APPLIED not in annotations:
        return value
    annotations = {**annotations, LAST_APPLIED: with_last_applied(manifest)["metadata"]["annotations"][LAST_APPLIED]}
    if sum(len(name) + len(text.encode()) for name, text in annotations.items()) > ANNOTATION_BYTES:
        del annotations[LAST_APPLIED]
    return {**value, "metadata": {**metadata, "annotations": annotations}}


def last_applied_fields(layout: Layout, live: Object) -> Fields:
    """Return the fields of the last applied manifest whose values are unchanged in ``live``."""
    manifest = last_applied(live)
    changed, removed = differences(layout, manifest, live)
    return without_below(difference(fields_of_value(layout, manifest), changed), removed)
