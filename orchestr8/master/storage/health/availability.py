"""Detect claims whose data is unavailable, and say how to get it back. Pure.

The remedy is never to move the volume, which needs its node, or to delete the claim, which starts the workload on an
empty volume.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import RESTIC_FEATURE, layout_of
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.replication import REPLICATION_FEATURE
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.master.state.node_absence import is_rebooting
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes, describe_backup, describe_restorable
from orchestr8.master.storage.health.host_paths import lost_paths_problem, pinned_hostname
from orchestr8.master.storage.health.replication import WAITING, waiting_problem
from orchestr8.master.storage.health.restore_nodes import NodeSpace, choose_restore_node
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.data_rollback import unfinished_rollback
from orchestr8.master.volume_rules.space import promised_bytes, second_copy_node
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem
from orchestr8.store.view import View

NODE_DOWN, DATA_MISSING = "VolumeNodeDown", "VolumeDataMissing"
RESTORE_PENDING, LOCKED = "VolumeRestorePending", "VolumeLocked"
ROLLBACK_UNFINISHED = "VolumeRollbackUnfinished"
_ROLLBACK_OVERDUE_AFTER = dt.timedelta(minutes=5)


class UnavailableData(msgspec.Struct, frozen=True):
    """The problem of a claim. ``restore_to`` is the node that its remedy names, or "" if it names none."""

    problem: Problem
    restore_to: str = ""


def data_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield a problem for each claim, because each has its own backup.

    A lock is part of a normal move or restore, so only `orchestr8 why` reports it.
    """
    for claimed in claimed_volumes(view).values():
        found = unavailable_data(view, claimed, now)
        if found is not None and found.problem.reason != LOCKED:
            yield found.problem


def pod_data_problem(view: View, pod: Pod, now: dt.datetime) -> Problem | None:
    """Return the problem of the first of the pod's claims whose data is unavailable, or None."""
    if pod.has_finished:
        return None
    for claimed in _volumes_of(view, pod):
        found = unavailable_data(view, claimed, now)
        if found is not None and (found.problem.reason in (NODE_DOWN, WAITING) or not pod.is_ready):
            cause = f"claim {claimed.claim}: {found.problem.cause}"
            hurts = f"pod {pod.metadata.namespace}/{pod.metadata.name}"
            return msgspec.structs.replace(found.problem, cause=cause, hurts=hurts, pods=1)
    return None


def pod_host_path_problem(view: View, pod: Pod, now: dt.datetime) -> Problem | None:
    """Return the problem of an unscheduled pod that needs the files of a node which cannot be used."""
    if pod.spec.node_name or pod.has_finished or (problem := _pin_problem(view, pod)) is None:
        return None
    space = _node_spaces(view).get(pinned_hostname(pod))
    return None if space is not None and is_rebooting(space.node, now) else problem


def restore_obstacle(view: View, volume: PersistentVolume) -> Problem | None:
    """Return the problem of a pod that cannot follow the volume to another node, because it needs its node's files."""
    claim = volume.spec.claim_ref
    pods = _pods_by_claim(view).get((claim.namespace or "", claim.name or ""), ()) if claim is not None else ()
    return next(filter(None, (_pin_problem(view, each) for each in pods)), None)


def _pin_problem(view: View, pod: Pod) -> Problem | None:
    if not (hostname := pinned_hostname(pod)):
        return None
    space = _node_spaces(view).get(hostname)
    return lost_paths_problem(pod, _node_outage(space.node if space is not None else None)[0])


