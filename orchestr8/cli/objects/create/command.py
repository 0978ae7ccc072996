"""The `create`, `replace` and `example` commands."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from pathlib import Path

import click

from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.delete import wait_for_deletion
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.create.new_objects import create_object
from orchestr8.cli.options.cluster import print_page_address, with_cluster, with_cluster_opener
from orchestr8.cli.output.failures import Failure, reporting_errors
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest
from orchestr8.errors import BadRequest, Orchestr8Error

# kind -> (module in this package, aliases, summary for --help)
KINDS: dict[str, tuple[str, tuple[str, ...], str]] = {
    "deployment": ("workloads", ("deploy",), "Replicated pods with rolling updates"),
    "service": ("services", ("svc",), "A stable address for pods"),
    "ingress": ("services", ("ing",), "Routes from hosts and paths to Services"),
    "configmap": ("configuration", ("cm",), "Configuration values and files"),
    "secret": ("configuration", (), "Passwords, certificates and registry credentials"),
    "namespace": ("workloads", ("ns",), "A scope for names, permissions and quotas"),
    "job": ("workloads", (), "Pods that run to completion"),
    "cronjob": ("workloads", ("cj",), "A Job on a schedule"),
    "serviceaccount": ("rbac", ("sa",), "An identity for programs"),
    "token": ("rbac", (), "A token for a service account"),
    "role": ("rbac", (), "Permissions within one namespace"),
    "rolebinding": ("rbac", (), "A grant of a role in one namespace"),
    "clusterrole": ("rbac", (), "Permissions for use in any namespace or cluster-wide"),
    "clusterrolebinding": ("rbac", (), "A grant of a ClusterRole in all namespaces"),
    "quota": ("workloads", ("resourcequota",), "A limit on a namespace's total resource usage"),
    "pdb": ("workloads", ("poddisruptionbudget",), "A limit on how many pods are evicted at once"),
    "priorityclass": ("workloads", ("pc",), "A scheduling priority"),
}
_NAMES = {other: name for name, (_, others, _) in KINDS.items() for other in (name, *others)}


class _KindGroup(click.Group):
    """A group that imports only the module of the requested kind."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(KINDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        name = _NAMES.get(cmd_name)
        if name is None:
            return None
        command: click.Command = getattr(importlib.import_module(f"{__package__}.{KINDS[name][0]}"), name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Kinds"):
            formatter.write_dl([(name, text) for name, (_, _, text) in KINDS.items()])


@click.group(
    cls=_KindGroup,
    invoke_without_command=True,
    epilog="""\b
Examples:
  # Create a Deployment with three replicas
  orchestr8 create deployment web --image=nginx --replicas=3
  # Create a ConfigMap from a file
  orchestr8 create configmap web --from-file=nginx.conf
  # Generate a manifest to edit
  orchestr8 create deployment web --image=nginx --dry-run=client -o yaml > web.yaml
  # Create the objects in a file; fails if they already exist
  orchestr8 create -f web.yaml
  # Show the options for a kind
  orchestr8 create KIND --help
""",
)
@files.with_file_options()
@click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
@with_change_options
@with_cluster_opener
@click.pass_context
def create(
    ctx: click.Context,
    open_cluster: Callable[[], Cluster],
    sources: tuple[str, ...],
    recursive: bool,
    save_config: bool,
    sender: ChangeSender,
) -> None:
    """Create objects from files or command-line arguments."""
    if ctx.invoked_subcommand is not None:
        return
    with reporting_errors():
        if not sources:
            raise BadRequest("specify what to create: a kind (see `orchestr8 create --help`) or -f FILE")
        cluster = open_cluster()
        try:
            _create_from_files(cluster, sender, manifests.read(sources, recursive=recursive), save_config)
            print_page_address(cluster)
        finally:
            cluster.close()


def _create_from_files(cluster: Cluster, sender: ChangeSender, objects: list[Manifest], save_config: bool) -> None:
    """Create the objects from manifests, continuing after a failure."""
    failed: list[Failure] = []
    for manifest in objects:
        try:
            document = files.place(cluster, manifest).document
            create_object(cluster, sender, document, is_applied=save_config, fieldValidation="Strict")
        except Orchestr8Error as error:
            failed.append(files.manifest_failure(manifest, error))
            failed[-1].show()
    if failed:
        raise SystemExit(failed[0].exit_code)


@click.command(
    epilog="""\b
Examples:
  orchestr8 replace -f web.yaml          # Replace the object; unlike apply, drop all other fields
  orchestr8 replace -f job.yaml --force  # Delete and recreate it, to change immutable fields
"""
)
@files.with_file_options(required=True)
@click.option("--force", is_flag=True, help="Delete each object, wait for the deletion, and recreate it.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="Timeout for --force.")
@click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
@with_change_options
@with_cluster
def replace(
    cluster: Cluster,
    sources: tuple[str, ...],
    recursive: bool,
    force: bool,
    timeout: str,
    save_config: bool,
    sender: ChangeSender,
) -> None:
    """Replace objects entirely with the contents of files."""
    if force and sender.is_dry:
        raise BadRequest("--force cannot be combined with --dry-run")
    deadline = cluster.clock.monotonic_seconds() + duration_seconds(timeout)
    for manifest in manifests.read(sources, recursive=recursive):
        placed = files.place(cluster, manifest)
        live = cluster.api.get(placed.path)
        document = placed.document
        if save_config:
            from orchestr8.api.apply.last_applied import with_last_applied

            document = with_last_applied(document)
        if force:
            cluster.api.request("DELETE", placed.path)
            wait_for_deletion(cluster, [(placed.item, live["metadata"]["uid"])], deadline)
            create_object(cluster, sender, document, "replaced", fieldValidation="Strict")
            continue
        version = document["metadata"].get("resourceVersion") or live["metadata"]["resourceVersion"]
        body = {**document, "metadata": {**document["metadata"], "resourceVersion": version}}
        updated = sender.send(cluster, "PUT", placed.path, body, fieldValidation="Strict")
        sender.show(placed.item, updated, "replaced")


@click.command(
    epilog="""\b
Examples:
  orchestr8 example > web.yaml              # Save the manifest to read or edit it
  orchestr8 apply -f web.yaml --wait        # Deploy it
  orchestr8 example | orchestr8 apply -f -  # Or do both in one step
"""
)
def example() -> None:
    """Print the manifest of an example application.

    It is a small website with three pods and a Service, and does not need a registry.
    """
    click.echo(Path(__file__).with_name("example.yaml").read_text(encoding="utf-8"), nl=False)
