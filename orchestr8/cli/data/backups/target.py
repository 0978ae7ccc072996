"""The `backup` subcommands for the backup target and for restic."""

from __future__ import annotations

import datetime as dt
import os
import shlex
import shutil
import signal
from collections.abc import Callable
from typing import Any

import click

from orchestr8.api.cluster.upgrade_gate import Feature
from orchestr8.cli.data.backups.lock import describe_lock, describe_new_lock, parse_lock_period
from orchestr8.cli.data.backups.operations import run_operation
from orchestr8.cli.data.volumes.common import claim_path
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.arguments import ignored_yes_option, option_value, output_option
from orchestr8.cli.options.cluster import with_cluster, with_cluster_opener
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure, reporting_errors
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.release import tree

_PATH = "/orchestr8/v1/backups/target"


@click.group(
    epilog="""\b
Examples:
  orchestr8 backup target set 's3://bucket/home?endpoint=https://s3.example.org' --secret s3-keys
  orchestr8 backup target set s3:s3.example.org/bucket/home --secret s3-keys --lock 30d
  orchestr8 backup target set sftp://backup@nas.example.org/srv/home --secret ssh-keys
  orchestr8 backup target set sftp:backup@nas.example.org:home --secret ssh-keys
  orchestr8 backup target set file:///mnt/backups
"""
)
def target() -> None:
    """Manage the off-site target for backups."""


@target.command("set")
@click.argument("address", metavar="URL")
@click.option("--secret", default="", metavar="NAME", help="Secret with the target's keys.")
@click.option(
    "--take-over", is_flag=True, help="Take the target from another copy of this cluster, whose backups stop."
)
@click.option(
    "--lock",
    "lock_days",
    metavar="PERIOD",
    callback=parse_lock_period,
    help="Keep everybody from deleting a backup for this long, such as 30d, or off; default: 14d, if the bucket "
    "supports object lock.",
)
@with_cluster
def set_(cluster: Cluster, address: str, secret: str, take_over: bool, lock_days: int | None) -> None:
    """Test a target, and back up the cluster and its volumes there.

    For S3, the Secret needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For SFTP, it needs ssh-privatekey and
    known_hosts. A directory needs no Secret, but every host must mount it at the same path. restic's own
    forms of an S3 or SFTP address also work.

    Only an S3 bucket can be locked. A lock cannot be lifted, and pruned data takes up space until it ends.
    """
    from orchestr8.backup.restic.address import normalize_address

    address = normalize_address(address)
    params: dict[str, Any] = {"address": address, "secret": secret, "namespace": cluster.namespace}
    if take_over:
        cluster.require_upgraded(Feature.TARGET_TAKEOVER)
        params["takeOver"] = True
    if lock_days is not None:
        cluster.require_upgraded(Feature.BACKUP_LOCK)
        params["lockDays"] = lock_days
    done = run_operation(cluster, f"{_PATH}/set", params)
    echo(f"backup target set to {address}")
    echo(describe_new_lock(done.get("lock")))
    printing.print_warnings([done["warning"]] if done.get("warning") else [])
    if done.get("ownership") == "pending":
        echo("Backups start in about three minutes, once the last owner has stopped: orchestr8 backup target show")
    if done["copiedTo"]:
        echo(
            f'The Secret "{secret}" was copied to kube-system/{done["copiedTo"]}. Repeat this command to update it.\n'
            f"warning: the editors of {cluster.namespace} can read these keys, even after you delete the Secret. "
            "To keep them from deleting backups, use new keys in a Secret in kube-system.",
            err=True,
        )
    echo(
        "Keep the recovery key, this address and the target's keys outside the cluster: you need them if every host "
        "is lost.\nThe recovery key is in /var/lib/orchestr8/master/pki/recovery.key on each master, and on the "
        "dashboard's Storage page.",
        err=True,
    )


