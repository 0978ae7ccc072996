"""The tokens of one user on one cluster, in a private file. Every command reads it, so imports must stay light."""

from __future__ import annotations

import hashlib
import json
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from orchestr8.cli.output.failures import DENIED, TIMED_OUT, UNREACHABLE, Failure
from orchestr8.client.access import Access
from orchestr8.errors import NotFound, Orchestr8Error, Unauthenticated
from orchestr8.util.descriptors import try_lock

if TYPE_CHECKING:
    from orchestr8.cli.transport.sso_api import IssuedTokens

CREDENTIAL_OPTION = "--exec-credential"
_REFRESH_MARGIN_SECONDS = 30
_LOCK_SECONDS = 120


class CachedLogin(NamedTuple):
    """Tokens, and the masters that can refresh them. Times use this host's clock, so clock skew does not matter."""

    servers: Sequence[str]
    certificate_authority: str
    issuer: str
    id_token: str
    refresh_token: str
    refresh_at: float
    expires_at: float


class TokenCache:
    """A callable that returns a current ID token, for ``Access.token_source``."""

    def __init__(self, server: str, user: str) -> None:
        self.server, self.user = server, user
        name = hashlib.sha256(json.dumps([server, user]).encode()).hexdigest()[:32]
        self._path = Path.home() / ".cache" / "orchestr8" / "logins" / f"{name}.json"

    @classmethod
    def from_arguments(cls, arguments: object) -> TokenCache | None:
        """Return the cache that the arguments of an exec entry refer to, or None if the entry runs another plugin."""
        match arguments:
            case [*_, "login", str(server), option, str(user)] if option == CREDENTIAL_OPTION:
                return cls(server, user)
        return None

    @property
    def arguments(self) -> list[str]:
        return ["login", self.server, CREDENTIAL_OPTION, self.user]

    @property
    def login_hint(self) -> str:
        return f"log in again: orchestr8 login {shlex.quote(self.server)}"

    def __call__(self) -> str:
        return self.current().id_token

    def current(self) -> CachedLogin:
        """Return the login, after refreshing its ID token if that is about to expire. Raises Failure."""
        seen = self._read()
        if time.time() < seen.refresh_at:
            return seen
        # Providers that rotate refresh tokens end the whole login if one is used twice.
        with self._locked():
            login = self._read()
            return self._refresh(login) if login == seen else login

    def save(self, access: Access, tokens: IssuedTokens) -> None:
        with self._locked():
            self._write(_new_login(access, tokens))

    def delete(self) -> None:
        with self._locked():
            self._path.unlink(missing_ok=True)

    def _refresh(self, login: CachedLogin) -> CachedLogin:
        from orchestr8.cli.transport import sso_api

        access = Access(tuple(login.servers), ca_pem=login.certificate_authority.encode() or None)
        grant = {"grant_type": "refresh_token", "refresh_token": login.refresh_token, "issuer": login.issuer}
        try:
            if not login.refresh_token:
                raise Unauthenticated("the identity provider issued no refresh token")
            tokens = sso_api.parse(sso_api.post(access, "token", grant), sso_api.IssuedTokens)
        except Orchestr8Error as error:
            message = f"cannot renew the login of {self.user}: {error.message}"
            if isinstance(error, Unauthenticated | NotFound):
                raise Failure(message, self.login_hint, DENIED) from error
            if time.time() < login.expires_at:
                return self._write(login._replace(refresh_at=login.expires_at))
            raise Failure(message, "try again later, or use a --context with a certificate", UNREACHABLE) from error
        tokens.refresh_token = tokens.refresh_token or login.refresh_token
        return self._write(_new_login(access, tokens))

    def _read(self) -> CachedLogin:
        try:
            return CachedLogin(**json.loads(self._path.read_bytes()))
        except (FileNotFoundError, ValueError, TypeError) as error:
            raise Failure(f"{self.user} is not logged in to {self.server}", self.login_hint, DENIED) from error

    def _write(self, login: CachedLogin) -> CachedLogin:
        from orchestr8.pki import files

        files.write_private(self._path, json.dumps(login._asdict()).encode())
        return login

    @contextmanager
    def _locked(self) -> Iterator[None]:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        deadline = time.monotonic() + _LOCK_SECONDS
        with self._path.with_suffix(".lock").open("a") as lock:
            while not try_lock(lock.fileno()):
                if time.monotonic() > deadline:
                    raise Failure(f"timed out waiting for another command to release {lock.name}", "", TIMED_OUT)
                time.sleep(0.05)
            yield


def _new_login(access: Access, tokens: IssuedTokens) -> CachedLogin:
    expires_at = time.time() + tokens.expires_in
    margin = min(_REFRESH_MARGIN_SECONDS, tokens.expires_in / 2) if tokens.refresh_token else 0
    return CachedLogin(
        servers=access.servers,
        certificate_authority=(access.ca_pem or b"").decode(),
        issuer=tokens.issuer,
        id_token=tokens.id_token,
        refresh_token=tokens.refresh_token,
        refresh_at=expires_at - margin,
        expires_at=expires_at,
    )
