"""Creates and verifies join tokens: ``o8.<id>.<secret>.<sha256 of the CA's public key>``.

The hash lets the joining host authenticate the cluster before it sends anything, and the secret lets the cluster
authenticate the host. The cluster stores only a hash of the secret, with a role, an expiry time and a number of uses,
in a Secret of type ``bootstrap.kubernetes.io/token`` in kube-system. Consuming a use is a compare-and-swap on that
Secret, so two masters cannot both accept the last use (certificate_service.py).

Before there is a quorum, the first master stores tokens for the other masters in files (``BootstrapTokens``). Such a
token is valid once, for one named master, for at most an hour. It is consumed by deleting its file. Only one caller can
succeed at that, even if the process is killed and restarted in between.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import hmac
import random
import re
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET
from orchestr8.errors import BadRequest, Unauthenticated
from orchestr8.pki.files import write_private

NAMESPACE = "kube-system"
WORKER_TTL = dt.timedelta(hours=1)
MASTER_TTL = dt.timedelta(minutes=15)
ROLES = ("worker", "master")

_ALPHABET = "abcdefghijklmnopqrstuvwxyz0123456789"
_CHANGED = "this token's Secret has been changed: create a new token"
_ID_CHARS = 6
_SECRET_CHARS = 26  # 134 bits
_PATTERN = re.compile(rf"o8\.([a-z0-9]{{{_ID_CHARS}}})\.([a-z0-9]{{{_SECRET_CHARS}}})\.([0-9a-f]{{64}})")


@dataclass(frozen=True, slots=True)
class JoinToken:
    """A join token. ``text()`` is the form that users paste. ``repr`` does not show the secret."""

    id: str
    secret: str = field(repr=False)
    ca_sha256: str

    def text(self) -> str:
        return f"o8.{self.id}.{self.secret}.{self.ca_sha256}"


def new(source: random.Random, ca_sha256: str) -> JoinToken:
    """Return a new token. In production, ``source`` must be the operating system's random source."""
    chars = source.choices(_ALPHABET, k=_ID_CHARS + _SECRET_CHARS)
    return JoinToken("".join(chars[:_ID_CHARS]), "".join(chars[_ID_CHARS:]), ca_sha256)


def parse(text: str) -> JoinToken:
    """Parse a token, or raise BadRequest. The error does not quote the text, which may contain part of a secret."""
    match = _PATTERN.fullmatch(text.strip())
    if match is None:
        raise BadRequest(
            "this is not a join token: the format is o8.<id>.<secret>.<hash>; check that it was pasted completely"
        )
    return JoinToken(*match.groups())


def secret_sha256(secret: str) -> str:
    """Return the hex SHA-256. A random secret of 134 bits needs no slow hash."""
    return hashlib.sha256(secret.encode()).hexdigest()


def object_name(token_id: str) -> str:
    return f"bootstrap-token-{token_id}"


def stored(token: JoinToken, *, role: str, uses: int, expires: dt.datetime, name: str = "") -> Secret:
    """Return the Secret that the cluster stores.

    ``role`` is worker or master; ``name`` is the only host that may use the token, or "".
    """
    if role not in ROLES or uses < 1:
        raise BadRequest(f"a join token needs one of the roles {', '.join(ROLES)} and at least one use")
    return Secret(
        metadata=ObjectMeta(name=object_name(token.id), namespace=NAMESPACE),
        type=BOOTSTRAP_TOKEN_SECRET,
        data={
            "token-id": token.id.encode(),
            "secret-sha256": secret_sha256(token.secret).encode(),
            "role": role.encode(),
            "uses": str(uses).encode(),
            "expiration": expires.isoformat(timespec="seconds").encode(),
            **({"name": name.encode()} if name else {}),
        },
    )


