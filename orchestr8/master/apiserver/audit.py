"""Decide which requests the audit log records, and build their entries. Pure."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api import kinds
from orchestr8.master.apiserver.messages import AnyResponse, Request, Response, SocketResponse
from orchestr8.master.apiserver.own_routes import OWN_API
from orchestr8.master.apiserver.routes import PROXY, ResourceTarget

_READING = ("GET", "HEAD")
_CONNECTING = ("attach", "exec", "portforward")  # may start as a GET, but can modify state
# They change nothing themselves. The API requests that they make are recorded under their own objects.
_INDIRECT = (f"{OWN_API}edit", f"{OWN_API}whatif")
_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete", "GET": "get", "HEAD": "get"}
_MAX_NAME_CHARS = 256  # a name can be as long as a header
_SMALL_BODY_BYTES = 1_024
_IMPERSONATED = "impersonate-user"


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of the audit log.

    ``by`` is the authenticated user if that user impersonated ``user``. ``path`` is set for non-resource and proxied
    requests. ``revision`` is the revision of the written object, or otherwise this master's latest revision.
    ``dry_run`` marks a request that wrote nothing.
    """

    time: dt.datetime
    id: str
    user: str
    by: str = ""
    address: str
    verb: str
    resource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    dry_run: bool = msgspec.field(name="dryRun", default=False)
    code: int
    revision: int = 0


class _Meta(msgspec.Struct, frozen=True, rename="camel"):
    name: str = ""
    resource_version: str = ""


class _Written(msgspec.Struct, frozen=True):
    metadata: _Meta = _Meta()


class _Action(msgspec.Struct, frozen=True):
    verb: str
    resource: str = ""
    namespace: str = ""
    name: str = ""


def is_recorded(request: Request, target: ResourceTarget | None) -> bool:
    """Return whether the request must be logged."""
    if target is None:
        may_write = request.method not in _READING and request.path not in _INDIRECT
        return may_write or _is_denied_impersonation(request) or _own_api_action(request) is not None
    if not target.kind.stored:
        return False  # a review only answers a query, whatever its method
    return request.method not in _READING or target.subresource in _CONNECTING or target.kind.kind == "Secret"


def may_parse_body(request: Request, target: ResourceTarget | None, response: AnyResponse) -> bool:
    """Return whether to look for a dry run in the body. A request that failed may never have been authorized."""
    status = 101 if isinstance(response, SocketResponse) else response.status
    return (target is not None and status < 300) or (status != 403 and len(request.body) <= _SMALL_BODY_BYTES)


def audit_entry(
    request: Request,
    target: ResourceTarget | None,
    response: AnyResponse,
    *,
    authenticated_user: str,
    time: dt.datetime,
    id: str,
    revision: int,
    dry_run: bool = False,
) -> AuditEntry:
    """Build the log entry for a request and its response.

    ``authenticated_user`` is the user named by the certificate or token. ``revision`` is this master's latest revision.
    """
    user = request.identity.user or authenticated_user
    action, written = _action(request, target), _written_metadata(response)
    return AuditEntry(
        time=time,
        id=id,
        user=user[:_MAX_NAME_CHARS],
        by=authenticated_user[:_MAX_NAME_CHARS] if authenticated_user != user else "",
        address=request.remote,
        verb=action.verb,
        resource=action.resource,
        namespace=action.namespace[:_MAX_NAME_CHARS],
        name=(action.name or written.name)[:_MAX_NAME_CHARS],
        path=request.path[:_MAX_NAME_CHARS] if target is None or target.subresource == PROXY else "",
        dry_run=dry_run,
        code=101 if isinstance(response, SocketResponse) else response.status,
        revision=int(written.resource_version) if written.resource_version.isdecimal() else revision,
    )


def _action(request: Request, target: ResourceTarget | None) -> _Action:
    verb = _VERBS.get(request.method, request.method.lower())
    if target is None:
        if _is_denied_impersonation(request):
            return _Action("impersonate", "users", name=request.headers.get(_IMPERSONATED, ""))
        return _own_api_action(request) or _Action(verb)
    resource = f"{target.resource}/{target.subresource}" if target.subresource else target.resource
    return _Action("connect" if target.subresource in _CONNECTING else verb, resource, target.namespace, target.name)


def _own_api_action(request: Request) -> _Action | None:
    """Return the action of an /orchestr8/v1 request for a single object, or None for lists, which hold no secrets."""
    if not request.path.startswith(OWN_API):
        return None
    match request.path.removeprefix(OWN_API).rstrip("/").split("/"):
        case ["volumes", namespace, claim, verb]:
            return _Action(verb, "volumes", namespace, claim)
        case ["databases", namespace, name, verb] if request.method not in _READING:
            return _Action(verb, "databases", namespace, name)
        case ["history", endpoint]:
            resource, namespace, name = map(request.query.text, ("resource", "namespace", "name"))
            resource, is_revert = recorded_resource(resource), (endpoint, request.method) == ("revert", "POST")
            if is_revert or endpoint == "object" or resource == "secrets":
                return _Action("revert" if is_revert else "get", f"{resource}/history", namespace, name)
        case ["backups", name]:
            return _Action("get", "backups", name=name)
        case ["backups" | "masters" | "nodes" as resource, name, verb]:
            return _Action(verb, resource, name=name)
    return None


def recorded_resource(text: str) -> str:
    """Return the name under which a built-in kind is recorded, given its plural, singular or short name in any case."""
    name, _, group = text.lower().partition(".")
    for kind in kinds.KINDS:
        if name in (kind.plural, kind.kind.lower(), *kind.short_names) and group in ("", kind.group):
            return f"{kind.plural}.{kind.group}" if kind.group else kind.plural
    return text[:_MAX_NAME_CHARS]


def _is_denied_impersonation(request: Request) -> bool:
    """Return whether impersonation was denied. The request's identity is only set if it was allowed."""
    return not request.identity.user and any(name.startswith("impersonate-") for name in request.headers)


def _written_metadata(response: AnyResponse) -> _Meta:
    if not isinstance(response, Response) or response.status >= 300:
        return _Meta()
    try:
        return msgspec.json.decode(response.body, type=_Written).metadata
    except msgspec.MsgspecError:
        return _Meta()
