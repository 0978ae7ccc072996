"""Authenticate requests by client certificate or bearer token, and apply impersonation headers.

As in Kubernetes ("Authenticating"), a certificate's common name is the user and its organizations are the groups. If a
token is sent, it must be valid, and any certificate is ignored. A browser session (master/dashboard/logins.py) counts
as a token. Requests without credentials run as ``system:anonymous`` and are limited to the health and version
endpoints, the dashboard's files and git webhooks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from urllib.parse import unquote

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.applications.public_host import WAKE_PATH
from orchestr8.errors import BadRequest, Unauthenticated
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.apiserver.messages import VALUE_SEPARATOR, Request
from orchestr8.pki.bearer_tokens import account_groups, account_named
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import MASTERS
from orchestr8.store.view import View
from orchestr8.util.dashboard_urls import DASHBOARD_PATH

_USER, _GROUP, _UID, _EXTRA = (f"impersonate-{suffix}" for suffix in ("user", "group", "uid", "extra-"))
_AUTHENTICATION = "authentication.k8s.io"
AUTHENTICATED, UNAUTHENTICATED = "system:authenticated", "system:unauthenticated"
ANONYMOUS = "system:anonymous"
SESSION = "Session"  # Authorization header scheme that carries a session key
_PUBLIC_PATHS = frozenset({"/healthz", "/livez", "/readyz", "/version", "/version/"})  # for load balancers and probes


def authenticate(
    request: Request, verifier: Callable[[str], Identity | None], is_master: Callable[[str], bool], trust: Trust
) -> Identity:
    """Return the identity of the client, including its default group. Raises Unauthenticated.

    ``is_master`` returns whether a name belongs to a current master, so that a removed master's certificate is
    rejected.
    """
    header = request.headers.get("authorization", "")
    if "origin" in request.headers:
        _check_origin(request)
    if is_git_webhook(request) and request.certificate is None:
        return Identity(ANONYMOUS, (UNAUTHENTICATED,))
    if header:
        scheme, _, token = header.partition(" ")
        if scheme == SESSION:
            identity = verifier(" ".join((SESSION, *(session_credentials(request) or ()))))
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
            raise Unauthenticated(f"{name} is not (or is no longer) a master of this cluster")
        return with_default_group(Identity(name, groups))
    if request.certificate is None and request.path in _PUBLIC_PATHS and request.method in ("GET", "HEAD"):
        return Identity(ANONYMOUS, (UNAUTHENTICATED,))
    if is_dashboard_path(request.path):
        return Identity(ANONYMOUS, (UNAUTHENTICATED,))
    raise Unauthenticated("Unauthorized")


def is_git_webhook(request: Request) -> bool:
    """A git webhook has its token in the URL. An Authorization header, which Gitea may add, is ignored."""
    return request.path.startswith(WAKE_PATH)


def is_dashboard_path(path: str) -> bool:
    return path == DASHBOARD_PATH or path.startswith(f"{DASHBOARD_PATH}/")


def session_credentials(request: Request) -> tuple[str, str] | None:
    """Return the request's session key and cookie, or None if it does not use a session."""
    scheme, _, key = request.headers.get("authorization", "").partition(" ")
    if scheme != SESSION:
        return None
    cookies = dict(each.strip().partition("=")[::2] for each in request.headers.get("cookie", "").split(";"))
    return key, cookies.get(cookie_name(request), "")


def cookie_name(request: Request) -> str:
    """Return a name that includes the port: cookies are scoped by host, and tunnels to two clusters share a host."""
    port = request.headers.get("host", "").rpartition(":")[2]
    return f"__Host-orchestr8-{port if port.isascii() and port.isdecimal() else 443}"


def is_from_browser(request: Request) -> bool:
    """Return whether a browser sent the request with credentials that it attaches automatically, for any page.

    Browsers never add a bearer token automatically, and a proxy such as ``kubectl proxy`` does its own checks.
    """
    headers = request.headers
    is_direct = "x-forwarded-for" not in headers and headers.get("authorization", "")[:7].lower() != "bearer "
    return is_direct and headers.get("user-agent", "").startswith("Mozilla/")


def _check_origin(request: Request) -> None:
    if is_from_browser(request) and request.headers["origin"].partition("://")[2] != request.headers.get("host"):
        raise Unauthenticated("cross-origin requests may not use this browser's credentials")


def with_default_group(identity: Identity) -> Identity:
    """Add system:authenticated, or system:unauthenticated for ``system:anonymous`` (which may be impersonated)."""
    group = UNAUTHENTICATED if identity.user == ANONYMOUS else AUTHENTICATED
    if group in identity.groups:
        return identity
    return msgspec.structs.replace(identity, groups=(*identity.groups, group))


def impersonate(identity: Identity, headers: Mapping[str, str], view: View) -> Identity:
    """Return the impersonated identity, or ``identity`` itself if there are no impersonation headers.

    ``Impersonate-User``, ``-Group`` (repeatable), ``-Uid`` and ``-Extra-KEY`` each require the ``impersonate`` verb.
    Raises BadRequest or Forbidden.

    Source: Kubernetes, "User Impersonation".
    """
    if "\nimpersonate-" not in "\n".join(("", *headers)):  # header names cannot contain newlines
        return identity
    user, uid = headers.get(_USER, ""), headers.get(_UID, "")
    groups = _values(headers.get(_GROUP, ""))
    extra = {
        unquote(name.removeprefix(_EXTRA)): _values(text) for name, text in headers.items() if name.startswith(_EXTRA)
    }
    if not user:
        raise BadRequest("Impersonate-User is missing: it is required to impersonate groups, a uid or extras")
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
    """Return the implicit groups of a service account, or none for any other user."""
    return account_groups(account[0]) if (account := account_named(user)) else ()
