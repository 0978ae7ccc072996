"""The `rollout` command, which watches, rolls back, restarts and pauses rollouts."""

from __future__ import annotations

import contextlib
from shlex import quote
from typing import Any

import click

from orchestr8.api.operation import PREVIOUS, REVISION_PREFIX
from orchestr8.api.well_known import RESTARTED_AT
from orchestr8.api.workloads.revision_list import revision_by_number, rollback_patch
from orchestr8.cli.applications.rollouts import revision_picker
from orchestr8.cli.applications.rollouts.timeline import print_restore_points
from orchestr8.cli.objects.operations import commands as operations
from orchestr8.cli.objects.operations.releases import check_no_release
from orchestr8.cli.objects.operations.rewind import (
    RewindRequest,
    include_option,
    rewind,
    roll_out,
    same_instant_option,
    target_of,
)
from orchestr8.cli.objects.operations.rollout_waits import (
    wait_for_application,
    wait_for_followers,
    wait_for_site,
    wait_rolled_out,
)
from orchestr8.cli.objects.selection import SelectionOptions, require_objects, with_selection_options
from orchestr8.cli.objects.workloads.applications import all_workloads, main_workload
from orchestr8.cli.objects.workloads.rollouts import (
    KINDS,
    revisions_of,
    rollback_target,
    rollout_progress,
    warn_of_overwritten_files,
)
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.cli.transport.http import JSON_PATCH, STRATEGIC
from orchestr8.errors import BadRequest, NotFound

