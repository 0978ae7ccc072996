"""PodCertificateRequest: a node's request for a signer to issue a certificate for one of its pods.

Keys and certificates are parsed in master/apiserver/admission/trust.py. Source: the Kubernetes API reference,
certificates.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.access.trust_bundles import signer_name
from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, change, empty, fill
from orchestr8.api.machinery.columns import NAME, Cell, Column
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_conditions, check_text, check_unchanged, enumerate_paths
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_annotations

PENDING, ISSUED = "Pending", "Issued"
FINAL_CONDITIONS = (ISSUED, "Denied", "Failed")
LIFE_SECONDS = 86_400  # the default, and the maximum for kubernetes.io signers
LIFE_SECONDS_MIN, LIFE_SECONDS_MAX = 3_600, 91 * 86_400
_REFRESH_MARGIN = dt.timedelta(minutes=10)


class PodCertificateRequestSpec(ApiStruct, frozen=True, kw_only=True):
    """PodCertificateRequestSpec identifies the pod, the key and the signer of the requested certificate."""

    max_expiration_seconds: Annotated[
        Int32 | None,
        about("Maximum lifetime of the certificate, from one hour to 91 days. Defaults to one day.", zero_matters=True),
    ] = None
    node_name: Annotated[str, about("Name of the pod's node.")] = always("")
    node_uid: Annotated[str, about("UID of the pod's node.")] = always("")
    pod_name: Annotated[str, about("Name of the pod.")] = always("")
    pod_uid: Annotated[str, about("UID of the pod.")] = always("")
    service_account_name: Annotated[str, about("Name of the pod's service account.")] = always("")
    service_account_uid: Annotated[str, about("UID of the pod's service account.")] = always("")
    signer_name: Annotated[str, about("Requested signer.")] = always("")
    stub_pkcs10_request: Annotated[
        bytes, about("Public key, as an otherwise empty PKCS #10 request in DER format, base64-encoded.")
    ] = always(b"")
    unverified_user_annotations: Annotated[
        dict[str, str], about("Unverified data that the pod's author passes to the signer.")
    ] = {}


class PodCertificateRequestStatus(ApiStruct, frozen=True, kw_only=True):
    """PodCertificateRequestStatus holds the signer's response."""

    begin_refresh_at: Annotated[Time | None, about("Time at which the node should request a new certificate.")] = None
    certificate_chain: Annotated[str | None, about("The certificate and its intermediates, in PEM.")] = None
    conditions: Annotated[tuple[Condition, ...], about("One of Issued, Denied and Failed.", merge_key="type")] = ()
    not_after: Annotated[Time | None, about("Time at which the certificate expires.")] = None
    not_before: Annotated[Time | None, about("Time from which the certificate is valid.")] = None


class PodCertificateRequest(Object, frozen=True, kw_only=True):
    """A PodCertificateRequest requests a certificate for a pod from a signer."""

    api_version: str = always("certificates.k8s.io/v1")
    kind: str = always("PodCertificateRequest")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PodCertificateRequestSpec, about("Desired state.")] = empty(PodCertificateRequestSpec)
    status: Annotated[PodCertificateRequestStatus, about("Observed state. Set by the system, not by users.")] = empty(
        PodCertificateRequestStatus
    )


def default_request(request: PodCertificateRequest) -> PodCertificateRequest:
    return change(request, spec=fill(request.spec, max_expiration_seconds=LIFE_SECONDS))


def check_lifetime(errors: FieldErrors, path: str, seconds: int | None, signer: str) -> None:
    """Check the maxExpirationSeconds of a request or of a pod's projection."""
    domain = signer.partition("/")[0]
    most = LIFE_SECONDS if f".{domain}".endswith(".kubernetes.io") else LIFE_SECONDS_MAX
    if seconds is not None and seconds < LIFE_SECONDS_MIN:
        errors.invalid(path, seconds, f"if provided, maxExpirationSeconds must be >= {LIFE_SECONDS_MIN}")
    elif seconds is not None and seconds > most:
        errors.invalid(path, seconds, f"if provided, maxExpirationSeconds must be <= {most}")


