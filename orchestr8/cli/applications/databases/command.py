"""The `database` command, which runs PostgreSQL, MariaDB and Valkey from ordinary objects."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any

import click

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.workloads.sleep import REASONS_WITHOUT_PODS, document_sleep_reason
from orchestr8.applications.boundary import DATABASE, Ref, Scope
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import (
    CONTAINER,
    DATABASE_LABEL,
    REPLICATED_CLASS,
    Database,
    DatabaseRequest,
)
from orchestr8.cli.applications.databases import backups
from orchestr8.cli.applications.databases.creation import create_database
from orchestr8.cli.applications.databases.dumps import DumpTransfer
from orchestr8.cli.applications.databases.lookup import DATABASES_PATH, check_name, find_database
from orchestr8.cli.applications.deploy.deleted_data import IGNORE, RESTORE
from orchestr8.cli.objects.change.data_loss import announce_deletion
from orchestr8.cli.objects.change.delete import wait_for_deletion
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.containers.exec import attach_terminal, exec_path
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.workloads.boundaries import read_boundaries
from orchestr8.cli.objects.workloads.pods import wake
from orchestr8.cli.objects.workloads.rollouts import PodProblemFinder, with_problem
from orchestr8.cli.options.arguments import ignored_yes_option, output_option, yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.websocket import Channels
from orchestr8.errors import NotFound

_NAME_ARGUMENT = click.argument("name", metavar="NAME", shell_complete=complete_names("deployments"))
_PLURALS = ("deployments", "services", "persistentvolumeclaims", "secrets", "networkpolicies")
_DELETE_SECONDS, _READY_SECONDS, _STUCK_SECONDS, _POLL_SECONDS = 300.0, 300.0, 15.0, 0.2


@click.group(
    epilog="""\b
Examples:
  orchestr8 database create postgres db
  orchestr8 deploy . --database db  # Sets DATABASE_URL
  orchestr8 database shell db
"""
)
def database() -> None:
    """Run PostgreSQL, MariaDB or Valkey with backups."""


@database.command(
    epilog="""\b
Examples:
  orchestr8 database create postgres db --replicated
  orchestr8 database create postgres db --image pgvector/pgvector:pg18-trixie
  orchestr8 database create valkey cache --dry-run -o yaml
"""
)
@click.argument("engine", type=click.Choice(tuple(ENGINES)))
@click.argument("name", metavar="NAME")
@click.option(
    "--version", metavar="VERSION", help="Version of the server; default: postgres 18, mariadb 11.8, valkey 9.0."
)
@click.option("--image", metavar="IMAGE", help="Use this image instead of the official one.")
@click.option("--size", metavar="SIZE", help="Initial size of the volume, which grows by itself; default: 1Gi.")
@click.option("--replicated", is_flag=True, help="Keep the data on two nodes, so that it survives the loss of one.")
@click.option("--storage-class", metavar="CLASS", help="Storage class of the volume; default: one with snapshots.")
@click.option(
    "--deleted-data",
    type=click.Choice((RESTORE, IGNORE)),
    help="What to do if a deleted database of this name has data in the trash or the backup target; default: ask.",
)
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait until it is ready.")
@with_change_options
@with_cluster
def create(
    cluster: Cluster, sender: ChangeSender, replicated: bool, deleted_data: str | None, timeout: str, **fields: Any
) -> None:
    """Create a database with a password and hourly backups.

    This writes a Deployment, a claim, a Service, a Secret and a NetworkPolicy that admits only the pods of the same
    namespace. Repeating the command keeps the data and the password.
    """
    for field in (field for field, value in fields.items() if value == ""):
        raise click.UsageError(f"the {field.replace('_', ' ')} must not be empty")
    if replicated and fields["storage_class"]:
        raise click.UsageError("specify either --replicated or --storage-class")
    fields |= {"storage_class": REPLICATED_CLASS} if replicated else {}
    request = DatabaseRequest(namespace=cluster.namespace, **{key: value or "" for key, value in fields.items()})
    create_database(cluster, sender, request, deleted_data, duration_seconds(timeout))


@database.command("list", epilog="\b\nExamples:\n  orchestr8 database list -A\n")
@click.option("-A", "--all-namespaces", is_flag=True, help="List the databases of all namespaces.")
@output_option
@with_cluster
def list_(cluster: Cluster, all_namespaces: bool, output_format: str | None) -> None:
    """List databases. `orchestr8 volume list` shows their size and last backup."""
    namespace = None if all_namespaces else cluster.namespace
    rows = [
        (each["metadata"]["namespace"], found.name, found.engine_name, _state(each), found.claim, found.image)
        for each in cluster.list(cluster.find("deployments"), namespace, labelSelector=DATABASE_LABEL)
        if (found := Database.of(each))
    ]
    if not rows and not output_format:
        echo(
            f"No databases found. To create one: orchestr8 database create postgres db -n {cluster.namespace}", err=True
        )
        return
    first = 0 if all_namespaces else 1
    columns = ("namespace", "name", "engine", "status", "claim", "image", "restorable")
    times = {each: backups.restorable_times(cluster, each) for each in sorted({row[0] for row in rows})}
    table = [(*row, times[row[0]].get(row[4], "no WAL archive")) for row in rows]
    if output_format:
        printing.show_object({"items": [dict(zip(columns, row, strict=True)) for row in table]}, output_format)
    else:
        printing.TextTable(columns[first:]).show(row[first:] for row in table)


database.add_command(backups.list_backups, "list-backups")
database.add_command(backups.restore)


@database.command(
    epilog="""\b