def read_expiry(stored_token: Secret) -> dt.datetime | None:
    """Return when the token expires, or None if the Secret is not one of our join tokens or has no valid time."""
    if stored_token.type != BOOTSTRAP_TOKEN_SECRET or "secret-sha256" not in stored_token.data:
        return None
    try:
        expires = dt.datetime.fromisoformat(stored_token.data.get("expiration", b"").decode())
    except ValueError:
        return None
    return expires if expires.tzinfo is not None else None


def spend(stored_token: Secret | None, secret: str, role: str, now: dt.datetime, name: str = "") -> Secret | None:
    """Consume one use of a token. Return the Secret to write, or None to delete it. Raises Unauthenticated.

    Without the correct secret, the error does not reveal whether the token exists.
    """
    data = stored_token.data if stored_token is not None and stored_token.type == BOOTSTRAP_TOKEN_SECRET else {}
    secret_hash = data.get("secret-sha256", b"")
    matches = hmac.compare_digest(secret_hash, secret_sha256(secret).encode())
    if stored_token is None or not matches:
        raise Unauthenticated("unknown or used token: create a new one with `orchestr8 token create`")
    try:
        uses = int(data["uses"])
    except (KeyError, ValueError) as error:
        raise Unauthenticated(_CHANGED) from error
    if (expires := read_expiry(stored_token)) is None:
        raise Unauthenticated(_CHANGED)
    if now >= expires:
        raise Unauthenticated("this token has expired: create a new one with `orchestr8 token create`")
    if data.get("role", b"").decode(errors="replace") != role:
        raise Unauthenticated(
            f"this token is not for a {role}: create one with `orchestr8 token create --role {quote(role)}`"
        )
    bound_name = data.get("name", b"").decode(errors="replace")
    if bound_name and bound_name != name:
        raise Unauthenticated(f"this token is for {bound_name}, not for {name or 'a host without a name'}")
    if uses <= 1:
        return None
    return msgspec.structs.replace(stored_token, data={**data, "uses": str(uses - 1).encode()})


_TTL_MIN = dt.timedelta(minutes=15)
_TTL_MAX = dt.timedelta(hours=1)


class _TokenFile(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    secret_sha256: str
    expires: dt.datetime


class BootstrapTokens:
    """The token files in ``directory``. `orchestr8 token` also uses this on the first master's host.

    The methods block, so call them in a thread.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def create(
        self, name: str, *, source: random.Random, ca_sha256: str, now: dt.datetime, ttl: dt.timedelta = _TTL_MAX
    ) -> JoinToken:
        """Return a token with which the master ``name`` of [members] may fetch its certificate and the CA once."""
        if not _TTL_MIN <= ttl <= _TTL_MAX:
            raise BadRequest("the TTL of a token for a master must be from 15 minutes to 1 hour")
        token = new(source, ca_sha256)
        record = _TokenFile(name=name, secret_sha256=secret_sha256(token.secret), expires=now + ttl)
        write_private(self._path(token.id), msgspec.json.encode(record))
        return token

    def knows(self, token_id: str) -> bool:
        return self._path(token_id).is_file()

    def spend(self, token_id: str, secret: str, name: str, now: dt.datetime) -> None:
        """Consume the token by deleting it, or raise Unauthenticated unless it is a valid token for ``name``."""
        path = self._path(token_id)
        try:
            record = msgspec.json.decode(path.read_bytes(), type=_TokenFile)
        except (OSError, msgspec.MsgspecError):
            raise Unauthenticated("unknown or used token") from None
        if not hmac.compare_digest(record.secret_sha256, secret_sha256(secret)):
            raise Unauthenticated("unknown or used token")
        if now >= record.expires:
            path.unlink(missing_ok=True)
            raise Unauthenticated("this token has expired: create a new one on the first master")
        if name != record.name:
            raise Unauthenticated(f"this token is for master {record.name}, not for {name}")
        try:
            path.unlink()
        except FileNotFoundError:
            raise Unauthenticated("unknown or used token") from None

    def _path(self, token_id: str) -> Path:
        # The id comes from an unauthenticated caller, so guard against path traversal.
        return self._directory / (f"{token_id}.json" if token_id.isalnum() else ".no-such-token")
