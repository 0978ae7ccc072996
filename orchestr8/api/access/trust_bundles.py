"""ClusterTrustBundle: CA certificates that pods can mount.

The certificates are parsed in master/apiserver/admission/trust.py. Source: the Kubernetes API reference,
certificates.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.machinery.columns import NAME, NONE, Cell, Column
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_length, check_text, check_unchanged
from orchestr8.api.validation.field_errors import FieldErrors

_BUNDLE_BYTES = 1_048_576


class ClusterTrustBundleSpec(ApiStruct, frozen=True, kw_only=True):
    """ClusterTrustBundleSpec holds the CA certificates and the name of their signer."""

    signer_name: Annotated[
        str | None,
        about("Optional signer. If set, the bundle's name must start with it, with colons in place of slashes."),
    ] = None
    trust_bundle: Annotated[str, about("CA certificates in PEM format.")] = always("")


class ClusterTrustBundle(Object, frozen=True, kw_only=True):
    """A ClusterTrustBundle holds CA certificates for the whole cluster."""

    api_version: str = always("certificates.k8s.io/v1")
    kind: str = always("ClusterTrustBundle")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ClusterTrustBundleSpec, about("Desired state.")] = empty(ClusterTrustBundleSpec)


def signer_name(text: str) -> str:
    """Check the name of a signer, such as example.com/mesh."""
    domain, _, name = text.partition("/")
    if "." not in domain or syntax.subdomain(domain) or syntax.subdomain(name):
        return "must be a fully qualified domain and path of the form 'example.com/signer-name'"
    return ""


def bundle_name(text: str) -> str:
    """Check a bundle's name: a subdomain, optionally prefixed with the signer's name in colon form."""
    signer, colon, own = text.rpartition(":")
    return (signer_name(signer.replace(":", "/")) if colon else "") or syntax.subdomain(own)


def check_bundle(errors: FieldErrors, bundle: ClusterTrustBundle) -> None:
    name, signer = bundle.metadata.name, bundle.spec.signer_name or ""
    check_text(errors, "spec.signerName", signer, signer_name, optional=True)
    check_length(errors, "spec.trustBundle", bundle.spec.trust_bundle, _BUNDLE_BYTES)
    prefix = signer.replace("/", ":")
    if name.rpartition(":")[0] != prefix:
        why = (
            f"for signerName {signer} must be named with prefix {prefix}:"
            if signer
            else 'without signer name must not have ":" in its name'
        )
        errors.invalid("metadata.name", name, f"ClusterTrustBundle {why}")


def check_bundle_update(errors: FieldErrors, old: ClusterTrustBundle, new: ClusterTrustBundle) -> None:
    check_unchanged(errors, {"spec.signerName": (old.spec.signer_name, new.spec.signer_name)})


def _bundle_row(bundle: ClusterTrustBundle, now: dt.datetime) -> list[Cell]:
    return [bundle.metadata.name, bundle.spec.signer_name or NONE]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ClusterTrustBundle,
        level=2,
        namespaced=False,
        selectable_fields={"spec.signerName": lambda obj: obj.spec.signer_name},
        name_syntax=bundle_name,
        validate=check_bundle,
        validate_update=check_bundle_update,
        columns=(NAME, Column("SignerName", "The signer that the certificates belong to.")),
        row=_bundle_row,
    ),
)
