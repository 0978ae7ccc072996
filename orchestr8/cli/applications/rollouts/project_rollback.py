"""Roll back all services of a Compose project's last release. A master plans it (history/workload_revisions.py)."""

from __future__ import annotations

import contextlib
from typing import Any
from urllib.parse import quote

from orchestr8.cli.applications.rollouts import revision_picker
from orchestr8.cli.objects.workloads.applications import LiveApplication, read_application
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import JSON_PATCH, STRATEGIC
from orchestr8.errors import BadRequest, Conflict, NotFound, Orchestr8Error


def project_among(cluster: Cluster, items: list[ResourceRef], revision: int) -> LiveApplication | None:
    """Return the Compose project with several services that the arguments name, if any. Raises BadRequest."""
    apps = (read_application(cluster, each) for each in items if each.resource.is_application)
    project = next((each for each in apps if each.project_selector and len(each.workloads(cluster)) > 1), None)
    if project and len(items) > 1:
        raise BadRequest(f"roll back app/{project.name} with a command of its own")
    if project and revision:
        undo = f"orchestr8 rollout undo {project.argument}"
        raise BadRequest(f"each service has its own revisions: specify deploy/SERVICE, or run `{undo}`")
    return project


def roll_back_project(cluster: Cluster, app: LiveApplication, *, asks: bool, dry_run: bool) -> list[ResourceRef]:
    """Return the workloads that were rolled back. The server validates every change before the first one is made."""
    plan, command = _fetch_plan(cluster, app), f"orchestr8 rollout undo {app.argument}"
    steps = _steps_of(cluster, app, plan)
    for step in steps.values() if asks or dry_run else ():
        printing.print_difference(step["present"], step["earlier"], step["workload"], f"revision {step['revision']}")
    printing.print_warnings(plan["warnings"])
    if dry_run:
        return []
    if asks:
        if not revision_picker.has_terminal():
            raise Failure("nothing was changed because there is no terminal for the confirmation", command, 2)
        confirm(f"Roll back {', '.join(each.name for each in steps)}?", default=True)
        if _fetch_plan(cluster, app) != plan:
            raise Conflict(f"nothing was rolled back, because app/{app.name} has just changed: run the command again")
    _check_steps(cluster, steps)
    for item, step in steps.items():
        try:
            _send_patch(cluster, item, step)
        except (Orchestr8Error, KeyboardInterrupt):
            printing.print_warnings([f"the rollback stopped at {item.text}. To see what remains: {command} --dry-run"])
            raise
        echo(f"{item.text} rolled back to revision {step['revision']}")
    return list(steps)


def check_other_services(cluster: Cluster, app: LiveApplication, main: ResourceRef, data_plan: dict[str, Any]) -> None:
    """Raise Conflict if a rollback with data, which changes only the main service, would leave others behind."""
    own, behind = f"{main.resource.singular}/{main.name}", {*data_plan["newerImages"]} & {*app.status.workloads}
    undo = f"orchestr8 rollout undo {app.argument}"
    restore = f"{undo} --to-point {data_plan['point']}"
    where = f"-n {app.namespace}"
    advice = f"Roll back each of them with `orchestr8 rollback deploy/SERVICE {where}`, and then run `{restore}`"
    with contextlib.suppress(NotFound, Conflict):
        plan = _fetch_plan(cluster, app)
        targets = {each["workload"]: each["revision"] for each in plan["steps"]}
        if targets.pop(own, None) == data_plan["revision"] and targets:
            behind.update(targets)
            try:
                _check_steps(cluster, _steps_of(cluster, app, plan))
            except Conflict:  # after a breaking migration, the main service can go back only together with the data
                undo = " && ".join(
                    f"orchestr8 rollout undo {name} {where} --to-revision {number}" for name, number in targets.items()
                )
            advice = f"Roll back the services first: {undo} && {restore}"
    if behind and not data_plan["unfinished"]:
        names = ", ".join(sorted(behind))
        raise Conflict(f"nothing was changed, because {names} would run another release on the old data. {advice}")


def _steps_of(cluster: Cluster, app: LiveApplication, plan: Any) -> dict[ResourceRef, Any]:
    return {cluster.items([each["workload"]])[0]._replace(namespace=app.namespace): each for each in plan["steps"]}


def _check_steps(cluster: Cluster, steps: dict[ResourceRef, Any]) -> None:
    for item, step in steps.items():
        _send_patch(cluster, item, step, "?dryRun=All")


def _send_patch(cluster: Cluster, item: ResourceRef, step: Any, query: str = "") -> None:
    content_type = JSON_PATCH if step["patchType"] == "json" else STRATEGIC
    cluster.api.request("PATCH", cluster.path(item) + query, step["patch"], content_type=content_type)


def _fetch_plan(cluster: Cluster, app: LiveApplication) -> Any:
    return cluster.api.get(f"/orchestr8/v1/revisions/{quote(app.namespace)}/applications/{quote(app.name)}")
