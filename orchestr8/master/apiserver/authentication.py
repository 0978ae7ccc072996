"""Authenticate requests by a verified client certificate or a bearer token, and apply impersonation headers.

A certificate's common name is the user and its organizations are the groups, as in Kubernetes ("Authenticating"). A
token must be valid whenever one is sent, even beside a certificate: the certificate only counts when there is no token.
Without either, only health and version can be asked for, as ``system:anonymous``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from urllib.parse import unquote

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.errors import BadRequest, Unauthenticated
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.apiserver.messages import VALUE_SEPARATOR, Identity, Request
from orchestr8.pki.bearer_tokens import account_groups
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import MASTERS
from orchestr8.store.view import View

_USER, _GROUP, _UID, _EXTRA = (f"impersonate-{what}" for what in ("user", "group", "uid", "extra-"))
_SERVICE_ACCOUNT = "system:serviceaccount:"
_AUTHENTICATION = "authentication.k8s.io"
AUTHENTICATED, UNAUTHENTICATED = "system:authenticated", "system:unauthenticated"
ANONYMOUS = "system:anonymous"
_PUBLIC_PATHS = frozenset({"/healthz", "/livez", "/readyz", "/version", "/version/"})  # for load balancers and probes


def authenticate(
    request: Request, verifier: Callable[[str], Identity | None], is_master: Callable[[str], bool], trust: Trust
) -> Identity:
    """Return the identity that sent the request, with its default group. Raises Unauthenticated.

    ``is_master`` tells whether a name belongs to a current master: the certificate of a removed master is refused.
    """
    header = request.headers.get("authorization", "")
    if header:
        scheme, _, token = header.partition(" ")
        identity = verifier(token.strip()) if scheme.lower() == "bearer" and token.strip() else None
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
    raise Unauthenticated("Unauthorized")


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
    if user.startswith(_SERVICE_ACCOUNT):
        namespace, _, name = user.removeprefix(_SERVICE_ACCOUNT).partition(":")
        return Attributes("impersonate", resource="serviceaccounts", namespace=namespace, name=name)
    return Attributes("impersonate", resource="users", name=user)


def _service_account_groups(user: str) -> tuple[str, ...]:
    """Return the groups that every service account is in, and none for other users."""
    if not user.startswith(_SERVICE_ACCOUNT):
        return ()
    return account_groups(user.removeprefix(_SERVICE_ACCOUNT).partition(":")[0])
