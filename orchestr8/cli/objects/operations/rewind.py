"""The client side of going back: show the plan, ask for confirmation, and follow the operation (master/past/)."""

from __future__ import annotations

import datetime as dt
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from typing import NamedTuple
from urllib.parse import quote

import click

from orchestr8.cli.objects.inspect.history_requests import Document, local_time, request_history
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.times import format_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Conflict
from orchestr8.util.terminal_text import sanitized


def _check_parts(_context: click.Context, _option: click.Parameter, parts: tuple[str, ...]) -> tuple[str, ...]:
    if invalid := [each for each in parts if not re.fullmatch(r"[a-z]+/[-a-z0-9.]+", each)]:
        raise click.BadParameter(f"{invalid[0]!r} must be KIND/NAME, such as database/db or pvc/data")
    return parts


include_option = click.option(
    "--include",
    multiple=True,
    callback=_check_parts,
    metavar="KIND/NAME",
    help="Also take back a part that others use, such as database/db. Can be repeated.",
)
same_instant_option = click.option(
    "--same-instant",
    is_flag=True,
    help="Take an application's database and files to one instant, which may discard more writes.",
)


class RewindRequest(NamedTuple):
    """``target`` is KIND/NAME, and the other fields are those of RewindParameters."""

    namespace: str
    target: str
    to: str
    data: bool = True
    include: tuple[str, ...] = ()
    image: str = ""
    objects: bool = True

    @property
    def route(self) -> str:
        return rewind_route(self.namespace, self.target)


def target_of(item: ResourceRef) -> str:
    return f"{'app' if item.resource.is_application else item.resource.kind.lower()}/{item.name}"


def rewind_route(namespace: str, target: str) -> str:
    return f"rewind/{quote(namespace)}/{quote(target)}"


def has_terminal() -> bool:
    return sys.stdin.isatty()


def roll_out(cluster: Cluster, request: RewindRequest, *, dry_run: bool, asks: bool, shows_diff: bool) -> Document:
    """Return only the pod templates to earlier revisions. Return the plan."""
    plan = _fetch_plan(cluster, request)
    for each in plan["templates"] if shows_diff or dry_run else ():
        printing.print_difference(each["present"], each["earlier"], each["workload"], f"revision {each['revision']}")
    printing.print_warnings(plan["warnings"])
    if not plan["templates"]:
        echo(f"{request.target} has this revision's template already")
    if dry_run or not plan["templates"]:
        return plan
    if asks:
        changes = ", ".join(f"{each['workload']} to revision {each['revision']}" for each in plan["templates"])
        _confirm(f"Roll back {changes}?", default=True)
    _start(cluster, request, plan)
    for each in plan["templates"]:
        echo(sanitized(f"{each['workload']} rolled back to revision {each['revision']} ({each['version']})"))
    return plan


def rewind(
    cluster: Cluster, request: RewindRequest, *, dry_run: bool, yes: bool, same_instant: bool = False
) -> Document:
    """Return the objects and the data to a moment. Return the plan."""
    plan = _fetch_plan(cluster, request)
    if same_instant and plan["gap"] and plan["scope"].startswith("database/") and not plan["templates"]:
        (data,) = plan["data"]
        request = data_request(request.namespace, plan["applications"], data["until"], plan["scope"])
        plan = _fetch_plan(cluster, request)
    if not (dry_run or yes) and has_terminal() and (included := _ask_about_shared(plan)):
        request = request._replace(include=(*request.include, *included))
        plan = _fetch_plan(cluster, request)
    if same_instant and plan["gap"]:
        request, plan = _plan_same_instant(cluster, request, plan)
    if plan["refusal"]:
        raise Conflict(plan["refusal"])
    for line in _describe_plan(request, plan):
        echo(sanitized(line))
    printing.print_warnings(plan["warnings"])
    if not dry_run:
        if not yes:
            _confirm(f"{'Set these writes aside and take' if plan['data'] else 'Take'} {plan['scope']} back?")
        _start(cluster, request, plan)
        for line in (*_describe_result(plan), *_describe_agreement(request, plan)):
            echo(sanitized(line))
    return plan


def data_request(namespace: str, applications: Sequence[str], time: str, part: str) -> RewindRequest:
    """Return the request that takes all data of the application that uses a claim or database to that part's time."""
    if len(applications) != 1:
        raise Conflict(
            f"nothing was changed, because {', '.join(applications)} share the data of {part}. Take each of them back "
            "with `orchestr8 rollback app/NAME --at TIME`, or omit --same-instant"
        )
    at = dt.datetime.fromisoformat(time) + dt.timedelta.resolution  # a rewind takes the backups from before its time
    return RewindRequest(namespace, applications[0], at.isoformat(), objects=False)


def _plan_same_instant(cluster: Cluster, request: RewindRequest, plan: Document) -> tuple[RewindRequest, Document]:
    if plan["agreesAt"]:
        request = request._replace(to=plan["agreesAt"])
        plan = _fetch_plan(cluster, request)
    if plan["gap"]:
        why = " ".join(plan["remarks"]) or "No earlier time has a snapshot or backup of each claim."
        raise Conflict(f"nothing was changed, because the data cannot return to one instant. {plan['gap']} {why}")
    return request, plan


