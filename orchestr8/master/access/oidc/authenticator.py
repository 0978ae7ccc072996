"""Authenticate ID tokens according to ``spec.authentication`` of the ClusterSettings.

Verification is synchronous and uses only keys in memory, so a provider that is down delays no other credential.
"""

from __future__ import annotations

import datetime as dt
import hashlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeVar

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.authentication_settings import (
    CLIENT_SECRET_KEY,
    CLIENT_SECRET_NAMESPACE,
    AuthenticationSettings,
    JwtAuthenticator,
)
from orchestr8.api.cluster.settings import NAME
from orchestr8.api.core.configuration import Secret
from orchestr8.errors import NotFound, Unauthenticated, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access.oidc import login_client as provider_login
from orchestr8.master.access.oidc.claims import CLOCK_SKEW_SECONDS, OidcUser, check_lifetime, map_user
from orchestr8.master.access.oidc.newest_logins import NewestLogins
from orchestr8.master.access.oidc.provider import KeySource, KeysPending, OidcProvider, RequestProvider
from orchestr8.master.access.oidc.vendors import find_vendor
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.object_watch import wait_changed
from orchestr8.pki import bearer_tokens, id_tokens
from orchestr8.pki.trust import Trust
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Key
from orchestr8.util.clock import Clock

_SETTINGS_KEY = Key("ClusterSettings", "", NAME)
_CACHED_TOKEN_CHARS = limits.MIB
_MAX_LEAD_SECONDS = 3_600  # a clock that was wrong once must not lock out revoked users for good
_ISSUER_ALIASES = {"accounts.google.com": "https://accounts.google.com"}  # Google may omit the scheme

T = TypeVar("T")


class _SignedToken(NamedTuple):
    """The user or the reason for rejection, which is valid while the provider still has these ``keys``."""

    provider: OidcProvider
    keys: list[id_tokens.ProviderKey]
    result: OidcUser | str


async def retry_with_keys(verify: Callable[[], T]) -> T:
    """Call ``verify``, and call it again if it needed keys that were being fetched."""
    for _ in range(2):  # after a restart, the keys are first read from disk and then fetched
        try:
            return verify()
        except KeysPending as pending:
            await pending.wait()
    return verify()


