"""The cluster's certificate authority: one EC P-256 key that every master has, valid for ten years.

This key is enough to impersonate any identity in the cluster. It is kept in the masters' memory and, with mode 0600, in
their state directories (files.py). The time is passed as an argument, so nothing here reads a clock. Certificate
profile: RFC 5280.
"""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.x509.oid import NameOID

from orchestr8.errors import ConfigError, CorruptState

PrivateKey = ec.EllipticCurvePrivateKey
PublicKey = ec.EllipticCurvePublicKey

P256_BYTES = 32  # the size of a scalar or coordinate
CA_LIFE = dt.timedelta(days=3652)
# Certificates are backdated to tolerate clock skew between hosts.
BACKDATED = dt.timedelta(hours=1)
MARK = " #"


@dataclass(frozen=True, slots=True, eq=False)
class Authority:
    """The CA certificate and its key. ``str()`` and ``repr()`` do not show the key."""

    certificate: x509.Certificate
    key: PrivateKey

    def __repr__(self) -> str:
        return f"Authority({self.certificate.subject.rfc4514_string()})"

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def name(self) -> str:
        """Return the common name, which differs between the CAs of one cluster."""
        return common_name(self.certificate.subject)

    @property
    def fingerprint(self) -> str:
        return spki_sha256(self.certificate_pem)

    @property
    def key_pem(self) -> bytes:
        return key_to_pem(self.key)


def create(now: dt.datetime, *, is_successor: bool = False) -> Authority:
    """Return a new CA. A successor's name gets a unique suffix, because TLS looks up issuers by name."""
    key, serial = ec.generate_private_key(ec.SECP256R1()), x509.random_serial_number()
    mark = f"{MARK}{serial % 2**32:08x}" if is_successor else ""
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "orchestr8"),
            x509.NameAttribute(NameOID.COMMON_NAME, f"orchestr8 CA {now:%Y-%m-%d}{mark}"),
        ]
    )
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(serial)
        .not_valid_before(now - BACKDATED)
        .not_valid_after(now + CA_LIFE)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(CA_USAGE, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return Authority(certificate, key)


def load(certificate_pem: bytes, key_pem: bytes) -> Authority:
    """Return the authority, or raise CorruptState if the certificate and key do not match."""
    certificate = certificate_from_pem(certificate_pem)
    key = key_from_pem(key_pem)
    if certificate.public_key() != key.public_key():
        raise CorruptState("the CA's key does not match its certificate: restore both from the same master")
    return Authority(certificate, key)


def check_dates(authority: Authority, now: dt.datetime) -> None:
    """Raise ConfigError, with both times, if this host's clock is outside the CA's validity period."""
    not_before, not_after = authority.certificate.not_valid_before_utc, authority.certificate.not_valid_after_utc
    if not_before <= now < not_after:
        return
    dates = f"from {not_before:%Y-%m-%d %H:%M}" if now < not_before else f"until {not_after:%Y-%m-%d %H:%M}"
    raise ConfigError(
        f"this host's clock says {now:%Y-%m-%d %H:%M} UTC, but the cluster's CA is only valid {dates} UTC: set the "
        "clock (`timedatectl`). If the clock was wrong when the cluster was created, wait until the CA is valid or "
        "re-create the cluster"
    )


def spki_sha256(certificate_pem: bytes) -> str:
    """Return the hex SHA-256 of the certificate's public key, which join tokens pin.

    The hash stays the same if the certificate is reissued for the same key.
    """
    try:
        public_key = certificate_from_pem(certificate_pem).public_key()
    except (UnsupportedAlgorithm, ValueError) as error:
        raise CorruptState(f"this certificate has no readable public key: {error}") from error
    der = public_key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(der).hexdigest()


def is_issued_by(ca: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Return whether ``ca`` signed ``certificate``. The validity period is not checked."""
    try:
        certificate.verify_directly_issued_by(ca)
    except (InvalidSignature, UnsupportedAlgorithm, ValueError, TypeError):
        return False
    return True


def common_name(name: x509.Name) -> str:
    return next((str(each.value) for each in name.get_attributes_for_oid(NameOID.COMMON_NAME)), "")


def split_bundle(bundle_pem: bytes) -> list[bytes]:
    """Return each certificate of a bundle in canonical PEM, or an empty list if the bundle is unreadable."""
    try:
        return [each.public_bytes(serialization.Encoding.PEM) for each in x509.load_pem_x509_certificates(bundle_pem)]
    except (ValueError, x509.InvalidVersion):
        return []


def new_key() -> PrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def key_to_pem(key: PrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def key_from_pem(pem: bytes) -> PrivateKey:
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise CorruptState(f"this is not a private key in PEM: {error}") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CorruptState("this key is not EC P-256, which the cluster requires")
    return key


def base64url(data: bytes) -> str:
    """Return base64url without padding, the encoding of JSON Web Signatures and ACME (RFC 7515)."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def sign_es256(key: PrivateKey, text: str) -> str:
    """Return the ES256 signature of ``text`` in base64url: r and s, concatenated (RFC 7518, 3.4)."""
    r, s = decode_dss_signature(key.sign(text.encode(), ec.ECDSA(hashes.SHA256())))
    return base64url(r.to_bytes(P256_BYTES, "big") + s.to_bytes(P256_BYTES, "big"))


def public_jwk(key: PublicKey) -> dict[str, str]:
    """Return the members of a JSON Web Key that its thumbprint covers (RFC 7638)."""
    numbers = key.public_numbers()
    x, y = (base64url(number.to_bytes(P256_BYTES, "big")) for number in (numbers.x, numbers.y))
    return {"crv": "P-256", "kty": "EC", "x": x, "y": y}


def certificate_from_pem(pem: bytes) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise CorruptState(f"this is not a certificate in PEM: {error}") from error


CA_USAGE = x509.KeyUsage(
    digital_signature=True,  # bearer tokens are signed with the same key
    key_cert_sign=True,
    crl_sign=True,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    encipher_only=False,
    decipher_only=False,
)
