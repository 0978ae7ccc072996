"""Follow, undo, restart and pause roll-outs of workloads, for `orchestr8 rollout`."""

from __future__ import annotations

import contextlib
import datetime as dt
import time
from typing import Any

import click

from orchestr8.api.workloads.revision_list import revision_by_number, rollback_patch
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, ResourceRef, duration_seconds, with_cluster
from orchestr8.cli.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.http import JSON_PATCH, STRATEGIC
from orchestr8.cli.rollouts import KINDS, PodProblemFinder, revisions_of, rollout_progress
from orchestr8.cli.selection import SelectionOptions, require_objects, with_selection_options
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.errors import BadRequest, NotFound

_RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
_POLL_SECONDS = 0.2


@click.group(
    epilog="""\b
Examples:
  orchestr8 rollout status deploy/web        wait until the update is done
  orchestr8 rollout history deploy/web       which revisions there were
  orchestr8 rollout undo deploy/web          back to the one before
  orchestr8 rollout restart deploy/web       replace every pod, one after another
"""
)
def rollout() -> None:
    """Follow, undo, restart or pause the roll-out of a Deployment, StatefulSet or DaemonSet."""


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("-w", "--watch/--no-watch", default=True, show_default=True, help="Wait until the roll-out is complete.")
@with_selection_options
@with_cluster
def status(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, timeout: str, watch: bool) -> None:
    """Wait until a roll-out is complete."""
    wait_seconds = duration_seconds(timeout)
    for item in selected_workloads(cluster, what, selection):
        if watch:
            wait_rolled_out(cluster, item, item.namespace, wait_seconds)
        else:
            click.echo(rollout_progress(cluster.get(item))[1])


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--revision", type=int, help="Show the pod template of this revision.")
@with_selection_options
@with_cluster
def history(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, revision: int | None) -> None:
    """List the revisions of a workload."""
    for item in selected_workloads(cluster, what, selection):
        revisions = revisions_of(cluster, cluster.get(item))
        if revision is not None:
            output.show_yaml(revision_by_number(item.text, revisions, revision).template)
            continue
        table = output.TextTable(["Revision", "Images", "Change-Cause"])
        table.show([number, ",".join(each.images), each.change_cause] for number, each in sorted(revisions.items()))


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option(
    "--to-revision", type=int, default=0, metavar="N", help="Revision to return to; default: the previous one."
)
@with_selection_options
@with_cluster
def undo(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, to_revision: int) -> None:
    """Return to an earlier revision."""
    for item in selected_workloads(cluster, what, selection):
        return_to(cluster, item, to_revision)


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def restart(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Replace all pods, one after another."""
    now = dt.datetime.now().astimezone().isoformat(timespec="seconds")
    change = {"spec": {"template": {"metadata": {"annotations": {_RESTARTED_AT: now}}}}}
    _patch(cluster, what, selection, change, "restarted")


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def pause(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Pause a roll-out: changes of the pod template have no effect until it is resumed."""
    _patch(cluster, what, selection, {"spec": {"paused": True}}, "paused", ("Deployment",))


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def resume(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Resume a paused roll-out."""
    _patch(cluster, what, selection, {"spec": {"paused": None}}, "resumed", ("Deployment",))


def return_to(cluster: Cluster, item: ResourceRef, number: int) -> None:
    """Give the workload the template of a revision, with 0 that of the previous one. Raises NotFound and BadRequest."""
    workload = cluster.get(item)
    if workload["spec"].get("paused"):
        raise BadRequest(f"{item.text} is paused: orchestr8 rollout resume {item.text}")
    revisions = revisions_of(cluster, workload)
    earlier = [each.number for each in revisions.values() if not each.is_current]
    if not number and not earlier:
        raise NotFound(f"{item.text} has no earlier revision")
    revision = revision_by_number(item.text, revisions, number or max(earlier))
    patch_type, patch = rollback_patch(workload, revision)
    content_type = JSON_PATCH if patch_type == "json" else STRATEGIC
    cluster.api.request("PATCH", cluster.path(item), patch, content_type=content_type)
    click.echo(f"{item.text} rolled back to revision {revision.number}")


def wait_rolled_out(cluster: Cluster, item: ResourceRef, namespace: str, wait_seconds: float) -> None:
    """Wait until the roll-out is done. Raises Failure that names what keeps its pods from running.

    A problem that does not pass by itself ends the wait early.
    """
    deadline = time.monotonic() + wait_seconds
    finder = PodProblemFinder(cluster)
    with output.ProgressLine() as progress:
        while True:
            workload = cluster.api.get(item.resource.path(namespace, item.name))
            try:
                done, text = rollout_progress(workload)
            except Failure as failure:
                finder.look(workload, at_once=True)
                raise _explained(failure, finder.problem) from failure
            if done:
                break
            is_late = time.monotonic() >= deadline
            finder.look(workload, at_once=is_late)
            if is_late or finder.is_hopeless:
                hint = f"see why: orchestr8 describe {item.text} -n {namespace}"
                raise _explained(Failure(text, hint, TIMED_OUT if is_late else FAILED), finder.problem)
            progress.update(text + (f"; {finder.problem['cause']}" if finder.problem else ""))
            time.sleep(_POLL_SECONDS)
    click.echo(text)


def _explained(failure: Failure, problem: dict[str, Any] | None) -> Failure:
    if problem is None:
        return failure
    message = f"{failure.message}\n  {problem['hurts']}: {problem['cause']}"
    return Failure(message, problem["remedy"], failure.exit_code)


def selected_workloads(
    cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, kinds: tuple[str, ...] = KINDS
) -> list[ResourceRef]:
    """Return references to the selected workloads, to all of a kind if only that is given.

    A single word may be the name of a workload of any kind.
    """
    require_objects(what, selection.sources)
    is_name = (
        len(what) == 1 and "/" not in what[0] and selection == SelectionOptions() and not _is_kind(cluster, what[0])
    )
    items = [_find_by_name(cluster, what[0])] if is_name else selection.items(cluster, what, kind_is_all=True)
    for item in items:
        if item.resource.kind not in kinds:
            names = "deploy/NAME, sts/NAME or ds/NAME" if len(kinds) > 1 else "deploy/NAME"
            raise BadRequest(f"a rollout belongs to a {' or '.join(kinds)}: {names}, not {' '.join(what)}")
    return items


def _is_kind(cluster: Cluster, word: str) -> bool:
    try:
        return cluster.find(word).kind in KINDS
    except BadRequest:
        return False


def _find_by_name(cluster: Cluster, name: str) -> ResourceRef:
    """Return the one workload of this name, whatever its kind. Raises NotFound, or BadRequest if there are several."""
    matches = []
    for kind in KINDS:
        item = ResourceRef(cluster.find(kind.lower()), name, cluster.namespace)
        with contextlib.suppress(NotFound):
            cluster.get(item)
            matches.append(item)
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise BadRequest(f"there are several called {name}: say which, {' or '.join(item.text for item in matches)}")
    raise NotFound(f"there is no Deployment, StatefulSet or DaemonSet {name} in namespace {cluster.namespace}")


def _patch(
    cluster: Cluster,
    what: tuple[str, ...],
    selection: SelectionOptions,
    change: dict[str, Any],
    verb: str,
    kinds: tuple[str, ...] = KINDS,
) -> None:
    for item in selected_workloads(cluster, what, selection, kinds):
        cluster.api.request("PATCH", cluster.path(item), change, content_type=STRATEGIC)
        click.echo(f"{item.text} {verb}")
