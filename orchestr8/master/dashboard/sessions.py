"""Log browsers in and out. logins.py describes sessions, and single_sign_on.py the paths under /ui/sso.

POST   /ui/login                       redeems the code of a login link and starts a session
POST   /orchestr8/v1/session           starts a session with the request's certificate or token
GET    /orchestr8/v1/session           renews the session and returns its user
DELETE /orchestr8/v1/session           logs out on all masters
POST   /orchestr8/v1/session/link      issues the code of a login link
GET    /orchestr8/v1/session/masters   issues a link for each other master, for failover
"""

from __future__ import annotations

import datetime as dt
import random
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound, Unauthenticated
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.public_host import public_url
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.authentication import SESSION, cookie_name, session_credentials, with_default_group
from orchestr8.master.apiserver.deps import ApiDeps, TokenVerifier
from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.dashboard import files, logins
from orchestr8.master.dashboard.logins import BrowserLogin, IdTokenUser, LoginLinks
from orchestr8.master.state.protocols import AskMasters
from orchestr8.master.state.record_keys import LOGOUTS
from orchestr8.pki import bearer_tokens
from orchestr8.pki.ca import base64url
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, NODES, RpcPeer, RpcService
from orchestr8.store.view import View
from orchestr8.util.dashboard_urls import DASHBOARD_PATH
from orchestr8.util.retries import Attempts

if TYPE_CHECKING:
    from orchestr8.master.access.oidc.claims import OidcUser
    from orchestr8.master.dashboard.single_sign_on import SingleSignOn

_CODE_HEADER = "orchestr8-login"  # forms cannot set headers, so another site cannot log a browser in
_SECRET_BYTES = 18
_COOKIE_CHARS = 3_900  # browsers silently drop longer cookies
_LOGOUT_ATTEMPTS = 3
_SSO_PATH = f"{DASHBOARD_PATH}/sso"
_SSO_SESSION_SECONDS = 8 * 3_600  # one working day; the provider is not asked again during a session


class _Expiry(msgspec.Struct, frozen=True):
    exp: int


class _NewLink(msgspec.Struct, frozen=True):
    login: BrowserLogin
    user: str


class _MasterLink(msgspec.Struct, frozen=True):
    name: str
    server: str
    code: str


ADD_LINK = RpcCall[_NewLink, _MasterLink]("dashboard.addLink", MASTERS)
SPEND_LINK = RpcCall[str, BrowserLogin | None]("dashboard.spendLink", MASTERS)