def _fetch_plan(cluster: Cluster, request: RewindRequest) -> Document:
    query = {
        "to": request.to,
        "data": str(request.data).lower(),
        "objects": str(request.objects).lower(),
        "include": ",".join(request.include),
        "image": request.image,
    }
    return request_history(cluster, request.route, None, **query)


def _start(cluster: Cluster, request: RewindRequest, plan: Document) -> None:
    body = {"to": request.to, "data": request.data, "include": request.include, "image": request.image}
    body |= {"objects": request.objects, "token": plan["token"]}
    run_with_progress(cluster, f"/orchestr8/v1/{request.route}", body, "fetched")


def _confirm(question: str, *, default: bool = False) -> None:
    if not has_terminal():
        raise Failure("nothing was changed because there is no terminal for the confirmation", "add --yes", 2)
    confirm(question, default=default)


def _ask_about_shared(plan: Document) -> list[str]:
    included = []
    for part in (each for each in plan["shared"] if not each["isIncluded"]):
        users = ", ".join(part["users"])
        fact = f"{part['name']} is also used by {users}" if users else f"{plan['scope']} does not mount {part['name']}"
        if click.confirm(sanitized(f"{fact}. Take it back too{', for all of them' if users else ''}?")):
            included.append(part["name"])
    return included


def _describe_plan(request: RewindRequest, plan: Document) -> Iterator[str]:
    if plan["usesHistory"]:
        yield f"The objects of {plan['scope']} return to {format_time(plan['at'])}."
        yield from (f"  {each}" for each in plan["changes"] or ["No object changes."])
    else:
        yield from (f"{each}." for each in plan["changes"])
    if plan["change"]:
        yield f"The data returns to the restore point from before {plan['change']}."
    for each in plan["data"]:
        since = f"{local_time(each['at'])} ({printing.age_of(each['at'])} ago)"
        yield f"Claim {each['claim']} is restored from {each['origin']}. Its writes since {since} are set aside."
        yield from _describe_files(each["files"]) if each["files"] else ()
    yield from _describe_agreement(request, plan)
    yield from _describe_way_to_agree(plan)
    yield from plan["remarks"]
    if plan["restarted"]:
        yield f"Requests are held for up to a minute while these restart: {', '.join(plan['restarted'])}."
    if plan["laterPoint"]:
        yield f"A later restore point has the same images: --to-point {plan['laterPoint']}"
    if plan["pausesBranch"]:
        name = plan["scope"].partition("/")[2]
        yield f"Pushes are not released until you run: orchestr8 source sync {shlex.quote(name)} -n {request.namespace}"


def _describe_files(files: Document) -> Iterator[str]:
    counts = f"{files['modified']} modified, {files['added']} added, {files['deleted']} deleted"
    yield f"  files changed since then: {counts}" + ("" if files["complete"] else " (not all files were compared)")
    yield from (f"    {change:<8}  {name if name.isprintable() else ascii(name)}" for change, name in files["examples"])


def _describe_agreement(request: RewindRequest, plan: Document) -> Iterator[str]:
    if plan["gap"]:
        yield plan["gap"]
    elif request.data and len(claims := sorted(each["claim"] for each in plan["data"])) > 1:
        yield f"The data of claims {', '.join(claims)} is from the same instant."


def _describe_way_to_agree(plan: Document) -> Iterator[str]:
    if plan["gap"] and plan["agreesAt"]:
        yield f"They agree at {local_time(plan['agreesAt'])}: to go back to that instant, add --same-instant."
    elif plan["gap"] and plan["scope"].startswith("database/"):
        yield "To take the other data back to the same instant, add --same-instant."


def _describe_result(plan: Document) -> Iterator[str]:
    """Give the time of each part that has its own. The operation has already named what did not go back."""
    scope, claims = plan["scope"], {each["claim"]: local_time(each["at"]) for each in plan["data"]}
    if plan["usesHistory"]:
        at = local_time(plan["at"])
        own = [f"claim {claim} to {time}" for claim, time in claims.items() if time != at]
        exact = "".join(f" and claim {claim}" for claim, time in claims.items() if time == at)
        verb, parts = "rewound", [f"its objects{exact} to {at}", *own]
        if not own and not plan["isPartial"]:
            yield f"{scope} rewound to {at}"
            return
    elif scope.startswith("database/") and not plan["templates"] and plan["data"]:
        yield f"restored {scope.replace('/', ' ')} as of {format_time(plan['data'][0]['at'])}"
        return
    else:
        revisions = (f"{e['workload']} to revision {e['revision']} ({e['version']})" for e in plan["templates"])
        verb, parts = "and its data rolled back", [*revisions, *(f"claim {e} to {time}" for e, time in claims.items())]
    yield f"{scope} {'went back only in part' if plan['isPartial'] else verb}: {', '.join(parts)}"
