"""Warn about or reject fields that orchestr8 does not implement (api/validation/unsupported_fields.py).

In Kubernetes the API accepts such fields and the node rejects what it cannot do, so by default they only cause
warnings. Fields that would prevent the object from working are rejected in a hardened cluster, and also while any host
may run 0.1.0. That version relies on the API to reject them: it would run a pod without its isolation, or supply an
empty directory in place of a snapshot.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from orchestr8.api import kinds
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import Object
from orchestr8.api.validation.legacy_version_guard import find_misread
from orchestr8.api.validation.ratcheting import new_errors
from orchestr8.api.validation.unsupported_fields import find_unsupported
from orchestr8.errors import Cause
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.policy.pod_admission import has_previous_version, rejects_unsupported

_CLAIMS_TOO_EARLY = Cause(
    "spec.resourceClaims",
    "Forbidden: an older master would start the pod without its devices: upgrade all masters, and create the"
    " ResourceClaim or its template first",
    "FieldValueForbidden",
)


def check_unsupported(request: AdmissionRequest) -> tuple[str, ...]:
    """Return a warning for each unsupported field in a new or changed spec. Raises Invalid."""
    if find_misread(request.new) and has_previous_version(request.view):
        _reject_new_errors(request, find_misread)
    if not request.spec_changed or request.target.subresource not in ("", "ephemeralcontainers"):
        return ()
    if request.view.level < kinds.LEVEL and _changes_claims(request):
        raise_invalid(request.target, request.name, (_CLAIMS_TOO_EARLY,))
    warnings, errors = find_unsupported(request.new, strict=True)
    if not errors:
        return warnings
    if rejects_unsupported(request.view):
        _reject_new_errors(request, lambda obj: find_unsupported(obj, strict=True)[1])
    warnings, errors = find_unsupported(request.new)
    return (*warnings, *(f"{each.field}: {each.message.removeprefix('Forbidden: ')}" for each in errors))


def _reject_new_errors(request: AdmissionRequest, check: Callable[[Object], tuple[Cause, ...]]) -> None:
    stored = () if request.old is None else (request.old, apply_defaults(request.old))
    raise_invalid(request.target, request.name, new_errors(check, request.new, stored))


def _changes_claims(request: AdmissionRequest) -> bool:
    """Return whether the write adds device claims that the stored object does not have."""
    spec, stored = request.pod_spec, msgspec.structs.replace(request, new=request.old).pod_spec
    return spec is not None and not set(spec.resource_claims) <= set(stored.resource_claims if stored else ())
