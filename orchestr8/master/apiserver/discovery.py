"""Serve the discovery and OpenAPI documents, both in the aggregated form that kubectl uses and per group.

The documents are built from the currently served kinds, and cached until a custom resource definition changes.

Source: Kubernetes, "The Kubernetes API", section on discovery.
"""

from __future__ import annotations

import platform
from collections.abc import Iterable
from functools import lru_cache
from typing import Any
from urllib.parse import urlencode

import msgspec

from orchestr8 import __version__
from orchestr8.api import openapi
from orchestr8.api.custom.kind import CustomKind, version_sort_key
from orchestr8.api.machinery.kind import Kind, Subresource
from orchestr8.api.openapi import swagger
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.aggregation.documents import RemoteVersions
from orchestr8.master.apiserver.messages import Request, Response, json_response
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.versions.catalog import ServedKinds
from orchestr8.release import build_info

# The Kubernetes API version that the models follow.
_API_MAJOR, _API_MINOR = 1, 37
_AGGREGATED = "apidiscovery.k8s.io"
_AGGREGATED_KIND = "APIGroupDiscoveryList"
_AGGREGATED_VERSIONS = ("v2", "v2beta1")  # same content; older clients only support v2beta1
_CACHED_DOCUMENTS = 8  # several sets of kinds are only in use while definitions are changing
_OPENAPI_V2_ACCEPTED = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_OPENAPI_V2_TYPE = _OPENAPI_V2_ACCEPTED.replace("@", ".")  # clients reject the type that they requested
_OPENAPI_V2_PARAMETERS = ("dryRun", "fieldManager", "fieldValidation")
_BUILT_IN = ServedKinds(())


