"""Delete objects by name, label or file and wait until they are gone, for `orchestr8 delete`."""

from __future__ import annotations

import time
from typing import Any

import click

from orchestr8.cli import output
from orchestr8.cli.changes import ChangeSender, with_change_options
from orchestr8.cli.cluster import Cluster, ResourceRef, duration_seconds, with_cluster
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.selection import SelectionOptions, with_selection_options
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.errors import NotFound

_POLL_SECONDS = 0.2
_CASCADE = {"background": "Background", "foreground": "Foreground", "orphan": "Orphan"}


@click.command(
    epilog="""\b
Examples:
  orchestr8 delete pod web-7d9f                 one pod; its ReplicaSet makes another
  orchestr8 delete deploy/web svc/web           several kinds
  orchestr8 delete -f web.yaml                  what a file names
  orchestr8 delete pods -l app=web              by label
  orchestr8 delete deploy web --cascade orphan  and leave its pods running
"""
)
@click.argument("what", nargs=-1, metavar="[KIND NAME... | KIND/NAME...]", shell_complete=complete_names())
@click.option(
    "--cascade",
    type=click.Choice(tuple(_CASCADE)),
    default="background",
    show_default=True,
    help="What to do with objects that it owns.",
)
@click.option(
    "--grace-period", type=click.IntRange(min=0), metavar="SECONDS", help="Seconds that a pod may take to end."
)
@click.option("--now", is_flag=True, help="Let pods end within one second.")
@click.option("--force", is_flag=True, help="Remove the pod without waiting for its node. It may still run there.")
@click.option("--ignore-not-found", is_flag=True, help="Do not fail if an object does not exist.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the objects are gone.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait.")
@with_selection_options
@with_change_options
@with_cluster
def delete(
    cluster: Cluster,
    what: tuple[str, ...],
    selection: SelectionOptions,
    sender: ChangeSender,
    wait: bool,
    timeout: str,
    ignore_not_found: bool,
    **options: Any,
) -> None:
    """Delete objects."""
    deadline = time.monotonic() + duration_seconds(timeout)
    targets = selection.items(cluster, what)
    if selection.sources:
        targets.reverse()  # objects that were created last are deleted first
    body = _delete_options(**options)
    deleted = []
    for item in targets:
        try:
            answer = sender.send(cluster, "DELETE", cluster.path(item), body)
        except NotFound:
            if ignore_not_found:
                continue
            raise
        sender.show(item, answer, "deleted")
        cluster.applied.append(item)
        deleted.append((item, _uid(answer)))
    if not targets and not ignore_not_found:
        click.echo("Nothing found.", err=True)
    if wait and not sender.is_dry:
        wait_gone(cluster, deleted, deadline)


def _delete_options(cascade: str, grace_period: int | None, now: bool, force: bool) -> dict[str, Any]:
    options: dict[str, Any] = {
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "propagationPolicy": _CASCADE[cascade],
    }
    if force:
        options["gracePeriodSeconds"] = 0
    elif now or grace_period is not None:
        options["gracePeriodSeconds"] = 1 if now else grace_period
    return options


def _uid(answer: dict[str, Any]) -> str:
    """Return the uid of the deleted object. The answer is the object itself or a Status about it."""
    uid = (answer.get("metadata") or {}).get("uid") or (answer.get("details") or {}).get("uid")
    return str(uid or "")


def wait_gone(cluster: Cluster, deleted: list[tuple[ResourceRef, str]], deadline: float) -> None:
    with output.ProgressLine() as progress:
        for item, uid in deleted:
            while not _is_gone(cluster, item, uid):
                if time.monotonic() >= deadline:
                    where = f" -n {item.namespace}" if item.namespace else ""
                    raise Failure(
                        f"{item.text} is still there",
                        f"see what keeps it: orchestr8 describe {item.text}{where}",
                        TIMED_OUT,
                    )
                progress.update(f"waiting until {item.text} is gone")
                time.sleep(_POLL_SECONDS)


def _is_gone(cluster: Cluster, item: ResourceRef, uid: str) -> bool:
    """Return whether the object is gone, also when another one has taken its name."""
    try:
        current = cluster.get(item)
    except NotFound:
        return True
    return bool(uid) and current["metadata"].get("uid") != uid
