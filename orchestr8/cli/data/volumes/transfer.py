"""The `volume restore` and `volume move` commands."""

from __future__ import annotations

import datetime as dt
import json
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

import click

from orchestr8.api.operation import POINT_PREFIX
from orchestr8.cli.data.volumes.backups import note_left_out, warn_of_damage
from orchestr8.cli.data.volumes.common import CLAIM_ARGUMENT, claim_path, note_new_class
from orchestr8.cli.data.volumes.restarted_pods import timeout_option, waiting_for_pods
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.operations.rewind import data_request, rewind, same_instant_option
from orchestr8.cli.options.arguments import ignored_yes_option, yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.failures import from_status
from orchestr8.errors import Conflict, Unavailable
from orchestr8.util.sizes import format_size

if TYPE_CHECKING:
    from orchestr8.cli.data.volumes.tar_files import LocalArchive

_DATA_IS_LOST = "The current data will be lost."
_PREVIOUS_DATA_NOTE = "the previous data and its restore points are in the trash: see `orchestr8 volume list --deleted`"
_REBUILD_NOTE = "note: the volume is not protected until its second copy is rebuilt: see `orchestr8 volume list`"


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume restore data-db-0 --from latest          # From the newest backup in the target
  orchestr8 volume restore data-db-0 --from latest --to w2  # On another node, even if its own is gone
  orchestr8 volume restore data-db-0 --from shop/data-db-0  # From the newest backup of another claim
  orchestr8 volume restore data-db-0 db.tar                 # From a tar file, such as that of `volume backup -o`
