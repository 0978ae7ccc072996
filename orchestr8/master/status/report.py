"""Build the output of `orchestr8 status` from one master's state. Pure, so it also works without a quorum.

``problems`` is the single list of things that an operator must fix (master/status/problems/). ``warnings`` and
``alarms`` are the same problems as text; alarms concern the integrity of the data. Unencrypted traffic between nodes is
reported as a fact, not as a problem.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from orchestr8 import __version__, limits
from orchestr8.api.cluster.network_settings import DIRECT, ROUTES, VXLAN, WIREGUARD, NodeOverlay
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers.network.overlay_mode import network_status
from orchestr8.master.state import cluster_settings as settings
from orchestr8.master.state.node_absence import is_silent
from orchestr8.master.status import store_health
from orchestr8.master.status.problems.absent_hosts import with_host_advice
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.status.problems.masters import (
    Replication,
    master_problems,
    no_quorum,
    silent_seconds,
    state_differs,
)
from orchestr8.master.status.problems.stale import version_skew
from orchestr8.master.storage.health.backups import backup_coverage
from orchestr8.master.storage.health.replication import nodes_lacking_drbd
from orchestr8.master.upgrade import record
from orchestr8.problems import Problem, by_id, problem_json, problem_lines, worst_first
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.health.stats import RaftStatus
from orchestr8.raft.membership.members import Member, Members
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.view import View

_MODE_NAMES = {
    WIREGUARD: "WireGuard",
    VXLAN: "VXLAN",
    ROUTES: "routes",
    DIRECT: "routes within a segment, VXLAN across segments",
}
_LONG_AGO = dt.datetime.min.replace(tzinfo=dt.UTC)


def cluster_status(
    raft: RaftStatus,
    members: Members,
    progress: Replication,
    view: View,
    uses: Mapping[str, NodeUsage] | None = None,
    now: dt.datetime = _LONG_AGO,
    measured: Sequence[Problem] = (),
    first_seen: Mapping[str, dt.datetime] | None = None,
    is_up: Mapping[str, bool] | None = None,
) -> dict[str, Any]:
    """Return the full status as JSON-compatible data.

    In the result, ``quorum`` means that this master is in contact with a leader or leads a majority; without it,
    ``revision`` may be stale.

    ``progress`` is the leader's report on the other masters, or None if the leader was unreachable. If ``now`` is
    omitted, nothing counts as old. ``measured`` holds the problems that cannot be derived from the state, such as clock
    skew and backup failures. ``first_seen`` gives the start time, by ID, of problems that have none of their own; a
    problem missing from it is new. ``is_up`` says which absent hosts answer pings.
    """
    stored_nodes, cluster_settings = view.list(Node), settings.cluster_settings(view)
    nodes = [_node(node, (uses or {}).get(node.metadata.name)) for node in stored_nodes]
    alarms = [state_differs(raft.audit)] if raft.audit is not None and raft.audit.differs else []
    membership_problems = master_problems(raft, members, progress, has_quorum(raft))
    found = worst_first(
        [*membership_problems, *measured, *state_problems(view, now), *version_skew(view, raft.versions)]
    )
    problems = by_id([*alarms, *found])
    if first_seen is not None:
        for id_, each in problems.items():
            if each.since is None:
                since = first_seen.get(id_) or now - dt.timedelta(seconds=silent_seconds(each, raft, progress))
                problems[id_] = msgspec.structs.replace(each, since=since)
    problems = {id_: with_host_advice(each, raft, view, is_up or {}, now) for id_, each in problems.items()}
    upgrade = record.read(view)[0]
    return {
        **master_list(raft, members, progress),
        "upgrade": upgrade and record.as_json(upgrade),
        "nodes": nodes,
        "network": _network_json(cluster_settings, stored_nodes),
        "pods": view.derived(frozenset({"Node", "Pod"}), _phases),
        "volumeBackups": backup_coverage(view, now),
        "nodesLackingDrbd": nodes_lacking_drbd(view),
        "store": store_health.status_json(raft),
        "alarms": problem_lines(alarms),
        "problems": [problem_json(id_, each) for id_, each in problems.items()],
        "warnings": problem_lines(list(problems.values())[len(alarms) :], now),
    }


def _phases(view: View) -> dict[str, int]:
    """A pod on a silent host keeps its last phase, but nobody knows whether it runs."""
    silent = {node.metadata.name for node in view.list(Node) if is_silent(node)}
    phases = (
        "Unknown" if pod.spec.node_name in silent and not pod.has_finished else pod.status.phase or "Pending"
        for pod in view.list(Pod)
    )
    return dict(sorted(Counter(phases).items()))


def master_list(raft: RaftStatus, members: Members, progress: Replication) -> dict[str, Any]:
    """Return the masters and their problems as JSON-compatible data."""
    quorum = has_quorum(raft)
    problems = worst_first(master_problems(raft, members, progress, quorum))
    return {
        "version": __version__,
        "answeredBy": raft.node_id,
        "quorum": quorum,
        "leader": raft.leader if quorum else None,
        "term": raft.term,
        "claim": raft.claim,
        "epoch": members.epoch,
        "revision": raft.revision,
        "ageSeconds": None if raft.last_contact_seconds is None else round(raft.last_contact_seconds, 1),
        "masters": [
            _master(name, member, raft, (progress or {}).get(name)) for name, member in sorted(members.members.items())
        ],
        "problems": [problem_json(id_, each) for id_, each in by_id(problems).items()],
        "warnings": problem_lines(problems),
    }


def has_quorum(raft: RaftStatus) -> bool:
    if raft.replacement is not None:
        return False
    if raft.role == "leader":
        reachable = [name for name in raft.voters if name == raft.node_id or name in raft.connected]
        return is_majority(len(reachable), len(raft.voters))
    last_contact = raft.last_contact_seconds
    return raft.leader in raft.connected and last_contact is not None and last_contact <= limits.LEADER_FALLBACK_SECONDS


def quorum_problem(raft: RaftStatus) -> Problem | None:
    return None if has_quorum(raft) else no_quorum(raft)


def why_not_ready(raft: RaftStatus, view: View) -> str:
    """Return why this master should not receive clients now, or ""."""
    if not has_quorum(raft):
        return "no quorum: no contact with a leader"
    if view.stored("Namespace", "", "default") is None:
        return "the cluster is new: its initial namespaces are still being created"
    return ""


def with_disk_age(raft: RaftStatus, written_at: dt.datetime | None, now: dt.datetime) -> RaftStatus:
    """Return the status, using the age of the on-disk log if the master has had no contact since it started.

    ``written_at`` is when the log was last written before startup.
    """
    if raft.last_contact_seconds is not None or written_at is None:
        return raft
    return dataclasses.replace(raft, last_contact_seconds=state_age_seconds(None, written_at, now))


def state_age_seconds(
    last_contact_seconds: float | None, written_at: dt.datetime | None, now: dt.datetime
) -> float | None:
    """Return the maximum age of the state, or None if it is unknown. See ``with_disk_age`` for the arguments."""
    if last_contact_seconds is not None or written_at is None:
        return last_contact_seconds
    return max(0.0, (now - written_at).total_seconds())


def one_line(raft: RaftStatus, view: View) -> str:
    """Return the text for systemd's STATUS=, such as ``leading, term 7, 5/5 nodes ready``."""
    if raft.replacement is not None:
        return raft.replacement.message(raft.node_id)
    if not has_quorum(raft):
        return f"no quorum: this master is connected to {', '.join(raft.connected) or 'no other master'}"
    nodes = view.list(Node)
    ready = sum(node.is_ready for node in nodes)
    role = "leading" if raft.role == "leader" else f"following {raft.leader}"
    return f"{role}, term {raft.term}, {ready}/{len(nodes)} nodes ready"


