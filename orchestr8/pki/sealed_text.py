"""Encrypt a message so that only the holders of a secret can read it.

AES-SIV (RFC 5297) is deterministic, so storing the same message again changes nothing.
"""

from __future__ import annotations

import hmac

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV


def seal(secret: bytes, message: bytes) -> bytes:
    return _cipher(secret).encrypt(message, None)


def unseal(secret: bytes, sealed: bytes) -> bytes | None:
    """Return the message, or None if it was sealed with another secret."""
    try:
        return _cipher(secret).decrypt(sealed, None)
    except InvalidTag:
        return None


def _cipher(secret: bytes) -> AESSIV:
    return AESSIV(hmac.digest(secret, b"orchestr8 sealed text", "sha512"))
