"""The OAuth client that logs users in at the identity provider, for the dashboard and `orchestr8 login`.

GET  /ui/sso             returns the cluster's CA and whether single sign-on is configured (sessions.py)
POST /ui/sso/authorize   starts the authorization code flow
POST /ui/sso/device      starts the device flow
POST /ui/sso/token       exchanges an authorization code, a device code or a refresh token for an ID token
POST /ui/sso/session     exchanges an authorization code for a browser session (sessions.py)

Masters make every token request, so users need neither the client secret nor the provider's CA. The caller keeps the
state of a flow, so any master can serve any step, even without a quorum. Parameters are form-encoded in a header,
because the bodies of anonymous requests are discarded, and because another site cannot make a browser set a header.

Sources: OpenID Connect Core 1.0, and RFC 6749 (OAuth), 7636 (PKCE), 8628 (device flow) and 9207 (``iss``).
"""

from __future__ import annotations

import hashlib
import random
import re
from collections.abc import Mapping
from typing import Any, NamedTuple, TypeVar
from urllib.parse import parse_qsl, quote, urlencode

import msgspec

from orchestr8.errors import BadRequest, NotFound, TooManyRequests, Unauthenticated, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.access.oidc.claims import OidcUser
from orchestr8.master.access.oidc.login_client import AuthenticatedForm, LoginClient
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Request
from orchestr8.pki.ca import base64url
from orchestr8.util.dashboard_urls import DASHBOARD_PATH
from orchestr8.util.names import host_port

T = TypeVar("T")

_HEADER = "orchestr8-sso"
_MAX_PARAMETERS = 16
_MAX_PENDING_REQUESTS = 16  # to the provider; anonymous callers can cause them
_ERROR_CHARS = 300
_LOOPBACK_URI = r"http://localhost:[0-9]{1,5}"
_DASHBOARD_URI = rf"https://[\w.:\[\]-]+{DASHBOARD_PATH}/"
_CODE_GRANT = "authorization_code"
_DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
_REFRESH_GRANT = "refresh_token"
_DEVICE_ENDPOINT = "device_authorization_endpoint"
_SECRETS = ("code", "code_verifier", "refresh_token", "device_code")
_GRANT_PARAMETERS = {
    _CODE_GRANT: ("code", "code_verifier", "redirect_uri"),
    _REFRESH_GRANT: ("refresh_token",),
    _DEVICE_GRANT: ("device_code", "code_verifier"),
}
_CLIENT_FIX = "an administrator must compare `orchestr8 auth oidc show` with the client's settings at the provider"
_CLIENT_ERRORS = ("invalid_client", "unauthorized_client")  # providers use either for the wrong method or secret
_ERROR_FIXES = {
    **dict.fromkeys((*_CLIENT_ERRORS, "unsupported_grant_type"), _CLIENT_FIX),
    "invalid_scope": "an administrator must allow the scopes for the client at the provider, or choose others with "
    "`orchestr8 auth oidc set URL --scope SCOPES`",
}
_PENDING_ERRORS = ("authorization_pending", "slow_down")
_SCOPE_ERRORS = ("invalid_scope", "invalid_request")  # Dex uses the second


class ProviderRefusal(Unauthenticated):
    """The provider answered with the OAuth error code ``error``."""

    def __init__(self, error: str, reason: str, fix: str = "") -> None:
        super().__init__(f"the identity provider refused the login ({reason}){'; ' if fix else ''}{fix}")
        self.error = error
        self.reason = reason


class ProviderLogin(NamedTuple):
    """``groups_warning`` and ``refresh_warning`` explain what the provider left out, or are ""."""

    user: OidcUser
    id_token: str
    refresh_token: str
    groups_warning: str
    refresh_warning: str


class _OAuthError(msgspec.Struct):
    error: str | None = None
    error_description: str | None = None


class _TokenResponse(msgspec.Struct):
    id_token: str | None = None
    refresh_token: str | None = None