def _master(name: str, member: Member, raft: RaftStatus, progress: FollowerProgress | None) -> dict[str, Any]:
    """Describe one master.

    ``connected`` is from the point of view of the responding master. The replication figures come from the leader.
    """
    role = "leader" if name == raft.leader else "voter" if member.voter else "learner"
    return {
        "name": name,
        "address": member.address,
        "role": role,
        "id": member.id,
        "held": member.held,
        "connected": name == raft.node_id or name in raft.connected,
        "lagEntries": None if progress is None else progress.lag_entries,
        "lastContactSeconds": None if progress is None else progress.silent_seconds,
        "version": raft.versions.get(name, ""),
    }


def _node(node: Node, usage: NodeUsage | None) -> dict[str, Any]:
    allocatable = node.status.allocatable
    return {
        "name": node.metadata.name,
        "ready": node.is_ready,
        "schedulable": not node.spec.unschedulable,
        "podCIDR": node.spec.pod_cidr,
        "version": node.status.node_info.kubelet_version if node.status.node_info else "",
        "pressure": [each.type for each in node.status.conditions if each.status == "True" and "Pressure" in each.type],
        "cpuMillis": usage.cpu_nanocores // 1_000_000 if usage is not None else None,
        "cpuMillisAllocatable": quantity.cpu_millis(allocatable.get("cpu", "0")),
        "memoryBytes": usage.memory_bytes if usage is not None else None,
        "memoryBytesAllocatable": quantity.memory_bytes(allocatable.get("memory", "0")),
    }


