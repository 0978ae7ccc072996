"""Reboot the host of a drained node, and wait until it is healthy again."""

from __future__ import annotations

from contextlib import suppress
from shlex import quote

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import RESULT, TIMED_OUT
from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.errors import Conflict, Forbidden, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.drain import hosts
from orchestr8.master.drain.evictions import check_cordoned
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.node_absence import RESTART_TIMEOUT
from orchestr8.rpc.methods.workers import HOST_CONTROL, RebootAction
from orchestr8.store.view import View

POLL_SECONDS = 0.5
SETTLE_SECONDS = 60.0  # for hosts that reconnect after the previous reboot or an election
_REQUEST_SECONDS = 30.0


def check_may_reboot(identity: Identity, view: View) -> None:
    if not is_admin(identity, view):
        raise Forbidden(f'User "{identity.user}" may not reboot hosts: only administrators may')


async def wait_until_safe(session: DrainSession, name: str) -> None:
    """Return once the cluster can do without the host. Raises Conflict if that takes too long."""
    deadline = trio.current_time() + SETTLE_SECONDS
    while obstacle := await _find_obstacle(session, name):
        if trio.current_time() >= deadline:
            raise Conflict(obstacle)
        await session.pause(obstacle, POLL_SECONDS)


async def reboot_host(session: DrainSession, name: str) -> None:
    """Continue from the stage Drained, HandingOver or Rebooting."""
    if session.state.stage != "Rebooting":
        await wait_until_safe(session, name)
        await _hand_over_leadership(session, name)
        check_cordoned(session, name)
        check_may_reboot(session.run.requester, session.view)
        session.run.check_cancelled()
        before = hosts.boot_id(session.node(name))
        await session.patch_node(name, {"metadata": {"annotations": {REBOOTS_FROM: before}}})
        session.run.print(RESULT, f"node/{name} is rebooting and will be uncordoned when it is Ready")
        await session.save(stage="Rebooting", boot_id=before)
    session.start_timeout(session.options.timeout_seconds or RESTART_TIMEOUT.total_seconds())
    # A new leader cannot know whether the request was sent. The worker ignores it if the host has rebooted since.
    is_requested = False
    while hosts.boot_id(session.node(name)) == session.state.boot_id:
        is_up, obstacle = session.node(name).is_ready, ""
        if is_up and not is_requested and not (obstacle := await _find_obstacle(session, name)):
            is_requested = await _request_reboot(session, name)
        await wait_or_time_out(session, obstacle or f"{name} has not {'rebooted yet' if is_up else 'come back yet'}")
    while obstacle := hosts.recovery_obstacle(
        session.view, session.node(name), await list_masters(session), session.state.workloads
    ):
        await wait_or_time_out(session, obstacle)


async def _request_reboot(session: DrainSession, name: str) -> bool:
    """Return whether the worker has confirmed the request. Raises OperationFailed if it cannot reboot its host."""
    if hosts.boot_id(session.node(name)) == session.state.boot_id:
        check_cordoned(session, name)
    try:
        with trio.move_on_after(_REQUEST_SECONDS), suppress(trio.EndOfChannel):
            async with HOST_CONTROL.open_on(session.deps.sessions, name, RebootAction(session.state.boot_id)) as stream:
                await stream.receive()
            return True
    except Orchestr8Error as error:
        if not isinstance(error, Unavailable | OutcomeUnknown):  # a reboot may close the connection first
            await session.patch_node(name, {"metadata": {"annotations": {REBOOTS_FROM: None}}})
            await session.save(stage="Refused")
            hint = f"reboot it manually, then run: orchestr8 uncordon {quote(name)}"
            raise OperationFailed(f"node {name} is drained but failed to reboot: {error.message}", hint) from error
    return False


async def _hand_over_leadership(session: DrainSession, name: str) -> None:
    """If the host leads, this ends the leader's term, and its successor calls this function again."""
    masters = await list_masters(session)
    master = hosts.master_on(session.node(name), masters)
    if master is not None and master["role"] == "leader":
        later = session.options.nodes[session.state.position :]
        to = hosts.successor(masters, [node for node in session.view.list(Node) if node.metadata.name in later])
        if not to:
            return
        await session.save(stage="HandingOver")
        await session.deps.masters.hand_over(to)
    if session.state.stage == "HandingOver":
        session.run.print(RESULT, f"master {(await session.deps.masters.describe())['leader']} is now the leader")


async def _find_obstacle(session: DrainSession, name: str) -> str:
    masters, view, options = await list_masters(session), session.view, session.options
    if obstacle := hosts.reboot_obstacle(view, session.node(name), masters):
        return obstacle
    if not options.ignore_replication and session.state.stage != "Starting":
        for volume in hosts.awaited_volumes(view, name, ()):
            return f"cannot reboot node {name}, because volume {volume.label} needs its copy; it is {volume.describe()}"
    return hosts.unexplained_absence(view) if options.window is not None else ""


async def list_masters(session: DrainSession) -> list[hosts.Master]:
    masters: list[hosts.Master] = (await session.deps.masters.describe())["masters"]
    return masters


async def wait_or_time_out(session: DrainSession, reason: str) -> None:
    if session.is_overdue:
        raise OperationFailed(f"timed out: {reason}", "orchestr8 status", TIMED_OUT)
    await session.pause(reason, POLL_SECONDS)