class _DeviceResponse(msgspec.Struct):
    device_code: str
    user_code: str
    expires_in: int
    interval: int = 5
    verification_uri: str = ""
    verification_url: str = ""  # Google's name for the previous field
    verification_uri_complete: str | None = None


class SingleSignOn:
    def __init__(self, deps: ApiDeps, server: str, rng: random.Random) -> None:
        assert deps.oidc is not None
        self._deps = deps
        self._oidc = deps.oidc
        self._api_port = int(server.rpartition(":")[2])
        self._random = rng
        self._pending_requests = 0

    async def start_code_flow(self, request: Request) -> dict[str, Any]:
        """Return the provider's login URL, its ``state``, and the ``grant`` that the caller completes with the code.

        The provider redirects errors to the caller, which looks them up in ``fixes``.
        """
        redirect_uri = _redirect_uri(_parameters(request))
        client = await self._oidc.login_client()
        state, verifier = (base64url(self._random.randbytes(32)) for _ in range(2))
        needs_refresh = re.fullmatch(_LOOPBACK_URI, redirect_uri) is not None
        query = {
            "response_type": "code",
            "client_id": client.client_id,
            "redirect_uri": redirect_uri,
            "state": state,
            "nonce": _nonce(verifier),
            **_challenge(verifier),
            **client.browser_parameters(needs_refresh=needs_refresh),
        }
        endpoint = _endpoint(client, "authorization_endpoint")
        grant = {"grant_type": _CODE_GRANT, "code_verifier": verifier, "redirect_uri": redirect_uri}
        url = f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query, quote_via=quote)}"
        return {"url": url, "state": state, "grant": {**grant, "issuer": client.issuer}, "fixes": _ERROR_FIXES}

    async def start_device_flow(self, request: Request) -> dict[str, Any]:
        """Return the URL and code to show to the user, and the ``grant`` to poll with."""
        _parameters(request)
        client = await self._oidc.login_client()
        verifier = base64url(self._random.randbytes(32))
        form = {**client.device_parameters(), **_challenge(verifier)}  # Keycloak can require PKCE here too
        try:
            device = await self._post(client, _DEVICE_ENDPOINT, form, _DeviceResponse)
        except ProviderRefusal as refusal:
            is_client_wrong = refusal.error == "invalid_client" and await self._refuses_client(client, verifier)
            if refusal.error == "invalid_scope" or is_client_wrong:
                raise
            fixes = [_CLIENT_FIX] if refusal.error == "invalid_client" else []
            fixes += [client.vendor.no_device_flow, "otherwise use --flow browser"]
            raise ProviderRefusal(refusal.error, refusal.reason, "; ".join(fixes)) from None
        grant = {"grant_type": _DEVICE_GRANT, "device_code": device.device_code, "code_verifier": verifier}
        return {
            "url": device.verification_uri_complete or device.verification_uri or device.verification_url,
            "userCode": device.user_code,
            "expiresIn": device.expires_in,
            "interval": device.interval,
            "grant": {**grant, "issuer": client.issuer},
        }

    async def _refuses_client(self, client: LoginClient, verifier: str) -> bool:
        """Return whether the token endpoint refuses the client too, by redeeming a code that does not exist.

        Google and others also answer invalid_client if they only refuse the device flow.
        """
        form = {
            "grant_type": _CODE_GRANT,
            "code": verifier,
            "code_verifier": verifier,
            "redirect_uri": "http://localhost:8000",
        }
        try:
            await self._post(client, "token_endpoint", form, _TokenResponse)
        except (ProviderRefusal, NotFound, Unavailable) as error:
            return isinstance(error, ProviderRefusal) and error.error == "invalid_client"
        return False

    async def issue_tokens(self, request: Request) -> dict[str, Any]:
        """Return the tokens for the command line, or ``pending`` while the device flow waits for the user."""
        parameters = _parameters(request)
        try:
            login = await self._redeem(parameters)
        except ProviderRefusal as refusal:
            if refusal.error in _PENDING_ERRORS:
                return {"pending": refusal.error}
            raise
        # Listing the masters can wait for the leader, which a refresh should not do.
        is_refresh = parameters["grant_type"] == _REFRESH_GRANT
        masters = [] if is_refresh else (await self._deps.masters.describe())["masters"]
        return {
            "user": login.user.identity.user,
            "groups": login.user.identity.groups,
            "issuer": login.user.issuer,
            "idToken": login.id_token,
            "refreshToken": login.refresh_token,
            "expiresIn": login.user.expires - self._deps.clock.now().timestamp(),
            "warnings": [] if is_refresh else [each for each in (login.groups_warning, login.refresh_warning) if each],
            "servers": [f"https://{host_port(each['address'].rpartition(':')[0], self._api_port)}" for each in masters],
        }

    async def redeem_code(self, request: Request) -> ProviderLogin:
        """Return the login of the user who has just completed the code flow."""
        return await self._redeem({**_parameters(request), "grant_type": _CODE_GRANT})

    async def _redeem(self, parameters: Mapping[str, str]) -> ProviderLogin:
        """Exchange a grant for a verified ID token. Raises Unauthenticated, which names the rule that failed."""
        form = _token_form(parameters)
        client = await self._oidc.login_client()
        # A grant must never be sent to a provider that did not issue it.
        if {parameters.get("issuer"), parameters.get("iss") or client.issuer} != {client.issuer}:
            raise Unauthenticated(f"this login is not from {client.issuer}, the cluster's current identity provider")
        tokens = await self._request_tokens(client, form)
        try:
            if not tokens.id_token:
                raise Unauthenticated("the identity provider returned no ID token")
            user = await self._oidc.authenticate(tokens.id_token)
            if user.issuer != client.issuer:
                raise Unauthenticated(f"the ID token's issuer is not {client.issuer}")
            if "code" in form and user.claims.get("nonce") != _nonce(form["code_verifier"]):
                raise Unauthenticated("the ID token's nonce does not match this login")
        except Unauthenticated as error:
            get_logger().warning("single sign-on failed", issuer=client.issuer, why=error.message)
            raise
        no_refresh = "" if tokens.refresh_token else f"the provider issued no refresh token: {client.refresh_fix}"
        return ProviderLogin(
            user, tokens.id_token, tokens.refresh_token or "", _groups_warning(client, user), no_refresh
        )

    async def _request_tokens(self, client: LoginClient, form: Mapping[str, str]) -> _TokenResponse:
        if form["grant_type"] == _REFRESH_GRANT:
            # Okta drops the groups unless a refresh repeats the scopes. Others refuse a scope that the login lacks.
            scoped = {**form, "scope": " ".join(client.scopes)}
            try:
                return await self._post(client, "token_endpoint", scoped, _TokenResponse)
            except ProviderRefusal as refusal:
                if refusal.error not in _SCOPE_ERRORS:
                    raise
        return await self._post(client, "token_endpoint", form, _TokenResponse)

    async def _post(self, client: LoginClient, endpoint: str, form: Mapping[str, str], shape: type[T]) -> T:
        """Send a form with each method of authentication in turn, until the provider accepts the client."""
        url, refusals = _endpoint(client, endpoint), []
        secrets = [client.client_secret, *(form.get(name, "") for name in _SECRETS)]
        starts_device_flow = endpoint == _DEVICE_ENDPOINT  # no grant is spent yet, so any retry is safe
        retried = (*_CLIENT_ERRORS, "invalid_request") if starts_device_flow else _CLIENT_ERRORS
        for attempt in client.authenticated_forms(form, starts_device_flow=starts_device_flow):
            try:
                return _parse_response(url, *await self._send(client, url, attempt), shape, secrets)
            except ProviderRefusal as refusal:
                if refusal.error not in retried:
                    raise
                refusals.append(refusal)
        raise refusals[0]

    async def _send(self, client: LoginClient, url: str, form: AuthenticatedForm) -> tuple[int, bytes]:
        if self._pending_requests >= _MAX_PENDING_REQUESTS:
            raise TooManyRequests("too many logins are waiting for the identity provider: try again in a minute", 5)
        self._pending_requests += 1
        try:
            return await self._oidc.request("POST", url, client.rules.issuer.certificate_authority, *form)
        finally:
            self._pending_requests -= 1


