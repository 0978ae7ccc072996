"""The `set secret` command, which changes single keys of a Secret."""

from __future__ import annotations

import base64
import contextlib
import functools
import os
from collections.abc import Callable, Iterator
from shlex import quote

import click

from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.objects import APPLICATION_LABEL, Document
from orchestr8.applications.variables import variable_references, variable_sources
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.env_files import read_env_files
from orchestr8.cli.objects.workloads.pods import pod_spec_of
from orchestr8.cli.options.arguments import parse_changes
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import BadRequest, Forbidden, NotFound


@click.command(
    epilog="""\b
Examples:
  orchestr8 set secret db PASSWORD=s3cret OLD-  # Set one key and remove another
  orchestr8 set secret db --env-file .env       # Set the keys in a .env file
"""
)
@click.argument("name", shell_complete=complete_names("secrets"))
@click.argument("words", nargs=-1, metavar="KEY=VALUE... KEY-...")
@click.option("--env-file", multiple=True, metavar="FILE", help="Set the variables of a file, read as Compose does.")
@with_change_options
@with_cluster
def secret(
    cluster: Cluster, name: str, words: tuple[str, ...], env_file: tuple[str, ...], sender: ChangeSender
) -> None:
    """Set and remove keys of a Secret, and keep its other keys."""
    if not (words or env_file) or any("=" not in each[1:] and not each.endswith("-") for each in words):
        raise BadRequest("specify each change as KEY=VALUE or KEY-, or use --env-file")  # a word may be a value
    change, item = parse_changes(words, "key"), ResourceRef(cluster.find("secrets"), name.removeprefix("secret/"))
    values = {**read_env_files(env_file), **change.assigned}
    wanted = {key: base64.b64encode(os.fsencode(value)).decode() for key, value in values.items()}
    document = cluster.get(item)
    current = document.get("data") or {}
    data = {key: each for key, each in (wanted | dict.fromkeys(change.removed)).items() if each != current.get(key)}
    if data:
        document = sender.send(cluster, "PATCH", cluster.path(item), {"data": data}, content_type=MERGE)
    sender.show(item, document, "updated" if data else "unchanged")
    if not sender.is_dry:
        for advice in _advice(cluster, item.name, set(data)) if data else ():
            echo(advice, err=True)


def _advice(cluster: Cluster, name: str, keys: set[str]) -> Iterator[str]:
    """Say how to restart each workload whose variables come from these keys. Cron jobs read them at each run."""

    @functools.cache
    def find_source(kind: str, other: str) -> Document | None:
        if (kind, other) == ("Secret", name):
            return {"data": dict.fromkeys(keys)}
        with contextlib.suppress(Forbidden, NotFound):
            return cluster.get(ResourceRef(cluster.find(kind.lower()), other))
        return None

    for kind in ("deployment", "statefulset", "daemonset"):
        workloads: list[Document] = []
        with contextlib.suppress(Forbidden):
            workloads = list(cluster.list(cluster.find(kind), cluster.namespace))
        for each in workloads:
            what, labels = f"{kind}/{each['metadata']['name']}", each["metadata"].get("labels") or {}
            uses = sorted(set(_uses(pod_spec_of(each | {"kind": kind}), name, keys, find_source)))
            yield from (f"{what} does not use the new {key}, because {why}" for key, why in uses if why)
            if not all(why for _, why in uses):
                application = labels.get(FOLLOWS) or labels.get(APPLICATION_LABEL)
                how = f"deploy {application} again, or run" if application else "run"
                command = f"orchestr8 rollout restart {quote(what)} -n {cluster.namespace}"
                yield f"{what} keeps the old value until you {how}: {command}"


def _uses(
    pod: Document, name: str, keys: set[str], find_source: Callable[[str, str], Document | None]
) -> Iterator[tuple[str, str]]:
    """Yield each of the Secret's keys that a container refers to, and why it has no effect there, or ""."""
    for container in (*pod.get("initContainers", ()), *pod["containers"]):
        references = variable_references({"spec": {"containers": [container]}})
        used = {key for *source, key in references if source == ["Secret", name]}
        yield from ((key, "") for key in keys & used)
        direct = {each["name"] for each in container.get("env", ())}
        for variable, sources in variable_sources(container, find_source).items() if None in used else ():
            kind, last, _ = sources[-1]
            why = "" if (kind, last) == ("Secret", name) else f"{kind.lower()} {last} also sets it"
            why = "it is also set directly" if variable in direct else why
            yield from ((key, why) for *source, key in sources if source == ["Secret", name] and key not in used)
