"""Derives the CA and the client certificate with which a master authenticates to aggregated API servers.

An aggregated server trusts any user name that a client with this certificate sends. Its issuer therefore cannot be the
cluster's CA, which also signs certificates that users request. The keys are derived from the key of the cluster's CA,
and Ed25519 signatures are deterministic. Every master computes the same bytes, so nothing has to be stored, sent to a
new master, backed up or renewed.

Source: Kubernetes, "Configure the Aggregation Layer".
"""

from __future__ import annotations

import hmac

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orchestr8.pki.ca import MARK, P256_BYTES, Authority, PublicKey, key_to_pem
from orchestr8.pki.files import TlsIdentity

CLIENT_NAME = "front-proxy-client"
_CA_NAME = "front-proxy-ca"


def identity(authority: Authority) -> TlsIdentity:
    """Return the client certificate and key, with the certificate of the front-proxy CA."""
    ca_key = ed25519.Ed25519PrivateKey.from_private_bytes(_derive_secret(authority, _CA_NAME))
    # Dropping one bit keeps the number below the order of the curve.
    key = ec.derive_private_key((int.from_bytes(_derive_secret(authority, CLIENT_NAME)) >> 1) + 1, ec.SECP256R1())
    root = _certificate(authority, _ca_name(authority), ca_key.public_key(), 1).add_extension(
        x509.BasicConstraints(ca=True, path_length=0), critical=True
    )
    client = _certificate(authority, CLIENT_NAME, key.public_key(), 2).add_extension(
        x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False
    )
    ca_pem, client_pem = (each.sign(ca_key, None).public_bytes(serialization.Encoding.PEM) for each in (root, client))
    return TlsIdentity(ca_pem, client_pem, key_to_pem(key))


def _ca_name(authority: Authority) -> str:
    """Return a name with the cluster CA's suffix, so that servers can distinguish the two CAs during a rotation."""
    return _CA_NAME + "".join(authority.name.partition(MARK)[1:])


def _derive_secret(authority: Authority, purpose: str) -> bytes:
    secret = authority.key.private_numbers().private_value.to_bytes(P256_BYTES)
    return hmac.digest(secret, f"orchestr8 {purpose}".encode(), "sha256")


def _certificate(
    authority: Authority, name: str, key: PublicKey | ed25519.Ed25519PublicKey, serial: int
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _ca_name(authority))]))
        .public_key(key)
        .serial_number(serial)
        .not_valid_before(authority.certificate.not_valid_before_utc)
        .not_valid_after(authority.certificate.not_valid_after_utc)
    )
