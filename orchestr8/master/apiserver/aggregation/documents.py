"""Convert an aggregated API server's discovery documents into entries for ours. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qs

import msgspec

from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.custom.kind import version_sort_key


@dataclass(frozen=True, slots=True, eq=False)
class RemoteVersion:
    """Discovery data of one group version. Compared by identity, so that it can be part of a cache key.

    ``discovery`` is its entry in the aggregated discovery document. ``openapi_hash`` is None if it has no OpenAPI
    document.
    """

    group: str
    version: str
    discovery: dict[str, Any]
    openapi_hash: str | None = None

    @property
    def is_current(self) -> bool:
        return bool(self.discovery["freshness"] == "Current")


RemoteVersions = tuple[RemoteVersion, ...]


class _Resource(msgspec.Struct, rename="camel"):
    name: str
    singular_name: str = ""
    namespaced: bool = False
    group: str = ""
    version: str = ""
    kind: str = ""
    verbs: list[str] | None = None
    short_names: list[str] | None = None
    categories: list[str] | None = None


class _ResourceList(msgspec.Struct):
    resources: list[_Resource] | None = None


class _OpenApiIndex(msgspec.Struct):
    paths: dict[str, dict[str, str]] = {}


def by_preference(api_services: Iterable[APIService]) -> list[APIService]:
    """Sort groups by the highest group priority among their versions, and versions by their version priority."""
    ordered = sorted(
        api_services, key=lambda each: (-each.spec.version_priority, version_sort_key(each.spec.version or ""))
    )
    priorities: dict[str | None, int] = {}
    for each in ordered:
        priorities[each.spec.group] = max(priorities.get(each.spec.group, 0), each.spec.group_priority_minimum)
    return sorted(ordered, key=lambda each: (-priorities[each.spec.group], each.spec.group or ""))


def remote_version(group: str, version: str, resource_list: bytes, openapi_index: bytes) -> RemoteVersion:
    """Parse a server's documents. If the resource list is invalid, mark the version as stale, which clients report."""
    try:
        listed = msgspec.json.decode(resource_list, type=_ResourceList).resources or []
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return RemoteVersion(group, version, {"version": version, "freshness": "Stale"})
    discovery = {"version": version, "freshness": "Current", "resources": _resources(group, version, listed)}
    return RemoteVersion(group, version, discovery, _openapi_hash(openapi_index, f"apis/{group}/{version}"))


def _resources(group: str, version: str, listed: list[_Resource]) -> list[dict[str, Any]]:
    """Nest subresources under their resources. Metrics adapters list ``pods/requests`` without ``pods``."""
    resources: dict[str, dict[str, Any]] = {}
    for each in listed:
        name, _, subresource = each.name.partition("/")
        kind = {"group": each.group or group, "version": each.version or version, "kind": each.kind}
        bare = {"resource": name, "singularResource": "", "scope": "Namespaced" if each.namespaced else "Cluster"}
        entry = resources.setdefault(name, {**bare, "responseKind": dict.fromkeys(kind, ""), "verbs": []})
        if subresource:
            sub_entry = {"subresource": subresource, "responseKind": kind, "verbs": each.verbs or []}
            entry.setdefault("subresources", []).append(sub_entry)
        else:
            entry |= {"responseKind": kind, "singularResource": each.singular_name, "verbs": each.verbs or []}
            entry |= {"shortNames": each.short_names or [], "categories": each.categories or []}
    return list(resources.values())


def _openapi_hash(index: bytes, path: str) -> str | None:
    try:
        url = msgspec.json.decode(index, type=_OpenApiIndex).paths[path]["serverRelativeURL"]
    except (msgspec.MsgspecError, UnicodeDecodeError, KeyError):
        return None
    return parse_qs(url.partition("?")[2]).get("hash", [""])[0]