def unavailable_data(view: View, claimed: ClaimedVolume, now: dt.datetime) -> UnavailableData | None:
    """Return why the claim's data cannot be used now, or None if it can."""
    volume, hostname = claimed.volume, storage.node_of(claimed.volume)
    annotations = volume.metadata.annotations
    if (rollback := unfinished_rollback(volume)) is not None:
        is_overdue = now - rollback.started_at > _ROLLBACK_OVERDUE_AFTER
        problem = Problem(
            reason=ROLLBACK_UNFINISHED if is_overdue else LOCKED,
            cause=f"its volume is locked until the rollback of {rollback.workload} finishes",
            hurts=claimed.subject,
            remedy=f"{rollback.command(claimed.namespace)}  # finishes the rollback",
            since=rollback.started_at,
        )
        return UnavailableData(problem.as_outage() if is_overdue else problem)
    if storage.BUSY in annotations:
        operation = annotations[storage.BUSY].partition(" ")[2].rpartition("-")[0] or "a move or restore"
        cause = f"its volume is locked by an operation in progress ({operation})"
        remedy = "wait: the pods start when the operation has finished or undone itself"
        return UnavailableData(Problem(reason=LOCKED, cause=cause, hurts=claimed.subject, remedy=remedy))
    if not storage.is_locally_provisioned(volume):
        return None
    if storage.RESTORE_PENDING not in annotations and (replicated := as_replicated(volume)) is not None:
        if replicated.status.state == "Waiting":
            node = restore_node(view, volume, layout_of(volume).features | {RESTIC_FEATURE, REPLICATION_FEATURE})
            return UnavailableData(waiting_problem(view, claimed, replicated, node, now))
        if replicated.survives_without(replicated.record.primary):
            return None  # it fails over
    space = _node_spaces(view).get(hostname)
    outage, since = _node_outage(space.node if space is not None else None)
    if annotations.get(storage.RESTORE_PENDING) == storage.NO_BACKUP:
        cause = f"the target has no backup of its data, so only the disk of node {hostname} has it"
        remedy = (
            f"orchestr8 delete pvc {claimed.arguments}  # if that disk is lost; then deploy or apply the application "
            "again. It starts empty, or for a bind mount with the files that you have put into the directory"
        )
        return UnavailableData(Problem(reason=RESTORE_PENDING, cause=cause, hurts=claimed.subject, remedy=remedy))
    if storage.RESTORE_PENDING in annotations:
        reason, cause = RESTORE_PENDING, "its data is waiting to be restored from the backup target"
    elif outage and hostname:
        reason, cause = NODE_DOWN, f"its data is on node {hostname}, which {outage}"
    elif space is not None and _is_reported_missing(view.pods_on(space.node.metadata.name), claimed):
        reason, cause = DATA_MISSING, f"its data is missing from the disk of node {hostname}"
    else:
        return None
    health, pods = backup_health(view, volume, now), _pods_by_claim(view).get((claimed.namespace, claimed.claim), ())
    restore_to = ""
    if reason == NODE_DOWN and space is not None and is_rebooting(space.node, now):
        remedy = f"wait: {hostname} is rebooting as planned"  # a restore would lose the writes since the backup
    elif health.last is not None or reason == RESTORE_PENDING:
        restore_to = restore_node(view, volume, layout_of(volume).features | {RESTIC_FEATURE})
        obstacle = None if restore_to else restore_obstacle(view, volume)
        name = space.node.metadata.name if space is not None else hostname
        remedy = _restore_command(claimed, restore_to, reason, name, obstacle)
        if health.last is None:
            remedy += "; if it has no backup and its node is lost, delete the claim and create it again, empty"
    elif reason == NODE_DOWN:
        remedy = f"bring node {hostname} back with its disk, and keep the claim: that node has the only copy"
    else:
        remedy = f"mount the disk on node {hostname} again, or check its trash: orchestr8 volume list --deleted"
    # The target may hold backups that are newer than a restored cluster state knows of.
    if reason != RESTORE_PENDING:
        cause += f"; it has {describe_restorable(view, volume, now)}"
    elif health.last is not None:
        cause += f"; it has {describe_backup(health, now)}"
    counted = sum(reason != NODE_DOWN or not pod.spec.node_name for pod in pods)  # a dead node counts its own pods
    problem = Problem(reason=reason, cause=cause, hurts=claimed.subject, remedy=remedy, since=since, pods=counted)
    return UnavailableData(problem if reason == RESTORE_PENDING else problem.as_outage(), restore_to)


def _restore_command(claimed: ClaimedVolume, node: str, reason: str, holder: str, obstacle: Problem | None) -> str:
    remarks = {
        NODE_DOWN: f"or bring node {holder} back, which keeps the writes since the backup",
        DATA_MISSING: "first check that the node's disk is mounted",
        RESTORE_PENDING: "only needed if the automatic restore does not start",
    }
    remark = remarks[reason] if node else "no ready node can take the volume: add one, or free up space"
    if obstacle is not None:
        remark = f"its pod also needs files of that node, so then: {obstacle.remedy}"
    if reason == NODE_DOWN and obstacle is None:
        return f"orchestr8 node restore {quote(holder)}  # {remark}"
    return f"orchestr8 volume restore {claimed.arguments} --from latest --to {quote(node or 'NODE')}  # {remark}"


