"""The client side of `rollback --with-data`: show the plan, ask for confirmation, and follow the progress."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import quote

from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.workloads.rollouts import warn_of_overwritten_files
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import OutcomeUnknown, Unavailable
from orchestr8.util.terminal_text import sanitized


def roll_back_with_data(
    cluster: Cluster,
    item: ResourceRef,
    revision: int,
    point: str,
    check_plan: Callable[[dict[str, Any]], None] | None,
    *,
    dry_run: bool,
    yes: bool,
) -> list[str]:
    """Roll back a workload and its namespace's data: to ``point``, to ``revision``, or else to the default point.

    Return the owners of the pods that were stopped, as KIND/NAME.
    """
    path = f"/orchestr8/v1/rollback/{quote(item.namespace)}/{item.resource.kind.lower()}s/{quote(item.name)}"
    command = f"orchestr8 rollback {item.text} -n {item.namespace} --with-data"
    plan = cluster.api.get(f"{path}?revision={revision}&point={quote(point)}")
    if check_plan is not None:
        check_plan(plan)
    for line in _describe_plan(item.text, plan):
        echo(sanitized(line))
    warn_of_overwritten_files(cluster, cluster.get(item), plan["revision"])
    if later := plan.get("laterPoints"):
        echo(sanitized(f"A later restore point has the same images: --to-point {later[-1]}"))
    echo(f"To list all restore points: orchestr8 rollout history {item.text} -n {item.namespace}")
    if dry_run:
        return []
    if not yes:
        if not sys.stdin.isatty():
            chosen = f" --to-revision {revision}" if revision else f" --to-point {point}" if point else ""
            raise Failure(
                "nothing was changed because there is no terminal for the confirmation",
                f"{command}{chosen} --yes",
                exit_code=2,
            )
        confirm("Discard these writes and roll back?")
    body = {"revision": revision, "token": plan["token"], **({"point": point} if point else {})}
    try:
        result = run_with_progress(cluster, path, body, "restored")
    except (OutcomeUnknown, Unavailable) as error:
        raise Failure(error.message, f"see whether the rollback is unfinished: {command} --dry-run") from error
    if left := list(_describe_left_data(plan)):
        claims = ", ".join(each["name"] for each in plan["claims"])
        echo(f"{item.text} rolled back to revision {result['revision']}, with only these claims: {claims or 'none'}")
        for line in left:
            echo(sanitized(line))
    else:
        echo(f"{item.text} and its data rolled back to revision {result['revision']}")
    if result.get("undoPoint"):
        echo(f"To undo this rollback: {command} --to-point {result['undoPoint']}")
    elif result["undoRevision"]:
        echo(f"To undo this rollback: {command} --to-revision {result['undoRevision']}")
    return list(plan["restarted"])


def _describe_left_data(plan: dict[str, Any]) -> Iterator[str]:
    for name, reason in sorted(plan["skipped"].items()):
        yield f"Claim {name} is not rolled back: {reason}."
    yield from (f"The {each} is not rolled back." for each in plan.get("kept", ()))


def _describe_plan(workload: str, plan: dict[str, Any]) -> Iterator[str]:
    if plan["unfinished"]:
        yield "An earlier rollback is unfinished, and its volumes are locked. This command finishes it."
    yield f"{workload} returns to revision {plan['revision']} ({', '.join(plan['images'])})."
    change = plan.get("change") or f"the image of {plan['takenFor']} changed"
    yield f"The data returns to the snapshot taken before {change}."
    for claim in plan["claims"]:
        age = printing.age_of(plan["takenAt"])
        yield f"Claim {claim['name']} loses all writes since {plan['takenAt']} ({age} ago):"
        changes = claim["changes"]
        if changes is None:
            yield f"  cannot list the changed files: {claim['problem']}"
            continue
        counts = f"{changes['modified']} modified, {changes['added']} added, {changes['deleted']} deleted"
        yield f"  files: {counts}" + ("" if changes["complete"] else " (not all files were compared)")
        for change, name in changes["examples"]:
            yield f"    {change:<8}  {name if name.isprintable() else ascii(name)}"
    yield from _describe_left_data(plan)
    yield f"These workloads restart: {', '.join(plan['restarted']) or 'none'}."
    for name in plan["newerImages"]:
        yield f"Warning: {name} also has a newer image than the snapshot, and will run it on the old data."
    yield "The present data is kept in a snapshot, so you can undo the rollback."