def check_user_annotations(errors: FieldErrors, path: str, annotations: dict[str, str]) -> None:
    check_annotations(errors, annotations, path)
    for key in annotations:
        if "/" not in key:
            errors.invalid(path, key, 'must be a domain-prefixed key (such as "acme.io/foo")')


def check_request(errors: FieldErrors, request: PodCertificateRequest) -> None:
    spec = request.spec
    check_text(errors, "spec.signerName", spec.signer_name, signer_name)
    for field, name, uid in (
        ("node", spec.node_name, spec.node_uid),
        ("pod", spec.pod_name, spec.pod_uid),
        ("serviceAccount", spec.service_account_name, spec.service_account_uid),
    ):
        check_text(errors, f"spec.{field}Name", name, syntax.subdomain)
        check_text(errors, f"spec.{field}UID", uid, syntax.word)
    check_lifetime(errors, "spec.maxExpirationSeconds", spec.max_expiration_seconds, spec.signer_name)
    check_user_annotations(errors, "spec.unverifiedUserAnnotations", spec.unverified_user_annotations)
    if not spec.stub_pkcs10_request:
        errors.required("spec.stubPKCS10Request")
    _check_status(errors, request)


def _check_status(errors: FieldErrors, request: PodCertificateRequest) -> None:
    status = request.status
    check_conditions(errors, "status.conditions", status.conditions, 1)
    for path, condition in enumerate_paths(errors, "status.conditions", status.conditions):
        errors.one_of(f"{path}.type", condition.type, FINAL_CONDITIONS)
        errors.one_of(f"{path}.status", condition.status, ("True",))
    if find_condition(request, ISSUED) is None:
        if status != PodCertificateRequestStatus(conditions=status.conditions):
            errors.forbidden("status", "the certificate and its timestamps require the Issued condition")
        return
    start, refresh, end = status.not_before, status.begin_refresh_at, status.not_after
    if not status.certificate_chain or start is None or refresh is None or end is None:
        errors.required(
            "status", "an issued request must have certificateChain, notBefore, beginRefreshAt and notAfter"
        )
        return
    most = request.spec.max_expiration_seconds or LIFE_SECONDS
    if not LIFE_SECONDS_MIN <= (end - start).total_seconds() <= most:
        errors.invalid(
            "status.notAfter", end, f"the certificate must be valid for {LIFE_SECONDS_MIN} to {most} seconds"
        )
    elif min(refresh - start, end - refresh) < _REFRESH_MARGIN:
        errors.invalid(
            "status.beginRefreshAt", refresh, "must be at least 10 minutes after notBefore and before notAfter"
        )


def check_request_update(errors: FieldErrors, old: PodCertificateRequest, new: PodCertificateRequest) -> None:
    check_unchanged(errors, {"spec": (old.spec, new.spec)})
    if find_condition(old, *FINAL_CONDITIONS) is not None and new.status != old.status:
        errors.forbidden("status", "immutable after PodCertificateRequest is issued, denied, or failed")


def _request_row(request: PodCertificateRequest, now: dt.datetime) -> list[Cell]:
    spec, outcome = request.spec, find_condition(request, *FINAL_CONDITIONS)
    state = outcome.type if outcome is not None else PENDING
    return [request.metadata.name, spec.pod_name, spec.service_account_name, spec.node_name, spec.signer_name, state]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=PodCertificateRequest,
        level=2,
        subresources=(STATUS,),
        selectable_fields={
            "spec.nodeName": lambda obj: obj.spec.node_name,
            "spec.podName": lambda obj: obj.spec.pod_name,
            "spec.signerName": lambda obj: obj.spec.signer_name,
        },
        defaults=default_request,
        validate=check_request,
        validate_update=check_request_update,
        columns=(
            NAME,
            Column("PodName", "Name of the pod."),
            Column("ServiceAccountName", "Name of the pod's service account."),
            Column("NodeName", "Name of the pod's node."),
            Column("SignerName", "Requested signer."),
            Column("State", "Pending, Issued, Denied or Failed."),
        ),
        row=_request_row,
    ),
)
