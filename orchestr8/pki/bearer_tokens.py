"""Issue and check bearer tokens of people and ServiceAccounts: JSON Web Tokens (RFC 7519), signed with the CA's key.

A person's token names a user and groups. A ServiceAccount's token names the account, its audiences, and perhaps the
object that it ends with, in the form of Kubernetes ("Managing Service Accounts", bound tokens). Whoever accepts one
must also check that these objects still exist (master/service_accounts.py). Every token ends at its ``exp``.

The signature is ES256 with the key that every master holds. Only tokens of exactly this form are accepted: one
algorithm, the cluster's keys and a bounded length, so that nothing in a token chooses how it is checked. Others
check tokens with ``key_set`` (RFC 7517).
"""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
from contextlib import suppress
from typing import Any, TypeVar

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.x509 import Certificate

from orchestr8.errors import Unauthenticated
from orchestr8.pki.ca import P256_BYTES, Authority, PublicKey, base64url, public_jwk, sign_es256

MOST_CHARS = 4_096
ALGORITHM = "ES256"
NOT_OURS = "the bearer token is not one of this cluster"

Claims = TypeVar("Claims")


class _Header(msgspec.Struct, frozen=True):
    """Hold a token's header. ``kid`` is for readers who have several keys to choose from; older tokens have none."""

    alg: str
    kid: str = ""
    typ: str = "JWT"


def sign_claims(authority: Authority, claims: Any) -> str:
    header = _Header(ALGORITHM, key_id(authority.key.public_key()))
    signed = f"{base64url(msgspec.json.encode(header))}.{base64url(msgspec.json.encode(claims))}"
    return f"{signed}.{sign_es256(authority.key, signed)}"


def read_claims(ca: Certificate, text: str, shape: type[Claims]) -> Claims:
    """Return the claims of a token that this cluster signed. Raise Unauthenticated for any other text."""
    signed, _, signature = text.rpartition(".")
    key = ca.public_key()
    try:
        raw = _decode(signature)
        if len(text) > MOST_CHARS or signed.count(".") != 1 or len(raw) != 2 * P256_BYTES:
            raise Unauthenticated(NOT_OURS)
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise Unauthenticated(NOT_OURS)
        r, s = (int.from_bytes(half, "big") for half in (raw[:P256_BYTES], raw[P256_BYTES:]))
        key.verify(encode_dss_signature(r, s), signed.encode(), ec.ECDSA(hashes.SHA256()))
        head, _, body = signed.partition(".")
        if msgspec.json.decode(_decode(head), type=_Header).alg != ALGORITHM:
            raise Unauthenticated(NOT_OURS)
        return msgspec.json.decode(_decode(body), type=shape)
    except (InvalidSignature, ValueError, msgspec.MsgspecError) as error:
        raise Unauthenticated(NOT_OURS) from error


def read_signed(cas: tuple[Certificate, ...], text: str, shape: type[Claims]) -> tuple[Claims, Certificate]:
    """Return the claims of a token, and the one of ``cas`` that signed it. Raise Unauthenticated if none did."""
    for ca in cas:
        with suppress(Unauthenticated):
            return read_claims(ca, text, shape), ca
    raise Unauthenticated(NOT_OURS)


def key_set(cas: tuple[Certificate, ...]) -> dict[str, Any]:
    """Return the public keys as a JSON Web Key Set."""
    return {"keys": [_web_key(ca) for ca in cas]}


def _web_key(ca: Certificate) -> dict[str, str]:
    key = ca.public_key()
    assert isinstance(key, ec.EllipticCurvePublicKey)
    jwk = public_jwk(key)
    about = {"use": "sig", "kty": jwk["kty"], "kid": key_id(key), "crv": jwk["crv"], "alg": ALGORITHM}
    return {**about, "x": jwk["x"], "y": jwk["y"]}


def named_key_id(token: bytes) -> str:
    """Return the id of the key that a token says it was signed with, or "". Nothing is verified."""
    try:
        return msgspec.json.decode(_decode(token.partition(b".")[0].decode()), type=_Header).kid
    except ValueError:
        return ""


def key_id(key: PublicKey) -> str:
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return base64url(hashlib.sha256(der).digest())


def _decode(text: str) -> bytes:
    return base64.b64decode(text + "=" * (-len(text) % 4), altchars="-_", validate=True)


_PEOPLE = "orchestr8"
ISSUER = "https://kubernetes.default.svc.cluster.local"  # of ServiceAccounts' tokens, and who they are for by default
_CLOCKS_DIFFER_SECONDS = 60
MOST_REMEMBERED = 2_048  # tokens, each with about a kilobyte