class OidcAuthenticator:
    """Verifies ID tokens on one master. ``directory`` holds the last known keys of each provider."""

    def __init__(
        self, store: ReplicatedStore, trust: Trust, clock: Clock, request: RequestProvider, directory: Path
    ) -> None:
        self.request = request
        self.logins = NewestLogins()
        self._store = store
        self._trust = trust
        self._clock = clock
        self._directory = directory
        self._settings = AuthenticationSettings()
        self._providers: dict[KeySource, OidcProvider] = {}
        self._tokens: dict[str, _SignedToken] = {}
        self._token_chars = 0
        self._lead_seconds: dict[str, float] = {}  # by issuer: how far its tokens were dated ahead of this clock

    @property
    def is_configured(self) -> bool:
        return bool(self.load_settings().jwt)

    async def run(self) -> None:
        """Keep the keys of the configured providers current, until cancelled."""
        running: dict[OidcProvider, trio.CancelScope] = {}

        async def run_provider(provider: OidcProvider, scope: trio.CancelScope) -> None:
            with scope:
                await provider.run()

        async with trio.open_nursery() as nursery:
            while True:
                self.load_settings()
                for provider in running.keys() - self._providers.values():
                    running.pop(provider).cancel()
                for provider in self._providers.values():
                    if provider not in running:
                        running[provider] = trio.CancelScope()
                        nursery.start_soon(run_provider, provider, running[provider])
                await wait_changed(self._store, _SETTINGS_KEY, self._store.revision)

    def load_settings(self) -> AuthenticationSettings:
        """Return the current settings. A change takes effect here, so that no request sees outdated rules."""
        settings = cluster_settings(self._store.view()).spec.authentication
        if settings is not self._settings and settings != self._settings:
            self._tokens, self._token_chars = {}, 0
            self._providers = {
                source: self._providers.get(source) or OidcProvider(source, self.request, self._directory)
                for source in (KeySource.from_issuer(each.issuer) for each in settings.jwt)
            }
        self._settings = settings
        return settings

    def verify(self, token: str, since: dt.datetime | None = None) -> OidcUser | None:
        """Return the token's user, or None if it is not a provider's token or single sign-on is off.

        A token that expired after ``since`` is still accepted. Raises Unauthenticated, which may be KeysPending.
        """
        if not self.is_configured:
            return None
        signed = self._tokens.get(token)
        if signed is None or signed.keys is not signed.provider.keys:
            parsed = id_tokens.parse_token(token) if len(token) <= limits.HTTP_HEADER_BYTES else None
            if parsed is None or parsed.claims.get("iss") in bearer_tokens.OWN_ISSUERS:
                return None
            signed = self._verify_signed(parsed)
            if self._token_chars > _CACHED_TOKEN_CHARS:
                self._tokens, self._token_chars = {}, 0
            self._tokens[token] = signed
            self._token_chars += len(token)
        if isinstance(user := signed.result, str):
            raise Unauthenticated(user)
        check_lifetime(user, since or self._clock.now())
        self._check_not_revoked(user.issuer, user.identity.user, user.issued_at)
        self.logins.add(user)
        return user

    async def authenticate(self, token: str) -> OidcUser:
        """Return the token's user, fetching new keys if necessary. Raises Unauthenticated."""
        if (user := await retry_with_keys(lambda: self.verify(token))) is None:
            raise Unauthenticated("the token is not a signed ID token of a configured provider")
        return user

    def fingerprint(self, issuer: str) -> str:
        """Return a value that changes whenever the issuer's settings change. Raises Unauthenticated."""
        return hashlib.sha256(msgspec.json.encode(self._find_issuer(issuer))).hexdigest()[:16]

    def check_session(self, issuer: str, fingerprint: str, user: str, issued_at: int) -> None:
        """Raise Unauthenticated if a session that outlives its ID token must end."""
        if fingerprint != self.fingerprint(issuer):
            raise Unauthenticated("the single sign-on settings have changed: log in again")
        self._check_not_revoked(issuer, user, issued_at)

    async def login_client(self) -> provider_login.LoginClient:
        """Return the client for logins. Raises NotFound if single sign-on is off, or Unavailable."""
        settings = self.load_settings()
        if (issuer := settings.login_issuer()) is None:
            raise NotFound("single sign-on is not configured: an administrator can run `orchestr8 auth oidc set`")
        provider = self._providers[KeySource.from_issuer(issuer)]
        with suppress(KeysPending):
            await retry_with_keys(lambda: provider.request_refresh() if provider.documents is None else None)
        if provider.documents is None:
            raise Unavailable(f"the provider {issuer.url} is unavailable: {provider.error or 'it is not responding'}")
        secret = self.read_client_secret(settings)
        return provider_login.LoginClient(
            self._find_issuer(issuer.url), settings.login, secret, provider.documents.discovery
        )

    def read_client_secret(self, settings: AuthenticationSettings) -> str:
        """Return the client secret, or "" for a public client. Raises Unavailable if its Secret is missing."""
        if (reference := settings.login.client_secret) is None:
            return ""
        secret = self._store.view().get(Secret, CLIENT_SECRET_NAMESPACE, reference.name or "")
        if secret is None or not secret.data.get(CLIENT_SECRET_KEY):
            raise Unavailable(
                f"the Secret {CLIENT_SECRET_NAMESPACE}/{reference.name} is missing or has no key {CLIENT_SECRET_KEY}"
            )
        return secret.data[CLIENT_SECRET_KEY].decode(errors="replace").strip()

    def _verify_signed(self, token: id_tokens.UnverifiedToken) -> _SignedToken:
        """Verify the signature and apply the rules. Only signed tokens are cached or logged, to prevent flooding."""
        claimed = issuer if isinstance(issuer := token.claims.get("iss"), str) else ""
        settings = self._find_issuer(_ISSUER_ALIASES.get(claimed, claimed))
        url, provider = settings.issuer.url, self._providers[KeySource.from_issuer(settings.issuer)]
        if not id_tokens.is_signed(token, provider.keys):
            provider.request_refresh()
            hint = ", and its keys cannot be fetched: run `orchestr8 doctor --all`" if provider.error else ""
            raise Unauthenticated(f"the token's signature matches no known key of {url}{hint}")
        vendor = find_vendor(provider.documents.discovery if provider.documents is not None else {})
        try:
            user = map_user(settings, token.claims, vendor)
        except Unauthenticated as error:
            get_logger().info("ID token rejected", issuer=url, why=error.message)
            return _SignedToken(provider, provider.keys, error.message)
        lead = min(user.issued_at - self._clock.now().timestamp(), _MAX_LEAD_SECONDS)
        self._lead_seconds[url] = max(lead, self._lead_seconds.get(url, 0))
        return _SignedToken(provider, provider.keys, user)

    def _find_issuer(self, url: str) -> JwtAuthenticator:
        for each in self.load_settings().jwt:
            if each.issuer.url == url:
                return each
        raise Unauthenticated(
            f"the token's issuer {url!r:.200} is not configured: issuer.url must match it, including any trailing slash"
        )

    def _check_not_revoked(self, issuer: str, user: str, issued_at: int) -> None:
        """The provider's clock dates a token, so a token from before a revocation can have a later date."""
        if (revoked_at := self._trust.revoked.get(user)) is None:
            return
        if issued_at - self._lead_seconds.get(issuer, 0) <= revoked_at + CLOCK_SKEW_SECONDS:
            raise Unauthenticated(f"this login of {user} was revoked: wait a minute, then log in again")
