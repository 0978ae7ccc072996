"""Report hosts that need a reboot or install no updates, and a reboot that has failed. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from shlex import quote

from orchestr8.api.cluster.maintenance_settings import next_opening
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.operation import FAILED, Operation, operation_command
from orchestr8.api.well_known import AUTOMATIC_UPDATES, REBOOT_REQUIRED
from orchestr8.master.drain.records import stored_drains
from orchestr8.master.drain.window import maintenance_settings
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem, from_message
from orchestr8.store.view import View


def maintenance_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    reboots = [each for each in stored_drains(view) if each.options.reboot]
    if reboots and (last := reboots[-1]).operation.status.phase == FAILED:
        yield _failed_reboot(last.operation, is_unattended=last.options.window is not None)
    rebooting = {
        name: each.operation for each in reboots if not each.operation.is_finished for name in each.options.nodes
    }
    settings = maintenance_settings(view)
    window = f"{settings.window} {settings.time_zone or 'UTC'}" if next_opening(settings, now) else ""
    for node in view.list(Node):
        if node.is_ready:
            yield from _required_reboot(node, window, rebooting.get(node.metadata.name))
            yield from _updater_problems(node) if window else ()


def _failed_reboot(operation: Operation, *, is_unattended: bool) -> Problem:
    what = "the maintenance window" if is_unattended else "a drain with --reboot"
    follow = operation_command("follow", operation.name, operation.namespace)
    return Problem(
        reason="RebootFailed",
        cause=f"{what} has stopped at a failure: {' '.join(operation.status.message.split())}",
        hurts=CLUSTER,
        remedy=f"orchestr8 delete operation {quote(operation.name)} -n {operation.namespace}  # once the cause is "
        f"fixed; an open window then tries again. For details: {follow}",
        severity=FAILURE if is_unattended else WARNING,  # no user sees the error, so every channel must alert
        since=operation.status.updated_at,
        lasting=True,
    )


def _required_reboot(node: Node, window: str, drain: Operation | None) -> Iterator[Problem]:
    name, condition = node.metadata.name, find_condition(node, REBOOT_REQUIRED)
    if condition is None or condition.status != "True":
        return
    remedy = f"orchestr8 drain {quote(name)} --reboot"
    if drain is not None:
        remedy = f"{operation_command('follow', drain.name, drain.namespace)}  # its reboot is planned or in progress"
    elif not window:
        remedy += "  # to automate this: orchestr8 cluster maintenance set 'Sun 03:00-05:00'"
    elif node.spec.unschedulable:
        remedy += "  # the maintenance window skips cordoned nodes"
    else:
        remedy += f"  # or wait for the maintenance window, {window}"
    yield Problem(
        reason="RebootRequired",
        cause=f"node {name} needs a reboot: {condition.message}",
        hurts=f"node {name}",
        remedy=remedy,
        since=condition.last_transition_time,
    )


def master_reboot(name: str, reason: str, obstacle: str) -> Problem:
    """Return the problem of a master that has no worker and needs a reboot. ``obstacle`` is why a window skips it."""
    outlook = f"skips it, because {obstacle}" if obstacle else "reboots it, if one is set"
    return Problem(
        reason="RebootRequired",
        cause=f"master {name} needs a reboot: {reason}. It has no worker. The maintenance window {outlook}",
        hurts=f"master {name}",
        remedy="systemctl reboot  # one host at a time, while `orchestr8 master list` shows all masters connected",
        hosts=(name,),
    )


def _updater_problems(node: Node) -> Iterator[Problem]:
    name, condition = node.metadata.name, find_condition(node, AUTOMATIC_UPDATES)
    if condition is None or condition.status != "False":
        return
    for cause, remedy in map(from_message, (condition.message or "").splitlines()):
        yield Problem(
            reason="UpdatesMisconfigured",
            cause=cause,
            hurts=f"node {name}",
            remedy=remedy,
            hosts=(name,),
            since=condition.last_transition_time,
        )
