"""The `set` command, which changes fields of a workload's pod template."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import click

from orchestr8.applications.dollars import escape_dollars, unescape_dollars
from orchestr8.cli.objects.change.set_secret import secret
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.selection import SelectionOptions, with_selection_options
from orchestr8.cli.objects.workloads.pods import pod_spec_of, pod_spec_path
from orchestr8.cli.options.arguments import KeyValueChanges, parse_changes, parse_map
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import STRATEGIC
from orchestr8.errors import BadRequest, NotFound

Container = dict[str, Any]
_FIELDS = ("initContainers", "containers")
_REFERENCES = {"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"}
_NOT_IN_NAMES = re.compile(r"[^A-Za-z0-9_]")


@click.group(
    "set",
    epilog="""\b
Examples:
  orchestr8 set image deploy/web web=web:2       # Update the image of the container web
  orchestr8 set env deploy/web LEVEL=debug OLD-  # Set one variable and remove another
  orchestr8 set resources deploy/web --limits=memory=512Mi
  orchestr8 set secret db PASSWORD=s3cret        # Change one key of a Secret
""",
)
def set_() -> None:
    """Set a workload's image, environment or resources, or a Secret's keys."""


set_.add_command(secret)


@set_.command(
    epilog="""\b
Examples:
  orchestr8 set image deploy/web web=web:2                # Update one container
  orchestr8 set image deploy/web,cronjob/clean '*=web:2'  # Update all containers
  orchestr8 rollout status deploy/web                     # Wait for the rollout
"""
)
@click.argument(
    "words", nargs=-1, required=True, metavar="KIND/NAME... CONTAINER=IMAGE...", shell_complete=complete_names()
)
@with_selection_options
@with_change_options
@with_cluster
def image(cluster: Cluster, words: tuple[str, ...], selection: SelectionOptions, sender: ChangeSender) -> None:
    """Update container images."""
    change = parse_changes(words, "image")
    if not change.assigned or change.removed:
        raise BadRequest("specify at least one CONTAINER=IMAGE")
    if "*" in change.assigned and len(change.assigned) > 1:
        raise BadRequest("*=IMAGE cannot be combined with other containers")

    def changed(container: Container) -> Container:
        new_image = change.assigned.get(container["name"], change.assigned.get("*"))
        return {"image": new_image} if new_image not in (None, container.get("image")) else {}

    _patch_containers(cluster, change, selection, sender, set(change.assigned) - {"*"}, changed, "image updated")


@set_.command(
    epilog="""\b
Examples:
  orchestr8 set env deploy/web LEVEL=debug                    # Set a variable
  orchestr8 set env deploy/web LEVEL- -c web                  # Remove it from one container
  orchestr8 set env deploy/web --from=secret/db --prefix=DB_  # Add a variable for each key
  orchestr8 set env deploy/web --list                         # List the variables
"""
)
@click.argument(
    "words", nargs=-1, required=True, metavar="KIND/NAME... NAME=VALUE... NAME-...", shell_complete=complete_names()
)
@click.option("-c", "--containers", default="*", metavar="NAME", help="Change only this container; default: all.")
@click.option("-e", "--env", "more", multiple=True, metavar="NAME=VALUE", help="Variable to set; same as an argument.")
@click.option(
    "--from", "source", metavar="cm/NAME|secret/NAME", help="Set a variable for each key of this ConfigMap or Secret."
)
@click.option("--keys", multiple=True, metavar="KEYS", help="Use only these keys.")
@click.option("--prefix", default="", metavar="TEXT", help="Prefix for the names of the variables.")
@click.option("--overwrite/--no-overwrite", default=True, help="Replace existing variables.")
@click.option("--list", "listing", is_flag=True, help="Print the variables.")
@with_selection_options
@with_change_options
@with_cluster
def env(
    cluster: Cluster,
    words: tuple[str, ...],
    containers: str,
    more: tuple[str, ...],
    source: str | None,
    keys: tuple[str, ...],
    prefix: str,
    overwrite: bool,
    listing: bool,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Set and remove environment variables of containers.

    For app/NAME, values arrive as typed. For other kinds, $(NAME) and $$ are expanded, as in Kubernetes.
    """
    change = parse_changes((*words, *more), "variable")
    is_literal = bool(change.objects) and any(each.resource.is_application for each in cluster.items(change.objects))
    to_stored, to_typed = (escape_dollars, unescape_dollars) if is_literal else (str, str)
    if listing:
        for item, document in selection.workloads(cluster, change.objects):
            for field, container in _containers(pod_spec_of(document)):
                container_type = "init container" if field == "initContainers" else "container"
                click.echo(f"# {item.text}, {container_type} {container['name']}")
                for each in container.get("env") or ():
                    source = next(iter(each.get("valueFrom") or ()), "")
                    click.echo(
                        f"# {each['name']} from {source}"
                        if source
                        else f"{each['name']}={to_typed(each.get('value', ''))}"
                    )
        return
    variables: dict[str, Any] = {
        name: {"value": to_stored(value), "valueFrom": None} for name, value in change.assigned.items()
    }
    if source:
        variables |= _variables_from(cluster, source, ",".join(keys).split(",") if any(keys) else None)
    new_variables = {prefix + name: value for name, value in variables.items()}
    if not new_variables and not change.removed:
        raise BadRequest("specify the variables to change: NAME=VALUE, NAME- or --from=cm/NAME")

    def changed(container: Container) -> Container:
        if containers not in ("*", container["name"]):
            return {}
        existing = {each["name"]: each for each in container.get("env") or ()}
        if not overwrite and (taken := sorted({*new_variables} & {*existing})):
            raise BadRequest(f"container {container['name']} already has {', '.join(taken)}")
        patches: list[dict[str, Any]] = []
        for name, fields in new_variables.items():
            before = existing.get(name, {})
            if any(before.get(field) != value for field, value in fields.items()):
                patches.append({"name": name, **_replacement_patch(before, fields)})
        patches += [{"name": name, "$patch": "delete"} for name in change.removed if name in existing]
        order = [
            name for name in {**existing, **new_variables} if name not in change.removed
        ]  # keep the order, because a variable may refer to earlier ones
        return {"env": patches, "$setElementOrder/env": [{"name": name} for name in order]} if patches else {}

    named = set() if containers == "*" else {containers}
    _patch_containers(cluster, change, selection, sender, named, changed, "env updated")