class BrowserSessions:
    """Handles logins on one master. ``server`` is its URL."""

    def __init__(self, deps: ApiDeps, server: str, rng: random.Random, ask_masters: AskMasters) -> None:
        self._deps = deps
        self._verify_token: TokenVerifier = deps.verifier
        self._server = server
        self._random = rng
        self._ask_masters = ask_masters
        self._links = LoginLinks()

    def service(self) -> RpcService:
        return RpcService(ADD_LINK.handled_by(self._add_link), SPEND_LINK.handled_by(self._spend_link))

    def verify(self, token: str, since: dt.datetime | None = None, /) -> Identity | None:
        """Implement TokenVerifier for sessions as well as tokens."""
        if not token.startswith(f"{SESSION} "):
            return self._verify_token(token, since)
        key, _, cookie = token.removeprefix(f"{SESSION} ").partition(" ")
        try:
            session = logins.read_session(self._deps.trust.authorities, cookie, key, since or self._deps.clock.now())
            return self._identity(session.login)
        except Unauthenticated:
            return None

    async def answer_page(self, request: Request) -> Response:
        """Handle an unauthenticated request under /ui. Raises Unauthenticated for an invalid login link."""
        if (request.method, request.path) == ("GET", _SSO_PATH):
            bundle = self._deps.trust.authorities.bundle_pem.decode()
            return _json({"enabled": self._has_single_sign_on(), "certificateAuthority": bundle})
        if request.method == "POST" and request.path.startswith(f"{_SSO_PATH}/"):
            return await self._answer_single_sign_on(request)
        if (request.method, request.path) != ("POST", f"{DASHBOARD_PATH}/login"):
            return files.answer(request)
        code = request.headers.get(_CODE_HEADER, "")
        login = self._links.spend(code, self._deps.clock.now())
        if login is None and len(code) == len(self._new_secret()):  # a load balancer may have picked another master
            login = next(filter(None, await self._ask_masters(SPEND_LINK, code)), None)
        if login is None:
            raise Unauthenticated(
                "this link has expired or was already used: run `orchestr8 dashboard` to get a new one"
            )
        return self._session(request, login, self._new_secret())

    async def answer(self, _deps: ApiDeps, call: Call) -> Response:
        """Handle a request under /orchestr8/v1/session. Raises BadRequest, Forbidden and NotFound."""
        request, login = call.request, self._login_of(call)
        halves = session_credentials(request)
        match request.method, call.rest:
            case "POST", []:
                return self._session(request, login, self._new_secret())
            case "GET", [] if halves is not None:
                return self._session(request, login, halves[0])
            case "DELETE", [] if halves is not None:
                await self._log_out(login, call.identity.user)
                return Response(body=b"{}", headers=(_cookie(request, "", 0),))
            case "POST", ["link"]:
                code = self._links.add(self._new_secret(), login, call.identity.user, self._now())
                return _json({"code": code, "publicUrl": public_url(self._deps.store.view(), DASHBOARD_PATH)})
            case "GET", ["masters"] if halves is not None:
                return _json({"masters": await self._ask_masters(ADD_LINK, _NewLink(login, call.identity.user))})
        raise NotFound(NO_SUCH_RESOURCE)

    def _has_single_sign_on(self) -> bool:
        return self._deps.oidc is not None and self._deps.oidc.is_configured

    @cached_property
    def _single_sign_on(self) -> SingleSignOn:
        from orchestr8.master.dashboard.single_sign_on import SingleSignOn  # most clusters never need it

        return SingleSignOn(self._deps, self._server, self._random)

    async def _answer_single_sign_on(self, request: Request) -> Response:
        if not self._has_single_sign_on():
            raise NotFound("single sign-on is not configured: an administrator can run `orchestr8 auth oidc set`")
        match request.path.removeprefix(f"{_SSO_PATH}/"):
            case "authorize":
                return _json(await self._single_sign_on.start_code_flow(request))
            case "device":
                return _json(await self._single_sign_on.start_device_flow(request))
            case "token":
                return _json(await self._single_sign_on.issue_tokens(request))
            case "session":
                verified = await self._single_sign_on.redeem_code(request)
                login = self._oidc_login(verified.user, self._now().timestamp() + _SSO_SESSION_SECONDS)
                return self._session(request, login, self._new_secret(), warning=verified.groups_warning)
        raise NotFound(NO_SUCH_RESOURCE)

    def _oidc_login(self, user: OidcUser, ends: float) -> BrowserLogin:
        assert self._deps.oidc is not None
        verified = IdTokenUser(user.identity, user.issuer, self._deps.oidc.fingerprint(user.issuer), user.issued_at)
        started = logins.start_time(user.identity.user, self._deps.store.view(), self._now())
        return BrowserLogin(self._new_secret(), ends, started=started, oidc=verified)

    def _login_of(self, call: Call) -> BrowserLogin:
        """Return the login of the request's session, or a new login for its already verified credential."""
        request, authorities = call.request, self._deps.trust.authorities
        if "impersonate-user" in request.headers:
            raise BadRequest("a dashboard login cannot impersonate another user: remove --as")
        if MASTERS in call.identity.groups or NODES in call.identity.groups:
            raise Forbidden(
                "the certificate of a master or node cannot log in to the dashboard: use a user's credentials"
            )
        if (halves := session_credentials(request)) is not None:
            return logins.read_session(authorities, halves[1], halves[0], self._now()).login
        started = logins.start_time(call.identity.user, self._deps.store.view(), self._now())
        if token := request.headers.get("authorization", "").partition(" ")[2].strip():
            if self._deps.oidc is not None and (user := self._deps.oidc.verify(token)) is not None:
                return self._oidc_login(user, user.expires)
            expiry, ca = bearer_tokens.read_signed(authorities.certificates, token, _Expiry)
            claims = bearer_tokens.verify(authorities.certificates, token, self._now())
            return BrowserLogin(
                self._new_secret(), expiry.exp, token=claims, signer=str(ca.serial_number), started=started
            )
        assert request.certificate is not None
        return BrowserLogin(
            self._new_secret(), request.certificate.not_after, certificate=request.certificate, started=started
        )

    def _session(self, request: Request, login: BrowserLogin, key: str, **extra: str) -> Response:
        identity, now = with_default_group(self._identity(login)), self._now()
        session = logins.new_session(login, key, now)
        cookie = bearer_tokens.sign_claims(self._deps.trust.authorities.signer, session)
        if len(cookie) > _COOKIE_CHARS:
            raise BadRequest(
                "the user and group names are too long to fit in a browser cookie: "
                "include only the groups that the cluster uses"
            )
        about = {"key": key, "user": identity.user, "time": now, **_namespaces(identity, self._deps.store.view())}
        return _json(about | extra, _cookie(request, cookie, int(session.expires - now.timestamp())))

    async def _log_out(self, login: BrowserLogin, user: str) -> None:
        deps = self._deps
        attempts = Attempts(_LOGOUT_ATTEMPTS, exhausted=Conflict("too many logouts are in progress: try again"))
        while True:
            await deps.store.read_barrier()
            view, now = deps.store.view(), self._now()
            with attempts:
                plan = logins.plan_logout(login, user, view, now)
                for txn in transactions(view, LOGOUTS, plan, now, deps.names):
                    await deps.store.propose(txn)
                return

    async def _add_link(self, _peer: RpcPeer, link: _NewLink) -> _MasterLink:
        code = self._links.add(self._new_secret(), link.login, link.user, self._now())
        return _MasterLink(name=self._deps.staleness_fn().master, server=self._server, code=code)

    async def _spend_link(self, _peer: RpcPeer, code: str) -> BrowserLogin | None:
        return self._links.spend(code, self._now())

    def _identity(self, login: BrowserLogin) -> Identity:
        return logins.identity_of(login, self._deps.trust, self._deps.oidc, self._deps.store.view(), self._now())

    def _now(self) -> dt.datetime:
        return self._deps.clock.now()

    def _new_secret(self) -> str:
        return base64url(self._random.randbytes(_SECRET_BYTES))


def _namespaces(identity: Identity, view: View) -> dict[str, Any]:
    """Return the namespaces that a user can work in. This does not require permission to list namespaces."""
    names = [each.metadata.name for each in view.list(Namespace)]
    everywhere = authorization.is_allowed(identity, Attributes("list", "", "pods"), view)
    if not everywhere:
        common = len(list(authorization.grants(identity, "", view)))
        names = [name for name in names if len(list(authorization.grants(identity, name, view))) > common]
    return {"namespaces": sorted(names), "everywhere": everywhere}


def _cookie(request: Request, value: str, seconds: int) -> tuple[str, str]:
    return "set-cookie", f"{cookie_name(request)}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict"


def _json(value: Any, *headers: tuple[str, str]) -> Response:
    return Response(body=msgspec.json.encode(value), headers=(("cache-control", "no-store"), *headers))