@target.command()
@output_option
@with_cluster
def show(cluster: Cluster, output_format: str | None) -> None:
    """Show the target, its copy of the state and its lock."""
    response = cluster.api.get(_PATH)
    if output_format:
        printing.show_object(response, output_format)
        return
    if response["target"] is None:
        raise Failure("the cluster has no backup target", "set one with `orchestr8 backup target set URL`", NOT_FOUND)
    copies, state = response["copies"], "not copied yet"
    ownership = response.get("ownership") or {}
    if ownership.get("cause"):
        state = "waiting for the target" if ownership["state"] == "pending" else "not copied: another cluster's target"
    elif copies and copies["problem"]:
        state = "failing"
    elif copies:
        seconds = (dt.datetime.now(dt.UTC) - dt.datetime.fromisoformat(copies["at"])).total_seconds()
        state = "copied" if response["isCurrent"] else "behind: the latest changes are not there yet"
        state += f" (checked by {response['master']} {printing.format_age(seconds)} ago)"
    row = [response["target"]["address"], response["target"]["secret"] or "<none>", state]
    printing.TextTable(["Target", "Secret", "Cluster state"]).show([row])
    echo(f"\n{describe_lock(response.get('lock'), dt.datetime.now(dt.UTC))}")
    printing.print_warnings([copies["problem"]] if copies and copies["problem"] else [])
    if ownership.get("cause"):
        printing.print_warnings([f"{ownership['cause']}. Next: {ownership['remedy']}"])


@target.command()
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster) -> None:
    """Stop backing up to the target. Nothing in it is deleted."""
    removed = cluster.api.request("POST", f"{_PATH}/remove").json()
    echo(f"backup target removed; the backups in {removed['address']} were kept, and no new ones are created")


@click.command("restic-env")
@click.argument("claim", metavar="[CLAIM]", required=False, shell_complete=complete_names("persistentvolumeclaims"))
@click.option("--target", "address", metavar="URL", help="Address of the backup target, to work without a cluster.")
@click.option("--recovery-key-file", "key_text", type=read_text, metavar="FILE", help="File with the recovery key.")
@with_cluster_opener
def restic_env(
    open_cluster: Callable[[], Cluster], claim: str | None, address: str | None, key_text: str | None
) -> None:
    """Print the repository and password for plain restic.

    They are those of a claim's backups or, without CLAIM, of the cluster state.

    With --target and --recovery-key-file no cluster is needed, and the namespace is -n or "default". The target's own
    credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, are not printed: set them yourself.

    \b
    Example:
      eval "$(orchestr8 backup restic-env data-db-0)"
      restic snapshots
    """
    from orchestr8.backup import recovery_keys
    from orchestr8.backup.restic.address import (
        CLUSTER_REPOSITORY,
        normalize_address,
        parse_address,
        repository_password,
        volume_repository,
    )

    with reporting_errors():
        if address is not None and key_text is not None:
            address, namespace = normalize_address(address), option_value("namespace") or "default"
            path = volume_repository(namespace, claim.rpartition("/")[2]) if claim else CLUSTER_REPOSITORY
            password = repository_password(recovery_keys.parse(key_text).secret, path)
        elif claim and address is None and key_text is None:
            cluster = open_cluster()
            found = cluster.api.get(claim_path(cluster, claim, "repository"))
            address, path, password = str(found["address"]), found["path"], found["password"]
        else:
            raise click.UsageError("pass both --target and --recovery-key-file, or only a claim to ask the cluster")
        location = parse_address(address)
    click.echo(f"export RESTIC_REPOSITORY={shlex.quote(location.restic_location(path))}")
    click.echo(f"export RESTIC_PASSWORD={shlex.quote(password)}")
    if location.region:
        click.echo(f"export AWS_DEFAULT_REGION={shlex.quote(location.region)}")
    if location.bucket_lookup:  # restic has no variable for it
        echo(f"Pass `-o s3.bucket-lookup={shlex.quote(location.bucket_lookup)}` to restic.", err=True)


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.argument("words", metavar="ARGUMENT...", nargs=-1, type=click.UNPROCESSED)
def restic(words: tuple[str, ...]) -> None:
    """Run restic.

    The binary and the .deb package include the upstream restic. A pip installation uses the one on the PATH.
    """
    release = tree.running_tree()
    program = str(release / tree.RESTIC) if release else shutil.which("restic")
    if program is None:
        raise Failure(
            "restic is not on the PATH, and a pip installation of orchestr8 does not include it",
            "use orchestr8's binary or .deb package, or see https://restic.net",
            NOT_FOUND,
        )
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores SIGPIPE, and restic would inherit that
    try:
        os.execv(program, [program, *words])
    except OSError as error:
        raise Failure(f"{program}: {error.strerror}") from error
