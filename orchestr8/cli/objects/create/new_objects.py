"""Creation of objects that commands build from their arguments, and the decorator for `create` subcommands."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable, Iterable
from typing import Any

import click

from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import BadRequest

Document = dict[str, Any]


def create_object(
    cluster: Cluster,
    sender: ChangeSender,
    document: Document,
    done: str | None = "created",
    *,
    is_applied: bool = False,
    **query: Any,
) -> Document:
    """Create an object and return the server's version, or in a client dry run the object that would be sent.

    ``done`` is printed after its name, unless it is None. ``is_applied`` adds the last-applied annotation.
    """
    resource = cluster.by_kind(document["apiVersion"], document["kind"])
    if resource is None:
        raise BadRequest(f"the cluster does not serve {document['kind']} in {document['apiVersion']}")
    metadata = document["metadata"]
    namespace = metadata.get("namespace") or cluster.namespace
    if resource.namespaced and (cluster.explicit_namespace or not sender.is_local):
        document = {**document, "metadata": {**metadata, "namespace": namespace}}
    if is_applied:
        from orchestr8.api.apply.last_applied import with_last_applied

        document = with_last_applied(document)
    if not sender.is_local:
        document = sender.send(cluster, "POST", cluster.path(ResourceRef(resource, "", namespace)), document, **query)
    created = ResourceRef(resource, document["metadata"].get("name", ""), namespace)
    cluster.applied.append(created)
    if done is not None:
        sender.show(created, document, done)
    return document


def with_overrides(document: Document, overrides: str | None, content_type: str = MERGE) -> Document:
    """Apply the JSON text of --overrides as a patch of the given content type. Raises BadRequest."""
    if not overrides:
        return document
    from orchestr8.api import kinds
    from orchestr8.api.patch import apply_patch

    try:
        change = json.loads(overrides)
    except ValueError as error:
        raise BadRequest(f"--overrides is not valid JSON: {error}") from error
    return apply_patch(content_type, kinds.by_name(document["kind"]).cls, document, change)


def container_name_for(image: str) -> str:
    """Return a container name for an image: ``web`` for ``registry:5000/team/web:2@sha256:..``."""
    name = image.rpartition("/")[2].partition("@")[0].partition(":")[0]
    return "".join(char if char.isalnum() else "-" for char in name.lower()).strip("-")


def creates(
    name: str, examples: str, *, with_sender: bool = False
) -> Callable[[Callable[..., Document]], click.Command]:
    """Return a decorator that turns a function that builds an object into a `create` subcommand.

    ``examples`` has one example per line. A function ``with_sender`` also receives the ChangeSender as ``sender``.
    """

    def with_options(function: Callable[..., Document]) -> click.Command:
        @click.command(
            name,
            epilog="\b\nExamples:\n"
            + "\n".join(f"  orchestr8 create {arguments}" for arguments in examples.splitlines()),
        )
        @click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
        @with_change_options
        @with_cluster
        @functools.wraps(function)
        def run(cluster: Cluster, sender: ChangeSender, save_config: bool, **options: Any) -> None:
            options |= {"sender": sender} if with_sender else {}
            create_object(cluster, sender, function(cluster, **options), is_applied=save_config)

        return run

    return with_options


def split_values(values: Iterable[str]) -> list[str]:
    """Return the values of an option that may be repeated or comma-separated."""
    return [part for value in values for part in value.split(",") if part]


def number_or_name(text: str) -> int | str:
    return int(text) if text.isdecimal() else text
