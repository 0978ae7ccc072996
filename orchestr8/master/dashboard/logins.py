"""Say what a browser's login is, and decide whether it still holds. Pure.

A login stands for the certificate or token with which it began, has exactly that one's rights, and ends with it. A
session is a login in one browser, and has two halves: a signed cookie, which scripts cannot read, and a key in the
page's own storage, which goes with each request. The cookie alone is worth nothing, because browsers also send it to
the other ports of a master's host, where pods may listen.
"""

from __future__ import annotations

import datetime as dt
import functools
import hashlib
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.api.config import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import LimitExceeded, Unauthenticated
from orchestr8.master import service_accounts
from orchestr8.master.apiserver.messages import Identity
from orchestr8.pki import bearer_tokens
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.ca import base64url
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import PeerCertificate
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Update
from orchestr8.store.view import View

LOGOUTS = Key("ConfigMap", "kube-system", "orchestr8-logouts")  # by the login's id: when it may go, and whose it is


class BrowserLogin(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds what a credential says, but nothing by which it could be used. ``ends``: when it expires.

    ``signer``: the serial number of the CA that signed ``token``.
    """

    id: str
    ends: float
    certificate: PeerCertificate | None = None
    token: bearer_tokens.BearerToken | None = None
    signer: str = ""


class BrowserSession(msgspec.Struct, frozen=True):
    """Holds what the cookie says. ``key``: the digest of the other half. ``expires``: unless it is renewed."""

    login: BrowserLogin
    key: str
    expires: float


def new_session(login: BrowserLogin, key: str, now: dt.datetime) -> BrowserSession:
    return BrowserSession(login, _digest(key), min(login.ends, now.timestamp() + limits.SESSION_IDLE_SECONDS))


def read_session(authorities: Authorities, cookie: str, key: str, now: dt.datetime) -> BrowserSession:
    """Return the session of these two halves. Raises Unauthenticated."""
    session = _signed_session(authorities.certificates, cookie)
    if session.key != _digest(key) or now.timestamp() >= session.expires:
        raise Unauthenticated("the session has ended: log in again")
    return session


def identity_of(login: BrowserLogin, trust: Trust, view: View, now: dt.datetime) -> Identity:
    """Return whom a login stands for. Raises Unauthenticated after a logout, and when its credential is revoked."""
    logouts = view.get(ConfigMap, LOGOUTS.namespace, LOGOUTS.name)
    if logouts is not None and login.id in logouts.data:
        raise Unauthenticated("this login was ended by a logout")
    if login.certificate is not None:
        trust.check(login.certificate)
        return Identity(login.certificate.common_name, login.certificate.organizations)
    signers = (str(each.serial_number) for each in trust.authorities.certificates)
    if login.token is None or login.signer not in signers:
        raise Unauthenticated("the token of this login is from a CA that the cluster has replaced")
    return service_accounts.identity_of(login.token, view, now)


def plan_logout(login: BrowserLogin, user: str, view: View, now: dt.datetime) -> Plan:
    """Plan to remember the logout for as long as a cookie or link of the login could last. Raises LimitExceeded."""
    stored, seconds = view.get(ConfigMap, LOGOUTS.namespace, LOGOUTS.name), now.timestamp()
    entries = stored.data.items() if stored is not None else ()
    kept = {
        id_: text for id_, text in entries if (until := text.partition(" ")[0]).isdecimal() and float(until) > seconds
    }
    whose = f" {_digest(user)[:12]}"
    if sum(text.endswith(whose) for text in kept.values()) >= limits.LOGOUTS_PER_USER:
        raise LimitExceeded(f"the cluster remembers {limits.LOGOUTS_PER_USER} logouts of this user already")
    if len(kept) >= limits.LOGOUTS_KEPT:
        raise LimitExceeded(f"the cluster remembers {limits.LOGOUTS_KEPT} logouts already")
    kept[login.id] = f"{seconds + limits.SESSION_IDLE_SECONDS + limits.LOGIN_LINK_SECONDS:.0f}{whose}"
    if stored is None:
        return Plan(
            (Create(ConfigMap(metadata=ObjectMeta(namespace=LOGOUTS.namespace, name=LOGOUTS.name), data=kept)),)
        )
    return Plan((Update(msgspec.structs.replace(stored, data=kept)),))


class LoginLinks:
    """Holds the codes of the links that one master has given out.

    They are in no other place, so a code is spent once, and none of this needs a quorum.
    """

    def __init__(self) -> None:
        self._codes: dict[str, _Link] = {}  # the oldest first

    def add(self, code: str, login: BrowserLogin, user: str, now: dt.datetime) -> str:
        """Keep a link to the login, and return its code: the earlier one, if the login has a link here already."""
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