"""
)
@CLAIM_ARGUMENT
@click.argument("file", metavar="[FILE]", required=False, type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option(
    "--from",
    "source",
    metavar="SOURCE",
    help="`latest`, the ID of a backup, restore point or trash entry, or NAMESPACE/CLAIM[:ID].",
)
@click.option("--to", "node", default="", metavar="NODE", help="Node to restore on; default: its own, if it is ready.")
@same_instant_option
@yes_option
@timeout_option
@with_cluster
def restore(
    cluster: Cluster,
    claim: str,
    file: Path | None,
    source: str | None,
    node: str,
    same_instant: bool,
    yes: bool,
    wait_seconds: float,
) -> None:
    """Restore a claim from a backup, trash entry or tar file.

    The claim's pods keep running until all data has arrived, and are then restarted. If anything fails before that,
    nothing changes. The command waits until they are ready. The replaced data stays in the trash: see
    `orchestr8 volume list --deleted`.

    A restore with --from continues after Ctrl-C or a lost connection: see `orchestr8 rollout follow`.
    """
    if (file is None) == (not source):
        raise click.UsageError("give either FILE or --from, for example `--from latest`")
    if same_instant and (not source or node or "/" in source or source.startswith(("trash-", POINT_PREFIX))):
        raise click.UsageError(
            "--same-instant needs --from with one of the claim's own backups, and excludes --to. For a lost node, use "
            "`orchestr8 node restore NODE --same-instant`"
        )
    if file is not None:
        with waiting_for_pods(cluster, claim, wait_seconds):
            _restore_file(cluster, claim, file, node, yes)
        return
    if source and "." in source and Path(source).is_file():
        raise click.UsageError(
            "to restore a file, omit --from: "
            f"orchestr8 volume restore {shlex.quote(claim)} {shlex.quote(source)} -n {cluster.namespace}"
        )
    path = claim_path(cluster, claim, "restore")
    source_claim = ""
    if source and "/" in source:
        source_claim, _, source = source.partition(":")
    body = {"source": source or "latest", "node": node, "sourceClaim": source_claim}
    plan = run_with_progress(cluster, path, {**body, "dryRun": True}, "restored")
    if same_instant and plan.get("gap"):
        _restore_application(cluster, claim, plan, yes=yes, wait_seconds=wait_seconds)
        return
    kind = "trash entry" if plan["source"].startswith("trash-") else "backup"
    kind = "restore point" if plan["source"].startswith(POINT_PREFIX) else kind
    described = f"{kind} {plan['source']} of {dt.datetime.fromisoformat(plan['at']).astimezone(dt.UTC):%F %R} UTC"
    if plan.get("sizeBytes") is not None:
        described += f", {format_size(plan['sizeBytes'])}"
    if source_claim:
        described += f", of claim {source_claim}"
    if plan.get("isOfEarlierNamespace"):
        described += " (from an earlier namespace of this name, which may have had other users)"
    elif plan["isOfEarlierVolume"] and not source_claim:
        described += " (from an earlier claim of this name)"
    warn_of_damage(plan, plan["source"])
    if plan.get("note"):
        echo(f"note: {plan['note']}", err=True)
    if plan.get("gap"):
        is_own = kind == "backup" and not source_claim and plan["previousNode"] == plan["node"]
        echo(f"{plan['gap']}{' To take both to one instant, add --same-instant.' * is_own}", err=True)
    if not yes:
        confirm(f"This replaces the data of {claim} with {described}. {_consequences(plan)} Continue?")
    node = node if plan.get("isMoving") else plan["node"]  # the present node would undo the move
    with waiting_for_pods(cluster, claim, wait_seconds):
        done = run_with_progress(cluster, path, {**body, "source": plan["source"], "node": node}, "restored")
        echo(f"restored {claim} on {done['node']} from {described}")
        if done.get("hasSnapshots"):
            echo(f"note: {_PREVIOUS_DATA_NOTE}", err=True)
        note_left_out(done)
        _announce_rebuild(done)


def _restore_application(cluster: Cluster, claim: str, plan: dict[str, Any], *, yes: bool, wait_seconds: float) -> None:
    """Take all claims of the claim's application to the time of the planned backup."""
    if plan["previousNode"] not in ("", plan["node"]):
        raise Conflict(
            f"nothing was changed, because node {plan['previousNode']} is not ready. If it is lost, run "
            f"`orchestr8 node restore {shlex.quote(plan['previousNode'])} --same-instant`"
        )
    request = data_request(cluster.namespace, plan["applications"], plan["until"], f"pvc/{claim.rpartition('/')[2]}")
    with waiting_for_pods(cluster, claim, wait_seconds):
        rewind(cluster, request, dry_run=False, yes=yes, same_instant=True)


def _consequences(plan: dict[str, Any]) -> str:
    sentences = []
    if plan["previousNode"] not in ("", plan["node"]):
        sentences.append(f"The volume moves from {plan['previousNode']} to {plan['node']}.")
    if plan["pods"]:
        sentences.append(f"These pods are restarted: {', '.join(plan['pods'])}.")
    if plan.get("keepsFilesIn"):
        sentences.append(f"The current data goes to {plan['keepsFilesIn']}.")
    elif plan["previousNode"]:
        sentences.append("The current data goes to the trash." if plan["keepsData"] else _DATA_IS_LOST)
        if plan.get("hasSnapshots"):
            sentences.append("Its restore points for `rollback --with-data` go with it.")
    return " ".join(sentences)


def _restore_file(cluster: Cluster, claim: str, file: Path, node: str, yes: bool) -> None:
    from orchestr8.cli.data.volumes.tar_files import LocalArchive

    archive = LocalArchive(file)
    plan = plan_file_restore(cluster, claim, node)
    if not yes:
        confirm(f"This replaces the data of {claim} with the contents of {file}. {_consequences(plan)} Continue?")
    result = send_archive(cluster, claim, archive, plan["node"])
    echo(f"restored {claim} from {file}")
    note_left_out(result)
    _announce_rebuild(plan)


def plan_file_restore(cluster: Cluster, claim: str, node: str) -> dict[str, Any]:
    path = claim_path(cluster, claim, "restore")
    return dict(run_with_progress(cluster, path, {"node": node, "dryRun": True}, "restored"))


