"""The commands that back up a claim and list its backups."""

from __future__ import annotations

import datetime as dt
import json
from pathlib import Path
from shlex import quote
from typing import Any

import click
import msgspec

from orchestr8.api.storage.archive_suffixes import FAILURE_BYTES, NOTES_BYTES, decode_failure, decode_notes
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.cli.data.volumes.common import IDLE_TIMEOUT_SECONDS, claim_path
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.failures import from_status
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.util import heap
from orchestr8.util.atomic_files import replacing
from orchestr8.util.sizes import format_size

_TARGET_PATH = "/api/v1/namespaces/kube-system/configmaps/orchestr8-backup-target"
_LEFT_OUT_SHOWN = 20
_WRITE_BYTES = 1 << 20
_claim_argument = click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))


@click.command()
@_claim_argument
@click.option("-o", "--output", "where", type=click.Path(path_type=Path), help="Write this tar file instead.")
@with_cluster
def backup(cluster: Cluster, claim: str, where: Path | None) -> None:
    """Back up a claim now, to the backup target or to a tar file.

    Without a target (see `orchestr8 backup target`), the default is the file CLAIM.tar. The claim's backup command
    runs only before a backup to the target.

    Pods can keep running. A backup to the target has the files of one instant: without snapshots, the pods are paused
    briefly for that. On NFS and CSI volumes, and in a file of a volume without snapshots, it is a live copy, in which
    a database may be inconsistent. The command then names the files that changed meanwhile.
    """
    if where is not None or not _has_target(cluster):
        save_to_file(cluster, claim, where or Path(f"{claim}.tar"))
        return
    made = run_with_progress(cluster, claim_path(cluster, claim, "backups"), {}, "read")
    echo(f"backed up {claim} as {made['id']}, {format_size(made['sizeBytes'])} ({_source(made)})")
    warn_of_damage(made, made["id"])
    note_left_out(made)


@click.command()
@_claim_argument
@output_option
@with_cluster
def list_backups(cluster: Cluster, claim: str, output_format: str | None) -> None:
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
        printing.show_object({"backups": found["result"]}, output_format)
    elif found["result"]:
        printing.TextTable(["ID", "Time", "Age", "Size", "Source", "Trigger", "Volume"]).show(
            map(_row, found["result"])
        )
        warn_of_damage(found["result"][-1], found["result"][-1]["id"])
    else:
        echo(f"No backups of {claim} found in namespace {cluster.namespace}.", err=True)


def warn_of_damage(backup: dict[str, Any], backup_id: str) -> None:
    """Print the changed and corrupt files of a backup, or of the plan to restore it."""
    if corrupt := _files(backup, "corrupt"):
        echo(f"warning: backup {backup_id} has a corrupt database: {corrupt.describe()}", err=True)
    if changed := _files(backup, "changed"):
        echo(f"warning: backup {backup_id} may be inconsistent: {changed.describe()} changed during the copy", err=True)
    if backup.get("remedy"):
        click.echo(f"next:  {backup['remedy']}", err=True)  # not wrapped, so that it can be pasted


def note_left_out(result: dict[str, Any]) -> None:
    """Print what a backup or a restore left out."""
    if left_out := _files(result, "leftOut"):
        echo(f"note: left out {left_out.describe(_LEFT_OUT_SHOWN)}", err=True)


def _files(result: dict[str, Any], field: str) -> FileNotes:
    return msgspec.convert(result.get(field, {}), FileNotes)  # a result omits the notes that do not apply to it


def _has_target(cluster: Cluster) -> bool:
    try:
        cluster.api.get(_TARGET_PATH)
    except NotFound:
        return False
    except Forbidden:  # only administrators can download a file, but others may be allowed to use the target
        return True
    return True


def save_to_file(cluster: Cluster, claim: str, path: Path, snapshot: str = "") -> str:
    """Return the file's SHA-256."""
    from orchestr8.worker.agent.host.volumes.archive import ArchiveCheck

    if path.exists():
        raise Failure(f"{path} already exists", "choose another file with -o", 4)
    check, length_bytes, pending = ArchiveCheck(), 0, bytearray()
    heap.keep_large_buffers()
    try:
        with replacing(path, 0o600) as file, printing.ProgressLine() as progress:
            for chunk in cluster.api.stream(
                f"{claim_path(cluster, claim, 'backup')}?notes=true" + (f"&snapshot={snapshot}" if snapshot else ""),
                accept="application/octet-stream",
                silent_seconds=IDLE_TIMEOUT_SECONDS,
            ):
                pending += chunk
                if len(pending) >= _WRITE_BYTES + NOTES_BYTES:  # a chunk is only one TLS record
                    length_bytes += file.write(data := bytes(pending[:-NOTES_BYTES]))
                    del pending[:-NOTES_BYTES]
                    check.feed(data)
                    progress.update(f"{format_size(length_bytes)} received")
            notes = decode_notes(bytes(pending[-NOTES_BYTES:]))
            length_bytes += file.write(data := bytes(pending if notes is None else pending[:-NOTES_BYTES]))
            check.feed(data)
            if problem := check.problem():
                raise Unavailable(f"the backup of {claim} is incomplete: {problem}")
    except Orchestr8Error as error:
        if reason := decode_failure(bytes(pending[-FAILURE_BYTES:])):
            raise Unavailable(f"the backup of {claim} is incomplete: {reason}") from error
        raise
    echo(f"wrote {path}, {format_size(length_bytes)}")
    if notes is not None:
        remedy = (
            f"orchestr8 volume move {quote(claim)} -n {cluster.namespace} --class disk --stop-pods  # or stop its pods"
        )
        warn_of_damage(msgspec.to_builtins(notes) | {"remedy": notes.changed and remedy}, str(path))
        note_left_out(msgspec.to_builtins(notes))
    return check.file_sha256()


def _row(entry: dict[str, Any]) -> list[str]:
    return [
        entry["id"],
        dt.datetime.fromisoformat(entry["at"]).astimezone(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        printing.age_of(entry["at"]),
        format_size(entry["sizeBytes"]),
        _source(entry),
        "manual" if entry["isManual"] else "scheduled",
        "earlier" if entry["isEarlierVolume"] else "current",
    ]


def _source(entry: dict[str, Any]) -> str:
    source = "live copy" if entry["isLiveCopy"] else "snapshot"
    if _files(entry, "corrupt"):
        return f"{source}, corrupt"
    return f"{source}, files changed" if _files(entry, "changed") else source
