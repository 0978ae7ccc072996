"""Tell the client of fields that are not carried out (api/unsupported_fields.py).

Kubernetes' API takes them, and its nodes refuse what they cannot do. So they cause warnings here. Those that keep an
object from working are refused in a hardened cluster, and while the version before this one takes part: it relies on
the API's refusal, and would run a pod without its isolation or give an empty folder for a snapshot.
"""

from __future__ import annotations

from orchestr8.api import kinds
from orchestr8.api.misread_values import find_misread
from orchestr8.api.unsupported_fields import find_unsupported
from orchestr8.errors import Cause
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.pod_admission import has_previous_version, refuses_unsupported

_CLAIMS_TOO_EARLY = Cause(
    "spec.resourceClaims",
    "Forbidden: an older master would start the pod without its devices: upgrade all masters, and create the"
    " ResourceClaim or its template first",
    "FieldValueForbidden",
)


def check_unsupported(request: AdmissionRequest) -> tuple[str, ...]:
    """Return a warning for each such field of a new or changed spec. Raises Invalid."""
    if (misread := find_misread(request.new)) and has_previous_version(request.view):
        before = find_misread(request.old)  # what is stored must not keep a finalizer from being removed
        raise_invalid(request.target, request.name, tuple(each for each in misread if each not in before))
    if not request.spec_changed or request.target.subresource not in ("", "ephemeralcontainers"):
        return ()
    if request.view.level < kinds.LEVEL and (spec := request.pod_spec) is not None and spec.resource_claims:
        raise_invalid(request.target, request.name, (_CLAIMS_TOO_EARLY,))
    warnings, obstacles = find_unsupported(request.new)
    if obstacles and refuses_unsupported(request.view):
        raise_invalid(request.target, request.name, obstacles)
    return (*warnings, *(f"{each.field}: {each.message.removeprefix('Forbidden: ')}" for each in obstacles))
