"""The `backup` command, which works from any host that has a kubeconfig.

Masters also create a backup every day. An argument that names a local file is uploaded to the connected master. Any
other argument is the name of a backup on a master. "latest" is the newest backup on any master, not counting the safety
copies that a restore creates.
"""

from __future__ import annotations

import datetime as dt
import secrets
from pathlib import Path
from shlex import quote
from typing import Any

import click

from orchestr8.cli.data.backups import target as backup_target
from orchestr8.cli.data.backups.operations import run_operation
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.arguments import output_option, yes_option
from orchestr8.cli.options.cluster import with_cluster, with_cluster_opener
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster
from orchestr8.errors import Conflict, OutcomeUnknown, Unavailable
from orchestr8.util import atomic_files

_PATH = "/orchestr8/v1/backups"
_CHUNK_BYTES = 2 << 20
_key_option = click.option(
    "--recovery-key-file",
    "key_text",
    type=read_text,
    metavar="FILE",
    help="File with the recovery key, if it differs from the cluster's current key.",
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 backup create                   # Back up now, in addition to the daily backup
  orchestr8 backup list
  orchestr8 backup verify latest            # Check a backup without changing anything
  orchestr8 backup get latest -o /mnt/usb/  # Download a backup
  orchestr8 backup restore latest           # Restore the cluster from a backup
  orchestr8 backup restore ./orchestr8-20261124T023011Z-r4711.o8b

\b
If no master is left, run:
  orchestr8 master init --restore FILE|URL --recovery-key-file KEY --address IP
"""
)
def backup() -> None:
    """Create, list, verify, download and restore backups."""


backup.add_command(backup_target.target)
backup.add_command(backup_target.restic_env)
backup.add_command(backup_target.restic)


@backup.command()
@click.option("--reason", default="by hand", show_default=True, help="Note to show in `backup list`.")
@with_cluster
def create(cluster: Cluster, reason: str) -> None:
    """Create a backup on the connected master."""
    created = run_operation(cluster, _PATH, {"reason": reason})
    echo(f"{created['name']} created on {created['header']['master']} ({_size(created['bytes'])})")


@backup.command("list")
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the backups of all masters."""
    response = cluster.api.get(_PATH)
    if output_format:
        printing.show_object(response, output_format)
        return
    now = dt.datetime.now(dt.UTC)
    rows = [
        [entry["name"], master["master"], _size(entry["bytes"]), *_age_and_reason(entry, now)]
        for master in response["masters"]
        for entry in master.get("entries", ())
    ]
    if rows:
        printing.TextTable(["Name", "On", "Size", "Age", "Reason"]).show(sorted(rows, reverse=True))
    else:
        echo("No backups found. Create one with `orchestr8 backup create`.", err=True)
    printing.print_warnings(master["problem"] for master in response["masters"] if master.get("problem"))


@backup.command()
@click.argument("what", metavar="FILE|NAME|latest", default="latest")
@_key_option
@with_cluster_opener
def verify(open_cluster: Any, what: str, key_text: str | None) -> None:
    """Verify that a backup is complete and readable.

    A FILE is verified locally, without contacting the cluster, using --recovery-key-file or this master's key.
    """
    from orchestr8.cli.output.failures import reporting_errors

    with reporting_errors():
        file = _local_file(what)
        if file is not None:
            _show_verified(what, _verify_locally(file, key_text))
            return
        cluster = open_cluster()
        try:
            _connect_to_holder(cluster, what)
            _show_verified(what, run_operation(cluster, f"{_PATH}/{what}/verify", _request_body(key_text)))
        finally:
            cluster.api.close()


@backup.command()
@click.argument("name", metavar="NAME|latest", default="latest")
@click.option(
    "-o", "--output", "where", type=click.Path(path_type=Path), default=Path(), help="File or directory to write to."
)
@with_cluster
def get(cluster: Cluster, name: str, where: Path) -> None:
    """Download a backup.

    The file remains encrypted with the recovery key.
    """
    from orchestr8.backup import archive, directory

    def target_path(name: str) -> Path:
        path = where / name if where.is_dir() else where
        if path.exists():
            raise Failure(f"{path} already exists", "choose another file with -o", 4)
        return path

    if name != directory.LATEST or not where.is_dir():
        target_path(name)  # fail before the download starts
    _connect_to_holder(cluster, name)
    temporary = (where if where.is_dir() else where.parent) / f".orchestr8-{secrets.token_hex(8)}"
    try:
        with atomic_files.replacing(temporary, 0o600) as file:
            for chunk in cluster.api.stream(f"{_PATH}/{name}", accept="application/octet-stream"):
                file.write(chunk)
        header = archive.check(temporary)
        path = target_path(directory.name_of(header) if name == directory.LATEST else name)
        temporary.rename(path)  # only a checked backup gets its name, which for `latest` is in its header
        atomic_files.sync_entry(path)
    finally:
        temporary.unlink(missing_ok=True)
    echo(f"wrote {path}")


@backup.command()
@click.argument("what", metavar="FILE|NAME|latest")
@_key_option
@yes_option
@with_cluster
def restore(cluster: Cluster, what: str, key_text: str | None, yes: bool) -> None:
    """Restore the whole cluster state from a backup.

    The restore is atomic: a failure or Ctrl-C before the masters switch over changes nothing. The current state is
    backed up first. Running pods that are in the backup keep running, pods created after the backup are stopped, and
    pods deleted after it are started again.
    """
    body = _request_body(key_text)
    file = _local_file(what)
    if file is not None:
        from orchestr8.backup import archive

        archive.check(file)  # reject a damaged file before prompting or uploading
    else:
        _connect_to_holder(cluster, what)
    path = f"{_PATH}/{what}" if file is None else _upload(cluster, file)
    printing.print_warnings(_volume_changes(cluster, path, body))
    if not yes:
        confirm(f"This replaces all objects in the cluster with those in {what}. Later changes will be lost. Continue?")
    try:
        done = run_operation(cluster, f"{path}/restore", body)
    except Conflict as error:
        raise Failure(error.message, "nothing was changed", 4) from error
    echo(f"restored to {done['madeAt']}: {done['objects']} objects, revision {done['revision']}")
    echo(
        f"the previous state was saved; to undo the restore: orchestr8 backup restore {quote(done['before'])}", err=True
    )


def _volume_changes(cluster: Cluster, path: str, body: dict[str, str]) -> list[str]:
    try:
        return list(run_operation(cluster, f"{path}/volumes", body))
    except OutcomeUnknown as error:
        raise Unavailable(f"{error.message}; nothing was changed") from error


def _connect_to_holder(cluster: Cluster, name: str) -> None:
    """Connect to the master that stores this backup. Each master serves only its own backups."""
    from orchestr8.backup import directory

    masters = cluster.api.get(_PATH)["masters"]  # the connected master is listed first
    holders = {
        entry["name"]: master["master"]
        for master in reversed(masters)
        for entry in master.get("entries", ())
        if name != directory.LATEST or (entry.get("header") or {}).get("reason") != directory.BEFORE_RESTORE
    }
    if name == directory.LATEST:
        printing.print_warnings(
            f"{each['problem']}: it may have a newer backup" for each in masters if each.get("problem")
        )
        name = max(holders, default=name)
    connected = masters[0]["master"]
    if (holder := holders.get(name, connected)) != connected:
        cluster.use_masters([each for each in cluster.api.get(MASTERS_PATH)["masters"] if each["name"] == holder])
        if (connected := cluster.api.get(_PATH)["masters"][0]["master"]) != holder:
            printing.print_warnings([f"{name} is on {holder}, which is unreachable from here: trying {connected}"])


def _local_file(what: str) -> Path | None:
    """Return the local file that the argument names, or None if it names a backup on a master."""
    if Path(what).is_file():
        return Path(what)
    if "/" in what or Path(what).exists():
        raise Failure(
            f"{what} is not a local file", "list the backups on the masters: orchestr8 backup list", NOT_FOUND
        )
    return None


def _upload(cluster: Cluster, file: Path) -> str:
    """Upload a backup to the master and return its API path. The master deletes it after the restore."""
    path = f"{_PATH}/uploads/{secrets.token_hex(16)}"
    size, offset = file.stat().st_size, 0
    with printing.ProgressLine() as progress, file.open("rb") as source:
        while chunk := source.read(_CHUNK_BYTES):
            progress.update(f"sending {_size(offset)} of {_size(size)}")
            cluster.api.request("PUT", f"{path}?offset={offset}", chunk, content_type="application/octet-stream")
            offset += len(chunk)
    return path


def _request_body(key_text: str | None) -> dict[str, str]:
    return {} if key_text is None else {"recoveryKey": key_text.strip()}


def _verify_locally(file: Path, key_text: str | None) -> dict[str, Any]:
    from orchestr8 import config
    from orchestr8.backup import archive, recovery_keys

    given_keys = (recovery_keys.parse(key_text),) if key_text is not None else ()
    verified = archive.verify(file, given_keys + recovery_keys.load(config.STATE_DIR / "master" / "pki"))
    header = {
        "master": verified.header.master,
        "made_at": verified.header.made_at,
        "revision": verified.header.revision,
    }
    return {"header": header, "objects": verified.objects}


def _show_verified(what: str, verified: dict[str, Any]) -> None:
    header = verified["header"]
    echo(
        f"{what} is valid: {verified['objects']} objects at revision {header['revision']}, created at "
        f"{header['made_at']} by {header['master']}"
    )


def _age_and_reason(entry: dict[str, Any], now: dt.datetime) -> list[str]:
    header = entry.get("header")
    if header is None:
        return ["?", entry.get("problem", "")]
    return [printing.format_age((now - dt.datetime.fromisoformat(header["made_at"])).total_seconds()), header["reason"]]


def _size(count: int) -> str:
    return f"{count / 1024:.0f} KiB" if count < 1 << 20 else f"{count / (1 << 20):.1f} MiB"
