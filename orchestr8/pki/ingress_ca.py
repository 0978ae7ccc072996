"""The CAs that sign Ingress certificates when ACME is not configured. They are unrelated to the cluster's client CA.

Users add such a CA to their own computers. With a single CA, anyone who may create an Ingress could obtain a key for
any website, which those computers would accept. Each combination of a namespace and host names therefore has its own
CA, with name constraints (RFC 5280, 4.2.1.10). All of their keys are derived from one secret seed.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import hmac
import ipaddress
import secrets
from collections.abc import Iterable

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orchestr8.errors import CorruptState
from orchestr8.pki import ca, certificates

SEED_BYTES = 32
_NAME_CHARS = 64
_ALL_ADDRESSES = [x509.IPAddress(ipaddress.ip_network(each)) for each in ("0.0.0.0/0", "::/0")]


def new_seed() -> bytes:
    return secrets.token_bytes(SEED_BYTES)


class IngressCA:
    """The CA for some host names in one namespace. ``id`` is public, and changes with any of the arguments."""

    def __init__(self, seed: bytes, namespace: str, hosts: Iterable[str]) -> None:
        self._seed, self._namespace, self._hosts = seed, namespace, tuple(sorted(hosts))
        self.id = self._derive("id").hex()[:16]

    def issue(self, now: dt.datetime, known_ca_pem: bytes) -> dict[str, bytes]:
        """Return the data of a TLS Secret with a new key and certificate."""
        authority, key = self.authority(now, known_ca_pem), ca.new_key()
        subject = certificates.CertificateSubject(
            self._hosts[0][:_NAME_CHARS], "", serves=True, connects=False, addresses=self._hosts
        )
        return {
            "tls.crt": certificates.issue(authority, key.public_key(), subject, now),
            "tls.key": ca.key_to_pem(key),
            "ca.crt": authority.certificate_pem,
        }

    def authority(self, now: dt.datetime, known_pem: bytes) -> ca.Authority:
        """Return the CA. Its certificate is ``known_pem`` if that is genuine and not about to expire."""
        # Dropping one bit keeps the number below the order of the curve.
        key = ec.derive_private_key((int.from_bytes(self._derive("key")) >> 1) + 1, ec.SECP256R1())
        new = self._self_sign(key, now)
        with contextlib.suppress(CorruptState):
            known = ca.certificate_from_pem(known_pem)
            is_genuine = ca.is_issued_by(new, known) and known.subject == new.subject
            if is_genuine and known.not_valid_before_utc <= now < known.not_valid_after_utc - certificates.LEAF_LIFE:
                return ca.Authority(known, key)
        return ca.Authority(new, key)

    def _derive(self, purpose: str) -> bytes:
        return hmac.digest(self._seed, " ".join((purpose, self._namespace, *self._hosts)).encode(), "sha256")

    def _self_sign(self, key: ca.PrivateKey, now: dt.datetime) -> x509.Certificate:
        name = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, "orchestr8"),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, self.id),  # clients look up issuers by name
                x509.NameAttribute(NameOID.COMMON_NAME, f"Ingress CA for {self._hosts[0]}"[:_NAME_CHARS]),
            ]
        )
        return (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - ca.BACKDATED)
            .not_valid_after(now + ca.CA_LIFE)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(ca.CA_USAGE, critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .add_extension(x509.NameConstraints(map(x509.DNSName, self._hosts), _ALL_ADDRESSES), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .sign(key, hashes.SHA256())
        )