def _parameters(request: Request) -> dict[str, str]:
    try:
        return dict(parse_qsl(request.headers[_HEADER], max_num_fields=_MAX_PARAMETERS))
    except (KeyError, ValueError) as error:
        raise BadRequest(f"the {_HEADER} header is missing or invalid") from error


def _redirect_uri(parameters: Mapping[str, str]) -> str:
    """Accept only our own kinds of URI, so that the client secret cannot redeem the code of another application."""
    uri = parameters.get("redirect_uri", "")
    if not re.fullmatch(f"{_LOOPBACK_URI}|{_DASHBOARD_URI}", uri, re.ASCII):
        raise BadRequest(f"redirect_uri must be http://localhost:PORT or https://HOST:PORT{DASHBOARD_PATH}/")
    return uri


def _token_form(parameters: Mapping[str, str]) -> dict[str, str]:
    names = _GRANT_PARAMETERS.get(parameters.get("grant_type", ""))
    if names is None:
        raise BadRequest(f"grant_type must be one of {', '.join(_GRANT_PARAMETERS)}")
    if missing := [name for name in names if name not in parameters]:
        raise BadRequest(f"{missing[0]} is required")
    if "redirect_uri" in names:
        _redirect_uri(parameters)
    return {name: parameters[name] for name in ("grant_type", *names)}


