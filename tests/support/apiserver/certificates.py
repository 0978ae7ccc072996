"""Paths, constants and a builder of CertificateSigningRequests."""

from __future__ import annotations

import base64
import ipaddress
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from orchestr8.master.apiserver.messages import ClientCertificate

GROUP, REQUESTS = "certificates.k8s.io", "certificatesigningrequests"
PATH = f"/apis/{GROUP}/v1/{REQUESTS}"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
ANN = ClientCertificate("ann", ())
KEY = ec.generate_private_key(ec.SECP256R1())
CLIENT, KUBELET, SERVING = (
    f"kubernetes.io/{name}" for name in ("kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving")
)
APPROVED = {"type": "Approved", "status": "True", "reason": "KubectlApprove"}


def asks(
    name: str = "jo", *groups: str, signer: str = CLIENT, usage: str = "client auth", host: str = "", **spec: Any
) -> dict[str, Any]:
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in groups]
    subject = x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    if host:
        is_address = host.replace(".", "").isdecimal()
        served = x509.IPAddress(ipaddress.ip_address(host)) if is_address else x509.DNSName(host)
        builder = builder.add_extension(x509.SubjectAlternativeName([served]), critical=False)
    pem = builder.sign(KEY, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return {
        "metadata": {"name": "r"},
        "spec": {
            "request": base64.b64encode(pem).decode(),
            "signerName": signer,
            "usages": ["digital signature", usage],
            "username": "somebody else",
            **spec,
        },
    }
