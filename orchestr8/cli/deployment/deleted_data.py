"""Ask before `deploy` creates a claim whose name has the data of a deleted claim, and restore that data."""

from __future__ import annotations

import sys
from collections.abc import Callable

import click
from msgspec.structs import replace

from orchestr8.api.operation import EARLIER_DATA
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.update import CLAIM
from orchestr8.cli.app_releases import run_release
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.writing import reference
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import TIMED_OUT, Failure, OperationError
from orchestr8.cli.objects.earlier_data import Place, find_earlier_data
from orchestr8.cli.objects.history import request_history
from orchestr8.cli.transport.http import MERGE
from orchestr8.cli.volumes.common import claim_path, run_with_progress
from orchestr8.compose.objects import claims_in
from orchestr8.errors import Conflict, NotFound, Orchestr8Error
from orchestr8.util.terminal_text import sanitized

RESTORE, IGNORE = "restore", "ignore"
_STOP_SECONDS, _POLL_SECONDS = 60.0, 0.1


def release_asking_about_data(
    cluster: Cluster,
    request: ReleaseRequest,
    choice: str | None,
    release: Callable[[Cluster, ReleaseRequest], None] = run_release,
) -> None:
    """Run the release with the value of --deleted-data. A second request reuses the upload and the built image."""
    try:
        release(cluster, replace(request, deleted_data=choice or "refuse"))
    except OperationError as error:
        if error.reason != EARLIER_DATA or not _has_terminal():
            raise
        echo(sanitized(error.message), err=True)
        question = "Restore the data listed first, or ignore it and start empty?"
        answer = click.prompt(question, type=click.Choice((RESTORE, IGNORE)), err=True)
        release(cluster, replace(request, deleted_data=answer))


def choose_data(cluster: Cluster, claim: str, choice: str | None, *, dry_run: bool) -> Place | None:
    """Return the data that a new claim is to get, or None. Raises Failure if the user must choose but cannot."""
    places = [] if choice == IGNORE else find_earlier_data(cluster, claim)
    if not places:
        return None
    lines = [f"The claim {claim} does not exist, but the data of a deleted claim with that name is in:"]
    echo(sanitized("\n  ".join([*lines, *(each["description"] for each in places)])), err=True)
    if dry_run:
        return None
    if choice is None and not _has_terminal():
        raise Failure(
            f"nothing was deployed, because the claim {claim} would start empty",
            f"add `--deleted-data {RESTORE}` to use the data listed first, or `--deleted-data {IGNORE}` to start empty",
            exit_code=2,
        )
    question = "Restore the data listed first, or ignore it and start empty?"
    choice = choice or click.prompt(question, type=click.Choice((RESTORE, IGNORE)), err=True)
    return places[0] if choice == RESTORE else None


def warn_if_not_restored(cluster: Cluster, claim: str, choice: str | None) -> None:
    """Say that an existing claim keeps its data, although the user has asked for the deleted data."""
    for place in (
        [each for each in find_earlier_data(cluster, claim) if each["source"]][:1] if choice == RESTORE else ()
    ):
        command = f"orchestr8 volume restore {claim} -n {cluster.namespace} --from {place['source']}"
        advice = f"To replace it with the data in {place['description']}, run: {command}"
        output.print_warnings([f"nothing was restored, because the claim {claim} exists and keeps its data. {advice}"])


def _has_terminal() -> bool:
    return sys.stdin.isatty()


def create_with_data(cluster: Cluster, claim: str, place: Place, create: Callable[[], object]) -> None:
    """Bring the claim back with its data. ``create`` creates it empty, in case it cannot be reverted."""
    if not _revert(cluster, claim, place):
        if not place["source"]:
            hint = f"see `orchestr8 volume list`, or add `--deleted-data {IGNORE}` to start empty"
            raise Failure(f"cannot revert the claim {claim}, whose data is still in {place['description']}", hint)
        _restore(cluster, claim, place["source"], create)
    echo(sanitized(f"persistentvolumeclaim/{claim} restored from {place['description']}"), err=True)


def _revert(cluster: Cluster, claim: str, place: Place) -> bool:
    """Revert the claim if the history has it with this volume. Its pods then wait until the data is back."""
    if not place["volume"]:
        return False
    item = reference(cluster, CLAIM, claim)
    try:
        plan = request_history(cluster, "history/revert", item)
    except (NotFound, Conflict):
        return False
    has_volume = any(f"volumeName: {place['volume']}\n" in step["after"] for step in plan["steps"])
    if not has_volume or any(step["problem"] for step in plan["steps"]):
        return False
    steps = request_history(cluster, "history/revert", item, method="POST", plan=plan["plan"])["steps"]
    if problems := [step["problem"] for step in steps if step["problem"]]:
        raise Failure(f"cannot revert the claim {claim}: {problems[0]}", "fix the cause and deploy again")
    return True


def _restore(cluster: Cluster, claim: str, source: str, create: Callable[[], object]) -> None:
    """Create and fill the claim. Its Deployments are scaled down meanwhile, or their pods would start without data."""
    deployments = cluster.api.get(cluster.path(reference(cluster, "Deployment", "")))["items"]
    users = {each["metadata"]["name"]: each["spec"]["replicas"] for each in deployments if claim in claims_in(each)}
    remaining = [
        f"orchestr8 volume restore {claim} -n {cluster.namespace} --from {source}",
        *(f"orchestr8 scale deploy/{name} -n {cluster.namespace} --replicas {count}" for name, count in users.items()),
    ]
    try:
        _scale(cluster, dict.fromkeys(users, 0))
        create()
        run_with_progress(cluster, claim_path(cluster, claim, "restore"), {"source": source}, "restored")
    except (Orchestr8Error, Failure, KeyboardInterrupt):
        output.print_warnings([f"the claim {claim} may be empty. Before you deploy again: {' && '.join(remaining)}"])
        raise
    _scale(cluster, users)


def _scale(cluster: Cluster, replicas: dict[str, int]) -> None:
    """Set the replica counts, and wait until the Deployments that were set to 0 have no pods."""
    deadline = cluster.clock.monotonic_seconds() + _STOP_SECONDS
    for name, count in replicas.items():
        item = reference(cluster, "Deployment", name)
        cluster.api.request("PATCH", cluster.path(item), {"spec": {"replicas": count}}, content_type=MERGE)
        while not count and cluster.get(item).get("status", {}).get("replicas"):
            if cluster.clock.monotonic_seconds() > deadline:
                raise Failure(f"the pods of {item.text} did not stop", exit_code=TIMED_OUT)
            cluster.clock.sleep(_POLL_SECONDS)
