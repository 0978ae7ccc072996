"""The `diff` command, which compares objects with the host's diff program."""

from __future__ import annotations

import math
import os
import shlex
from pathlib import Path
from typing import Any

import click

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.apply import apply_manifest
from orchestr8.cli.objects.files import PlacedManifest
from orchestr8.cli.objects.inspect import history_requests as history
from orchestr8.cli.options.cluster import print_page_address, with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure, failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client import manifests
from orchestr8.errors import NotFound, Orchestr8Error
from orchestr8.manifests import diff as differences
from orchestr8.manifests import yaml_values
from orchestr8.util.programs import run_program
from orchestr8.util.trees import temporary_directory

Document = dict[str, Any]
_DIFFERENT, _NOT_COMPARED = 1, 2  # the exit codes of diff(1)


@click.command(
    epilog="""\b
Examples:
  # Show what apply would change; exit with code 1 if anything would
  orchestr8 diff -f web.yaml
  # Use another diff program
  KUBECTL_EXTERNAL_DIFF="colordiff -u -N" orchestr8 diff -f manifests/ -R
  # Show the last change to an object; --revision N shows an earlier one
  orchestr8 diff deploy/web
"""
)
@click.argument("what", nargs=-1, metavar="[KIND/NAME]", shell_complete=complete_names())
@click.option(
    "--revision", type=click.IntRange(1), metavar="N", help="Revision number from `history`; default: the latest."
)
@files.with_file_options()
@files.ignore_apply_flags
@with_cluster
def diff(
    cluster: Cluster, what: tuple[str, ...], revision: int | None, sources: tuple[str, ...], recursive: bool
) -> None:
    """Show what `apply` would change, or what a past revision changed."""
    if bool(what) == bool(sources) or (sources and revision):
        raise click.UsageError("specify either -f FILE, or KIND/NAME with an optional --revision")
    with temporary_directory("orchestr8-diff-") as directory:
        old, new = (directory / name for name in (("LIVE", "MERGED") if sources else ("BEFORE", "AFTER")))
        for subdirectory in (old, new):
            subdirectory.mkdir()
        try:
            if what:
                _write_revision(cluster, history.one_object(cluster, what), revision, old, new)
            for manifest in manifests.read(sources, recursive=recursive) if sources else ():
                _write_live_and_merged(cluster, files.place(cluster, manifest), old, new)
        except Orchestr8Error as error:  # exit code 1 is reserved for "there are differences"
            reported = failure(error)
            raise Failure(reported.message, reported.hint, max(reported.exit_code, _NOT_COMPARED)) from error
        command = shlex.split(os.environ.get("KUBECTL_EXTERNAL_DIFF") or "diff -u -N")
        try:
            result = run_program(
                [*command, old.name, new.name], seconds=math.inf, cwd=directory, stdin=None, stderr=None
            )
        except OSError as error:
            raise Failure(f"{command[0]}: {error.strerror}", "install diffutils", _NOT_COMPARED) from error
    click.echo(result.stdout, nl=False)
    print_page_address(cluster)
    raise SystemExit(result.returncode)


def _write_revision(cluster: Cluster, item: ResourceRef, revision: int | None, old: Path, new: Path) -> None:
    """Write the object before and after a revision, by default the latest one."""
    if revision is None:
        page = history.request_history(cluster, "history/revisions", item, limit=1)
        if not page["entries"]:
            raise NotFound(f"{item.text} has not changed in the last {page['keptDays']} days")
        revision = page["entries"][0]["revision"]
    texts = history.request_history(cluster, "history/diff", item, revision=revision)
    for directory, text in ((old, texts["before"]), (new, texts["after"])):
        (directory / f"{item.resource.kind}.{revision}".replace("/", "_")).write_text(text, encoding="utf-8")


def _write_live_and_merged(cluster: Cluster, placed: PlacedManifest, live: Path, merged: Path) -> None:
    """Write the live and the merged object to files of the same name."""
    try:
        before = cluster.api.get(placed.path)
    except NotFound:
        before = None
    applied = apply_manifest(cluster.api, placed, dry_run=True)
    printing.print_warnings(applied.warnings)
    group, _, version = placed.manifest.api_version.rpartition("/")
    parts = (group, version, placed.manifest.kind, placed.namespace, placed.item.name)
    name = ".".join(filter(None, parts)).replace("/", "_")
    documents = differences.mask_secrets(before and _comparable(before), _comparable(applied.value))
    for directory, document in zip((live, merged), documents, strict=True):
        if document is not None:
            (directory / name).write_text(yaml_values.dump(document), encoding="utf-8")


def _comparable(document: Document) -> Document:
    """Return the object without managedFields and the last-applied annotation, which manifests do not have."""
    visible: Document = printing.without_managers(document)
    annotations = {**(visible["metadata"].get("annotations") or {})}
    annotations.pop(LAST_APPLIED, None)
    metadata = {key: value for key, value in visible["metadata"].items() if key != "annotations"}
    return {**visible, "metadata": {**metadata, **({"annotations": annotations} if annotations else {})}}
