"""Start a role that has been set up, and wait until the cluster says that it is ready."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

import click

from orchestr8.api.status import document_is_ready
from orchestr8.cli import hosts, output
from orchestr8.cli.failures import Failure
from orchestr8.cli.host import access, starting
from orchestr8.config import MasterSettings, WorkerSettings
from orchestr8.errors import DeadlineExceeded, NotFound, Unavailable

_READY_SECONDS = 600.0
_API_SECONDS = 30.0


def start_master(settings: MasterSettings, *, must_vote: bool = True, restart: bool = True) -> None:
    """Start this host's master, and return when it follows or leads, or cannot before others come. Raises Failure."""
    name = settings.master.name
    starting.enable("master", restart=restart)
    with access.as_administrator(settings) as cluster:
        answer: dict[str, Any] = {}

        def awaited() -> str:
            answer.update(cluster.api.get(hosts.MASTERS_PATH))
            return awaited_of_new_master(name, answer, must_vote=must_vote)

        _wait_until_ready("master", awaited)
    if answer["quorum"]:
        click.echo(f"master {name} is ready")
        output.print_warnings(answer.get("warnings") or ())
    else:
        click.echo(f"master {name} runs; the cluster has a quorum when these run too: {', '.join(_absent(answer))}")


def awaited_of_new_master(name: str, answer: Mapping[str, Any], *, must_vote: bool) -> str:
    """Return what a master that has just started still waits for according to its list of masters, or ""."""
    role = next((each["role"] for each in answer["masters"] if each["name"] == name), "learner")
    if role == "learner":
        return f"master {name} catches up" if must_vote or not answer["quorum"] else ""
    voters = sum(each["role"] != "learner" for each in answer["masters"])
    return "the masters choose a leader" if not answer["quorum"] and 2 * len(_absent(answer)) < voters else ""


def _wait_until_ready(role: str, awaited: Callable[[], str]) -> None:
    """Wait until ``awaited`` returns "". A role that systemd is restarting at the deadline gets a second chance."""
    try:
        hosts.wait_while(awaited, _READY_SECONDS, starting.failure_hint(role))
    except Failure:
        if not starting.is_starting(role):
            raise
        starting.wait_until_active(role)
        hosts.wait_while(awaited, _READY_SECONDS, starting.failure_hint(role))


def _absent(answer: Mapping[str, Any]) -> list[str]:
    return [each["name"] for each in answer["masters"] if each["role"] != "learner" and not each["connected"]]


def start_worker(settings: WorkerSettings, *, restart: bool = True) -> None:
    """Start this host's worker, and return when its node is Ready. Raises Failure."""
    name = settings.worker.name
    starting.enable("worker", restart=restart)
    answered_at = time.monotonic()
    is_ready = False
    with access.as_node(settings) as cluster:

        def awaited() -> str:
            nonlocal answered_at, is_ready
            try:
                is_ready = document_is_ready(cluster.api.get(f"/api/v1/nodes/{name}"))
            except NotFound:
                pass
            except (Unavailable, DeadlineExceeded):  # a worker needs only the masters' other port
                return "no master answers" if time.monotonic() < answered_at + _API_SECONDS else ""
            answered_at = time.monotonic()
            return "" if is_ready else f"node {name} is not Ready"

        _wait_until_ready("worker", awaited)
    if is_ready:
        click.echo(f"node {name} is ready")
    else:
        output.print_warnings([f"worker {name} runs, but {cluster.api.server} does not say whether it is Ready"])
