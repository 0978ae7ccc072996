"""Create the objects that verbs build from their arguments, and define the commands below `create`."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable, Iterable
from typing import Any

import click

from orchestr8.cli.changes import ChangeSender, with_change_options
from orchestr8.cli.cluster import Cluster, ResourceRef, with_cluster
from orchestr8.cli.http import MERGE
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
    """Create an object and return it as the server has it; in a dry run of the client return what would be sent.

    ``done`` is printed behind its name, None prints nothing. ``is_applied`` leaves the annotation that a later `apply`
    compares with.
    """
    resource = cluster.by_kind(document["apiVersion"], document["kind"])
    if resource is None:
        raise BadRequest(f"this cluster serves no {document['kind']} of {document['apiVersion']}")
    metadata = document["metadata"]
    namespace = metadata.get("namespace") or cluster.namespace
    if resource.namespaced and (cluster.namespace_asked or not sender.is_local):
        document = {**document, "metadata": {**metadata, "namespace": namespace}}
    if is_applied:
        from orchestr8.api.apply.last_applied import with_last_applied

        document = with_last_applied(document)
    if not sender.is_local:
        document = sender.send(cluster, "POST", cluster.path(ResourceRef(resource, "", namespace)), document, **query)
    made = ResourceRef(resource, document["metadata"].get("name", ""), namespace)
    cluster.applied.append(made)
    if done is not None:
        sender.show(made, document, done)
    return document


def with_overrides(document: Document, overrides: str | None, content_type: str = MERGE) -> Document:
    """Apply the patch of --overrides, JSON text of the given content type. Raises BadRequest."""
    if not overrides:
        return document
    from orchestr8.api import kinds
    from orchestr8.api.patch import apply_patch

    try:
        change = json.loads(overrides)
    except ValueError as error:
        raise BadRequest(f"--overrides is not JSON: {error}") from error
    return apply_patch(content_type, kinds.by_name(document["kind"]).cls, document, change)


def container_name_for(image: str) -> str:
    """Return a container name for an image: ``web`` for ``registry:5000/team/web:2@sha256:..``."""
    name = image.rpartition("/")[2].partition("@")[0].partition(":")[0]
    return "".join(char if char.isalnum() else "-" for char in name.lower()).strip("-")


def creates(name: str, examples: str) -> Callable[[Callable[..., Document]], click.Command]:
    """Return a decorator that makes a command of a function which builds an object.

    ``examples`` has a line for each.
    """

    def with_options(function: Callable[..., Document]) -> click.Command:
        @click.command(
            name, epilog="\b\nExamples:\n" + "\n".join(f"  orchestr8 create {line}" for line in examples.splitlines())
        )
        @click.option("--save-config", is_flag=True, help="Save the configuration for a later `apply`.")
        @with_change_options
        @with_cluster
        @functools.wraps(function)
        def run(cluster: Cluster, sender: ChangeSender, save_config: bool, **options: Any) -> None:
            create_object(cluster, sender, function(cluster, **options), is_applied=save_config)

        return run

    return with_options


def split_values(values: Iterable[str]) -> list[str]:
    """Return the values of an option that is given several times, or once with commas."""
    return [part for value in values for part in value.split(",") if part]


def number_or_name(text: str) -> int | str:
    return int(text) if text.isdecimal() else text
