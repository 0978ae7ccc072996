"""Create and replace objects from files or from a few words, and print an example, for `create`, `replace`,
`example`."""

from __future__ import annotations

import importlib
import time
from collections.abc import Callable
from pathlib import Path

import click

from orchestr8.cli import files
from orchestr8.cli.changes import ChangeSender, with_change_options
from orchestr8.cli.cluster import (
    Cluster,
    duration_seconds,
    print_page_address,
    reporting_errors,
    with_cluster,
    with_cluster_opener,
)
from orchestr8.cli.failures import Failure
from orchestr8.cli.new_objects import create_object
from orchestr8.cli.verbs.delete import wait_gone
from orchestr8.client import manifests
from orchestr8.client.manifests import Manifest
from orchestr8.errors import BadRequest, Orchestr8Error

# name -> (its module verbs/create_..., its other names, one line for --help)
KINDS: dict[str, tuple[str, tuple[str, ...], str]] = {
    "deployment": ("workloads", ("deploy",), "Replicated pods with rolling updates"),
    "service": ("services", ("svc",), "A stable address for pods"),
    "ingress": ("services", ("ing",), "Routes from hosts and paths to Services"),
    "configmap": ("configuration", ("cm",), "Configuration values and files"),
    "secret": ("configuration", (), "Passwords, certificates, logins for registries"),
    "namespace": ("workloads", ("ns",), "A scope for names, rights and quotas"),
    "job": ("workloads", (), "Pods that run until they have succeeded"),
    "cronjob": ("workloads", ("cj",), "A Job on a schedule"),
    "serviceaccount": ("rbac", ("sa",), "An account for programs"),
    "token": ("rbac", (), "A token of a service account"),
    "role": ("rbac", (), "Rules for one namespace"),
    "rolebinding": ("rbac", (), "Grants a role in one namespace"),
    "clusterrole": ("rbac", (), "Rules for all namespaces, or for use in single ones"),
    "clusterrolebinding": ("rbac", (), "Grants a ClusterRole in all namespaces"),
    "quota": ("workloads", ("resourcequota",), "A limit on what a namespace uses in total"),
    "pdb": ("workloads", ("poddisruptionbudget",), "A limit on how many pods are evicted at once"),
    "priorityclass": ("workloads", ("pc",), "A priority for scheduling"),
}
_NAMES = {other: name for name, (_, others, _) in KINDS.items() for other in (name, *others)}


class _Kinds(click.Group):
    """Load only the kind that was typed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(KINDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        name = _NAMES.get(cmd_name)
        if name is None:
            return None
        command: click.Command = getattr(importlib.import_module(f"orchestr8.cli.verbs.create_{KINDS[name][0]}"), name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Kinds"):
            formatter.write_dl([(name, text) for name, (_, _, text) in KINDS.items()])


@click.group(
    cls=_Kinds,
    invoke_without_command=True,
    epilog="""\b
Examples:
  orchestr8 create deployment web --image=nginx --replicas=3
  orchestr8 create configmap web --from-file=nginx.conf
  orchestr8 create deployment web --image=nginx --dry-run=client -o yaml > web.yaml    a manifest to begin with
  orchestr8 create -f web.yaml                                                          fails if it is there already
  orchestr8 create KIND --help
""",
)
@files.with_file_options()
@click.option("--save-config", is_flag=True, help="Save the configuration for a later `apply`.")
@with_change_options
@with_cluster_opener
@click.pass_context
def create(
    ctx: click.Context,
    choose: Callable[[], Cluster],
    sources: tuple[str, ...],
    recursive: bool,
    save_config: bool,
    sender: ChangeSender,
) -> None:
    """Create objects from files, or one object from a few words."""
    if ctx.invoked_subcommand is not None:
        return
    with reporting_errors():
        if not sources:
            raise BadRequest("say what to create: a kind (see `orchestr8 create --help`), or -f FILE")
        cluster = choose()
        try:
            _from_files(cluster, sender, manifests.read(sources, recursive=recursive), save_config)
            print_page_address(cluster)
        finally:
            cluster.close()


def _from_files(cluster: Cluster, sender: ChangeSender, objects: list[Manifest], save_config: bool) -> None:
    """Create the objects of files. One that fails does not keep the others from being created."""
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
  orchestr8 replace -f web.yaml            what the file does not say is gone; `apply` keeps what others wrote
  orchestr8 replace -f job.yaml --force    delete it and make it anew, for fields that cannot be changed
"""
)
@files.with_file_options(required=True)
@click.option("--force", is_flag=True, help="Delete each object and wait until it is gone, then create it again.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long --force waits.")
@click.option("--save-config", is_flag=True, help="Save the configuration for a later `apply`.")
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
    """Replace whole objects by those in files."""
    if force and sender.is_dry:
        raise BadRequest("--force has no dry run, because it deletes objects")
    deadline = time.monotonic() + duration_seconds(timeout)
    for manifest in manifests.read(sources, recursive=recursive):
        placed = files.place(cluster, manifest)
        live = cluster.api.get(placed.path)
        document = placed.document
        if save_config:
            from orchestr8.api.apply.last_applied import with_last_applied

            document = with_last_applied(document)
        if force:
            cluster.api.request("DELETE", placed.path)
            wait_gone(cluster, [(placed.item, live["metadata"]["uid"])], deadline)
            create_object(cluster, sender, document, "replaced", fieldValidation="Strict")
            continue
        version = document["metadata"].get("resourceVersion") or live["metadata"]["resourceVersion"]
        body = {**document, "metadata": {**document["metadata"], "resourceVersion": version}}
        updated = sender.send(cluster, "PUT", placed.path, body, fieldValidation="Strict")
        sender.show(placed.item, updated, "replaced")


@click.command(
    epilog="""\b
Examples:
  orchestr8 example > web.yaml            a file of your own, to read and to change
  orchestr8 apply -f web.yaml --wait
  orchestr8 example | orchestr8 apply -f -
"""
)
def example() -> None:
    """Print a small web site as YAML: three pods and a Service, which run without a registry."""
    click.echo((Path(__file__).parents[1] / "example.yaml").read_text(encoding="utf-8"), nl=False)