@set_.command(
    epilog="""\b
Examples:
  orchestr8 set resources deploy/web --requests=cpu=100m,memory=256Mi --limits=memory=512Mi
  orchestr8 set resources deploy/web -c web --limits=cpu=2
"""
)
@click.argument("words", nargs=-1, metavar="KIND/NAME...", shell_complete=complete_names())
@click.option("-c", "--containers", default="*", metavar="NAME", help="Change only this container; default: all.")
@click.option("--requests", metavar="NAME=AMOUNT,...", help="Resource requests for each container.")
@click.option("--limits", metavar="NAME=AMOUNT,...", help="Resource limits for each container.")
@with_selection_options
@with_change_options
@with_cluster
def resources(
    cluster: Cluster,
    words: tuple[str, ...],
    containers: str,
    requests: str | None,
    limits: str | None,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Set container resource requests and limits."""
    options = {"requests": parse_map(requests), "limits": parse_map(limits)}
    new_resources = {field: amounts for field, amounts in options.items() if amounts}
    if not new_resources:
        raise BadRequest("specify --requests or --limits, for example: --requests=cpu=100m,memory=256Mi")

    def changed(container: Container) -> Container:
        return {"resources": new_resources} if containers in ("*", container["name"]) else {}

    named = set() if containers == "*" else {containers}
    _patch_containers(
        cluster, KeyValueChanges(words), selection, sender, named, changed, "resource requirements updated"
    )


@set_.command(
    epilog="""\b
Examples:
  orchestr8 set serviceaccount deploy/web robot
"""
)
@click.argument("words", nargs=-1, required=True, metavar="KIND/NAME... ACCOUNT", shell_complete=complete_names())
@with_selection_options
@with_change_options
@with_cluster
def serviceaccount(cluster: Cluster, words: tuple[str, ...], selection: SelectionOptions, sender: ChangeSender) -> None:
    """Set the service account of a workload's pods."""
    for item, document in selection.workloads(cluster, words[:-1]):
        _patch_pod_spec(cluster, sender, item, document, {"serviceAccountName": words[-1]}, "serviceaccount updated")


def _replacement_patch(before: dict[str, Any], after: dict[str, Any]) -> dict[str, Any]:
    """Return the merge patch that turns ``before`` into ``after``, in which None means an absent field."""
    patch: dict[str, Any] = {}
    for field, value in after.items():
        if isinstance(value, dict):
            value = {**dict.fromkeys(before.get(field) or ()), **value}
        if value is not None or field in before:
            patch[field] = value
    return patch


def _variables_from(cluster: Cluster, source: str, keys: Sequence[str] | None) -> dict[str, Any]:
    """Return a variable for each key of a ConfigMap or Secret. Raises BadRequest and NotFound."""
    items = cluster.items([source])
    kind = items[0].resource.kind
    if kind not in _REFERENCES or len(items) != 1 or not items[0].name:
        raise BadRequest(f"--from={source}: expected configmap/NAME or secret/NAME")
    document = cluster.get(items[0])
    available = {*(document.get("data") or {}), *(document.get("binaryData") or {})}
    if missing := [key for key in keys or () if key not in available]:
        raise NotFound(
            f"{items[0].text} has no key {', '.join(missing)}; available keys: {', '.join(sorted(available))}"
        )
    return {
        _NOT_IN_NAMES.sub("_", key).upper(): {
            "value": None,
            "valueFrom": {_REFERENCES[kind]: {"name": items[0].name, "key": key}},
        }
        for key in sorted(available)
        if keys is None or key in keys
    }


def _patch_containers(
    cluster: Cluster,
    change: KeyValueChanges,
    selection: SelectionOptions,
    sender: ChangeSender,
    named: set[str],
    changed: Callable[[Container], Container],
    done: str,
) -> None:
    """Patch the containers of each object. ``changed`` returns a container's patch, or {} for no change.

    The containers in ``named`` must exist.
    """
    for item, document in selection.workloads(cluster, change.objects):
        spec = pod_spec_of(document)
        names = [container["name"] for _, container in _containers(spec)]
        if missing := named - set(names):
            raise NotFound(
                f"{item.text} has no container {', '.join(sorted(missing))}; available containers: {', '.join(names)}"
            )
        patches: dict[str, list[Container]] = {}
        for field, container in _containers(spec):
            if patch := changed(container):
                patches.setdefault(field, []).append({"name": container["name"], **patch})
        if not patches:
            continue
        _patch_pod_spec(cluster, sender, item, document, patches, done)


def _patch_pod_spec(
    cluster: Cluster,
    sender: ChangeSender,
    item: ResourceRef,
    document: dict[str, Any],
    patch: dict[str, Any],
    done: str,
) -> None:
    for step in reversed(pod_spec_path(document)):
        patch = {step: patch}
    sender.show(item, sender.send(cluster, "PATCH", cluster.path(item), patch, content_type=STRATEGIC), done)


def _containers(spec: dict[str, Any]) -> Iterator[tuple[str, Container]]:
    return ((field, container) for field in _FIELDS for container in spec.get(field) or ())
