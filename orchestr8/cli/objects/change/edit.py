"""The `edit` and `patch` commands."""

from __future__ import annotations

import json
import math
import os
import re
import shlex
import shutil
import tempfile
from pathlib import Path
from typing import Any

import click

from orchestr8.cli.objects.changes import ChangeSender, send_change, with_change_options
from orchestr8.cli.objects.files import read_bytes
from orchestr8.cli.objects.selection import SelectionOptions, with_file_selection
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure, failure
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import JSON_PATCH, MERGE, STRATEGIC
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest
from orchestr8.client.resources import Resource
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error
from orchestr8.manifests import yaml_values
from orchestr8.util.programs import run_program

Document = dict[str, Any]
Found = dict[tuple[str, str, str, str], tuple[ResourceRef, Document]]
_HEADER = """\
# Edit the object below and save the file. Lines that start with '#' are ignored. An unchanged file cancels the edit.
# If an error occurs, this file is reopened with the error message.
#
"""
_EDITORS = ("editor", "vi", "nano")
_COMMENTS = re.compile(r"\A(?:#.*\n)+")
_TYPES = {"strategic": STRATEGIC, "merge": MERGE, "json": JSON_PATCH}


@click.command(
    epilog="""\b
Examples:
  orchestr8 edit deploy/web
  orchestr8 edit clustersettings cluster
  EDITOR=nano orchestr8 edit cm web -o json
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME...", shell_complete=complete_names())
@click.option(
    "-o",
    "--output",
    "output_format",
    type=OutputFormatType(("yaml", "json")),
    help="Format for editing and for printing the changed objects.",
)
@click.option("--subresource", type=click.Choice(("status",)), help="Change this subresource.")
@click.option("--output-patch", "with_patch", is_flag=True, help="Print the patch that was sent.")
@with_file_selection
@with_cluster
def edit(
    cluster: Cluster,
    what: tuple[str, ...],
    output_format: OutputFormat | None,
    subresource: str | None,
    with_patch: bool,
    selection: SelectionOptions,
) -> None:
    """Edit objects in an editor."""
    name, sender = output_format.name if output_format else "yaml", ChangeSender(output_format, "none")
    objects = {
        _identity(document): (item, printing.without_managers(document))
        for item, document in selection.objects(cluster, what)
    }
    documents = [document for _, document in objects.values()]
    shown_document = documents[0] if len(documents) == 1 else {"apiVersion": "v1", "kind": "List", "items": documents}
    first = text = (
        yaml_values.dump(shown_document)
        if name == "yaml"
        else json.dumps(shown_document, indent=4, ensure_ascii=False) + "\n"
    )
    head = _HEADER
    while True:
        saved, path = edit_text(head + text, f".{name}")
        # preserve line numbers for error messages
        bare = _COMMENTS.sub(lambda match: "\n" * match[0].count("\n"), saved)
        now = bare.lstrip("\n")
        if now == text and head != _HEADER:
            raise Failure("nothing was changed", f"your edits are saved in {path}")
        if not now.strip() or now == first:
            path.unlink()
            click.echo("Edit cancelled, " + ("no changes made." if now.strip() else "saved file was empty."), err=True)
            return
        try:
            _save(cluster, sender, objects, manifests.parse(bare.encode(), str(path)), subresource or "", with_patch)
        except Conflict as error:
            raise Failure(
                error.message, f"run the edit again; your edits are saved in {path}", failure(error).exit_code
            ) from error
        except Orchestr8Error as error:
            reported = failure(error)
            reported.show()
            head = (
                "".join(f"# {line}\n" for line in f"{reported.message}\n{reported.hint}".strip().splitlines()) + "#\n"
            )
            text = now
            path.unlink()
            continue
        path.unlink()
        return


def _save(
    cluster: Cluster, sender: ChangeSender, objects: Found, saved: list[Manifest], subresource: str, with_patch: bool
) -> None:
    """Send each changed object. Objects that were already saved are not resent after the editor reopens."""
    for manifest in saved:
        if _identity(manifest.document) not in objects:
            raise BadRequest("apiVersion, kind, name and namespace identify the object and cannot be changed")
    for manifest in saved:
        identity = _identity(manifest.document)
        item, before = objects[identity]
        patch = merge_patch_between(before, manifest.document)
        if not patch:
            continue
        updated = send_change(cluster, sender, item, before, patch, subresource)
        objects[identity] = (item, manifest.document)
        if with_patch:
            click.echo(f"Patch: {json.dumps(patch, ensure_ascii=False)}")
        sender.show(item, updated, "edited")


def _identity(document: Document) -> tuple[str, str, str, str]:
    metadata = document["metadata"]
    return document["apiVersion"], document["kind"], metadata.get("namespace", ""), metadata.get("name", "")


@click.command(
    epilog="""\b
Examples:
  orchestr8 patch node w1 -p '{"spec":{"unschedulable":true}}'
  orchestr8 patch deploy web -p 'spec: {template: {spec: {containers: [{name: web, image: "web:2"}]}}}'
  orchestr8 patch clustersettings cluster --type merge -p 'spec: {network: {mtu: 1400}}'
  orchestr8 patch deploy web --type json -p '[{"op":"remove","path":"/spec/template/spec/nodeSelector"}]'
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME...", shell_complete=complete_names())
@click.option("-p", "--patch", "text", metavar="PATCH", help="Patch as JSON or YAML.")
@click.option("--patch-file", metavar="FILE", help="File with the patch.")
@click.option(
    "--type",
    "kind",
    type=click.Choice(tuple(_TYPES), case_sensitive=False),
    default="strategic",
    show_default=True,
    help="'strategic' merges lists by key; 'merge' replaces them (for custom resources); 'json' is a JSON Patch.",
)
@click.option("--subresource", type=click.Choice(("status", "scale", "resize")), help="Change this subresource.")
@with_file_selection
@with_change_options
@with_cluster
def patch(
    cluster: Cluster,
    what: tuple[str, ...],
    text: str | None,
    patch_file: str | None,
    kind: str,
    subresource: str | None,
    selection: SelectionOptions,
    sender: ChangeSender,
) -> None:
    """Update fields of objects with a patch."""
    if (text is None) == (patch_file is None):
        raise BadRequest("specify exactly one of -p PATCH and --patch-file FILE")
    change = manifests.value(text.encode() if text is not None else read_bytes(str(patch_file)), patch_file or "-p")
    for item, before in selection.objects(cluster, what):
        path = cluster.path(item, subresource or "")
        after = sender.send(cluster, "PATCH", path, change, content_type=_TYPES[kind])
        if after["kind"] != before["kind"]:  # --subresource scale returns another kind
            group, _, version = after["apiVersion"].rpartition("/")
            item = ResourceRef(Resource(group, version, "", after["kind"], namespaced=True), item.name)
        sender.show(item, after, "patched (no change)" if after == before else "patched")


def edit_text(text: str, suffix: str) -> tuple[str, Path]:
    """Open ``text`` in the user's editor. Return the result and its file, which only the user can read.

    Raises Failure.
    """
    command = shlex.split(os.environ.get("KUBE_EDITOR") or os.environ.get("EDITOR") or "")
    if not command:
        command = [name for name in _EDITORS if shutil.which(name)][:1]
    if not command:
        raise Failure("no editor found", "set one, for example: export EDITOR=nano")
    descriptor, name = tempfile.mkstemp(prefix="orchestr8-edit-", suffix=suffix)
    path = Path(name)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    try:
        returncode = run_program([*command, name], seconds=math.inf, stdin=None, stdout=None, stderr=None).returncode
    except OSError as error:
        path.unlink()
        raise Failure(
            f"editor {command[0]}: {error.strerror}", "choose another editor, for example: export EDITOR=nano"
        ) from error
    if returncode:
        path.unlink()
        raise Failure(f"editor {command[0]} exited with code {returncode}: nothing was changed")
    return path.read_text(encoding="utf-8"), path


def merge_patch_between(before: Document, after: Document) -> Document:
    """Return the merge patch that turns ``before`` into ``after``, {} if they are equal."""
    patch: Document = {key: None for key, value in before.items() if value is not None and after.get(key) is None}
    for key, value in after.items():
        current = before.get(key)
        if isinstance(value, dict) and isinstance(current, dict):
            if nested := merge_patch_between(current, value):
                patch[key] = nested
        elif value is not None and value != current:
            patch[key] = value
    return patch
