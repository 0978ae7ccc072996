"""Test that the bearer tokens that earlier releases issued stay valid."""

from __future__ import annotations

import datetime as dt

import pytest
from cryptography import x509

from orchestr8.pki import bearer_tokens
from orchestr8.pki.bearer_tokens import BearerToken, ServiceAccountToken, TokenObject
from tests.releases import read_json

IDENTITIES = [
    BearerToken("jö", ("orchestr8:viewers",)),
    bearer_tokens.service_account(
        ServiceAccountToken("prod", TokenObject("web", "uid-web"), pod=TokenObject("web-1", "uid-pod")), ("vault",), "1"
    ),
]


@pytest.mark.parametrize("release", ["40eb196", "175e209e"])
def test_released_tokens_verify(release: str) -> None:
    stored = read_json(release, "tokens.json")
    authority, now = (
        x509.load_pem_x509_certificate(stored["authority"].encode()),
        dt.datetime.fromisoformat(stored["issued"]),
    )
    assert [bearer_tokens.verify((authority,), text, now) for text in stored["tokens"]] == IDENTITIES
    key_ids = {bearer_tokens.named_key_id(text.encode()) for text in stored["tokens"]}
    assert key_ids == {bearer_tokens.key_id(authority.public_key())}