class TokenObject(msgspec.Struct, frozen=True):
    name: str
    uid: str


class ServiceAccountToken(msgspec.Struct, frozen=True, omit_defaults=True):
    """Name a token's ServiceAccount and the pod or Secret that it ends with; ``node`` is the pod's."""

    namespace: str
    serviceaccount: TokenObject
    pod: TokenObject | None = None
    secret: TokenObject | None = None
    node: TokenObject | None = None


class BearerToken(msgspec.Struct, frozen=True, cache_hash=True):
    """Hold what a token says.

    Only a ServiceAccount's token has ``audiences`` and a ``token_id``; a person's is for the API.
    """

    user: str
    groups: tuple[str, ...]
    audiences: tuple[str, ...] = (ISSUER,)
    account: ServiceAccountToken | None = None
    token_id: str = ""


class _Claims(msgspec.Struct, frozen=True, omit_defaults=True):
    iss: str
    sub: str
    exp: int
    iat: int
    nbf: int = 0
    groups: tuple[str, ...] = ()
    aud: tuple[str, ...] = ()
    jti: str = ""
    account: ServiceAccountToken | None = msgspec.field(default=None, name="kubernetes.io")


def service_account(
    account: ServiceAccountToken, audiences: tuple[str, ...] = (ISSUER,), token_id: str = ""
) -> BearerToken:
    """Return the user and groups of a ServiceAccount.

    Source: Kubernetes, Authentication, service account tokens.
    """
    user = account_user(account.namespace, account.serviceaccount.name)
    return BearerToken(user, account_groups(account.namespace), audiences, account, token_id)


def account_user(namespace: str, name: str) -> str:
    return f"system:serviceaccount:{namespace}:{name}"


def account_named(user: str) -> tuple[str, str] | None:
    """Return namespace and name of the service account that a user's name stands for, if it does."""
    rest = user.removeprefix("system:serviceaccount:")
    return rest.partition(":")[::2] if rest != user else None


def account_groups(namespace: str) -> tuple[str, ...]:
    return "system:serviceaccounts", f"system:serviceaccounts:{namespace}"


def sign(authority: Authority, bearer: BearerToken, now: dt.datetime, lifetime: dt.timedelta) -> str:
    issued = int(now.timestamp())
    expires = issued + int(lifetime.total_seconds())
    if bearer.account is None:
        return sign_claims(authority, _Claims(_PEOPLE, bearer.user, expires, issued, groups=bearer.groups))
    claims = _Claims(
        ISSUER,
        bearer.user,
        expires,
        issued,
        nbf=issued,
        aud=bearer.audiences,
        jti=bearer.token_id,
        account=bearer.account,
    )
    return sign_claims(authority, claims)


def verify(cas: tuple[Certificate, ...], text: str, now: dt.datetime) -> BearerToken:
    """Return what a token says. Raise Unauthenticated unless one of ``cas`` signed it and it has not expired."""
    signed = _remembered.get(text)
    if signed is None or signed[0] is not cas:  # to hash or compare a certificate would cost more than all the rest
        signed = (cas, *_signed(cas, text))
        if len(_remembered) >= MOST_REMEMBERED:
            _remembered.clear()
        _remembered[text] = signed
    _, bearer, expires, begins = signed
    now_seconds = now.timestamp()
    if now_seconds >= expires:
        raise Unauthenticated("the bearer token has expired: ask for a new one")
    if now_seconds + _CLOCKS_DIFFER_SECONDS < begins:
        raise Unauthenticated("the bearer token is not valid yet: are the clocks right?")
    return bearer


# A client sends its token with every request, and to check the signature costs more than to answer most of them. What
# a token says never changes, so it is remembered. Refusals are not, because anybody can cause any number of them.
_remembered: dict[str, tuple[tuple[Certificate, ...], BearerToken, int, int]] = {}


def pods_seen() -> set[str]:
    """Return the uids of the pods whose tokens this process has verified lately."""
    accounts = (bearer.account for _, bearer, _, _ in _remembered.values())
    return {account.pod.uid for account in accounts if account is not None and account.pod is not None}


def _signed(cas: tuple[Certificate, ...], text: str) -> tuple[BearerToken, int, int]:
    """Return what a token of this cluster says, and the seconds at which it ends and begins."""
    claims = read_signed(cas, text, _Claims)[0]
    if claims.iss == _PEOPLE and claims.account is None:
        return BearerToken(claims.sub, claims.groups), claims.exp, claims.nbf
    if claims.iss == ISSUER and claims.account is not None:
        return service_account(claims.account, claims.aud, claims.jti), claims.exp, claims.nbf
    raise Unauthenticated(NOT_OURS)
