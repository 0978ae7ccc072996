"""Choose the advice for a master or node that does not respond. Pure.

A command helps only if the host is up, and nothing needs to be done during a planned restart. Removing a host cannot be
undone, so it is suggested only after an absence that no restart explains.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping

import msgspec

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.master.state.node_absence import RESTART_TIMEOUT, is_rebooting, is_silent
from orchestr8.master.status.problems.masters import recovery_advice
from orchestr8.master.upgrade import record
from orchestr8.problems import Problem
from orchestr8.raft.health.stats import RaftStatus
from orchestr8.raft.membership.members import INVITED, Members
from orchestr8.rpc.ping import reachable_address
from orchestr8.store.view import View

_REMOVE_MASTER = "if it is permanently lost: orchestr8 master remove {}"
_REMOVE_NODE = "if it is permanently lost and powered off, abandon it and its data: orchestr8 node remove {} --force"


def absent_addresses(raft: RaftStatus, members: Members, view: View) -> dict[str, str]:
    """Return the host addresses of the silent masters and nodes, with keys such as ``node w1``."""
    masters = {
        f"master {name}": _host_of(member.address)
        for name, member in members.members.items()
        if name not in (raft.node_id, *raft.connected) and member.id != INVITED
    }
    nodes = {f"node {node.metadata.name}": reachable_address(node) for node in view.list(Node) if is_silent(node)}
    return {subject: address for subject, address in (masters | nodes).items() if address}


def with_host_advice(
    problem: Problem, raft: RaftStatus, view: View, is_up: Mapping[str, bool], now: dt.datetime
) -> Problem:
    """Refine the remedy if the problem is a host's absence. ``is_up`` has the ping results for ``absent_addresses``."""
    role, name = problem.subject.kind, problem.subject.name
    is_overdue = problem.since is not None and now - problem.since >= RESTART_TIMEOUT
    removal = _REMOVE_MASTER if role == "master" else _REMOVE_NODE
    last_resort = removal.format(name) if is_overdue else ""
    if problem.reason == "NoQuorum":
        role, last_resort = "master", recovery_advice(raft)
        names = [each for each in raft.voters if each not in (raft.node_id, *raft.connected)]
    elif problem.reason == "MasterAway" or (problem.reason == "NodeNotReady" and not _awaits_host(view, name)):
        names = [name]
    else:
        return problem
    for each in () if is_overdue else names:
        if activity := _planned_restart(view, each, raft.members.get(each, ""), now):
            return msgspec.structs.replace(problem, remedy=f"wait: {each} is {activity}", hosts=())
    if not names or any(f"{role} {each}" not in is_up for each in names):
        return problem
    if hosts := tuple(each for each in names if is_up[f"{role} {each}"]):
        program = "master" if role == "master" else "worker"
        remedy = f"systemctl start orchestr8-{program}  # if it is already running: orchestr8 doctor"
    else:
        remedy = f"check the power and network of {' and '.join(names)}: pings get no reply"
    return msgspec.structs.replace(problem, remedy="; ".join(filter(None, (remedy, last_resort))), hosts=hosts)


def _awaits_host(view: View, name: str) -> bool:
    """Return whether the node is known only from a backup, so that its host may be up without having joined."""
    node = view.get(Node, "", name)
    return node is not None and AWAITS_HOST in node.metadata.annotations


def _planned_restart(view: View, name: str, master_address: str, now: dt.datetime) -> str:
    """Describe the host's planned restart, or return ""."""
    upgrade, _ = record.read(view)
    if upgrade is not None and any(name in (step.name, step.node) for step in upgrade.having(record.SWITCHING)):
        return f"restarting with version {upgrade.version}"
    host = _host_of(master_address)
    nodes = (node for node in view.list(Node) if node.metadata.name == name or host in node.internal_addresses)
    return "rebooting as planned" if any(is_rebooting(node, now) for node in nodes) else ""


def _host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")