def discover(request: Request, served: ServedKinds = _BUILT_IN, remote: RemoteVersions = ()) -> Response | None:
    """Return the response for a discovery path, or None for other paths. ``remote`` holds the aggregated groups.

    Raises NotFound for unknown paths under /apis and /openapi.
    """
    parts = [part for part in request.path.split("/") if part]
    aggregated = _aggregated_version(request)
    match parts:
        case ["version"]:
            return json_response(version_info())
        case ["api"] if aggregated:
            return _aggregated_response(served, (), aggregated, core=True)
        case ["apis"] if aggregated:
            return _aggregated_response(served, remote, aggregated, core=False)
        case ["api"]:
            return json_response({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []})
        case ["apis"]:
            groups = [_group(served, remote, group) for group in _groups(served, remote)]
            return json_response({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
        case ["api", version]:
            return json_response(_resources(served, "", version))
        case ["apis", group]:
            if group not in _groups(served, remote):
                raise NotFound(NO_SUCH_RESOURCE)
            return json_response({"kind": "APIGroup", "apiVersion": "v1", **_group(served, remote, group)})
        case ["apis", group, version]:
            return json_response(_resources(served, group, version))
        case ["openapi", "v3"]:
            return Response(body=_openapi_v3_index(served, remote))
        case ["openapi", "v3", "api", version]:
            return Response(body=_openapi_v3_document(served, "", version))
        case ["openapi", "v3", "apis", group, version]:
            return Response(body=_openapi_v3_document(served, group, version))
        case ["openapi", "v2"] if _OPENAPI_V2_ACCEPTED in request.headers.get("accept", ""):
            return Response(body=_openapi_v2_document(served), content_type=_OPENAPI_V2_TYPE)
        case ["openapi", "v2"]:
            return Response(body=_swagger(served))
        case ["openapi", *_]:
            raise NotFound(NO_SUCH_RESOURCE)
    return None


def _aggregated_version(request: Request) -> str:
    """Return the first aggregated discovery version that both sides support, or "" for the legacy documents."""
    for part in request.headers.get("accept", "").split(","):
        parameters = dict(parameter.strip().partition("=")[::2] for parameter in part.split(";")[1:])
        requested = (parameters.get("g"), parameters.get("as"))
        if requested == (_AGGREGATED, _AGGREGATED_KIND) and parameters.get("v") in _AGGREGATED_VERSIONS:
            return parameters["v"]
    return ""


def _aggregated_response(served: ServedKinds, remote: RemoteVersions, version: str, *, core: bool) -> Response:
    content_type = f"application/json;g={_AGGREGATED};v={version};as={_AGGREGATED_KIND}"
    return Response(body=_aggregated(served, remote, version, core), content_type=content_type)


def version_info() -> dict[str, str]:
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    return {
        "major": str(_API_MAJOR),
        "minor": str(_API_MINOR),
        "gitVersion": f"v{_API_MAJOR}.{_API_MINOR}.0+orchestr8-{__version__.replace('+', '.')}",
        "gitCommit": build_info.commit(),
        "gitTreeState": "dirty" if ".changed." in __version__ else "clean",
        "buildDate": build_info.date(__version__),
        "goVersion": "",
        "compiler": "",
        "platform": f"linux/{machine}",
    }


def _openapi_v3_document(served: ServedKinds, group: str, version: str) -> bytes:
    custom = _custom(served, group, version)
    if custom:
        return msgspec.json.encode(openapi.custom_document(custom))
    if (group, version) not in openapi.group_versions():
        raise NotFound(NO_SUCH_RESOURCE)
    return openapi.text(group, version)


def _custom(served: ServedKinds, group: str, version: str) -> list[CustomKind]:
    return [kind for kind in served.custom if (kind.group, kind.version) == (group, version)]


@lru_cache(_CACHED_DOCUMENTS)
def _openapi_v3_index(served: ServedKinds, remote: RemoteVersions) -> bytes:
    paths = openapi.index(served.custom)["paths"]
    for each in remote:
        path = f"apis/{each.group}/{each.version}"
        paths.pop(path, None)
        if each.openapi_hash is not None:
            paths[path] = {"serverRelativeURL": f"/openapi/v3/{path}?{urlencode({'hash': each.openapi_hash})}"}
    return msgspec.json.encode({"paths": paths})


@lru_cache(1)  # the document is several megabytes
def _swagger(served: ServedKinds) -> bytes:
    return swagger.text(served.custom)


@lru_cache(_CACHED_DOCUMENTS)
def _groups(served: ServedKinds, remote: RemoteVersions = ()) -> tuple[str, ...]:
    """List all groups except the core group, including those that only a subresource's body belongs to."""
    groups = {kind.group for kind in served.kinds} | {sub.group for kind in served.kinds for sub in kind.subresources}
    return tuple(dict.fromkeys((*sorted(groups - {""}), *(each.group for each in remote))))


def _versions(served: ServedKinds, remote: RemoteVersions, group: str) -> list[str]:
    """List the versions of a group, the preferred one first."""
    own = sorted({kind.version for kind in served.kinds if kind.group == group}, key=version_sort_key)
    return list(dict.fromkeys((*(each.version for each in remote if each.group == group), *own))) or ["v1"]


def _group(served: ServedKinds, remote: RemoteVersions, group: str) -> dict[str, Any]:
    versions = [{"groupVersion": f"{group}/{each}", "version": each} for each in _versions(served, remote, group)]
    return {"name": group, "versions": versions, "preferredVersion": versions[0]}


def _kinds_in(served: ServedKinds, group: str, version: str) -> tuple[Kind, ...]:
    return tuple(kind for kind in served.kinds if (kind.group, kind.version) == (group, version))


def _resources(served: ServedKinds, group: str, version: str) -> dict[str, Any]:
    kinds = _kinds_in(served, group, version)
    if not kinds and not (group in _groups(served) and version == "v1"):
        raise NotFound(NO_SUCH_RESOURCE)
    return {
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": f"{group}/{version}" if group else version,
        "resources": [entry for kind in kinds for entry in _entries(kind)],
    }


def _entries(kind: Kind) -> Iterable[dict[str, Any]]:
    entry: dict[str, Any] = {
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.namespaced,
        "kind": kind.kind,
        "verbs": list(kind.verbs),
    }
    if kind.short_names:
        entry["shortNames"] = list(kind.short_names)
    if kind.categories:
        entry["categories"] = list(kind.categories)
    yield entry
    for sub in kind.subresources:
        subresource = {
            "name": f"{kind.plural}/{sub.name}",
            "singularName": "",
            "namespaced": kind.namespaced,
            "kind": sub.kind,
            "verbs": list(sub.verbs),
        }
        yield {**subresource, "group": sub.group, "version": sub.version} if sub.group != kind.group else subresource


@lru_cache(_CACHED_DOCUMENTS)
def _aggregated(served: ServedKinds, remote: RemoteVersions, version: str, core: bool) -> bytes:
    groups = ("",) if core else _groups(served, remote)
    return msgspec.json.encode(
        {
            "kind": _AGGREGATED_KIND,
            "apiVersion": f"{_AGGREGATED}/{version}",
            "metadata": {},
            "items": [_aggregated_group(served, remote, group) for group in groups],
        }
    )


def _aggregated_group(served: ServedKinds, remote: RemoteVersions, group: str) -> dict[str, Any]:
    remote_entries = {each.version: each.discovery for each in remote if each.group == group}
    versions = [
        remote_entries.get(version)
        or {
            "version": version,
            "freshness": "Current",
            "resources": [_aggregated_resource(kind) for kind in _kinds_in(served, group, version)],
        }
        for version in _versions(served, remote, group)
    ]
    return {"metadata": {"name": group, "creationTimestamp": None}, "versions": versions}


def _aggregated_resource(kind: Kind) -> dict[str, Any]:
    return {
        "resource": kind.plural,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": "Namespaced" if kind.namespaced else "Cluster",
        "singularResource": kind.singular,
        "verbs": list(kind.verbs),
        "shortNames": list(kind.short_names),
        "categories": list(kind.categories),
        "subresources": [_aggregated_subresource(sub) for sub in kind.subresources],
    }


def _aggregated_subresource(sub: Subresource) -> dict[str, Any]:
    return {
        "subresource": sub.name,
        "responseKind": {"group": sub.group, "version": sub.version, "kind": sub.kind},
        "verbs": list(sub.verbs),
    }


@lru_cache(_CACHED_DOCUMENTS)
def _openapi_v2_document(served: ServedKinds) -> bytes:
    """Return the OpenAPI v2 document in protobuf, which kubectl before 1.27 fetches before it sends a manifest.

    It has no schemas, only a PATCH operation for each kind with the parameters that those clients look for. This makes
    them skip client-side validation and rely on the server, like newer clients. The schemas are in the JSON form and in
    OpenAPI v3.

    Source: OpenAPI 2.0, with the field numbers from gnostic's ``OpenAPIv2.proto``.
    """
    info = _message((1, "orchestr8"), (2, __version__))
    paths = _message(*((2, _path(kind)) for kind in served.kinds))
    return _message((1, "2.0"), (2, info), (8, paths))


def _path(kind: Kind) -> bytes:
    kind_id = msgspec.json.encode({"group": kind.group, "kind": kind.kind, "version": kind.version})
    extension = _message((1, "x-kubernetes-group-version-kind"), (2, _message((2, kind_id))))
    patch = _message(*((8, _parameter(name)) for name in _OPENAPI_V2_PARAMETERS), (13, extension))
    path = f"/{'apis' if kind.group else 'api'}/{kind.api_version}/{kind.plural}/{{name}}"
    return _message((1, path), (2, _message((8, patch))))


def _parameter(name: str) -> bytes:
    """Encode a query parameter, nested in its three wrapper messages."""
    query = _message((2, "query"), (4, name), (6, "string"))
    return _message((1, _message((2, _message((3, query))))))


def _message(*fields: tuple[int, str | bytes]) -> bytes:
    """Encode a message from (field number, value) pairs. Every value is a string or an encoded message."""
    packed = bytearray()
    for number, value in fields:
        data = value.encode() if isinstance(value, str) else value
        packed += _varint(number << 3 | 2) + _varint(len(data)) + data
    return bytes(packed)


def _varint(value: int) -> bytes:
    packed = bytearray()
    while value > 0x7F:
        packed.append(value & 0x7F | 0x80)
        value >>= 7
    packed.append(value)
    return bytes(packed)
