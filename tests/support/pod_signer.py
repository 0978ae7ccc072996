"""A sample third-party signer for PodCertificateRequests."""

from __future__ import annotations

import base64
import datetime as dt
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from orchestr8.pki import ca
from orchestr8.pki.pod_certificates import new_key_and_stub

PATH_ANNOTATION = "spiffe/path-overriding"


def stub_request() -> str:
    """Return the spec.stubPKCS10Request for a new key."""
    return base64.b64encode(new_key_and_stub("ECDSAP256")[1]).decode()


def issue(authority: ca.Authority, request: dict[str, Any], now: dt.datetime) -> dict[str, Any]:
    """Return the status that issues a SPIFFE certificate for as long as the request allows."""
    spec = request["spec"]
    start = now.replace(microsecond=0) - dt.timedelta(minutes=1)
    end = start + dt.timedelta(seconds=spec["maxExpirationSeconds"])
    own_path = f"/ns/{request['metadata']['namespace']}/sa/{spec['serviceAccountName']}"
    path = spec.get("unverifiedUserAnnotations", {}).get(PATH_ANNOTATION, own_path)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={spec['podName']}"))
        .issuer_name(authority.certificate.subject)
        .public_key(x509.load_der_x509_csr(base64.b64decode(spec["stubPKCS10Request"])).public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(end)
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(f"spiffe://test{path}")]), False)
        .sign(authority.key, hashes.SHA256())
    )
    times = {"notBefore": start, "beginRefreshAt": end - dt.timedelta(minutes=30), "notAfter": end}
    texts = {name: f"{moment:%Y-%m-%dT%H:%M:%SZ}" for name, moment in times.items()}
    condition = {"type": "Issued", "status": "True", "reason": "Test", "message": "by a test"}
    return {
        **texts,
        "certificateChain": certificate.public_bytes(serialization.Encoding.PEM).decode(),
        "conditions": [condition | {"lastTransitionTime": texts["notBefore"]}],
    }
