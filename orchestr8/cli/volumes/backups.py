"""The commands that back up a claim, list its backups and show how plain restic can read them."""

from __future__ import annotations

import datetime as dt
import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from orchestr8.cli.cluster import Cluster, reporting_errors, with_cluster, with_cluster_opener
from orchestr8.cli.display import output
from orchestr8.cli.failures import Failure
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options import option_value
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.volumes.common import IDLE_TIMEOUT_SECONDS, claim_path, format_size, run_with_progress
from orchestr8.client.failures import from_status
from orchestr8.errors import Forbidden, NotFound, Unavailable

_TARGET_PATH = "/api/v1/namespaces/kube-system/configmaps/orchestr8-backup-target"
_claim_argument = click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))


@click.command()
@_claim_argument
@click.option("-o", "--output", "where", type=click.Path(path_type=Path), help="Write this tar file instead.")
@with_cluster
def backup(cluster: Cluster, claim: str, where: Path | None) -> None:
    """Back up a claim now, to the backup target or to a tar file.

    Without a target (see `orchestr8 backup target`), the default is the file CLAIM.tar. The claim's backup command
    runs only before a backup to the target.

    Pods can keep running. A live copy reads their files one at a time, so a database in it may be inconsistent: stop
    the pods, have the application write a dump, or use the storage class disk, whose backups to the target are taken
    from a snapshot.
    """
    if where is not None or not _has_target(cluster):
        _save_to_file(cluster, claim, where or Path(f"{claim}.tar"))
        return
    made = run_with_progress(cluster, claim_path(cluster, claim, "backups"), {}, "read")
    click.echo(f"backed up {claim} as {made['id']}, {format_size(made['sizeBytes'])} ({_source(made)})")


@click.command()
@_claim_argument
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def backups(cluster: Cluster, claim: str, output_format: str | None) -> None:
    """List a claim's backups, oldest first.

    This also works after the claim was deleted or its node was lost. "earlier" in the VOLUME column marks a backup of
    a volume that the claim no longer has.
    """
    chunks = cluster.api.stream(claim_path(cluster, claim, "backups"), silent_seconds=IDLE_TIMEOUT_SECONDS)
    found = json.loads(b"".join(chunks).rstrip().rpartition(b"\n")[2] or b"{}")  # progress lines come first
    if "error" in found:
        raise from_status(found["error"])
    if "result" not in found:
        raise Unavailable(f"{cluster.api.server} closed the connection before it had listed the backups: try again")
    if output_format:
        output.show_object({"backups": found["result"]}, output_format)
    elif found["result"]:
        output.TextTable(["ID", "Time", "Age", "Size", "Source", "Trigger", "Volume"]).show(map(_row, found["result"]))
    else:
        click.echo(f"No backups of {claim} found in namespace {cluster.namespace}.", err=True)


@click.command("restic-env")
@_claim_argument
@click.option("--target", "address", metavar="URL", help="Address of the backup target, to work without a cluster.")
@click.option("--recovery-key-file", "key_text", type=read_text, metavar="FILE", help="File with the recovery key.")
@with_cluster_opener
def restic_env(open_cluster: Callable[[], Cluster], claim: str, address: str | None, key_text: str | None) -> None:
    """Print a claim's restic repository and password.

    With --target and --recovery-key-file no cluster is needed, and the namespace is -n or "default". The target's own
    credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, are not printed: set them yourself.

    \b
    Example:
      eval "$(orchestr8 volume restic-env data-db-0)"
      restic snapshots
    """
    from orchestr8.backup import recovery_keys
    from orchestr8.backup.restic.address import parse_address, repository_password, volume_repository

    if (address is None) != (key_text is None):
        raise click.UsageError("pass both --target and --recovery-key-file, or neither to ask the cluster")
    with reporting_errors():
        if address is not None and key_text is not None:
            path = volume_repository(option_value("namespace") or "default", claim.rpartition("/")[2])
            password = repository_password(recovery_keys.parse(key_text).secret, path)
        else:
            cluster = open_cluster()
            found = cluster.api.get(claim_path(cluster, claim, "repository"))
            address, path, password = str(found["address"]), found["path"], found["password"]
        target = parse_address(address)
    click.echo(f"export RESTIC_REPOSITORY={shlex.quote(target.restic_location(path))}")
    click.echo(f"export RESTIC_PASSWORD={shlex.quote(password)}")
    if target.region:
        click.echo(f"export AWS_DEFAULT_REGION={shlex.quote(target.region)}")


def _has_target(cluster: Cluster) -> bool:
    try:
        cluster.api.get(_TARGET_PATH)
    except (NotFound, Forbidden):  # the backup itself then reports that only administrators may make one
        return False
    return True


def _save_to_file(cluster: Cluster, claim: str, path: Path) -> None:
    from orchestr8.worker.agent.host.volumes.archive import ArchiveCheck

    if path.exists():
        raise Failure(f"{path} already exists", "choose another file with -o", 4)
    temporary = path.with_name(f".{path.name}.new")
    check, length_bytes = ArchiveCheck(), 0
    try:
        with temporary.open("wb") as file, output.ProgressLine() as progress:
            temporary.chmod(0o600)
            for chunk in cluster.api.stream(
                claim_path(cluster, claim, "backup"),
                accept="application/octet-stream",
                silent_seconds=IDLE_TIMEOUT_SECONDS,
            ):
                file.write(chunk)
                check.feed(chunk)
                length_bytes += len(chunk)
                progress.update(f"{format_size(length_bytes)} received")
        if problem := check.problem():
            raise Unavailable(f"the backup of {claim} is incomplete: {problem}")
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)
    click.echo(f"wrote {path}, {format_size(length_bytes)}")


def _row(entry: dict[str, Any]) -> list[str]:
    return [
        entry["id"],
        dt.datetime.fromisoformat(entry["at"]).astimezone(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        output.age_of(entry["at"]),
        format_size(entry["sizeBytes"]),
        _source(entry),
        "manual" if entry["isManual"] else "scheduled",
        "earlier" if entry["isEarlierVolume"] else "current",
    ]


def _source(entry: dict[str, Any]) -> str:
    return "live copy" if entry["isLiveCopy"] else "snapshot"
