"""Reboot the host of a master without a worker in the maintenance window. It has no pods, so nothing is drained."""

from __future__ import annotations

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import NOTE, RESULT
from orchestr8.errors import Conflict
from orchestr8.master.drain import hosts, window
from orchestr8.master.drain.reboot import POLL_SECONDS, SETTLE_SECONDS, list_masters, wait_or_time_out
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.master_host import MasterHost, MasterHostRequest


async def is_master_turn(session: DrainSession, name: str) -> bool:
    """A window lists the masters without a worker among its nodes."""
    others = hosts.masters_without_worker(session.view.list(Node), await list_masters(session))
    return session.options.window is not None and name in others


async def reboot_master(session: DrainSession, name: str) -> bool:
    """Continue from the stage Starting or Rebooting. Return False if the master is skipped."""
    if session.state.stage == "Starting" and not await _begin(session, name):
        return False
    session.start_timeout(session.options.timeout_seconds)
    is_requested = False  # a new leader cannot know, and requests it again
    while (host := await _inspect(session, name)) is None or host.boot_id in ("", session.state.boot_id):
        obstacle = ""
        if host is not None and not is_requested and not (obstacle := await _find_obstacle(session, name)):
            is_requested = await _request_reboot(session, name)
        waiting = "come back yet" if host is None else "rebooted yet (journalctl -u orchestr8-reboot)"
        await wait_or_time_out(session, obstacle or f"master {name} has not {waiting}")
    while obstacle := hosts.master_delay(name, await list_masters(session)):
        await wait_or_time_out(session, obstacle)
    if host.reason:
        raise OperationFailed(f"master {name} has rebooted, but still needs a reboot: {host.reason}")
    session.run.print(RESULT, f"master/{name} rebooted")
    return True


async def _begin(session: DrainSession, name: str) -> bool:
    """Store the stage Rebooting once the cluster can do without the master. Raises Conflict if that takes too long."""
    deadline = trio.current_time() + SETTLE_SECONDS
    while True:
        host, masters = await _inspect(session, name), await list_masters(session)
        if reason := window.master_skip_reason(session.view, session.deps.clock.now(), name, host, masters):
            session.run.print(NOTE, f"skipping master {name}, because {reason}")
            return False
        obstacle = await _find_obstacle(session, name)
        if host is not None and not obstacle:
            session.run.check_cancelled()
            session.run.print(RESULT, f"master/{name} is rebooting")
            await session.save(stage="Rebooting", boot_id=host.boot_id)
            return True
        obstacle = obstacle or f"master {name} is not responding: orchestr8 status"
        if trio.current_time() >= deadline:
            raise Conflict(obstacle)
        await session.pause(obstacle, POLL_SECONDS)


async def _request_reboot(session: DrainSession, name: str) -> bool:
    """Return whether the master has confirmed the request. A leader hands over instead, and its successor asks."""
    masters = await list_masters(session)
    leader = next((each for each in masters if each["role"] == "leader"), None)
    if leader is None or leader["name"] == name:
        peers = [each for each in masters if leader is not None and each["version"] == leader["version"]]
        if successor := hosts.successor(peers, ()):
            await session.deps.masters.hand_over(successor)
        return False
    await session.save(stage="Rebooting")  # fails on a deposed leader
    session.run.check_cancelled()
    return await session.deps.ask_master_host(name, MasterHostRequest(session.state.boot_id)) is not None


async def _inspect(session: DrainSession, name: str) -> MasterHost | None:
    return await session.deps.ask_master_host(name, MasterHostRequest())


async def _find_obstacle(session: DrainSession, name: str) -> str:
    masters = await list_masters(session)
    return hosts.master_reboot_obstacle(session.view, name, masters) or hosts.unexplained_absence(session.view)
