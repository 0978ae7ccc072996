"""Define CertificateSigningRequest: a request for a certificate that the cluster's CA signs."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api import syntax
from orchestr8.api.columns import AGE, NAME, NONE, Cell, Column, age, duration
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, empty
from orchestr8.api.kind import STATUS, Kind, Subresource
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.status import find_condition

GROUP = "certificates.k8s.io"


class CertificateSigningRequestCondition(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestCondition describes one decision on a CertificateSigningRequest."""

    last_transition_time: Annotated[Time | None, about("When the status changed last.")] = None
    last_update_time: Annotated[Time | None, about("When it was written last.")] = None
    message: Annotated[str | None, about("Explanation for people.")] = None
    reason: Annotated[str | None, about("Explanation in one word, for programs.")] = None
    status: Annotated[str, about("True, False or Unknown; Approved, Denied and Failed are only ever True.")] = always(
        ""
    )
    type: Annotated[str, about("Approved, Denied or Failed.")] = always("")


class CertificateSigningRequestSpec(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestSpec describes the certificate that is requested, its signer and the requester."""

    expiration_seconds: Annotated[
        Int32 | None, about("How long the certificate shall be good: 600 seconds at least.", zero_matters=True)
    ] = None
    extra: Annotated[dict[str, tuple[str, ...]], about("Further facts about who asks; set by the server.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups of who asks; set by the server.")] = ()
    request: Annotated[bytes, about("The request itself, PKCS #10 in PEM, in base64.")] = always(b"")
    signer_name: Annotated[str, about("Who shall sign it, such as kubernetes.io/kube-apiserver-client.")] = always("")
    uid: Annotated[str | None, about("Identity of who asks; set by the server.")] = None
    usages: Annotated[tuple[str, ...], about("What the certificate is to be used for, such as client auth.")] = ()
    username: Annotated[str | None, about("Name of who asks; set by the server.")] = None


class CertificateSigningRequestStatus(ApiStruct, frozen=True, kw_only=True):
    """CertificateSigningRequestStatus holds the decisions on a request and, once issued, the certificate."""

    certificate: Annotated[bytes | None, about("The certificate, in PEM, in base64.")] = None
    conditions: Annotated[
        tuple[CertificateSigningRequestCondition, ...],
        about("Decisions on the request, one per type.", map_keys=("type",)),
    ] = ()


class CertificateSigningRequest(Object, frozen=True, kw_only=True):
    """A CertificateSigningRequest asks a signer for a certificate. It has to be approved first."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("CertificateSigningRequest")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[CertificateSigningRequestSpec, about("Desired state.")] = empty(CertificateSigningRequestSpec)
    status: Annotated[CertificateSigningRequestStatus, about("Observed state; set by the system, not by users.")] = (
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
        errors.required("spec.usages", "what the certificate is for, such as client auth")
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
            Column("SignerName", "Who shall sign it."),
            Column("Requestor", "Who asks."),
            Column("RequestedDuration", "How long the certificate shall be good."),
            Column("Condition", "What was decided, and whether there is a certificate."),
        ),
        row=_request_row,
    ),
)
