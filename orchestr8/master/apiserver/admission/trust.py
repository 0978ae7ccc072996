"""Admission of ClusterTrustBundles and PodCertificateRequests: their certificates and signer permissions.

Source: Kubernetes, "Certificates and Certificate Signing Requests" (authorization).
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from contextlib import contextmanager

from orchestr8.api.access.pod_certificates import PodCertificateRequest
from orchestr8.api.access.trust_bundles import ClusterTrustBundle
from orchestr8.errors import BadRequest, Cause, Forbidden
from orchestr8.master.apiserver.admission.certificates import may_use_signer
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.pki import pod_certificates

_CLOCK_SKEW = dt.timedelta(minutes=5)


def check_trust(request: AdmissionRequest) -> tuple[str, ...]:
    """Raise Invalid for bad certificates or keys, and Forbidden if the user may not act for the signer."""
    old, new = request.old, request.new
    if isinstance(new, ClusterTrustBundle) and request.spec_changed:
        if new.spec.signer_name:
            _check_permission(request, "attest", new.spec.signer_name)
        with _as_field_error(request, "spec.trustBundle"):
            pod_certificates.check_trust_bundle(new.spec.trust_bundle)
    elif isinstance(new, PodCertificateRequest):
        if old is None:
            with _as_field_error(request, "spec.stubPKCS10Request"):
                pod_certificates.requested_key(new.spec.stub_pkcs10_request)
        elif new.status != old.status:
            _check_permission(request, "sign", new.spec.signer_name)
            with _as_field_error(request, "status.certificateChain"):
                _check_issued_certificate(new, request.context.now)
    return ()


def _check_issued_certificate(request: PodCertificateRequest, now: dt.datetime) -> None:
    status = request.status
    if not status.certificate_chain:
        return
    start, end = pod_certificates.issued_period(status.certificate_chain, request.spec.stub_pkcs10_request)
    if (start, end) != (status.not_before, status.not_after):
        raise BadRequest("status.notBefore and status.notAfter must match the first certificate")
    if abs(start - now) > _CLOCK_SKEW:
        raise BadRequest("the first certificate's notBefore must be within 5 minutes of the current time")


def _check_permission(request: AdmissionRequest, verb: str, signer: str) -> None:
    if not may_use_signer(verb, signer, request.context.identity, request.view):
        raise Forbidden(
            f'{request.target.resource} "{request.name}" is forbidden: user not permitted to {verb} for signerName'
            f' "{signer}"'
        )


@contextmanager
def _as_field_error(request: AdmissionRequest, path: str) -> Iterator[None]:
    """Convert a BadRequest into an Invalid error for the field ``path``."""
    try:
        yield
    except BadRequest as error:
        raise_invalid(request.target, request.name, (Cause(path, f"Invalid value: {error.message}"),))
