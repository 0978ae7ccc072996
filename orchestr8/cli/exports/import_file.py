"""The `import` command, which validates and then applies an export. A file may also go to a Kubernetes cluster."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from pathlib import Path

import click

from orchestr8.api.well_known import GROUP
from orchestr8.cli.exports.import_classes import missing_classes
from orchestr8.cli.exports.import_directory import ImportOptions, import_directory
from orchestr8.cli.exports.validation import FILE_BYTES, REJECTIONS, check_manifests, read_manifests
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.apply import apply_manifest, wait_until_served
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.errors import Forbidden, Orchestr8Error
from orchestr8.manifests import export
from orchestr8.manifests.manifest_text import Manifest


@click.command(
    "import",
    epilog="""\b
Examples:
  orchestr8 import cluster.yaml                # Import a file from `orchestr8 export`; safe to repeat
  orchestr8 import cluster.yaml --dry-run      # Only validate it
  orchestr8 import cluster.yaml --context k8s  # Import it into a Kubernetes cluster
  orchestr8 import shop/                       # Import an application with its images and data
  orchestr8 import shop/ -n trial --name shop2 --host test.example.org
""",
)
@click.argument("file", metavar="FILE | DIRECTORY")
@click.option("--dry-run", is_flag=True, help="Validate the export without changing anything.")
@click.option("--name", default="", metavar="NAME", help="With a directory: give the application another name.")
@click.option("--host", default="", metavar="HOSTNAME", help="With a directory: serve this name instead of its own.")
@click.option("--allow-host-access", is_flag=True, help="With a directory: allow host paths and privileged pods.")
@click.option("--timeout", metavar="TIME", help="With a directory: how long to wait for the pods, or 0; default: 10m.")
@with_cluster
def import_(
    cluster: Cluster, file: str, dry_run: bool, name: str, host: str, allow_host_access: bool, timeout: str | None
) -> None:
    """Import exported objects, or an application with its data.

    All objects are validated first, so an invalid file changes nothing. Objects are created or updated, never deleted.
    If an administrator imports an export, rules that are newer than its objects only cause warnings. Use - as FILE for
    standard input.

    A directory has one application, which goes to its old namespace unless you pass -n. Its import overwrites nothing,
    starts the application once its data is in place, and can be repeated after an interruption. It takes only host
    names that no other application serves.
    """
    cluster.catalogue(fresh=True)
    if file != "-" and Path(file).is_dir():
        options = ImportOptions(name, host, allow_host_access, duration_seconds(timeout or "10m"), dry_run)
        import_directory(cluster, Path(file), options)
        return
    if name or host or allow_host_access or timeout:
        raise click.UsageError("--name, --host, --allow-host-access and --timeout need an exported directory")
    with click.open_file(file, "rb") as opened:
        data = opened.read(FILE_BYTES + 1)
    manifests, is_export = read_manifests(data, "standard input" if file == "-" else file)
    manifests = _supported_manifests(cluster, manifests)
    check_manifests(cluster, manifests, is_export)
    if dry_run:
        echo(f"{printing.format_count(len(manifests), 'object')} checked, nothing changed (dry run)")
        return
    done: Counter[str] = Counter()
    rejected = _apply(cluster, manifests, done, is_export)
    # retry: their dependencies may be ready now
    rejected = _apply(cluster, [manifest for manifest, _ in rejected], done, is_export)
    for _, failure in rejected:
        failure.show()
    echo(", ".join(f"{done[verb]} {verb}" for verb in ("created", "configured", "unchanged")))
    if rejected:
        count = printing.format_count(len(rejected), "object")
        raise Failure(f"{count} could not be applied", "fix the cause and import again", rejected[0][1].exit_code)


def _supported_manifests(cluster: Cluster, manifests: list[Manifest]) -> list[Manifest]:
    """Drop what needs no import. Add the classes of k3s for orchestr8, and drop our own kinds for another target."""
    manifests = [each for each in manifests if not _is_present_namespace(cluster, each)]
    if any(resource.group == GROUP for resource in cluster.catalogue().resources):
        return [*missing_classes(cluster, manifests), *manifests]
    own = [each for each in manifests if each.api_version.startswith(f"{GROUP}/")]
    printing.print_warnings(f"skipped {each.kind} {each.name}, which only orchestr8 supports" for each in own)
    return [each for each in manifests if not each.api_version.startswith(f"{GROUP}/")]


def _is_present_namespace(cluster: Cluster, manifest: Manifest) -> bool:
    """Return whether this is an unchanged Namespace that the user may not write, as in an editor's own export."""
    if manifest.kind != "Namespace":
        return False
    with suppress(Orchestr8Error):
        placed = files.place(cluster, manifest)
        if export.as_manifest(cluster.api.get(placed.path)) == manifest.document:
            try:
                apply_manifest(cluster.api, placed, dry_run=True)
            except Forbidden:
                return True
    return False


def _apply(
    cluster: Cluster, manifests: list[Manifest], done: Counter[str], is_export: bool
) -> list[tuple[Manifest, Failure]]:
    """Apply each object, count the results in ``done``, and return the rejected objects."""
    rejected, pending = [], set()
    for manifest in manifests:
        try:
            if (kind := (manifest.api_version, manifest.kind)) not in pending:
                pending.add(kind)
                wait_until_served(cluster, manifest)
            placed = files.place(cluster, manifest)
            result = apply_manifest(cluster.api, placed, dry_run=False, is_import=is_export)
        except REJECTIONS as error:
            rejected.append((manifest, files.manifest_failure(manifest, error)))
            continue
        printing.print_warnings(result.warnings)
        done[result.verb] += 1
        echo(f"{placed.item.text} {result.verb}" + (f" in {placed.namespace}" if placed.namespace else ""))
    return rejected
