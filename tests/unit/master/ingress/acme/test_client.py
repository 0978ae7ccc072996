"""Tests of the ACME client against an in-memory CA that checks the requirements of RFC 8555."""

from __future__ import annotations

import json
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from trio.testing import MockClock

from orchestr8.errors import RemoteProtocolError
from orchestr8.master.ingress.acme.client import AcmeClient, AcmeError, WebResponse
from orchestr8.pki.acme import AccountKey, new_key_pem
from tests.support.ingress.acme.client import BASE, Authority, plain

HOSTS = ("a.example.com", "b.example.com")


def client(authority: Authority) -> AcmeClient:
    key = AccountKey(new_key_pem())
    return AcmeClient(authority.web, f"{BASE}/dir", key, email="ops@example.com", trust="PEM")


async def test_a_certificate_for_all_hosts_is_obtained(autojump_clock: MockClock) -> None:
    authority, key = Authority(), new_key_pem()
    assert await client(authority).obtain(HOSTS, key, authority.publish) == b"CHAIN"
    assert authority.csr is not None and authority.csr.is_signature_valid
    names = authority.csr.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == list(HOSTS)


async def test_bad_nonce_is_retried_a_limited_number_of_times(autojump_clock: MockClock) -> None:
    authority = Authority()
    authority.refuse_nonces = 3
    assert await client(authority).obtain(HOSTS, new_key_pem(), authority.publish) == b"CHAIN"
    authority = Authority()
    authority.refuse_nonces = 100
    with pytest.raises(AcmeError, match="nonces in a row"):
        await client(authority).obtain(HOSTS, new_key_pem(), authority.publish)


async def test_failed_challenge_error_quotes_the_ca(autojump_clock: MockClock) -> None:
    authority = Authority()
    authority.invalid = True
    with pytest.raises(AcmeError, match=r"nobody answers for a\.example\.com"):
        await client(authority).obtain(HOSTS, new_key_pem(), authority.publish)


async def test_invalid_directory_raises_a_protocol_error(autojump_clock: MockClock) -> None:
    async def web(*_: Any, **__: Any) -> WebResponse:
        return WebResponse(200, {}, b"<html>")

    with pytest.raises(RemoteProtocolError):
        await AcmeClient(web, f"{BASE}/dir", AccountKey(new_key_pem())).obtain(
            HOSTS, new_key_pem(), Authority().publish
        )


def test_thumbprint_follows_rfc_7638() -> None:
    """RFC 7638 hashes the members of an EC key in alphabetical order, without whitespace."""
    key = AccountKey(new_key_pem())
    canonical = json.dumps(dict(sorted(key.jwk.items())), separators=(",", ":"))
    digest = hashes.Hash(hashes.SHA256())
    digest.update(canonical.encode())
    assert plain(key.thumbprint) == digest.finalize()