Examples:
  orchestr8 database shell db
  orchestr8 database shell db < query.sql
  orchestr8 database shell db --admin -- -c 'create extension vector'
"""
)
@_NAME_ARGUMENT
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[-- ARGUMENT...]")
@click.option("--admin", is_flag=True, help="Connect as the superuser instead of the application's user.")
@with_cluster
def shell(cluster: Cluster, name: str, arguments: tuple[str, ...], admin: bool) -> None:
    """Run psql, mariadb or valkey-cli in the database's pod. With redirected input, it fails if a statement fails."""
    engine = find_database(cluster, name).engine
    pod = ResourceRef(cluster.find("pods"), _wait_for_pod(cluster, name))
    command = ["sh", "-c", engine.admin_client if admin else engine.client, "sh", *arguments]
    tty = sys.stdin.isatty() and sys.stdout.isatty()
    path = exec_path(cluster.path(pod, "exec"), command, CONTAINER, with_stdin=True, tty=tty)
    raise SystemExit(attach_terminal(Channels(cluster.api, path), with_stdin=True, tty=tty))


@database.command("import", epilog="\b\nExamples:\n  orchestr8 database import db dump.sql.gz\n")
@_NAME_ARGUMENT
@click.argument("file", type=click.Path(exists=True, path_type=Path))
@click.option("--replace", is_flag=True, help="Discard the database's present contents if the import succeeds.")
@click.option("--skip", multiple=True, metavar="WORDS", help="Leave out the statements that begin with these words.")
@yes_option
@with_cluster
def import_(cluster: Cluster, name: str, file: Path, replace: bool, skip: tuple[str, ...], yes: bool) -> None:
    """Import a dump from pg_dump, mariadb-dump or mysqldump.

    The import takes a restore point and runs as the application's user. If a statement fails, nothing changes.
    """
    if not file.is_file() and not file.is_dir():
        raise click.UsageError("FILE is read twice, so it cannot be a pipe: save the dump first")
    transfer = DumpTransfer(cluster, find_database(cluster, name))
    _wait_for_pod(cluster, name)
    transfer.import_dump(file, replace=replace, yes=yes, skipped=skip)


@database.command(epilog="\b\nExamples:\n  orchestr8 database export db -o dump.sql.gz\n")
@_NAME_ARGUMENT
@click.option("-o", "--output", "file", type=click.Path(path_type=Path), help="File; default: standard output.")
@with_cluster
def export(cluster: Cluster, name: str, file: Path | None) -> None:
    """Write a consistent dump of a database.

    A file named *.gz is compressed, and one named *.dump has PostgreSQL's custom format.
    """
    if file is not None and file.exists():
        raise click.UsageError(f"--output: {file} already exists: choose another name")
    transfer = DumpTransfer(cluster, find_database(cluster, name))
    _wait_for_pod(cluster, name)
    transfer.export_dump(file)


