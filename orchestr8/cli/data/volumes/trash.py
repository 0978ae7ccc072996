"""`volume list --deleted` and `volume purge`, which show and empty the nodes' trash."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import click
import msgspec

from orchestr8.api.storage.trash_messages import TrashItem
from orchestr8.cli.data.volumes.common import IDLE_TIMEOUT_SECONDS, claim_path
from orchestr8.cli.objects.change.data_loss import describe_backup
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest, NotFound, Unavailable
from orchestr8.util.sizes import format_size
from orchestr8.util.terminal_text import sanitized

_PATH = "/orchestr8/v1/trash"


def show_deleted(cluster: Cluster, namespace: str | None, output_format: str | None) -> None:
    response = _fetch(cluster)
    if namespace:
        response["items"] = [
            each for each in response["items"] if each["entry"]["origin"].get("namespace") == namespace
        ]
    if output_format:
        printing.show_object(response, output_format)
        return
    if items := msgspec.convert(response["items"], list[TrashItem]):
        titles = ["ID", "Namespace", "Claim", "Node", "Reason", "Age", "Allocated", "Expires", "Backup"]
        printing.TextTable(titles).show([_row(item) for item in items])
    else:
        echo("No deleted volume data found.", err=True)


@click.command(
    epilog="""\b
Examples:
  orchestr8 volume purge data-db-0              # Delete all of this claim's data in the trash
  orchestr8 volume purge --all --node w2        # Empty the trash of one node
  orchestr8 volume purge --snapshots data-db-0  # Free the space of its automatic snapshots
"""
)
@click.argument("names", nargs=-1, metavar="[ID | CLAIM]...")
@click.option("--all", "everything", is_flag=True, help="Purge every entry, in all namespaces.")
@click.option("--node", metavar="NODE", help="Purge only entries on this node.")
@click.option("--snapshots", is_flag=True, help="Delete the claims' restore points and periodic snapshots instead.")
@yes_option
@with_cluster
def purge(
    cluster: Cluster, names: tuple[str, ...], everything: bool, node: str | None, snapshots: bool, yes: bool
) -> None:
    """Permanently delete volume data from the trash.

    `volume list --deleted` shows the entries. The present data, VolumeSnapshots and backups are not affected.
    """
    if snapshots:
        if everything or node or not names:
            raise click.UsageError("--snapshots takes the names of claims, and neither --all nor --node")
        _purge_snapshots(cluster, names, yes)
        return
    if bool(names) == everything:
        raise click.UsageError("specify either trash IDs or claims, or --all")
    if node is not None:
        cluster.get(cluster.items(["node", node])[0])
    response = _fetch(cluster)
    items = [each for each in msgspec.convert(response["items"], list[TrashItem]) if node in (None, each.location)]
    if names:
        items = select_items(items, names, cluster.namespace)
    for item in items:
        echo(sanitized(_describe(item)), err=True)
    if not items:
        echo("No deleted volume data found.", err=True)
    elif not yes:
        confirm("This permanently deletes the data listed above. Continue?")
    if failed := [item.entry.id for item in items if not _purge_item(cluster, item)]:
        raise Failure(f"cannot free the space of {', '.join(failed)}", "see the warnings above")
    if everything and (skipped := [each for each in response["problems"] if node in (None, each)]):
        raise Unavailable(f"the trash of {', '.join(skipped)} was not purged: try again when the node responds")


def _purge_snapshots(cluster: Cluster, claims: Sequence[str], yes: bool) -> None:
    paths = {claim: claim_path(cluster, claim, "purge-snapshots") for claim in claims}
    for claim in claims:  # a mistyped name must not leave the work half done
        cluster.get(cluster.items(["persistentvolumeclaims", claim.rpartition("/")[2]])[0])
    if not yes:
        confirm(
            f"This permanently deletes the restore points and periodic snapshots of {', '.join(claims)}. Only backups "
            "and the trash can then take the data back, or undo a restore. Continue?"
        )
    for claim, path in paths.items():
        deleted = run_with_progress(cluster, path, {}, "deleted")["deleted"]
        echo(f"purged {format_count(deleted, 'snapshot')} of {claim}")
    echo("The space returns within a minute. For replaced data in the trash, see `orchestr8 volume list --deleted`.")


def select_items(items: Sequence[TrashItem], names: Sequence[str], namespace: str) -> list[TrashItem]:
    """Return the entries with these IDs, or of these claims in ``namespace``. Raises NotFound for an unknown name."""

    def matches(item: TrashItem, name: str) -> bool:
        origin = item.entry.origin
        return item.entry.id == name or (origin.namespace, origin.claim) == (namespace, name)

    for name in names:
        if not any(matches(item, name) for item in items):
            raise NotFound(
                f'"{name}" is neither a trash ID nor a claim of namespace "{namespace}" with data in the trash: see '
                "`orchestr8 volume list --deleted`, or add --snapshots"
            )
    return [item for item in items if any(matches(item, name) for name in names)]


def _purge_item(cluster: Cluster, item: TrashItem) -> bool:
    """Return whether the entry was purged. An entry that its node cannot delete must not keep the others."""
    query = f"?export={quote(item.location, safe='')}" if item.export is not None else ""
    try:
        cluster.api.request("DELETE", f"{_PATH}/{quote(item.node, safe='')}/{quote(item.entry.id, safe='')}{query}")
    except BadRequest as error:
        printing.print_warnings([f"{item.entry.id} on {item.location}: {error.message}"])
        return False
    echo(sanitized(f"purged {item.entry.id}"))
    return True


def _fetch(cluster: Cluster) -> Any:
    response = json.loads(b"".join(cluster.api.stream(_PATH, silent_seconds=IDLE_TIMEOUT_SECONDS)))
    printing.print_warnings(
        f"cannot read the trash of {place if '/' in place else f'node {place}'}: {why}"
        for place, why in response["problems"].items()
    )
    return response


def _row(item: TrashItem) -> list[str]:
    entry, origin = item.entry, item.entry.origin
    doubt = " (doubtful)" if origin.backup_doubt else ""
    return [
        entry.id,
        origin.namespace or "-",
        origin.claim or "-",
        item.location,
        origin.reason,
        printing.age_of(entry.trashed_at.isoformat()),
        "?" if item.size_bytes is None else format_size(item.size_bytes),
        "never (snapshots)" if item.is_pinned else f"in {printing.format_age(max(item.remaining_seconds, 0))}",
        f"{printing.age_of(origin.last_backup_at.isoformat())} ago{doubt}" if origin.last_backup_at else "none",
    ]


def _describe(item: TrashItem) -> str:
    origin = item.entry.origin
    owner = f"{origin.namespace}/{origin.claim}" if origin.claim else f"pv/{origin.volume}"
    snapshots = ", with its snapshots" if item.is_pinned else ""
    return (
        f"{item.entry.id}: {origin.reason} data of {owner} on {item.location}{snapshots}, "
        f"{format_size(item.size_bytes or 0)} allocated; {describe_backup(origin.last_backup_at)}{origin.backup_doubt}"
    )
