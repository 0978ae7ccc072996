"""Map the claims of a CI job's token to a user. Only the required claims may pass, and only with prefixed names."""

from __future__ import annotations

import base64
import datetime as dt

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.authentication_settings import JwtAuthenticator
from orchestr8.errors import Unauthenticated
from orchestr8.master.access.oidc.claims import check_lifetime, map_user
from orchestr8.master.access.oidc.vendors import Vendor
from orchestr8.pki.id_tokens import parse_token
from tests.fuzz.target import Target

_NOW = dt.datetime.fromtimestamp(100, dt.UTC)
_SETTINGS = msgspec.convert(
    {
        "issuer": {"url": "https://ci.test", "audiences": ["a"]},
        "claimValidationRules": [{"claim": "id", "requiredValue": "1"}, {"expression": "claims.ref == 'main'"}],
        "claimMappings": {"username": {"claim": "sub", "prefix": "ci:"}, "groups": {"claim": "g", "prefix": "ci:"}},
    },
    JwtAuthenticator,
)
_SEEDS = (
    b'{"aud":"a","exp":200,"id":"1","ref":"main","sub":"a"}',
    b'{"aud":["a","b"],"exp":2e9,"iat":1,"nbf":1.5,"id":"1","ref":"main","sub":"a","g":["b"],"jti":"c"}',
)


def run(data: bytes) -> None:
    parts = (base64.urlsafe_b64encode(each).decode().rstrip("=") for each in (b'{"alg":"RS256"}', data, b"signature"))
    try:
        if (token := parse_token(".".join(parts))) is None:
            raise Unauthenticated("not a token")
        check_lifetime(user := map_user(_SETTINGS, token.claims, Vendor()), _NOW)
    except Unauthenticated:
        assert data not in _SEEDS
        return
    assert (token.claims["id"], token.claims["ref"]) == ("1", "main") and token.claims["exp"] >= _NOW.timestamp()
    for name in (user.identity.user, *user.identity.groups):
        assert name.startswith("ci:") and min(name.encode()) >= ord(" ")


# Authentication runs on the event loop.
TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=limits.HTTP_HEADER_BYTES * 3 // 4,
    budget_seconds=0.1,
    words=(b"null", b"true", b"e999", b"NaN", b"[]", b"{}", b"\\n", b"\\ud800", b'"_claim_names":{"g":1},'),
)
