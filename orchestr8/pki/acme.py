"""Cryptography for the ACME client: the account key, signed requests and certificate signing requests.

Pure, except for key generation. Source: RFC 8555 (ACME), RFC 7515 (JWS, ES256), RFC 7638 (thumbprints).
"""

from __future__ import annotations

import datetime as dt
import hashlib
import hmac
import json
from collections.abc import Sequence
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from orchestr8.errors import CorruptState
from orchestr8.pki.ca import base64url, key_to_pem, new_key, public_jwk, sign_es256


def new_key_pem() -> bytes:
    return key_to_pem(new_key())


class AccountKey:
    """The key that identifies our account at a certificate authority. An invalid PEM raises CorruptState."""

    def __init__(self, pem: bytes) -> None:
        self._key = _load(pem)
        self.jwk = public_jwk(self._key.public_key())

    @property
    def thumbprint(self) -> str:
        canonical = json.dumps(self.jwk, sort_keys=True, separators=(",", ":"))
        return base64url(hashlib.sha256(canonical.encode()).digest())

    def sign(self, url: str, nonce: str, payload: Any, account: str = "") -> bytes:
        """Return the body of a signed request.

        ``account`` is the account's URL, or "" while there is none; ``payload`` None means POST-as-GET.
        """
        header: dict[str, Any] = {"alg": "ES256", "nonce": nonce, "url": url}
        header.update({"kid": account} if account else {"jwk": self.jwk})
        protected = base64url(json.dumps(header).encode())
        body = "" if payload is None else base64url(json.dumps(payload).encode())
        signature = sign_es256(self._key, f"{protected}.{body}")
        return json.dumps({"protected": protected, "payload": body, "signature": signature}).encode()

    def external_binding(self, url: str, key_id: str, mac_key: bytes) -> dict[str, str]:
        """Return the external account binding that links this key to a customer account, for a request to ``url``."""
        protected = base64url(json.dumps({"alg": "HS256", "kid": key_id, "url": url}).encode())
        payload = base64url(json.dumps(self.jwk).encode())
        signature = base64url(hmac.digest(mac_key, f"{protected}.{payload}".encode(), "sha256"))
        return {"protected": protected, "payload": payload, "signature": signature}


def certificate_request(key_pem: bytes, hosts: Sequence[str]) -> bytes:
    """Return a certificate signing request for ``hosts`` in DER."""
    names = [x509.DNSName(host) for host in hosts]
    builder = x509.CertificateSigningRequestBuilder().subject_name(
        x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, hosts[0])] if len(hosts[0]) <= 64 else [])
    )
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(_load(key_pem), hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def validity(chain_pem: bytes) -> tuple[dt.datetime, dt.datetime]:
    """Return the validity period of the first certificate in a chain. Raises CorruptState."""
    try:
        leaf = x509.load_pem_x509_certificates(chain_pem)[0]
    except (ValueError, IndexError) as error:
        raise CorruptState(f"the authority sent no certificate: {error}") from error
    return leaf.not_valid_before_utc, leaf.not_valid_after_utc


def certificate_id(chain_pem: bytes) -> str:
    """Return the RFC 9773 id of a chain's first certificate, or "" if it has no authority key identifier."""
    try:
        leaf = x509.load_pem_x509_certificates(chain_pem)[0]
        key_id = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
        serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, "big", signed=True)
    except (ValueError, IndexError, x509.ExtensionNotFound):
        return ""
    return f"{base64url(key_id)}.{base64url(serial)}" if key_id else ""


def _load(pem: bytes) -> ec.EllipticCurvePrivateKey:
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError) as error:
        raise CorruptState(f"this is not a private key: {error}") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CorruptState("this is not an elliptic curve key")
    return key
