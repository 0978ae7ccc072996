"""Reject claims for admin access to devices, unless a label on the namespace allows them.

Source: Kubernetes, "Dynamic Resource Allocation" (admin access).
"""

from __future__ import annotations

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.devices.claims import ResourceClaim, ResourceClaimTemplate
from orchestr8.errors import Cause
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid

_LABEL = "resource.kubernetes.io/admin-access"
_MESSAGE = f"Forbidden: admin access to devices requires the `{_LABEL}: true` label on the containing namespace"


def check_admin_access(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Invalid if a new claim or template requests adminAccess and the namespace lacks the label."""
    new = request.new
    if request.old is not None or not isinstance(new, ResourceClaim | ResourceClaimTemplate):
        return ()
    namespace = request.view.get(Namespace, "", request.target.namespace)
    if namespace is None or namespace.metadata.labels.get(_LABEL) != "true":
        path, spec = ("spec", new.spec) if isinstance(new, ResourceClaim) else ("spec.spec", new.spec.spec)
        causes = tuple(
            Cause(f"{path}.devices.requests[{index}].adminAccess", _MESSAGE, "FieldValueForbidden")
            for index, each in enumerate(spec.devices.requests)
            if each.exactly is not None and each.exactly.admin_access
        )
        raise_invalid(request.target, request.name, causes)
    return ()
