"""Define and validate browser logins and sessions. Pure.

A login represents the certificate or token that started it. It has exactly that credential's permissions and expires
with it. A session is a login in one browser, and has two halves: a signed cookie, which scripts cannot read, and a key
in the page's own storage, which is sent with each request. The cookie is useless on its own. This matters because
browsers also send it to other ports on a master's host, where pods may be listening.

A single sign-on has a fixed lifetime instead, because ID tokens often expire within minutes.
"""

from __future__ import annotations

import datetime as dt
import functools
import hashlib
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import Unauthenticated
from orchestr8.master.access import service_accounts
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.fairness.budget import account_of
from orchestr8.master.state.record_keys import LOGOUTS
from orchestr8.pki import bearer_tokens
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.ca import base64url
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.plan import Create, Plan, Update
from orchestr8.store.view import View

if TYPE_CHECKING:
    from orchestr8.master.access.oidc.authenticator import OidcAuthenticator


class IdTokenUser(msgspec.Struct, frozen=True):
    """The user of a verified ID token. ``rules`` is the fingerprint of the issuer's settings that accepted it."""

    identity: Identity
    issuer: str
    rules: str
    issued_at: int


class BrowserLogin(msgspec.Struct, frozen=True, omit_defaults=True):
    """The claims of a credential, without its secret. ``ends`` is its expiry time.

    ``signer`` is the serial number of the CA that signed ``token``. ``started`` is 0 if an older version issued the
    session.
    """

    id: str
    ends: float
    certificate: PeerCertificate | None = None
    token: bearer_tokens.BearerToken | None = None
    signer: str = ""
    started: float = 0.0
    oidc: IdTokenUser | None = None


class BrowserSession(msgspec.Struct, frozen=True):
    """The content of the cookie. ``key`` is the digest of the session key. Renewal extends ``expires``."""

    login: BrowserLogin
    key: str
    expires: float


def new_session(login: BrowserLogin, key: str, now: dt.datetime) -> BrowserSession:
    return BrowserSession(login, _digest(key), min(login.ends, now.timestamp() + limits.SESSION_IDLE_SECONDS))


def read_session(authorities: Authorities, cookie: str, key: str, now: dt.datetime) -> BrowserSession:
    """Return the session for a cookie and its key. Raises Unauthenticated."""
    session = _signed_session(authorities.certificates, cookie)
    if session.key != _digest(key) or now.timestamp() >= session.expires:
        raise Unauthenticated("the session has expired: log in again")
    return session


def identity_of(
    login: BrowserLogin, trust: Trust, oidc: OidcAuthenticator | None, view: View, now: dt.datetime
) -> Identity:
    """Return the identity of a login. Raises Unauthenticated after a logout, or if its credential was revoked."""
    identity, logouts = _credential_identity(login, trust, oidc, view, now), _logouts(view)
    if login.id in logouts or login.started <= _cutoff(identity.user, logouts):
        raise Unauthenticated("this session was logged out")
    return identity


def start_time(user: str, view: View, now: dt.datetime) -> float:
    """Return ``started`` for a new login. It is after the user's cutoff, even if the masters' clocks differ."""
    return max(now.timestamp(), math.nextafter(_cutoff(user, _logouts(view)), math.inf))


def _logouts(view: View) -> Mapping[str, str]:
    """Return the record of logouts, which maps a login ID to the entry's expiry and a hash of the user.

    When there are too many of those, it maps a hash of the user or account to the entry's expiry and a cutoff: every
    login that started by then is logged out.
    """
    stored = view.get(ConfigMap, LOGOUTS.namespace, LOGOUTS.name)
    return stored.data if stored is not None else {}


def _cutoff(user: str, logouts: Mapping[str, str]) -> float:
    """Return the time up to which all logins of the user were logged out, or -1."""
    cutoff = -1.0
    for subject in {user, account_of(user)} if logouts else ():
        with suppress(KeyError, ValueError):
            cutoff = max(cutoff, float(logouts[_cutoff_key(subject)].partition(" ")[2]))
    return cutoff


