"""Remove the Secrets that an export must not spread: replaced values, and the cluster's own credentials."""

from __future__ import annotations

from collections.abc import Iterator

import click

from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.variables import OWN_SECRET, VALUES_INFIX
from orchestr8.cli.objects.workloads.applications import list_applications
from orchestr8.cli.transport.cluster import SOURCES_PATH, Cluster
from orchestr8.compose.objects import SERVICE_LABEL
from orchestr8.manifests.export import built_in_kind
from orchestr8.manifests.user_fields import Document

_Name = tuple[str, str]  # a namespace and a name


def without_replaced_values(manifests: list[Document]) -> list[Document]:
    """Earlier versions of variables and files serve only rollbacks, and an export has no earlier revisions."""
    mentioned = _mentioned_names(manifests)
    mappings = ((namespace, each) for namespace, each in _values(manifests) if isinstance(each, dict))
    used = {(namespace, str(each.get("name")), str(each["key"])) for namespace, each in mappings if "key" in each}

    def is_replaced(manifest: Document) -> bool:
        labels = manifest["metadata"].get("labels", {}).keys()
        is_versioned = OWN_SECRET in labels or {PROJECT_LABEL, SERVICE_LABEL} <= labels
        return _is_secret(manifest) and is_versioned and _name_of(manifest) not in mentioned

    def with_used_keys(manifest: Document) -> Document:
        """A Secret of `-e` values stays for as long as any one of them is unchanged."""
        namespace, name = _name_of(manifest)
        if OWN_SECRET not in manifest["metadata"].get("labels", {}) or VALUES_INFIX not in name:
            return manifest
        return manifest | {"data": {k: v for k, v in manifest.get("data", {}).items() if (namespace, name, k) in used}}

    return [with_used_keys(each) for each in manifests if not is_replaced(each)]


def without_own_credentials(cluster: Cluster, manifests: list[Document]) -> list[Document]:
    """The keys of a backup target or a DNS provider can have any name, but no object refers to them."""
    logins, mentioned = set(_git_secrets(cluster)), _mentioned_names(manifests)

    def is_own(manifest: Document) -> bool:
        if not _is_secret(manifest):
            return False
        name = _name_of(manifest)
        has_own_type = manifest.get("type", "").startswith("orchestr8.io/")
        return has_own_type or name in logins or (name[0] == "kube-system" and name not in mentioned)

    if omitted := ["/".join(_name_of(each)) for each in manifests if is_own(each)]:
        click.echo(f"omitted the cluster's own credentials: {', '.join(omitted)}", err=True)
    return [each for each in manifests if not is_own(each)]


def _git_secrets(cluster: Cluster) -> Iterator[_Name]:
    for each in cluster.api.get(SOURCES_PATH)["items"]:
        yield from ((each["namespace"], each["spec"].get(field, "")) for field in ("secret", "decryptionSecret"))
    for app in list_applications(cluster, cluster.explicit_namespace):
        if git := app.spec.source.git:
            yield app.namespace, git.secret


def _mentioned_names(manifests: list[Document]) -> set[_Name]:
    """Return every string of the other objects, because a custom kind may name a Secret in any field."""
    return {(namespace, value) for namespace, value in _values(manifests) if isinstance(value, str)}


def _values(manifests: list[Document]) -> Iterator[tuple[str, object]]:
    """Yield every value at any depth of the objects that are not Secrets, with its object's namespace."""
    pending: list[tuple[str, object]] = [(_name_of(each)[0], each) for each in manifests if not _is_secret(each)]
    while pending:
        namespace, value = pending.pop()
        yield namespace, value
        if isinstance(value, dict | list):
            pending += ((namespace, each) for each in (value.values() if isinstance(value, dict) else value))


def _is_secret(manifest: Document) -> bool:
    return built_in_kind(manifest) == "Secret"


def _name_of(manifest: Document) -> _Name:
    return manifest["metadata"].get("namespace", ""), manifest["metadata"]["name"]
