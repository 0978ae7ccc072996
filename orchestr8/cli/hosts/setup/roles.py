"""Starting a role after its setup, and waiting until the cluster reports it as ready."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from orchestr8.api.cluster.network_settings import ENCRYPTION_IMPOSSIBLE
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.cli.hosts.local import access, starting
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import MASTERS_PATH
from orchestr8.config import MasterSettings, WorkerSettings
from orchestr8.errors import DeadlineExceeded, NotFound, Unavailable
from orchestr8.problems import from_message

_READY_SECONDS = 600.0
_API_SECONDS = 30.0


def start_master(settings: MasterSettings, *, must_vote: bool = True, restart: bool = True) -> None:
    """Start the local master and wait until it is ready, or until it needs other masters for a quorum.

    Raises Failure.
    """
    name = settings.master.name
    starting.enable("master", restart=restart)
    with access.as_administrator(settings) as cluster:
        response: dict[str, Any] = {}

        def pending() -> str:
            response.update(cluster.api.get(MASTERS_PATH))
            return new_master_wait_reason(name, response, must_vote=must_vote)

        _wait_until_ready("master", pending)
    if response["quorum"]:
        echo(f"master {name} is ready")
        print_reported_problems(response)
    else:
        echo(
            f"master {name} is running; the cluster will have a quorum once these start: "
            f"{', '.join(_disconnected_voters(response))}"
        )


def new_master_wait_reason(name: str, response: Mapping[str, Any], *, must_vote: bool) -> str:
    """Describe what a newly started master is waiting for, given its list of masters, or return ""."""
    role = next((each["role"] for each in response["masters"] if each["name"] == name), "learner")
    if role == "learner":
        return f"master {name} is catching up" if must_vote or not response["quorum"] else ""
    voters = sum(each["role"] != "learner" for each in response["masters"])
    return (
        "the masters are electing a leader"
        if not response["quorum"] and 2 * len(_disconnected_voters(response)) < voters
        else ""
    )


def _wait_until_ready(role: str, pending: Callable[[], str]) -> None:
    """Wait until ``pending`` returns "". A role that systemd is restarting at the deadline gets a second chance."""
    try:
        node_control.wait_while(pending, _READY_SECONDS, starting.failure_hint(role))
    except Failure:
        if not starting.is_starting(role):
            raise
        starting.wait_until_active(role)
        node_control.wait_while(pending, _READY_SECONDS, starting.failure_hint(role))


def _disconnected_voters(response: Mapping[str, Any]) -> list[str]:
    return [each["name"] for each in response["masters"] if each["role"] != "learner" and not each["connected"]]


def can_run_pods(node: Mapping[str, Any]) -> bool:
    """Return whether the node is Ready and has reported on its network. Raises Failure if WireGuard is missing."""
    conditions = (node.get("status") or {}).get("conditions") or ()
    network = next((each for each in conditions if each["type"] == "NetworkUnavailable"), None)
    if network and network.get("reason") == ENCRYPTION_IMPOSSIBLE:
        cause, remedy = from_message(network["message"])
        raise Failure(f"node {node['metadata']['name']} has joined. However, {cause}", remedy)
    return network is not None and document_is_ready(node)


def start_worker(settings: WorkerSettings, *, restart: bool = True) -> None:
    """Start the local worker and wait until its node is Ready. Raises Failure."""
    name = settings.worker.name
    starting.enable("worker", restart=restart)
    last_response_at = time.monotonic()
    is_ready = False
    with access.as_node(settings) as cluster:

        def pending() -> str:
            nonlocal last_response_at, is_ready
            try:
                is_ready = can_run_pods(cluster.api.get(f"/api/v1/nodes/{name}"))
            except NotFound:
                pass
            # the worker only needs the RPC port, so it may work without the API
            except (Unavailable, DeadlineExceeded):
                return "no master is reachable" if time.monotonic() < last_response_at + _API_SECONDS else ""
            last_response_at = time.monotonic()
            return "" if is_ready else f"node {name} is not Ready"

        _wait_until_ready("worker", pending)
    if is_ready:
        echo(f"node {name} is ready")
    else:
        printing.print_warnings([f"worker {name} is running, but {cluster.api.server} cannot confirm that it is Ready"])