def restore_node(view: View, volume: PersistentVolume, features: frozenset[str]) -> str:
    """Return the name of the best node with these features to restore the volume on, or ""."""
    claim = volume.spec.claim_ref
    key = (claim.namespace or "", claim.name or "") if claim is not None else ("", "")
    pods = _pods_by_claim(view).get(key, ())
    spaces = reachable_spaces(view)
    second = second_copy_node(volume)  # a restore replaces that copy, which frees its space
    spaces = {
        name: NodeSpace(each.node, each.free_bytes + promised_bytes(volume))
        if each.node.metadata.name == second
        else each
        for name, each in spaces.items()
    }
    siblings = {each.claim: each.volume for pod in pods for each in _volumes_of(view, pod) if each.claim != key[1]}
    return choose_restore_node(spaces, volume, list(siblings.values()), pods, features)


def reachable_spaces(view: View) -> dict[str, NodeSpace]:
    """Return the nodes whose disks can be reached, and their unallocated space, by hostname."""
    return {name: each for name, each in _node_spaces(view).items() if not _node_outage(each.node)[0]}


def is_on_lost_node(view: View, volume: PersistentVolume) -> bool:
    """Return whether the volume's node is out of reach, and no other node takes the volume over."""
    hostname, replicated = storage.node_of(volume), as_replicated(volume)
    if not hostname or not storage.is_locally_provisioned(volume) or hostname in reachable_spaces(view):
        return False
    return replicated is None or not replicated.survives_without(replicated.record.primary)


def _node_outage(node: Node | None) -> tuple[str, dt.datetime | None]:
    """Return why the node's disk is out of reach, or "", and since when.

    A node that itself reports not being ready is alive, so its data needs no restore.
    """
    if node is None:
        return "was removed from the cluster", None
    ready = find_condition(node, "Ready")
    since = ready.last_transition_time if ready is not None and not node.is_ready else None
    if any(taint.key == OUT_OF_SERVICE_TAINT for taint in node.spec.taints):
        return "is fenced", since
    return ("is not responding", since) if ready is not None and ready.status == "Unknown" else ("", None)


def _is_reported_missing(pods: Sequence[Pod], claimed: ClaimedVolume) -> bool:
    """Return whether a worker failed to mount the volume. Workers report this only in the pod's message."""
    words = f"persistentvolume {claimed.volume.metadata.name!r} is missing"
    return any(pod.status.phase == "Pending" and words in (pod.status.message or "") for pod in pods)


def _volumes_of(view: View, pod: Pod) -> list[ClaimedVolume]:
    known = claimed_volumes(view)
    return [known[key] for use in claims_of(pod) if (key := (pod.metadata.namespace, use.claim)) in known]


def _node_spaces(view: View) -> Mapping[str, NodeSpace]:
    """Return the nodes and their unallocated disk space, by hostname."""
    return view.derived(frozenset({"Node", "PersistentVolume"}), _index_nodes)


def _index_nodes(view: View) -> Mapping[str, NodeSpace]:
    allocated, second_copies = Counter[str](), Counter[str]()  # by hostname, and by node name
    for volume in filter(storage.is_locally_provisioned, view.list(PersistentVolume)):
        allocated[storage.node_of(volume)] += promised_bytes(volume)
        second_copies[second_copy_node(volume)] += promised_bytes(volume)
    nodes = {rules.hostname_of(node): node for node in view.list(Node)}
    return {
        name: NodeSpace(node, rules.disk_bytes(node) - allocated[name] - second_copies[node.metadata.name])
        for name, node in nodes.items()
    }


def _pods_by_claim(view: View) -> Mapping[tuple[str, str], Sequence[Pod]]:
    return view.derived(frozenset({"Pod"}), _index_pods)


def _index_pods(view: View) -> Mapping[tuple[str, str], Sequence[Pod]]:
    users: dict[tuple[str, str], list[Pod]] = defaultdict(list)
    for pod in view.list(Pod):
        for claim in () if pod.has_finished else {use.claim for use in claims_of(pod)}:
            users[pod.metadata.namespace, claim].append(pod)
    return users
