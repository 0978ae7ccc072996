"""The `rollout follow` and `rollout cancel` commands, which serve every type of operation."""

from __future__ import annotations

import contextlib

import click

from orchestr8.api.cluster.drain import DRAIN_NAMESPACE
from orchestr8.api.operation import PLURAL
from orchestr8.cli.objects.operations.progress import RECONNECT_LIMIT_SECONDS, operation_path, run_with_progress
from orchestr8.cli.objects.operations.releases import print_site, resolve_operations, unfinished_releases
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Conflict, Forbidden
from orchestr8.util.terminal_text import sanitized

DRAINS_PATH = "/orchestr8/v1/drains"
DRAIN_RECONNECT_SECONDS = 900.0  # the only master may be rebooting
_what = click.argument("what", metavar="OPERATION | app/NAME | node/NAME", shell_complete=complete_names(PLURAL))


@click.command()
@_what
@with_cluster
def follow(cluster: Cluster, what: str) -> None:
    """Wait for an operation, or show its result.

    An operation is a release, drain, clone, database upgrade, backup, restore, move or rollback, and
    `orchestr8 get operations -A` lists them. app/NAME or deploy/NAME selects its releases and rewinds, and node/NAME
    a node's drains. If the operation fails, so does this command.
    """
    namespace, names = _resolve(cluster, what, or_last=True)
    seconds = DRAIN_RECONNECT_SECONDS if namespace == DRAIN_NAMESPACE else RECONNECT_LIMIT_SECONDS
    for name in names:
        result = run_with_progress(cluster, operation_path(namespace, name), None, "copied", reconnect_seconds=seconds)
        echo(f"operation {name} succeeded")
        print_site(cluster, result)


@click.command()
@_what
@with_cluster
def cancel(cluster: Cluster, what: str) -> None:
    """Cancel an operation, and wait until it is undone.

    `orchestr8 get operations -A` lists the names. app/NAME or deploy/NAME selects its unfinished releases and
    rewinds, and node/NAME a node's drains. An operation that is already switching to new data finishes instead, and the
    command then fails.
    """
    namespace, names = _resolve(cluster, what, or_last=False)
    denial: Forbidden | None = None
    for name in reversed(names):  # otherwise the next one would start
        try:
            if not _cancel_operation(cluster, namespace, name):
                raise Conflict(f"operation {name} has succeeded, because it was too late to cancel it")
        except Forbidden as error:  # a teammate's release must not keep users from cancelling their own
            denial = error
    if denial is not None:
        raise denial


def cancel_failing_releases(cluster: Cluster, item: ResourceRef, *, asks: bool) -> bool:
    """Undo an application's release that fails to roll out, and drop those behind it. Return whether there was one."""
    found = []
    with contextlib.suppress(Forbidden):
        found = unfinished_releases(cluster, item.namespace, item.name)
    if not (found and found[0].get("status", {}).get("isFailing")):
        return False
    echo(f"The release {found[0]['metadata']['name']} is failing to roll out.", err=True)
    if asks:
        confirm("Cancel it, and return to the previous release?", err=True)
    return [_cancel_operation(cluster, item.namespace, each["metadata"]["name"]) for each in reversed(found)][-1]


def _cancel_operation(cluster: Cluster, namespace: str, name: str) -> bool:
    """Wait until the operation is undone. Return False if it has succeeded instead."""
    try:
        run_with_progress(cluster, f"{operation_path(namespace, name)}/cancel", {}, "copied")
    except Conflict as error:
        if not error.message.startswith(f"operation {name} was cancelled"):
            raise
        echo(sanitized(error.message))
        return True
    return False


def _resolve_drains(cluster: Cluster, node: str, *, or_last: bool) -> list[str]:
    """Return the unfinished drains of the node, oldest first.

    With ``or_last``, return the newest drain if all have finished.
    """
    items = cluster.api.get(DRAINS_PATH)["items"]
    found = [each for each in items if node in each["parameters"]["nodes"]]
    if chosen := [each for each in found if not each["isFinished"]] or (found[-1:] if or_last else []):
        return [each["name"] for each in chosen]
    hint = f"to list the drains of the last two days: orchestr8 get operations -n {DRAIN_NAMESPACE}"
    raise Failure(f"no such drain {'was found' if or_last else 'is running'}", hint, NOT_FOUND)


def _resolve(cluster: Cluster, what: str, *, or_last: bool) -> tuple[str, list[str]]:
    """Return the namespace and the names of the operations that ``what`` selects. A drain needs no -n."""
    kind, _, name = what.rpartition("/")
    plural = cluster.find(kind).plural if kind else PLURAL
    if plural == "nodes":
        return DRAIN_NAMESPACE, _resolve_drains(cluster, name, or_last=or_last)
    may_be_drain = plural == PLURAL and cluster.explicit_namespace is None
    if may_be_drain and any(each["name"] == name for each in cluster.api.get(DRAINS_PATH)["items"]):
        return DRAIN_NAMESPACE, [name]
    return cluster.namespace, resolve_operations(cluster, what, or_last=or_last)
