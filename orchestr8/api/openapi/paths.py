"""OpenAPI paths: every verb of every kind and subresource, with its parameters, request bodies and responses."""

from __future__ import annotations

from typing import Any, NamedTuple

from orchestr8.api import meta
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.machinery.kind import Kind, Subresource
from orchestr8.api.openapi.names import name_of, name_of_kind, reference
from orchestr8.api.patch import CONTENT_TYPES as PATCH_TYPES
from orchestr8.api.patch import JSON_PATCH, STRATEGIC_MERGE_PATCH

_BODY_TYPES = ("application/json", "application/yaml")


def _query(name: str, type_: str, description: str) -> dict[str, Any]:
    return {"name": name, "in": "query", "description": description, "schema": {"type": type_}}


_DRY_RUN = _query("dryRun", "string", "Set to All to process the request without saving it.")
_VERSION = _query("resourceVersion", "string", "Minimum resource version of the response, or where a watch starts.")
_WRITE_PARAMETERS = (
    _DRY_RUN,
    _query("fieldManager", "string", "Name of the field manager. Defaults to the client's name."),
    _query("fieldValidation", "string", "How to handle unknown fields: Ignore, Warn or Strict."),
)
_PATCH_PARAMETERS = (
    *_WRITE_PARAMETERS,
    _query("force", "boolean", "Take ownership of conflicting fields. For server-side apply."),
)
_DELETE_PARAMETERS = (
    _DRY_RUN,
    _query("gracePeriodSeconds", "integer", "Seconds that the object has to terminate. 0 deletes it immediately."),
    _query("propagationPolicy", "string", "How dependents are handled: Background, Foreground or Orphan."),
)
_SELECTOR_PARAMETERS = (
    _query("labelSelector", "string", "Select objects by their labels."),
    _query("fieldSelector", "string", "Select objects by their fields."),
)
_LIST_PARAMETERS = (
    *_SELECTOR_PARAMETERS,
    _VERSION,
    _query("resourceVersionMatch", "string", "How resourceVersion is interpreted: NotOlderThan or Exact."),
    _query("limit", "integer", "Maximum number of objects. The response includes a continue token."),
    _query("continue", "string", "Token from a previous response, to get the next page."),
)
_WATCH_PARAMETERS = (
    _query("watch", "boolean", "Stream changes instead of returning a list."),
    _query("allowWatchBookmarks", "boolean", "Send periodic bookmark events with the watch's position."),
    _query("sendInitialEvents", "boolean", "Start the watch with an event for each existing object."),
    _query("timeoutSeconds", "integer", "Close the watch after this many seconds."),
)
_CONTAINER = _query("container", "string", "Name of the container. Optional if the pod has only one.")
_STREAMS = tuple(
    _query(name, "boolean", description)
    for name, description in (
        ("stdin", "Whether to connect standard input."),
        ("stdout", "Whether to connect standard output."),
        ("stderr", "Whether to connect standard error."),
        ("tty", "Whether to use a terminal."),
    )
)
# Parameters of the streaming subresources.
_STREAM_PARAMETERS = {
    "attach": (_CONTAINER, *_STREAMS),
    "exec": (
        _CONTAINER,
        *_STREAMS,
        _query("command", "string", "Command to run. Repeat the parameter for each argument."),
    ),
    "log": (
        _CONTAINER,
        _query("follow", "boolean", "Keep streaming new output."),
        _query("previous", "boolean", "Return the log of the previous instance of the container."),
        _query("tailLines", "integer", "Return only this many lines from the end."),
        _query("limitBytes", "integer", "Return at most this many bytes."),
        _query("sinceSeconds", "integer", "Return only output that is at most this many seconds old."),
        _query("sinceTime", "string", "Return only the output since this time."),
        _query("timestamps", "boolean", "Prefix each line with its timestamp."),
    ),
    "portforward": (_query("ports", "integer", "Port to forward to."),),
    "proxy": (),  # the pod defines the parameters, body and response
}


class _Verb(NamedTuple):
    """A verb: its HTTP method, its prefix in operation IDs, and its x-kubernetes-action."""

    method: str
    word: str
    action: str
    description: str
    parameters: tuple[dict[str, Any], ...]
    code: str = "200"


_VERBS = {
    "list": _Verb("get", "list", "list", "List or watch", _LIST_PARAMETERS),
    "create": _Verb("post", "create", "post", "Create", _WRITE_PARAMETERS, "201"),
    "deletecollection": _Verb(
        "delete",
        "deleteCollection",
        "deletecollection",
        "Delete a collection of",
        (*_SELECTOR_PARAMETERS, *_DELETE_PARAMETERS),
    ),
    "get": _Verb("get", "read", "get", "Read", (_VERSION,)),
    "update": _Verb("put", "replace", "put", "Replace", _WRITE_PARAMETERS),
    "patch": _Verb("patch", "patch", "patch", "Patch", _PATCH_PARAMETERS),
    "delete": _Verb("delete", "delete", "delete", "Delete", _DELETE_PARAMETERS),
}


def api_path(group: str, version: str) -> str:
    """Return the path of a group's API: ``api/v1`` or ``apis/apps/v1``."""
    return f"apis/{group}/{version}" if group else f"api/{version}"


