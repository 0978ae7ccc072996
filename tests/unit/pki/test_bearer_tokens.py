"""Tests that nothing in a bearer token's header can change how the token is verified."""

from __future__ import annotations

import datetime as dt
import hmac
import json
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization

from orchestr8.errors import Unauthenticated
from orchestr8.pki import bearer_tokens, ca
from tests.support.pki.identities import NOW

AUTHORITY = ca.create(NOW)
TRUSTED = (AUTHORITY.certificate,)
WHO = bearer_tokens.BearerToken("jo", ())
CLAIMS = bearer_tokens.sign(AUTHORITY, WHO, NOW, dt.timedelta(hours=1)).split(".")[1]


def unsigned(header: Any) -> str:
    return f"{ca.base64url(json.dumps(header).encode())}.{CLAIMS}"


def signed(header: Any, key: ca.PrivateKey = AUTHORITY.key) -> str:
    return f"{unsigned(header)}.{ca.sign_es256(key, unsigned(header))}"


def test_token_without_a_key_id_is_accepted() -> None:
    text = signed({"alg": "ES256", "typ": "JWT"})
    assert bearer_tokens.verify(TRUSTED, text, NOW) == WHO
    assert bearer_tokens.named_key_id(text.encode()) == ""


@pytest.mark.parametrize(
    "header",
    [
        *({"alg": algorithm} for algorithm in ("none", "ES384", "ES256K", "HS256", "es256", "", None, ["ES256"], {})),
        {},
        [],
        {"alg": "ES256", "kid": 1},
        {"alg": "ES256", "crit": ["unknown"], "unknown": 1},
        {"alg": "ES256", "b64": False, "crit": ["b64"]},
        {"alg": "ES256", "padding": "x" * bearer_tokens.TOKEN_CHARS_MAX},
    ],
    ids=lambda header: str(header)[:50],
)
def test_invalid_header_is_rejected_despite_a_valid_signature(header: Any) -> None:
    with pytest.raises(Unauthenticated, match=bearer_tokens.NOT_OURS):
        bearer_tokens.verify(TRUSTED, signed(header), NOW)


def test_public_key_is_not_accepted_as_an_hmac_secret() -> None:
    pem = AUTHORITY.key.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    text = unsigned({"alg": "HS256"})
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, f"{text}.{ca.base64url(hmac.digest(pem, text.encode(), 'sha256'))}", NOW)


def test_key_in_the_header_is_ignored() -> None:
    key = ca.new_key()
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, signed({"alg": "ES256", "jwk": ca.public_jwk(key.public_key())}, key), NOW)


@pytest.mark.parametrize("token", [b"", b"..", b"\xff.\xff.\xff", ca.base64url(b"[" * 2_000).encode() + b".."], ids=len)
def test_malformed_token_is_rejected_and_names_no_key(token: bytes) -> None:
    assert bearer_tokens.named_key_id(token) == ""
    with pytest.raises(Unauthenticated):
        bearer_tokens.verify(TRUSTED, token.decode(errors="surrogateescape"), NOW)
