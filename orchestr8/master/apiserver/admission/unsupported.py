"""Warn about or reject fields that orchestr8 does not implement (api/validation/unsupported_fields.py).

In Kubernetes the API accepts such fields and the node rejects what it cannot do, so by default they only cause
warnings. Fields that would prevent the object from working are rejected in a hardened cluster.
"""

from __future__ import annotations

from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.ratcheting import new_errors
from orchestr8.api.validation.unsupported_fields import find_unsupported
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.policy.pod_admission import rejects_unsupported


def check_unsupported(request: AdmissionRequest) -> tuple[str, ...]:
    """Return a warning for each unsupported field in a new or changed spec. Raises Invalid."""
    if not request.spec_changed or request.target.subresource not in ("", "ephemeralcontainers"):
        return ()
    warnings, errors = find_unsupported(request.new, strict=True)
    if not errors:
        return warnings
    if rejects_unsupported(request.view):
        stored = () if request.old is None else (request.old, apply_defaults(request.old))
        added = new_errors(lambda obj: find_unsupported(obj, strict=True)[1], request.new, stored)
        raise_invalid(request.target, request.name, added)
    warnings, errors = find_unsupported(request.new)
    return (*warnings, *(f"{each.field}: {each.message.removeprefix('Forbidden: ')}" for each in errors))
