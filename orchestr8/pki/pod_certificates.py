"""Parses trust bundles and pod certificates, and creates the keys and requests for pod certificates.

Source: Kubernetes, "Certificates and Certificate Signing Requests" (PodCertificateRequests, cluster trust bundles).
"""

from __future__ import annotations

import datetime as dt

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

from orchestr8.errors import BadRequest

_UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension)
_RSA_BITS = {"RSA3072": 3_072, "RSA4096": 4_096}
_CURVES = {"ECDSAP256": ec.SECP256R1(), "ECDSAP384": ec.SECP384R1(), "ECDSAP521": ec.SECP521R1()}


def check_trust_bundle(pem: str) -> None:
    """Raise BadRequest unless the text contains only CA certificates, without duplicates."""
    certificates = _certificates(pem)
    if len(set(certificates)) < len(certificates):
        raise BadRequest("duplicate trust anchor: name each certificate once")
    for index, certificate in enumerate(certificates):
        try:
            is_authority = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        except (x509.ExtensionNotFound, *_UNREADABLE):
            is_authority = False
        if not is_authority:
            raise BadRequest(f"entry {index} does not have the CA bit set")


def requested_key(stub: bytes) -> CertificatePublicKeyTypes:
    """Return the key of a DER request. Raises BadRequest unless the key has an allowed type and signed the request."""
    try:
        request = x509.load_der_x509_csr(stub)
        key, is_signed = request.public_key(), request.is_signature_valid
    except _UNREADABLE as error:
        raise BadRequest("must be a PKCS #10 request in DER") from error
    is_allowed = (
        isinstance(key, ed25519.Ed25519PublicKey)
        or (isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS.values())
        or (isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in {c.name for c in _CURVES.values()})
    )
    if not is_signed or not is_allowed:
        raise BadRequest(f"must be signed by its own key, which is one of {', '.join((*_RSA_BITS, *_CURVES))}, ED25519")
    return key


def new_key_and_stub(key_type: str) -> tuple[bytes, bytes]:
    """Return a new private key in PEM, and an empty request in DER that gives its public key to a signer."""
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
    if key_type in _RSA_BITS:
        key = rsa.generate_private_key(65_537, _RSA_BITS[key_type])
    else:
        key = (
            ec.generate_private_key(_CURVES[key_type]) if key_type in _CURVES else ed25519.Ed25519PrivateKey.generate()
        )
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, digest)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return pem, request.public_bytes(serialization.Encoding.DER)


def issued_period(chain: str, stub: bytes) -> tuple[dt.datetime, dt.datetime]:
    """Return the validity period of a chain's first certificate. Raises BadRequest if it is for another key."""
    leaf = _certificates(chain)[0]
    try:
        is_for_key = leaf.public_key() == requested_key(stub)
    except _UNREADABLE:
        is_for_key = False
    if not is_for_key:
        raise BadRequest("the first certificate must be issued to the requested public key")
    return leaf.not_valid_before_utc, leaf.not_valid_after_utc


def _certificates(pem: str) -> list[x509.Certificate]:
    try:
        certificates = x509.load_pem_x509_certificates(pem.encode())
    except _UNREADABLE as error:
        raise BadRequest("must contain at least one PEM certificate, and all certificates must be readable") from error
    if pem.count("-----BEGIN ") != len(certificates):
        raise BadRequest("must contain only CERTIFICATE blocks")
    return certificates
