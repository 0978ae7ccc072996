"""CertificateSigningRequest: a request for a certificate signed by the cluster's CA."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, empty
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age, duration
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.kind import STATUS, Kind, Subresource
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

GROUP = "certificates.k8s.io"


class CertificateSigningRequestCondition(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestCondition describes one decision on a CertificateSigningRequest."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    last_update_time: Annotated[Time | None, about("Time of the last update.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown. Approved, Denied and Failed must be True.")] = always("")
    type: Annotated[str, about("Approved, Denied or Failed.")] = always("")


class CertificateSigningRequestSpec(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestSpec describes the requested certificate, its signer and the requester."""

    expiration_seconds: Annotated[
        Int32 | None, about("Requested lifetime of the certificate. At least 600 seconds.", zero_matters=True)
    ] = None
    extra: Annotated[dict[str, tuple[str, ...]], about("Extra attributes of the requester. Set by the server.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups of the requester. Set by the server.")] = ()
    request: Annotated[bytes, about("PKCS #10 request in PEM format, base64-encoded.")] = always(b"")
    signer_name: Annotated[str, about("Requested signer, such as kubernetes.io/kube-apiserver-client.")] = always("")
    uid: Annotated[str | None, about("UID of the requester. Set by the server.")] = None
    usages: Annotated[tuple[str, ...], about("Requested key usages, such as client auth.")] = ()
    username: Annotated[str | None, about("Name of the requester. Set by the server.")] = None


class CertificateSigningRequestStatus(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestStatus holds the decisions on a request and, once issued, the certificate."""

    certificate: Annotated[bytes | None, about("Issued certificate in PEM format, base64-encoded.")] = None
    conditions: Annotated[
        tuple[CertificateSigningRequestCondition, ...],
        about("Decisions on the request, one per type.", map_keys=("type",)),
    ] = ()


class CertificateSigningRequest(Object, frozen=True, kw_only=True):
    """A CertificateSigningRequest requests a certificate from a signer. It must be approved before it is signed."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("CertificateSigningRequest")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[CertificateSigningRequestSpec, about("Desired state.")] = empty(CertificateSigningRequestSpec)
    status: Annotated[CertificateSigningRequestStatus, about("Observed state. Set by the system, not by users.")] = (
        empty(CertificateSigningRequestStatus)
    )


LIFE_SECONDS_MIN = 600
_USAGES = frozenset(
    (
        "any",
        "cert sign",
        "client auth",
        "code signing",
        "content commitment",
        "crl sign",
        "data encipherment",
        "decipher only",
        "digital signature",
        "email protection",
        "encipher only",
        "ipsec end system",
        "ipsec tunnel",
        "ipsec user",
        "key agreement",
        "key encipherment",
        "microsoft sgc",
        "netscape sgc",
        "ocsp signing",
        "s/mime",
        "server auth",
        "signing",
        "timestamping",
    )
)


def check_request(errors: FieldErrors, request: CertificateSigningRequest) -> None:
    spec = request.spec
    if not spec.request:
        errors.required("spec.request", "a certificate request in PEM")
    domain, slash, name = spec.signer_name.partition("/")
    if not spec.signer_name:
        errors.required("spec.signerName", "such as kubernetes.io/kube-apiserver-client")
    elif not slash or not name or "." not in domain or syntax.subdomain(domain):
        errors.invalid("spec.signerName", spec.signer_name, "must be a domain, a slash and a name")
    if not spec.usages:
        errors.required("spec.usages", "specify at least one key usage, such as client auth")
    for index, usage in enumerate(spec.usages):
        if usage not in _USAGES:
            errors.not_supported(f"spec.usages[{index}]", usage, _USAGES)
        elif usage in spec.usages[:index]:
            errors.duplicate(f"spec.usages[{index}]", usage)
    if spec.expiration_seconds is not None and spec.expiration_seconds < LIFE_SECONDS_MIN:
        errors.invalid("spec.expirationSeconds", spec.expiration_seconds, "may not specify less than 10 minutes")


def _request_row(request: CertificateSigningRequest, now: dt.datetime) -> list[Cell]:
    seconds = request.spec.expiration_seconds
    decision = find_condition(request, "Approved", "Denied")
    state = [decision.type if decision is not None else "Pending"]
    if find_condition(request, "Failed"):
        state.append("Failed")
    if request.status.certificate:
        state.append("Issued")
    return [
        request.metadata.name,
        age(request.metadata.creation_timestamp, now),
        request.spec.signer_name,
        request.spec.username or "",
        NONE if seconds is None else duration(seconds),
        ",".join(state),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=CertificateSigningRequest,
        name_syntax=syntax.path_segment,
        short_names=("csr",),
        namespaced=False,
        subresources=(
            STATUS,
            Subresource(name="approval"),
        ),
        selectable_fields={"spec.signerName": lambda obj: obj.spec.signer_name},
        validate=check_request,
        columns=(
            NAME,
            AGE,
            Column("SignerName", "Requested signer."),
            Column("Requestor", "User who created the request."),
            Column("RequestedDuration", "Requested lifetime of the certificate."),
            Column("Condition", "Approval state, and whether a certificate was issued."),
        ),
        row=_request_row,
    ),
)