@database.command(epilog="\b\nExamples:\n  orchestr8 database upgrade db --to 18\n")
@_NAME_ARGUMENT
@click.option("--to", "version", type=int, required=True, metavar="VERSION", help="The new major version.")
@click.option("--image", default="", metavar="IMAGE", help="Use this image instead of the official one.")
@ignored_yes_option
@with_cluster
def upgrade(cluster: Cluster, name: str, version: int, image: str) -> None:
    """Upgrade PostgreSQL to a new major version.

    The cluster holds the requests to the namespace's sites, stops the database, copies its data into a new claim,
    compares the copy, and switches to it. The old claim goes to the trash. After a failure, the old version continues.
    """
    find_database(cluster, name)
    path = f"{DATABASES_PATH}/{cluster.namespace}/{name}/upgrade"
    run_with_progress(cluster, path, {"version": version, "image": image}, "")


@database.command(epilog="\b\nExamples:\n  orchestr8 database delete db\n")
@_NAME_ARGUMENT
@yes_option
@with_cluster
def delete(cluster: Cluster, name: str, yes: bool) -> None:
    """Delete a database. Its data goes to the trash, and its backups stay."""
    selector = f"{DATABASE_LABEL}={check_name(name)}"
    objects = [
        (ResourceRef(resource, each["metadata"]["name"], cluster.namespace), each["metadata"]["uid"])
        for resource in map(cluster.find, _PLURALS)
        for each in cluster.list(resource, cluster.namespace, labelSelector=selector)
    ]
    if not objects:
        raise NotFound(f"there is no database {name} in namespace {cluster.namespace}")
    announce_deletion(cluster, [item for item, _ in objects])
    users = read_boundaries(cluster).other_users(Ref("Secret", name), Scope(DATABASE, name))
    printing.print_warnings(f"{each} uses this database" for each in users)
    if not yes:
        confirm(f"Delete database {name}?")
    for item, uid in objects:
        with suppress(NotFound):
            cluster.api.request("DELETE", cluster.path(item), {"preconditions": {"uid": uid}})
        click.echo(f"{item.text} deleted")
    wait_for_deletion(cluster, objects, cluster.clock.monotonic_seconds() + _DELETE_SECONDS)


def _state(deployment: dict[str, Any]) -> str:
    if document_sleep_reason(deployment) in REASONS_WITHOUT_PODS:
        return "Sleeping"
    if deployment.get("status", {}).get("readyReplicas"):
        return "Ready"
    return "NotReady" if deployment["spec"].get("replicas") else "Stopped"


def _wait_for_pod(cluster: Cluster, name: str) -> str:
    """Return the name of the ready pod. Only a starting server gets much time, because it may be replaying its log."""
    started = starting_at = cluster.clock.monotonic_seconds()
    finder, item = PodProblemFinder(cluster), ResourceRef(cluster.find("deployments"), name, cluster.namespace)
    if document_sleep_reason(deployment := cluster.get(item)):
        wake(cluster, deployment)
    with printing.ProgressLine() as progress:
        while True:
            pods = list(cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=f"{DATABASE_LABEL}={name}"))
            for pod in pods:
                if document_is_ready(pod) and "deletionTimestamp" not in pod["metadata"]:
                    return str(pod["metadata"]["name"])
            finder.check(deployment := cluster.get(item))
            now, is_scheduled = cluster.clock.monotonic_seconds(), any(each["spec"].get("nodeName") for each in pods)
            if any(each["status"].get("phase") == "Running" for each in pods) or (is_scheduled and not finder.problem):
                starting_at = now
            is_stuck = finder.is_persistent or now - starting_at >= _STUCK_SECONDS
            if is_stuck or now - started >= _READY_SECONDS:
                message = f"database {name} is {'not ready' if deployment['spec'].get('replicas') else 'stopped'}"
                hint = f"orchestr8 why deploy/{quote(name)} -n {cluster.namespace}"
                raise with_problem(Failure(message, hint, FAILED if is_stuck else TIMED_OUT), finder.problem)
            progress.update(f"waiting until database {name} is ready", finder.delay)
            cluster.clock.sleep(_POLL_SECONDS)
