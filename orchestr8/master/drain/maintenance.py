"""Start the drains of the maintenance window, and serve GET /orchestr8/v1/drains/window, which describes it."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.drain import DRAIN_NAMESPACE
from orchestr8.api.cluster.maintenance_settings import next_opening, window_zone
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import NAME
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.well_known import AUTOMATIC_UPDATES, GROUP, REBOOT_REQUIRED
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.drain import hosts
from orchestr8.master.drain.records import drain_spec
from orchestr8.master.drain.window import due_drain, maintenance_settings, tried_hosts
from orchestr8.master.operations.route import new_operation
from orchestr8.master.operations.runner import JobSource, LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.pki.certificates import ADMINS
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_MASTERS_POLL = Backoff(30, 30)
_REQUESTER = Identity("system:maintenance-window", (ADMINS, "system:authenticated"))


def _jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view, now = deps.store.view(), deps.clock.now()
    if due_drain(view, now) is not None:
        yield LeaderJob("start", partial(_start_drain, deps), DRAIN_NAMESPACE)
    elif tried_hosts(view, now) is not None:  # the state does not show which masters need a reboot
        yield LeaderJob("masters", partial(_start_drain, deps), DRAIN_NAMESPACE, _MASTERS_POLL)


async def _due_masters(deps: FeatureDeps) -> list[str]:
    """Return the masters without a worker that need a reboot. Each reports that as a problem."""
    if not hosts.masters_without_worker(deps.store.view().list(Node), (await deps.masters.describe())["masters"]):
        return []
    subjects = (
        each.subject for each in (await deps.recent_status_fn()).problems.values() if each.reason == REBOOT_REQUIRED
    )
    return sorted(each.name for each in subjects if each.kind == "master")


async def _start_drain(deps: FeatureDeps, job: StartedJob) -> None:
    def create(view: View) -> TransactionStep | None:
        if (options := due_drain(view, deps.clock.now(), masters)) is None:
            return None
        operation = new_operation(deps, view, _REQUESTER, DRAIN_NAMESPACE, drain_spec(options))
        return TransactionStep((unchanged(operation.obj),), (put(operation.obj),))

    masters = await _due_masters(deps)
    await deps.store.read_barrier()  # an earlier attempt may have had an unknown outcome
    await propose_steps(deps, create)


MAINTENANCE_JOBS = JobSource("the maintenance window", _jobs)


async def describe_window(deps: FeatureDeps, call: Call) -> Response:
    call.require(Attributes("get", GROUP, "clustersettings", name=NAME))
    call.require(Attributes("list", "", "nodes"))
    await deps.store.read_barrier()
    masters = (await deps.masters.describe())["masters"]
    view, now = deps.store.view(), deps.clock.now()
    settings, nodes = maintenance_settings(view), view.list(Node)
    described: dict[str, Any] = {"window": "", "nodes": [_describe_node(each) for each in nodes], "warnings": []}
    described["mastersWithoutWorker"] = hosts.masters_without_worker(nodes, masters)
    if (opening := next_opening(settings, now)) is not None:
        start, end = (each.astimezone(window_zone(settings.time_zone)) for each in opening)
        is_open = opening.start <= now
        described |= {
            "window": settings.window,
            "timeZone": settings.time_zone or "UTC",
            "deleteEmptyDirData": settings.delete_empty_dir_data,
            "force": settings.force,
            "isOpen": is_open,
            "start": opening.start,
            "end": opening.end,
            "state": f"open until {end:%a %H:%M %Z}" if is_open else f"opens {start:%a %Y-%m-%d %H:%M %Z}",
            "warnings": list(_warnings(view, nodes, masters, may_list_pods=call.may(Attributes("list", "", "pods")))),
        }
    return json_response(described)


def _describe_node(node: Node) -> dict[str, Any]:
    """``automaticUpdates`` is None if the node has not reported on them."""
    reboot, updates = find_condition(node, REBOOT_REQUIRED), find_condition(node, AUTOMATIC_UPDATES)
    return {
        "name": node.metadata.name,
        "isReady": node.is_ready,
        "rebootReason": reboot.message or "" if reboot is not None and reboot.status == "True" else "",
        "automaticUpdates": None if updates is None else updates.status == "True",
        "updateProblems": (updates.message or "").splitlines() if updates is not None else [],
    }


def _warnings(view: View, nodes: list[Node], masters: list[hosts.Master], *, may_list_pods: bool) -> Iterator[str]:
    for name in hosts.masters_without_worker(nodes, masters):
        if reason := hosts.lack_of_voters(name, hosts.voter_names(masters)):
            yield f"the window skips master {name}, because {reason}. `orchestr8 status` shows when to reboot it"
    for node in nodes if may_list_pods else ():
        yield from hosts.outage_warnings(view, node, masters)
