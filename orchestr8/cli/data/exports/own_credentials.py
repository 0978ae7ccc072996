"""Remove the Secrets with which orchestr8 itself logs in from an export that is meant for someone else."""

from __future__ import annotations

from collections.abc import Iterator

import click

from orchestr8.applications.boundary import Ref, outline_of
from orchestr8.cli.objects.workloads.applications import list_applications
from orchestr8.cli.transport.cluster import SOURCES_PATH, Cluster
from orchestr8.manifests.export import built_in_kind
from orchestr8.manifests.user_fields import Document

_SYSTEM = "kube-system"


def without_own_credentials(cluster: Cluster, manifests: list[Document]) -> list[Document]:
    """The keys of backup targets and DNS providers can have any name, but no workload of kube-system uses them."""
    logins = set(_git_secrets(cluster))
    in_system = (each for each in manifests if each["metadata"].get("namespace") == _SYSTEM and built_in_kind(each))
    used = {ref for each in in_system for ref in outline_of(each).uses}

    def is_own(manifest: Document) -> bool:
        namespace, name = manifest["metadata"].get("namespace"), manifest["metadata"]["name"]
        return built_in_kind(manifest) == "Secret" and (
            manifest.get("type", "").startswith("orchestr8.io/")
            or (namespace, name) in logins
            or (namespace == _SYSTEM and Ref("Secret", name) not in used)
        )

    if omitted := [each["metadata"] for each in manifests if is_own(each)]:
        names = ", ".join(f"{each['namespace']}/{each['name']}" for each in omitted)
        click.echo(f"omitted the cluster's own credentials: {names}", err=True)
    return [each for each in manifests if not is_own(each)]


def _git_secrets(cluster: Cluster) -> Iterator[tuple[str, str]]:
    for each in cluster.api.get(SOURCES_PATH)["items"]:
        yield from ((each["namespace"], each["spec"].get(field, "")) for field in ("secret", "decryptionSecret"))
    for app in list_applications(cluster, cluster.explicit_namespace):  # it keeps its source's login after a removal
        if git := app.spec.source.git:
            yield app.namespace, git.secret
