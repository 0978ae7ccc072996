"""Authenticate requests by a verified client certificate or a bearer token, and apply impersonation headers.

A certificate's common name is the user and its organizations are the groups, as in Kubernetes ("Authenticating"). A
token must be valid whenever one is sent, even beside a certificate: the certificate only counts when there is no token.
Without either, only health, version and the dashboard's files can be asked for, as ``system:anonymous``.
A browser's session (master/dashboard/logins.py) counts as a token.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from urllib.parse import unquote

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.dashboard_addresses import DASHBOARD_PATH
from orchestr8.errors import BadRequest, Unauthenticated
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.apiserver.messages import VALUE_SEPARATOR, Identity, Request
from orchestr8.pki.bearer_tokens import account_groups, account_named
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import MASTERS
from orchestr8.store.view import View

_USER, _GROUP, _UID, _EXTRA = (f"impersonate-{what}" for what in ("user", "group", "uid", "extra-"))
_AUTHENTICATION = "authentication.k8s.io"
AUTHENTICATED, UNAUTHENTICATED = "system:authenticated", "system:unauthenticated"
ANONYMOUS = "system:anonymous"
SESSION = "Session"  # the scheme of an Authorization header with a session's key
WAKE_PATH = "/orchestr8/v1/wake/"  # for git servers, whose webhooks have a token in their query (master/sources/)
_PUBLIC_PATHS = frozenset({"/healthz", "/livez", "/readyz", "/version", "/version/"})  # for load balancers and probes


def authenticate(
    request: Request, verifier: Callable[[str], Identity | None], is_master: Callable[[str], bool], trust: Trust
) -> Identity:
    """Return the identity that sent the request, with its default group. Raises Unauthenticated.

    ``is_master`` tells whether a name belongs to a current master: the certificate of a removed master is refused.
    """
    header = request.headers.get("authorization", "")
    if "origin" in request.headers:
        _check_origin(request)
    if header:
        scheme, _, token = header.partition(" ")
        if scheme == SESSION:
            identity = verifier(" ".join((SESSION, *(session_halves(request) or ()))))
        else:
            is_bearer = scheme.lower() == "bearer" and len(token.split()) == 1
            identity = verifier(token.strip()) if is_bearer else None
        if identity is None:
            raise Unauthenticated("Unauthorized")
        return with_default_group(identity)
    if request.certificate is not None and request.certificate.common_name:
        trust.check(request.certificate)
        name, groups = request.certificate.common_name, request.certificate.organizations
        if MASTERS in groups and not is_master(name.rpartition(":")[2]):
            raise Unauthenticated(f"{name} is no master of this cluster (any more)")
        return with_default_group(Identity(name, groups))
    if request.certificate is None and request.path in _PUBLIC_PATHS and request.method in ("GET", "HEAD"):
        return Identity(ANONYMOUS, (UNAUTHENTICATED,))
    if is_dashboard_path(request.path) or request.path.startswith(WAKE_PATH):
        return Identity(ANONYMOUS, (UNAUTHENTICATED,))
    raise Unauthenticated("Unauthorized")


def is_dashboard_path(path: str) -> bool:
    return path == DASHBOARD_PATH or path.startswith(f"{DASHBOARD_PATH}/")


def session_halves(request: Request) -> tuple[str, str] | None:
    """Return the key and the cookie of the request's session, or None if it names none."""
    scheme, _, key = request.headers.get("authorization", "").partition(" ")
    if scheme != SESSION:
        return None
    cookies = dict(each.strip().partition("=")[::2] for each in request.headers.get("cookie", "").split(";"))
    return key, cookies.get(cookie_name(request), "")


def cookie_name(request: Request) -> str:
    """Return a name with the port in it: browsers keep cookies by host, and tunnels to two clusters share a host."""
    port = request.headers.get("host", "").rpartition(":")[2]
    return f"__Host-orchestr8-{port if port.isascii() and port.isdecimal() else 443}"


def is_from_browser(request: Request) -> bool:
    """Return whether a browser sent the request with credentials that it adds by itself, whichever page asks.

    It adds no bearer token, and a proxy such as ``kubectl proxy`` judges for itself.
    """
    headers = request.headers
    is_direct = "x-forwarded-for" not in headers and headers.get("authorization", "")[:7].lower() != "bearer "
    return is_direct and headers.get("user-agent", "").startswith("Mozilla/")


def _check_origin(request: Request) -> None:
    if is_from_browser(request) and request.headers["origin"].partition("://")[2] != request.headers.get("host"):
        raise Unauthenticated("a page of another site may not use this browser's login")


def with_default_group(identity: Identity) -> Identity:
    """Add the group that every identity belongs to; ``system:anonymous``, which may be impersonated, has its own."""
    group = UNAUTHENTICATED if identity.user == ANONYMOUS else AUTHENTICATED
    if group in identity.groups:
        return identity
    return msgspec.structs.replace(identity, groups=(*identity.groups, group))


def impersonate(identity: Identity, headers: Mapping[str, str], view: View) -> Identity:
    """Return the identity that the impersonation headers name, or ``identity`` itself without such headers.

    ``Impersonate-User``, ``-Group`` (any number), ``-Uid`` and ``-Extra-KEY`` each need the verb ``impersonate``.
    Raises BadRequest and Forbidden.
    Source: Kubernetes, "User Impersonation".
    """
    if "\nimpersonate-" not in "\n".join(("", *headers)):  # no name of a header has a line break
        return identity
    user, uid = headers.get(_USER, ""), headers.get(_UID, "")
    groups = _values(headers.get(_GROUP, ""))
    extra = {
        unquote(name.removeprefix(_EXTRA)): _values(text) for name, text in headers.items() if name.startswith(_EXTRA)
    }
    if not user:
        raise BadRequest("Impersonate-User is missing: groups, uid and extras are impersonated together with a user")
    required = [_user_attributes(user)]
    required += [Attributes("impersonate", resource="groups", name=group) for group in groups]
    if uid:
        required.append(Attributes("impersonate", _AUTHENTICATION, "uids", name=uid))
    for key, values in extra.items():
        required += [Attributes("impersonate", _AUTHENTICATION, "userextras", key, name=value) for value in values]
    for attributes in required:
        check(identity, attributes, view)
    return with_default_group(Identity(user, groups or _service_account_groups(user), uid, extra))


def _values(text: str) -> tuple[str, ...]:
    return tuple(filter(None, text.split(VALUE_SEPARATOR)))


def _user_attributes(user: str) -> Attributes:
    if account := account_named(user):
        namespace, name = account
        return Attributes("impersonate", resource="serviceaccounts", namespace=namespace, name=name)
    return Attributes("impersonate", resource="users", name=user)


def _service_account_groups(user: str) -> tuple[str, ...]:
    """Return the groups that every service account is in, and none for other users."""
    return account_groups(account[0]) if (account := account_named(user)) else ()