def paths_of(kind: Kind) -> dict[str, Any]:
    base = f"/{api_path(kind.group, kind.version)}"
    collection = f"{base}/namespaces/{{namespace}}/{kind.plural}" if kind.namespaced else f"{base}/{kind.plural}"
    paths = {
        collection: _path(kind, ("list", "create", "deletecollection"), named=False),
        f"{collection}/{{name}}": _path(kind, ("get", "update", "patch", "delete"), named=True),
    }
    if kind.namespaced and "list" in kind.verbs:
        paths[f"{base}/{kind.plural}"] = {"get": _operation(kind, "list", suffix="ForAllNamespaces")}
    for sub in kind.subresources:
        operations = {_VERBS[verb].method: _operation(kind, verb, sub) for verb in sub.verbs}
        paths[f"{collection}/{{name}}/{sub.name}"] = operations | _parameters(kind, named=True)
        if sub.name == "proxy":
            paths[f"{collection}/{{name}}/{sub.name}/{{path}}"] = _subpath_operations(
                paths[f"{collection}/{{name}}/{sub.name}"]
            )
    return {path: item for path, item in paths.items() if item}


def _subpath_operations(path: dict[str, Any]) -> dict[str, Any]:
    """Return the same operations for subpaths of the proxy subresource, which the pod or Service handles."""
    named = {"name": "path", "in": "path", "required": True, "schema": {"type": "string"}}
    return {
        method: [*value, named]
        if method == "parameters"
        else value | {"operationId": f"{value['operationId']}WithPath"}
        for method, value in path.items()
    }


def _path(kind: Kind, verbs: tuple[str, ...], *, named: bool) -> dict[str, Any]:
    operations = {_VERBS[verb].method: _operation(kind, verb) for verb in verbs if verb in kind.verbs}
    return operations and operations | _parameters(kind, named=named)


def _parameters(kind: Kind, *, named: bool) -> dict[str, Any]:
    names = (["namespace"] if kind.namespaced else []) + (["name"] if named else [])
    parameters = [{"name": name, "in": "path", "required": True, "schema": {"type": "string"}} for name in names]
    return {"parameters": parameters} if parameters else {}


def _operation(kind: Kind, verb: str, sub: Subresource | None = None, suffix: str = "") -> dict[str, Any]:
    verb_info = _VERBS[verb]
    named = sub or kind
    scope = "Namespaced" if kind.namespaced and not suffix else ""
    group = "".join(part.title() for part in kind.group.removesuffix(".k8s.io").split(".")) or "Core"
    parameters = verb_info.parameters
    if verb == "list" and "watch" in kind.verbs:
        parameters += _WATCH_PARAMETERS
    if sub is not None and sub.name in _STREAM_PARAMETERS:
        parameters = _STREAM_PARAMETERS[sub.name]
    operation: dict[str, Any] = {
        "operationId": f"{verb_info.word}{group}{kind.version.title()}{scope}{kind.kind}"
        f"{sub.name.title() if sub is not None else ''}{suffix}",
        "description": f"{verb_info.description} {sub.name + ' of ' if sub is not None else ''}{kind.plural}.",
        **({"parameters": list(parameters)} if parameters else {}),
        "responses": {
            verb_info.code: _response("The request succeeded.", _response_schema(kind, verb, sub)),
            "default": _response("The request failed.", reference(name_of(meta.Status))),
        },
        "x-kubernetes-action": verb_info.action,
        "x-kubernetes-group-version-kind": {"group": named.group, "version": named.version, "kind": named.kind},
    }
    if sub is not None and sub.name == "proxy":
        return operation
    if verb_info.method == "patch":
        operation["requestBody"] = _body(
            {type_: {"type": "array" if type_ == JSON_PATCH else "object"} for type_ in _patch_types(kind)}
        )
        operation["responses"]["201"] = operation["responses"]["200"]  # server-side apply may create
    elif verb_info.method in ("post", "put") and (name := _schema_of(kind, sub)):
        operation["requestBody"] = _body(dict.fromkeys(_BODY_TYPES, reference(name)))
    elif verb_info.method == "delete":
        options = dict.fromkeys(_BODY_TYPES, reference(name_of(meta.DeleteOptions)))
        operation["requestBody"] = _body(options) | {"required": False}
    return operation


def _patch_types(kind: Kind) -> tuple[str, ...]:
    """Return the kind's patch types. Custom kinds have no models and so do not support strategic merge."""
    return tuple(each for each in PATCH_TYPES if not (isinstance(kind, CustomKind) and each == STRATEGIC_MERGE_PATCH))


def _schema_of(kind: Kind, sub: Subresource | None) -> str:
    """Return the schema name of the resource or subresource, or "" for a stream."""
    if sub is None or (sub.cls is None and isinstance(kind, CustomKind)):
        return name_of_kind(kind)
    return name_of(sub.cls) if sub.cls is not None else ""


def _response_schema(kind: Kind, verb: str, sub: Subresource | None) -> dict[str, Any]:
    name = _schema_of(kind, sub)
    if not name:
        return {"type": "string"}
    if verb in ("list", "deletecollection"):
        return reference(f"{name}List")
    if verb == "delete" or (sub is not None and sub.verbs == ("create",)):  # the object or a Status
        return {"anyOf": [reference(name_of(meta.Status)), reference(name)]}
    return reference(name)


def _body(schemas: dict[str, dict[str, Any]]) -> dict[str, Any]:
    return {"required": True, "content": {type_: {"schema": schema} for type_, schema in schemas.items()}}


def _response(description: str, schema: dict[str, Any]) -> dict[str, Any]:
    return {"description": description, "content": {"application/json": {"schema": schema}}}
