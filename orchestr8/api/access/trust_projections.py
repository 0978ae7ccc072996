"""Find and validate the projected volume sources for trust bundles and pod certificates."""

from __future__ import annotations

from orchestr8.api.access.pod_certificates import check_lifetime, check_user_annotations
from orchestr8.api.access.trust_bundles import bundle_name, signer_name
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volumes import ClusterTrustBundleProjection, PodCertificateProjection
from orchestr8.api.validation.common import check_text
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector

KEY_TYPES = ("ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519", "RSA3072", "RSA4096")


def certificate_projections(pod: Pod) -> dict[tuple[str, int], PodCertificateProjection]:
    """Return the pod's certificate projections, keyed by volume name and source index."""
    return {
        (volume.name, index): source.pod_certificate
        for volume in pod.spec.volumes
        if volume.projected is not None
        for index, source in enumerate(volume.projected.sources)
        if source.pod_certificate is not None
    }


def check_bundle_projection(errors: FieldErrors, source: ClusterTrustBundleProjection, path: str) -> None:
    if (source.name is None) == (source.signer_name is None):
        errors.required(path, "exactly one of name and signerName must be specified")
    check_text(errors, f"{path}.name", source.name, bundle_name, optional=True)
    check_text(errors, f"{path}.signerName", source.signer_name, signer_name, optional=True)
    if source.label_selector is not None:
        check_selector(errors, source.label_selector, f"{path}.labelSelector")
        if source.name is not None:
            errors.forbidden(f"{path}.labelSelector", "labelSelector must be unset if name is specified")


def check_certificate_projection(errors: FieldErrors, source: PodCertificateProjection, path: str) -> None:
    check_text(errors, f"{path}.signerName", source.signer_name, signer_name)
    errors.one_of(f"{path}.keyType", source.key_type, KEY_TYPES, optional=False)
    check_lifetime(errors, f"{path}.maxExpirationSeconds", source.max_expiration_seconds, source.signer_name)
    check_user_annotations(errors, f"{path}.userAnnotations", source.user_annotations)
    if not source.paths:
        errors.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath")
