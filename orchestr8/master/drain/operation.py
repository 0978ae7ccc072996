"""The operation Drain: cordon nodes, evict their pods, and optionally reboot their hosts one at a time.

Each step is idempotent, and the state is stored between steps, so a new leader repeats at most one of them.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.operation import NOTE, TIMED_OUT, WARNING, operation_command
from orchestr8.api.well_known import BY_USER, CORDONED_BY, REBOOT_REQUIRED, REBOOTS_FROM
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.controllers.network.api_address import handover_obstacle
from orchestr8.master.drain import hosts, window
from orchestr8.master.drain.evictions import check_cordoned, remove_pods
from orchestr8.master.drain.master_reboot import is_master_turn, reboot_master
from orchestr8.master.drain.reboot import check_may_reboot, reboot_host, wait_or_time_out, wait_until_safe
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.ingress.proxy import rotation
from orchestr8.master.operations.requested import OperationFailed, OperationRun, is_transient

_COPIES_POLL_SECONDS = 0.5


async def perform_drain(run: OperationRun) -> None:
    session = DrainSession(run)
    if not run.is_committed:
        if session.options.reboot:
            check_may_reboot(run.requester, session.view)
            await _check_later_nodes(session)
            follow = operation_command("follow", run.operation.name, run.operation.namespace)
            run.print(NOTE, f"The cluster continues if this terminal is lost. To follow it again: {follow}")
        if not await _wait_for_operations(session):
            run.print(NOTE, "no host was rebooted, because the maintenance window has closed")
            await run.succeed({"rebooted": ()})
            return
        await run.commit(session.state, lambda view: None)
    run.check_cancelled()
    await (_reboot_nodes if session.options.reboot else _drain_nodes)(session)
    await run.succeed({"rebooted": session.state.rebooted})


async def _wait_for_operations(session: DrainSession) -> bool:
    """Wait for the operations, builds and release commands that use the nodes. Return False if the window closes.

    Before its cordon, a window's drain disturbs nothing, so it may wait for as long as the window is open.
    """
    is_patient = session.options.window is not None and session.state.stage == "Starting"
    session.start_timeout(0 if is_patient else session.options.timeout_seconds)
    while step := await session.run.try_acquire():
        if is_patient and window.open_since(session.view, session.deps.clock.now()) is None:
            return False
        if session.is_overdue:
            raise OperationFailed(f"timed out {step}", "run the command again, or raise --timeout", TIMED_OUT)
        await session.pause(step)
    return True


async def _check_later_nodes(session: DrainSession) -> None:
    """Report the obstacles and outages of later hosts before the first one reboots. A window does what it can."""
    options, masters = session.options, (await session.deps.masters.describe())["masters"]
    for name in options.nodes[1:] if options.window is None else ():
        selection = hosts.select_node_pods(session.view, name, options.rules, session.deps.clock.now())
        if selection.refusal and not options.pod_selector:
            raise OperationFailed(selection.refusal)
        session.run.print(WARNING, *hosts.outage_warnings(session.view, session.node(name), masters))
    if options.window is None:
        session.run.print(WARNING, *hosts.uncovered_warnings(session.view.list(Node), masters, options.nodes))


async def _drain_nodes(session: DrainSession) -> None:
    """Cordon all nodes, then drain them one at a time. Like kubectl, continue after a failure."""
    if session.state.stage == "Starting":
        for name in session.options.nodes:
            await _cordon(session, name)
        await session.save(stage="Evicting")
    for name in session.options.nodes[session.state.position :]:
        failures = session.state.failures
        try:
            await _drain(session, name)
        except OperationFailed as failure:
            failures += ((failure.reason, failure.message, failure.hint),)
        await session.save(position=session.state.position + 1, failures=failures)
    if failures := session.state.failures:
        reason, _, hint = failures[0]
        raise OperationFailed("\n".join(message for _, message, _ in failures), hint, reason)


async def _reboot_nodes(session: DrainSession) -> None:
    """Drain and reboot one host at a time, and stop at the first failure."""
    for name in session.options.nodes[session.state.position :]:
        rebooted = session.state.rebooted
        if session.state.stage == "Starting":
            await _wait_for_operations(session)  # if the window closes meanwhile, the host is skipped below
        if await is_master_turn(session, name):
            rebooted += (name,) if await reboot_master(session, name) else ()
        elif session.state.stage != "Starting" or await _begin_reboot(session, name):
            if session.state.stage == "Evicting":
                await _drain(session, name)
                await session.save(stage="Drained")
            await reboot_host(session, name)
            _check_updated(session, name)
            session.report(name, "rebooted" if session.node(name).spec.unschedulable else "rebooted and uncordoned")
            rebooted += (name,)
        await session.save(position=session.state.position + 1, stage="Starting", workloads=(), rebooted=rebooted)


async def _begin_reboot(session: DrainSession, name: str) -> bool:
    """Cordon the node once the cluster can do without it. Return False if it is skipped."""
    session.start_timeout(session.options.timeout_seconds)
    await _wait_for_copies(session, name)
    if not _skip_reason(session, name):
        await wait_until_safe(session, name)
    masters = (await session.deps.masters.describe())["masters"]
    session.run.check_cancelled()
    if reason := _skip_reason(session, name):
        session.run.print(NOTE, f"skipping node {name}, because {reason}")
        return False
    await _cordon(session, name)
    session.run.print(WARNING, *hosts.outage_warnings(session.view, session.node(name), masters))
    await session.save(stage="Evicting", workloads=hosts.ready_workloads(session.view, name))
    return True


def _skip_reason(session: DrainSession, name: str) -> str:
    """Return why the maintenance window must not start with this host, or "". A host that has started is finished."""
    if session.options.window is None or session.state.stage != "Starting":
        return ""
    if (node := session.view.get(Node, "", name)) is None:
        return "it was removed"
    if node.metadata.annotations.get(CORDONED_BY) == session.run.operation.name:
        return ""
    is_open = window.open_since(session.view, session.deps.clock.now()) is not None
    return window.skip_reason(node) if is_open else "the maintenance window has closed"


def _check_updated(session: DrainSession, name: str) -> None:
    """Without this failure, each window would reboot the host in vain, without any alert."""
    condition = find_condition(session.node(name), REBOOT_REQUIRED)
    if session.options.window is not None and condition is not None and condition.status == "True":
        raise OperationFailed(f"node {name} has rebooted, but still needs a reboot: {condition.message}")


async def _cordon(session: DrainSession, name: str) -> None:
    """A reboot marks the cordon as its own, and any other drain marks a reboot's cordon as the user's."""
    node, own = session.node(name), session.run.operation.name
    owner = node.metadata.annotations.get(CORDONED_BY)
    if not session.options.reboot:
        wanted = BY_USER if owner else None
    else:
        wanted = own if not node.spec.unschedulable or owner == own else None
    patch: dict[str, Any] = {} if node.spec.unschedulable else {"spec": {"unschedulable": True}}
    if wanted != owner:
        patch["metadata"] = {"annotations": {CORDONED_BY: wanted}}
    if patch:
        await session.patch_node(name, patch)
    session.report(name, "already cordoned" if node.spec.unschedulable and owner != own else "cordoned")


async def _drain(session: DrainSession, name: str) -> None:
    await _wait_for_operations(session)  # a pod of one may have been scheduled just before the cordon
    if not session.options.ignore_replication and not _may_list_volumes(session):
        session.run.print(WARNING, "not checking for replicated volumes, because you may not list persistentvolumes")
    while obstacle := rotation.drain_obstacle(session.view, name):  # first, as some evicted pods stay down
        check_cordoned(session, name)
        await wait_or_time_out(session, obstacle)
    await _wait_for_copies(session, name)
    check_cordoned(session, name)
    if not session.options.reboot and _may_list_volumes(session):
        session.run.print(WARNING, *hosts.sleep_warnings(session.view, name, "until you uncordon it"))
    await remove_pods(session, name)
    await _wait_for_copies(session, name)  # the other copy may have failed during the evictions
    while obstacle := handover_obstacle(session.view, name):
        await session.pause(obstacle)
    session.report(name, "drained")


def _may_list_volumes(session: DrainSession) -> bool:
    """A drain requires only the permissions of `kubectl drain`, and must not reveal more."""
    return is_allowed(session.run.requester, Attributes("list", "", "persistentvolumes"), session.view)


async def _wait_for_copies(session: DrainSession, name: str) -> None:
    if session.options.ignore_replication or not _may_list_volumes(session):
        return
    announced: set[str] = set()
    while volumes := hosts.awaited_volumes(session.view, name, session.state.rebooted):
        if _skip_reason(session, name):
            return
        for each in volumes:
            if each.label not in announced:
                announced.add(each.label)
                why = f"it needs its copy on {name}" if each.depends_on(name) else "one of its nodes has rebooted"
                session.run.print(
                    NOTE,
                    f"waiting until volume {each.label} is Protected, because {why} (--ignore-replication skips "
                    f"this); it is {each.describe()}",
                )
        states = "; ".join(f"{each.label} is {each.describe()}" for each in volumes)
        if session.is_overdue:
            raise OperationFailed(
                f"timed out waiting for the replicated volumes on {name} to be Protected: {states}",
                "see `orchestr8 status` and run the command again, or add --ignore-replication",
                TIMED_OUT,
            )
        await session.pause(f"waiting for replicated volumes: {states}", _COPIES_POLL_SECONDS)
        if session.state.stage != "Starting":
            check_cordoned(session, name)


async def undo_drain(run: OperationRun) -> str:
    """Uncordon the node that a failed reboot has cordoned. Other drains leave their nodes cordoned, as in kubectl."""
    session = DrainSession(run)
    remaining = session.options.nodes[session.state.position :]
    if not session.options.reboot or not remaining:
        return ""
    outcomes = [f"Rebooted: {', '.join(session.state.rebooted)}"] if session.state.rebooted else []
    if (node := session.view.get(Node, "", remaining[0])) is not None:
        try:
            outcomes += filter(None, [await _release_node(session, node)])
        except RequestRejected as error:
            if is_transient(error):
                raise
            outcomes.append(f"Node {remaining[0]} could not be uncordoned: {error.message}")
    if remaining[1:]:
        outcomes.append(f"Not started: {', '.join(remaining[1:])}")
    return ". ".join(outcomes)


async def _release_node(session: DrainSession, node: Node) -> str:
    name, annotations, stage = node.metadata.name, node.metadata.annotations, session.state.stage
    is_unattended = session.options.window is not None and not session.run.operation.spec.cancel
    if REBOOTS_FROM in annotations and stage == "Rebooting" and not (is_unattended and node.is_ready):
        # The host may be going down, and controllers/node/reboot.py uncordons the node when it is back.
        return f"Node {name} stays cordoned until it is Ready after its reboot"
    is_own = annotations.get(CORDONED_BY) == session.run.operation.name
    # A user whose host cannot reboot by itself reboots it manually, and needs it drained for that.
    must_uncordon = is_own and node.spec.unschedulable and (stage != "Refused" or is_unattended)
    if CORDONED_BY in annotations or REBOOTS_FROM in annotations:
        patch: dict[str, Any] = {"metadata": {"annotations": {CORDONED_BY: None, REBOOTS_FROM: None}}}
        await session.patch_node(name, patch | ({"spec": {"unschedulable": None}} if must_uncordon else {}))
    return f"Node {name} is uncordoned" if must_uncordon else ""