def _cutoff_key(subject: str) -> str:
    return f"all.{_digest(subject)[:24]}"


def _credential_identity(
    login: BrowserLogin, trust: Trust, oidc: OidcAuthenticator | None, view: View, now: dt.datetime
) -> Identity:
    if (user := login.oidc) is not None and oidc is not None:
        oidc.check_session(user.issuer, user.rules, user.identity.user, user.issued_at)
        return user.identity.with_login(user.issuer, user.issued_at)
    if login.certificate is not None:
        trust.check(login.certificate)
        return Identity(login.certificate.common_name, login.certificate.organizations)
    signers = (str(each.serial_number) for each in trust.authorities.certificates)
    if login.token is None or login.signer not in signers:
        raise Unauthenticated("this login's token was signed by a CA that the cluster has since replaced")
    return service_accounts.identity_of(login.token, view, now)


def plan_logout(login: BrowserLogin, user: str, view: View, now: dt.datetime) -> Plan:
    """Plan to record the logout until all cookies and links of the login have expired.

    Above a limit, one entry ends all logins of the user. If the record is full, that entry covers the whole account,
    because users can create any number of service accounts.
    """
    stored, seconds = view.get(ConfigMap, LOGOUTS.namespace, LOGOUTS.name), now.timestamp()
    entries = stored.data.items() if stored is not None else ()
    kept = {
        id_: text for id_, text in entries if (until := text.partition(" ")[0]).isdecimal() and float(until) > seconds
    }
    user_suffix = f" {_digest(user)[:12]}"
    until = f"{seconds + limits.SESSION_IDLE_SECONDS + limits.LOGIN_LINK_SECONDS:.0f}"
    is_full = len(kept) >= limits.LOGOUTS_KEPT
    if is_full or sum(text.endswith(user_suffix) for text in kept.values()) >= limits.LOGOUTS_PER_USER:
        cutoff = max(seconds, login.started, _cutoff(user, kept))
        kept[_cutoff_key(account_of(user) if is_full else user)] = f"{until} {cutoff!r}"
    else:
        kept[login.id] = f"{until}{user_suffix}"
    if stored is None:
        return Plan(
            (Create(ConfigMap(metadata=ObjectMeta(namespace=LOGOUTS.namespace, name=LOGOUTS.name), data=kept)),)
        )
    return Plan((Update(msgspec.structs.replace(stored, data=kept)),))


class LoginLinks:
    """The codes of the login links that one master has issued.

    They exist only in this master's memory, so each code works once and logging in needs no quorum.
    """

    def __init__(self) -> None:
        self._codes: dict[str, _Link] = {}  # oldest first

    def add(self, code: str, login: BrowserLogin, user: str, now: dt.datetime) -> str:
        """Store a link to the login and return its code. If the login already has a link here, reuse its code."""
        seconds = now.timestamp()
        self._codes = {each: link for each, link in self._codes.items() if link.expires > seconds}
        code = next((each for each, link in self._codes.items() if link.login.id == login.id), code)
        self._codes.pop(code, None)
        own = [each for each, link in self._codes.items() if link.user == user]
        if len(own) >= limits.LOGIN_LINKS_PER_USER:
            del self._codes[own[0]]
        elif len(self._codes) >= limits.LOGIN_LINKS:
            del self._codes[next(iter(self._codes))]
        self._codes[code] = _Link(login, user, min(login.ends, seconds + limits.LOGIN_LINK_SECONDS))
        return code

    def spend(self, code: str, now: dt.datetime) -> BrowserLogin | None:
        link = self._codes.pop(code, None)
        return link.login if link is not None and now.timestamp() < link.expires else None


class _Link(msgspec.Struct, frozen=True):
    login: BrowserLogin
    user: str
    expires: float


def _digest(key: str) -> str:
    return base64url(hashlib.sha256(key.encode()).digest())


@functools.lru_cache(256)
def _signed_session(cas: tuple[Any, ...], cookie: str) -> BrowserSession:
    return bearer_tokens.read_signed(cas, cookie, BrowserSession)[0]