def _network_json(settings: ClusterSettings, nodes: Sequence[Node]) -> dict[str, Any]:
    """Return the state of the network as JSON-compatible data.

    ``keysSettled`` counts the nodes that no longer have a key older than ``keyGeneration``.
    """
    spec = settings.spec.network
    decided = settings.status.network
    if decided.mode is None:
        decided = network_status(spec, decided, nodes)
    generation = spec.key_generation or 0
    overlays = [node.status.overlay for node in nodes if node.status.overlay is not None]
    mtus = [each.mtu for each in overlays if each.mtu]
    return {
        "mode": decided.mode,
        "encrypted": bool(decided.encrypted),
        "reason": decided.reason,
        "message": decided.message or "",
        "line": _network_summary(
            decided.mode or DIRECT, bool(decided.encrypted), decided.message or "", mtus, _unencrypted_nodes(nodes)
        ),
        "mtu": min(mtus, default=None),
        "sites": msgspec.to_builtins(decided.sites),
        "relay": decided.relay,
        "keyGeneration": generation,
        "keysSettled": sum(_uses_only(each, generation) for each in overlays),
    }


def _uses_only(overlay: NodeOverlay, generation: int) -> bool:
    settled = (overlay.settled_generation or 0) >= generation
    return settled and all(key.generation >= generation for key in overlay.keys)


def _unencrypted_nodes(nodes: Sequence[Node]) -> list[str]:
    """Return the nodes that report sending unencrypted traffic."""
    conditions = ((node.metadata.name, find_condition(node, "TrafficEncrypted")) for node in nodes)
    return [name for name, encrypted in conditions if encrypted is not None and encrypted.status == "False"]


def _network_summary(mode: str, encrypted: bool, message: str, mtus: Sequence[int], unencrypted: Sequence[str]) -> str:
    size = f", MTU {min(mtus)}" if mtus else ""
    if encrypted and unencrypted:
        pending = ", ".join(unencrypted)
        return f"{_MODE_NAMES[mode]}{size}; traffic between nodes is NOT YET encrypted everywhere: {pending}"
    if encrypted:
        return f"{_MODE_NAMES[mode]}, encrypted{size}" + (f"; {message}" if message else "")
    return f"{_MODE_NAMES[mode]}{size}; traffic between nodes is NOT encrypted: {message}"