with_data_option = click.option(
    "--with-data",
    is_flag=True,
    help="Also restore the application's volumes and databases to their state before the bad image first ran. "
    "Requires permission to patch the workload and to delete the namespace's claims.",
)
to_point_option = click.option(
    "--to-point", metavar="POINT", help="Restore point from `rollout history` to roll back to. Implies --with-data."
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 rollout status deploy/web   # Wait until the rollout is complete
  orchestr8 rollout history deploy/web  # List the revisions and restore points
  orchestr8 rollout undo deploy/web     # Roll back to the previous revision
  orchestr8 rollout restart deploy/web  # Replace all pods with a rolling update
"""
)
def rollout() -> None:
    """Manage rollouts; follow or cancel operations.

    Deployments, StatefulSets and DaemonSets have rollouts. `follow` and `cancel` work on every type of operation, such
    as a release, a drain or a restore.
    """


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("-w", "--watch/--no-watch", default=True, show_default=True, help="Wait until the rollout is complete.")
@with_selection_options
@with_cluster
def status(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, timeout: str, watch: bool) -> None:
    """Wait until a rollout is complete."""
    wait_seconds = duration_seconds(timeout)
    for item in selected_workloads(cluster, what, selection):
        if not watch:
            for each in all_workloads(cluster, [item]):
                echo(rollout_progress(cluster.get(each))[1])
        elif item.resource.is_application:
            wait_for_application(cluster, item, 0, wait_seconds)
        else:
            wait_rolled_out(cluster, item, item.namespace, wait_seconds)


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--revision", type=int, help="Show the pod template of this revision.")
@with_selection_options
@with_cluster
def history(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, revision: int | None) -> None:
    """List the revisions and restore points of a workload.

    A restore point is a snapshot of an application's disk volumes, with the images that ran when it was taken.
    """
    selected = selected_workloads(cluster, what, selection)
    items = (
        all_workloads(cluster, selected) if revision is None else [main_workload(cluster, each) for each in selected]
    )
    for item in items:
        if len(items) > len(selected):
            echo(item.text if item is items[0] else f"\n{item.text}")
        revisions = revisions_of(cluster, cluster.get(item))
        if revision is not None:
            printing.show_yaml(revision_by_number(item.text, revisions, revision).template)
            continue
        table = printing.TextTable(["Revision", "Images", "Status", "Change-Cause"])
        table.show(
            [
                number,
                ",".join(each.images),
                "current" if each.is_current else each.outcome or "earlier",
                each.change_cause,
            ]
            for number, each in sorted(revisions.items())
        )
        print_restore_points(cluster, item)


@rollout.command(
    epilog="""\b
Examples:
  orchestr8 rollout undo deploy/web                            # Roll back to the previous revision
  orchestr8 rollout undo deploy/web --interactive              # Choose from a list, newest healthy first
  orchestr8 rollout undo deploy/web --to-revision 3 --dry-run  # Show what would change
  orchestr8 rollout undo deploy/web --to-revision 3 --wait     # Roll back and wait for the rollout
  orchestr8 rollout undo deploy/web --with-data                # Also restore the data from before the change
"""
)
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option(
    "--to-revision", type=int, default=0, metavar="N", help="Revision to roll back to; default: the previous one."
)
@click.option("-i", "--interactive", is_flag=True, help="Without --to-revision, list the revisions and prompt for one.")
@click.option(
    "--dry-run",
    type=click.Choice(("none", "client", "server")),
    is_flag=False,
    flag_value="client",
    default="none",
    callback=lambda _, __, value: value != "none",
    help="Show the diff without changing anything; client and server are equivalent.",
)
@click.option("--wait", is_flag=True, help="Wait until the rollout is complete and the site answers.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="Timeout for --wait.")
@with_data_option
@to_point_option
@include_option
@same_instant_option
@yes_option
@with_selection_options
@with_cluster
def undo(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, **options: Any) -> None:
    """Roll a workload's pod template back to an earlier revision.

    To restore other fields, other kinds or a deleted object, use `orchestr8 revert`.
    """
    check_same_instant(options["same_instant"], options["with_data"], options["to_point"])
    undo_rollouts(cluster, what, selection, **options)


def check_same_instant(same_instant: bool, with_data: bool, point: str | None) -> None:
    if same_instant and not with_data and point is None:
        raise click.UsageError("--same-instant needs --with-data or --to-point: a plain rollback changes no data")


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def restart(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Replace all pods with a rolling update."""
    now = cluster.clock.now().astimezone().isoformat(timespec="seconds")
    change = {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: now}}}}}
    _patch(cluster, what, selection, change, "restarted")


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def pause(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Pause a Deployment's rollout.

    Changes to the pod template have no effect until you resume it.
    """
    _patch(cluster, what, selection, {"spec": {"paused": True}}, "paused", ("Deployment",))


@rollout.command()
@click.argument("what", nargs=-1, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@with_selection_options
@with_cluster
def resume(cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions) -> None:
    """Resume a paused rollout."""
    _patch(cluster, what, selection, {"spec": {"paused": None}}, "resumed", ("Deployment",))


rollout.add_command(operations.follow)
rollout.add_command(operations.cancel)


def undo_rollouts(
    cluster: Cluster,
    what: tuple[str, ...],
    selection: SelectionOptions,
    *,
    to_revision: int,
    interactive: bool,
    dry_run: bool,
    wait: bool,
    timeout: str,
    with_data: bool,
    to_point: str | None,
    yes: bool,
    include: tuple[str, ...],
    same_instant: bool = False,
    is_kubectl_form: bool = True,
    lists_revisions: bool = True,
) -> None:
    """Roll back the selected workloads. A ``to_revision`` of 0 means the previous revision, or a prompt.

    In kubectl's form, a workload is patched as kubectl would. The leader performs every other rollback.
    """
    if to_point == "" or (to_point and (to_revision or interactive)):
        raise click.UsageError("--to-point needs a restore point, and excludes --to-revision and --interactive")
    wait_seconds, with_data = duration_seconds(timeout), with_data or bool(to_point)
    if include and not with_data:
        raise click.UsageError(
            "--include needs --with-data, --to-point or --at: a plain rollback changes nothing shared"
        )
    items = selected_workloads(cluster, what, selection)
    if (interactive or with_data) and len(items) != 1:
        raise BadRequest("specify exactly one workload: deploy/NAME, sts/NAME or ds/NAME")
    changed: list[ResourceRef] = []
    for item in items:
        # The undo of a failing release is the way back to the previous one, so a second step would go too far.
        may_cancel = not (dry_run or with_data) and (item.resource.is_application or item.resource.kind == "Deployment")
        asks = interactive and not yes
        if may_cancel and operations.cancel_failing_releases(cluster, item, asks=asks) and not to_revision:
            continue
        if is_kubectl_form and not (with_data or interactive or item.resource.is_application):
            _roll_back(cluster, item, to_revision, dry_run=dry_run)
            changed.append(item)
            continue
        if interactive and not to_revision and len(workloads := all_workloads(cluster, [item])) == 1:
            if not dry_run:
                check_no_release(cluster, workloads[0])
            rows = revision_picker.fetch_revisions(cluster, workloads[0])
            if lists_revisions:
                revision_picker.print_revisions(rows["revisions"])
            if dry_run and rows["suggested"] is None:
                return
            to_revision = revision_picker.choose_revision(workloads[0], rows, asks=not (yes or dry_run))
        to = to_point or (f"{REVISION_PREFIX}{to_revision}" if to_revision else PREVIOUS)
        request = RewindRequest(item.namespace, target_of(item), to, with_data, include)
        if with_data:
            names = rewind(cluster, request, dry_run=dry_run, yes=yes, same_instant=same_instant)["restarted"]
        else:
            plan = roll_out(cluster, request, dry_run=dry_run, asks=asks, shows_diff=interactive)
            names = [each["workload"] for each in plan["templates"]]
        changed += workloads_among(cluster, names, item.namespace)
    if wait and not dry_run:
        wait_for_rollback(cluster, changed, wait_seconds)


def wait_for_rollback(cluster: Cluster, items: list[ResourceRef], wait_seconds: float) -> None:
    deadline = cluster.clock.monotonic_seconds() + wait_seconds
    wait_for_rollouts(cluster, items, wait_seconds)
    for item in items:
        wait_for_site(cluster, item, deadline)


def wait_for_rollouts(cluster: Cluster, items: list[ResourceRef], wait_seconds: float) -> None:
    for item in items:
        wait_rolled_out(cluster, item, item.namespace, wait_seconds)
        if item.resource.kind == "Deployment":
            wait_for_followers(cluster, item, wait_seconds)


def workloads_among(cluster: Cluster, names: list[str], namespace: str) -> list[ResourceRef]:
    """Return the objects, given as KIND/NAME, that have rollouts."""
    kinds, named = [each.lower() for each in KINDS], (each.partition("/") for each in names)
    return [ResourceRef(cluster.find(kind), name, namespace) for kind, _, name in named if kind in kinds]


def _roll_back(cluster: Cluster, item: ResourceRef, number: int, *, dry_run: bool) -> None:
    workload = cluster.get(item)
    if dry_run:
        revision_picker.print_template_diff(workload, rollback_target(cluster, item, workload, number))
        return
    check_no_release(cluster, item)
    if workload["spec"].get("paused"):
        raise BadRequest(
            f"{item.text} is paused; resume it first: "
            f"orchestr8 rollout resume {quote(item.text)} -n {item.namespace or cluster.namespace}"
        )
    revision = rollback_target(cluster, item, workload, number)
    warn_of_overwritten_files(cluster, workload, revision.number)
    patch_type, patch = rollback_patch(workload, revision)
    content_type = JSON_PATCH if patch_type == "json" else STRATEGIC
    response = cluster.api.request("PATCH", cluster.path(item), patch, content_type=content_type)
    printing.print_warnings(response.warnings)
    echo(f"{item.text} rolled back to revision {revision.number}")


def selected_workloads(
    cluster: Cluster, what: tuple[str, ...], selection: SelectionOptions, kinds: tuple[str, ...] = KINDS
) -> list[ResourceRef]:
    """Return references to the selected workloads and applications. A kind alone selects all of that kind.

    A single argument may also be the name of a workload of any kind.
    """
    require_objects(what, selection.sources)
    is_name = (
        len(what) == 1 and "/" not in what[0] and selection == SelectionOptions() and not _is_kind(cluster, what[0])
    )
    items = [_find_by_name(cluster, what[0])] if is_name else selection.items(cluster, what, kind_is_all=True)
    for item in items:
        if item.resource.kind not in kinds and not (item.resource.is_application and kinds == KINDS):
            names = "deploy/NAME, sts/NAME or ds/NAME" if len(kinds) > 1 else "deploy/NAME"
            raise BadRequest(f"{' '.join(what)} is not a {' or '.join(kinds)}: use {names}")
    return items


def _is_kind(cluster: Cluster, word: str) -> bool:
    try:
        return cluster.find(word).kind in KINDS
    except BadRequest:
        return False


def _find_by_name(cluster: Cluster, name: str) -> ResourceRef:
    """Return the only workload with this name. Raises NotFound, or BadRequest if there are several."""
    matches = []
    for kind in KINDS:
        item = ResourceRef(cluster.find(kind.lower()), name, cluster.namespace)
        with contextlib.suppress(NotFound):
            cluster.get(item)
            matches.append(item)
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise BadRequest(f"several workloads are named {name}: specify {' or '.join(item.text for item in matches)}")
    missing = f"no Deployment, StatefulSet or DaemonSet named {name} in namespace {cluster.namespace}"
    raise NotFound(f"{missing}. For a Compose project or a deleted application, use app/{name}")


def _patch(
    cluster: Cluster,
    what: tuple[str, ...],
    selection: SelectionOptions,
    change: dict[str, Any],
    verb: str,
    kinds: tuple[str, ...] = KINDS,
) -> None:
    for item in all_workloads(cluster, selected_workloads(cluster, what, selection, kinds)):
        cluster.api.request("PATCH", cluster.path(item), change, content_type=STRATEGIC)
        echo(f"{item.text} {verb}")