def _endpoint(client: LoginClient, name: str) -> str:
    url = client.discovery.get(name)
    if not isinstance(url, str) or not re.fullmatch(r"https://[!-~]+", url):
        raise NotFound(f"{client.issuer} does not support this login flow: its discovery document has no HTTPS {name}")
    return url


def _parse_response(url: str, status: int, body: bytes, shape: type[T], secrets: list[str]) -> T:
    """Raises ProviderRefusal or Unavailable."""
    try:
        if status < 500 and (refusal := msgspec.json.decode(body, type=_OAuthError)).error:
            reason = ": ".join(filter(None, (refusal.error, refusal.error_description)))
            for secret in filter(None, secrets):  # some providers quote the value that they reject
                reason = reason.replace(secret, "[redacted]")
            raise ProviderRefusal(refusal.error, reason[:_ERROR_CHARS], _ERROR_FIXES.get(refusal.error, ""))
        if status == 200:
            return msgspec.json.decode(body, type=shape, strict=False)
    except (ValueError, RecursionError, msgspec.MsgspecError):
        pass  # the response may contain tokens, so the error must not quote it
    if status == 401:
        raise ProviderRefusal("invalid_client", "HTTP 401", _CLIENT_FIX)
    raise Unavailable(f"the identity provider sent an invalid response (HTTP {status}) from {url}")


def _groups_warning(client: LoginClient, user: OidcUser) -> str:
    claim = client.rules.claim_mappings.groups.claim
    if not claim or claim in user.claims:
        return ""
    return f"you have no groups, because the ID token lacks the claim {claim!r}: {client.vendor.missing_groups}"


def _challenge(verifier: str) -> dict[str, str]:
    return {"code_challenge": _sha256(verifier), "code_challenge_method": "S256"}


def _nonce(verifier: str) -> str:
    """Derive the nonce from the verifier, which ties the ID token to the caller even if the provider ignores PKCE."""
    return _sha256(f"nonce {verifier}")


def _sha256(text: str) -> str:
    return base64url(hashlib.sha256(text.encode()).digest())
