"""The --from option of `run` and `create`, which takes the image and variables of a Deployment."""

from __future__ import annotations

from collections.abc import Iterable

import click

from orchestr8.applications.dollars import escape_dollars
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.objects import Document
from orchestr8.cli.objects.workloads.applications import main_workload
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest

from_option = click.option("--from", "source", metavar="deploy/NAME", help="Use this Deployment's image and variables.")


def read_source(cluster: Cluster, source: str | None, *, has_image: bool) -> Document | None:
    """Return the Deployment that --from names, or None if --image was given instead. Raises BadRequest."""
    if (source is not None) == has_image:
        raise click.UsageError("specify exactly one of --image IMAGE and --from deploy/NAME")
    if source is None:
        return None
    kind, _, name = source.rpartition("/")
    item = main_workload(cluster, ResourceRef(cluster.find(kind or "deployments"), name)) if name else None
    if item is None or item.resource.kind != "Deployment":
        raise BadRequest("--from must have the form deploy/NAME or app/NAME")
    return cluster.get(item)


def as_typed(cluster: Cluster, source: str | None, texts: Iterable[str]) -> tuple[str, ...]:
    """For app/NAME, keep a command or variables from being expanded. Other sources have Kubernetes' meaning."""
    kind = (source or "").rpartition("/")[0]
    return tuple(map(escape_dollars, texts) if kind and cluster.find(kind).is_application else texts)


def follower_labels(deployment: Document) -> dict[str, str]:
    """Return the labels with which a workload follows the Deployment. Raises BadRequest."""
    metadata = deployment["metadata"]
    if followed := (metadata.get("labels") or {}).get(FOLLOWS):
        raise BadRequest(f"{metadata['name']} follows another Deployment: use --from deploy/{followed}")
    return {FOLLOWS: metadata["name"]}
