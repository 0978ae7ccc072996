"""Registered aggregated servers, the permission that a request needs, and its identity headers. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from urllib.parse import quote

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.machinery import selectors
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.controllers.cluster.api_services import BUILT_IN, group_version
from orchestr8.store.view import View

_KINDS = frozenset({"APIService"})
_VERBS = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


def remote_services(view: View) -> Mapping[tuple[str, str], APIService]:
    """Return the APIServices that are backed by a Service, keyed by group and version."""
    return view.derived(_KINDS, _remote_services)


def _remote_services(view: View) -> Mapping[tuple[str, str], APIService]:
    remote = (each for each in view.list(APIService) if each.spec.service is not None)
    return {group_version(each): each for each in remote if group_version(each) not in BUILT_IN}


def attributes(request: Request) -> Attributes:
    """Derive a request's authorization attributes from its path, as the server will. Raises BadRequest."""
    parts = [part for part in request.path.split("/") if part]
    verb = _VERBS.get(request.method, request.method.lower())
    if parts[0] != "apis" or len(parts) < 4:
        return Attributes(verb="get" if verb == "get" else request.method.lower(), path=request.path)
    rest, namespace = parts[3:], ""
    if rest[0] in ("watch", "proxy") and len(rest) > 1:  # legacy path form of these verbs
        verb, rest = rest[0], rest[1:]
    if rest[0] == "namespaces" and len(rest) > 1:
        namespace = rest[1]
        if len(rest) > 2 and rest[2] not in ("status", "finalize"):
            rest = rest[2:]
    resource, name, subresource = (*rest, "", "")[:3]
    if not name and verb == "get":
        verb = "watch" if request.query.flag("watch") else "list"
        terms = selectors.parse_fields(request.query.text("fieldSelector"))
        name = next((term.value for term in terms if term.field == "metadata.name" and not term.negated), "")
    elif not name and verb == "delete":
        verb = "deletecollection"
    return Attributes(verb, parts[1], resource, subresource, namespace, name)


def identity_headers(identity: Identity) -> Iterator[tuple[str, str]]:
    """Yield the identity headers that kube-system/extension-apiserver-authentication configures servers to trust."""
    yield "x-remote-user", identity.user
    if identity.uid:
        yield "x-remote-uid", identity.uid
    for group in identity.groups:
        yield "x-remote-group", group
    for key, values in identity.extra.items():
        for value in values:
            yield f"x-remote-extra-{quote(key, safe='')}", value
