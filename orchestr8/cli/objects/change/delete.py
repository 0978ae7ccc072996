"""The `delete` command, which deletes objects by name, label or file and waits for the deletion."""

from __future__ import annotations

from shlex import quote
from typing import Any

import click

from orchestr8.cli.objects.change.data_loss import announce_deletion
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.selection import SelectionOptions, with_selection_options
from orchestr8.cli.options.arguments import ignored_yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure, failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.errors import Forbidden, NotFound

_POLL_SECONDS = 0.2
_CASCADE = {"background": "Background", "foreground": "Foreground", "orphan": "Orphan"}


@click.command(
    epilog="""\b
Examples:
  orchestr8 delete app shop                     # Delete an application, but keep its data
  orchestr8 delete pod web-7d9f                 # Delete a pod; its ReplicaSet creates a new one
  orchestr8 delete deploy/web svc/web           # Delete objects of several kinds
  orchestr8 delete -f web.yaml                  # Delete the objects in a file
  orchestr8 delete pods -l app=web              # Delete by label
  orchestr8 delete deploy web --cascade orphan  # Delete a Deployment but keep its pods
"""
)
@click.argument("what", nargs=-1, metavar="[KIND NAME... | KIND/NAME...]", shell_complete=complete_names())
@click.option(
    "--cascade",
    type=click.Choice(tuple(_CASCADE)),
    default="background",
    show_default=True,
    help="How to delete dependent objects.",
)
@click.option(
    "--grace-period", type=click.IntRange(min=0), metavar="SECONDS", help="Seconds that a pod gets to terminate."
)
@click.option("--now", is_flag=True, help="Use a grace period of one second.")
@click.option("--force", is_flag=True, help="Do not wait for the node; the pod may keep running there.")
@click.option("--ignore-not-found", is_flag=True, help="Do not fail if an object does not exist.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the objects are deleted.")
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait.")
@ignored_yes_option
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
    """Delete objects by name, label or file."""
    deadline = cluster.clock.monotonic_seconds() + duration_seconds(timeout)
    targets = selection.items(cluster, what)
    if selection.sources:
        targets.reverse()  # delete in reverse order of creation
    body = _delete_options(**options)
    is_orphaning = options["cascade"] == "orphan"
    announce_deletion(cluster, [each for each in targets if not (is_orphaning and each.resource.kind == "StatefulSet")])
    deleted, missing = [], []
    for item in targets:
        try:
            response = sender.send(cluster, "DELETE", cluster.path(item), body)
        except NotFound as error:  # continue, as kubectl does, so that an interrupted deletion can be repeated
            missing.append((item, error))
            continue
        sender.show(item, response, "deleted")
        cluster.applied.append(item)
        deleted.append((item, _uid(response)))
    if not targets and not ignore_not_found:
        click.echo("No resources found.", err=True)
    if wait and not sender.is_dry:
        wait_for_deletion(cluster, deleted, deadline)
    if missing and not ignore_not_found:
        from orchestr8.cli.objects.workloads.applications import not_found  # imported late: it loads the API's models

        for _, each in missing[:-1]:
            failure(each, api_hints=False).show()
        raise not_found(cluster, *missing[-1])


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


def _uid(response: dict[str, Any]) -> str:
    """Return the UID of the deleted object. The response is either the object or a Status."""
    uid = (response.get("metadata") or {}).get("uid") or (response.get("details") or {}).get("uid")
    return str(uid or "")


def wait_for_deletion(cluster: Cluster, deleted: list[tuple[ResourceRef, str]], deadline: float) -> None:
    with printing.ProgressLine() as progress:
        for item, uid in deleted:
            while not _is_deleted(cluster, item, uid):
                if cluster.clock.monotonic_seconds() >= deadline:
                    where = f" -n {item.namespace}" if item.namespace else ""
                    raise Failure(
                        f"timed out waiting for {item.text} to be deleted",
                        f"check what is blocking it: orchestr8 describe {quote(item.text)}{where}",
                        TIMED_OUT,
                    )
                progress.update(f"waiting for {item.text} to be deleted")
                cluster.clock.sleep(_POLL_SECONDS)


def _is_deleted(cluster: Cluster, item: ResourceRef, uid: str) -> bool:
    """Return whether the object was deleted, even if a new object has the same name."""
    try:
        current = cluster.get(item)
    except NotFound:
        return True
    except Forbidden:
        if item.resource.kind != "Namespace":
            raise
        return True  # the roles that applied in the namespace have ended with it
    return bool(uid) and current["metadata"].get("uid") != uid
