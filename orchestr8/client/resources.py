"""Lookup of a cluster's resources by name, and their API paths.

The list comes from the server's discovery documents (Kubernetes, "Discovery API", aggregated form), so the client knows
every kind that the cluster serves, under all of its names.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlencode

from orchestr8.errors import BadRequest

DISCOVERY_PATHS = ("/api", "/apis")
DISCOVERY_ACCEPT = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json"
TABLE_ACCEPT = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"


@dataclass(frozen=True, slots=True)
class Resource:
    """A resource that the cluster serves."""

    group: str
    version: str
    plural: str
    kind: str
    namespaced: bool
    singular: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    verbs: tuple[str, ...] = ()

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def is_application(self) -> bool:
        """Return whether this is orchestr8's Application. Argo CD has a kind with the same names."""
        return (self.group, self.plural) == ("ops.orchestr8.io", "applications")

    @property
    def full_name(self) -> str:
        """Return the name used by `-o name` and in result lines, such as ``deployment.apps``."""
        name = self.singular or self.kind.lower()
        return f"{name}.{self.group}" if self.group else name

    def path(self, namespace: str | None = None, name: str = "", subresource: str = "") -> str:
        """Return the API path. Omit ``namespace`` for all namespaces or for a cluster-scoped kind."""
        parts = ["apis", self.group, self.version] if self.group else ["api", self.version]
        if self.namespaced and namespace is not None:
            parts += ["namespaces", namespace]
        parts.append(self.plural)
        parts += [part for part in (name, subresource) if part]
        return "/" + "/".join(quote(part, safe="") for part in parts)


def with_query(path: str, query: dict[str, Any]) -> str:
    """Append a query string to a path. None, "" and False are omitted, and True becomes ``true``."""
    parameters = {
        key: "true" if value is True else value for key, value in query.items() if value not in (None, "", False)
    }
    return f"{path}?{urlencode(parameters)}" if parameters else path


class Catalogue:
    """All resources of one cluster, indexed by each of their names.

    If several groups use a name, the core group or our Application wins. If several versions use it, the first wins.
    """

    def __init__(self, resources: Iterable[Resource]) -> None:
        self.resources = tuple(sorted(resources, key=lambda resource: resource.group != ""))
        self._by_name: dict[str, Resource] = {}
        for resource in sorted(self.resources, key=lambda resource: not resource.is_application):
            names = [resource.plural, resource.singular, resource.kind.lower(), *resource.short_names]
            for name in filter(None, names):
                self._by_name.setdefault(name, resource)
                if resource.group:
                    self._by_name.setdefault(f"{name}.{resource.group}", resource)
                    self._by_name.setdefault(f"{name}.{resource.version}.{resource.group}", resource)

    def find(self, name: str) -> Resource:
        """Return the resource with this name. Raises BadRequest with a suggestion."""
        resource = self._by_name.get(name.lower())
        if resource is None:
            import difflib  # imported late: it takes a millisecond and is only needed for typos

            similar = difflib.get_close_matches(name.lower(), self._by_name, n=1)
            hint = f"did you mean {similar[0]}?" if similar else "the kind comes first, as in `get pod NAME`"
            raise BadRequest(f"unknown kind {name!r}: {hint}")
        return resource

    def find_all(self, names: str) -> list[Resource]:
        """Return the resources for a list such as ``pods,svc`` or a category such as ``all``."""
        resources: dict[str, Resource] = {}
        for name in filter(None, names.split(",")):
            members = [resource for resource in self.resources if name in resource.categories]
            for resource in members or [self.find(name)]:
                resources.setdefault(resource.full_name, resource)
        return list(resources.values())

    def by_kind(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource for a kind, or None if the cluster does not serve it in that version."""
        return next((each for each in self.resources if (each.api_version, each.kind) == (api_version, kind)), None)

    def plurals(self) -> list[str]:
        return [resource.plural for resource in self.resources]


def parse(documents: Iterable[Any]) -> Catalogue:
    """Parse the responses from DISCOVERY_PATHS. Raises BadRequest if they are not discovery documents."""
    try:
        return Catalogue(resource for document in documents for resource in _resources(document))
    except (KeyError, TypeError, AttributeError) as error:
        raise BadRequest(f"cannot parse the server's discovery document: {error!r}") from error


def _resources(document: Any) -> Iterable[Resource]:
    """Yield the resources of all versions, the server's preferred version first."""
    for group in document["items"]:
        for version in group["versions"]:
            for each in version.get("resources", ()):
                if not each.get("verbs"):
                    continue
                yield Resource(
                    group=group.get("metadata", {}).get("name", ""),
                    version=version["version"],
                    plural=each["resource"],
                    kind=each["responseKind"]["kind"],
                    namespaced=each.get("scope") == "Namespaced",
                    singular=each.get("singularResource", ""),
                    short_names=tuple(each.get("shortNames", ())),
                    categories=tuple(each.get("categories", ())),
                    verbs=tuple(each["verbs"]),
                )