def send_archive(cluster: Cluster, claim: str, archive: LocalArchive, node: str) -> dict[str, Any]:
    """Replace the claim's data, and return the node's WriteResult."""
    from orchestr8.cli.transport.websocket import STATUS, STDIN, Channels

    path = claim_path(cluster, claim, "restore")
    path += f"?{urlencode({'node': node, 'stopPods': 'true', 'size': archive.size_bytes})}"
    statuses: list[bytes] = []
    results: list[bytes] = []
    size, sent = archive.size_bytes, 0

    with Channels(cluster.api, path) as channels, printing.ProgressLine() as progress:

        def receive() -> None:
            for channel, data in channels.received():
                (statuses if channel == STATUS else results).append(data)

        for chunk in archive.chunks():
            if statuses:
                break
            channels.send(STDIN, chunk, receive)
            sent += len(chunk)
            progress.update(f"sending {format_size(sent)} of {format_size(size)}")
        if not statuses:
            channels.close_channel(STDIN)
        while not statuses and channels.open:
            receive()
    if not statuses:
        raise Unavailable("the master closed the connection: either all data was replaced or none, so check the volume")
    status = json.loads(statuses[0])
    if status.get("status") != "Success":
        raise from_status(status)
    return dict(json.loads(b"".join(results)))


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume move data-db-0 --to w2 --stop-pods       # Move the data, and its pods, to another node
  orchestr8 volume move data-db-0 --class disk --stop-pods  # Give the volume snapshots
  orchestr8 volume move data-db-0 --convert --stop-pods     # Convert a volume that has an outdated layout
"""
)
@CLAIM_ARGUMENT
@click.option("--to", "node", metavar="NODE", help="Node to move the data to.")
@click.option("--class", "storage_class", metavar="NAME", help="Storage class to convert the volume to.")
@click.option("--convert", is_flag=True, help="Rewrite a volume that has an outdated layout, on its own node.")
@click.option("--stop-pods", is_flag=True, help="Stop the claim's pods for the move, and let them start again.")
@timeout_option
@ignored_yes_option
@with_cluster
def move(
    cluster: Cluster,
    claim: str,
    node: str | None,
    storage_class: str | None,
    convert: bool,
    stop_pods: bool,
    wait_seconds: float,
) -> None:
    """Move a claim's data to another node or storage class.

    The claim's pods must not run during the move. Their other claims follow it to another node. If anything fails
    before the copy is complete, nothing changes. The old copy stays in the trash with its snapshots: VolumeSnapshots
    remain usable, but `rollback --with-data` cannot return to a time before the move. With --class disk, the directory
    of a bind mount becomes a volume with snapshots.

    Every move creates the current layout. With only --convert, the data stays on its node, which needs space for a
    second copy.
    """
    if not node and not storage_class and not convert:
        raise click.UsageError("give --to, --class or both, or --convert")
    body = {"node": node or "", "storageClass": storage_class or "", "stopPods": stop_pods}
    path = claim_path(cluster, claim, "move")
    with waiting_for_pods(cluster, claim, wait_seconds if stop_pods else 0):
        result = run_with_progress(cluster, path, body, "copied")
        in_class = f" in class {storage_class}" if storage_class else ""
        done = f"moved {claim} to" if node or storage_class else f"converted {claim} on"
        echo(f"{done} {node or result['node']}{in_class}, {format_size(result['bytes'])}")
        if companions := result.get("companions"):
            echo(f"note: that includes {', '.join(companions)}, which the pods need on the same node", err=True)
        for left in result.get("leftDirectories", ()):
            echo(f"note: {left} keeps the old files, which the pods no longer use", err=True)
        if storage_class:
            note_new_class(storage_class)
        note_left_out(result)
        _announce_rebuild(result)


def _announce_rebuild(result: dict[str, Any]) -> None:
    if result["isReplicated"]:
        echo(_REBUILD_NOTE, err=True)
