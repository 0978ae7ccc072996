"""Find what would keep the pods of a Protected volume down after the loss of one host, and say how to fix it. Pure.

The answers come from the code that would act on the loss, which `whatif lose` also runs. failover_forecast.py
adds the scheduler's answer.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Collection, Iterable, Iterator
from shlex import quote
from typing import Any, NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.devices.claims import ResourceClaim, ResourceClaimStatus
from orchestr8.api.devices.pod_claims import claim_names
from orchestr8.api.fields import change
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_mount_pod
from orchestr8.api.storage.csi_volume import allows_many_nodes
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import is_locally_provisioned
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.node import host_loss, node_lifecycle
from orchestr8.master.controllers.node.failure_detector import FailureDetector, HostEvidence
from orchestr8.master.controllers.node.host_loss import MasterRows
from orchestr8.master.controllers.node.leases import with_leases
from orchestr8.master.state.object_state import is_active
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes
from orchestr8.master.volume_rules.csi_volumes import bound_csi_volumes
from orchestr8.master.volume_rules.pod_volumes import volumes_of_pod
from orchestr8.master.volume_rules.replicated_pods import needs_fencing
from orchestr8.problems import Problem
from orchestr8.store.command import Key
from orchestr8.store.plan import Remove, Update
from orchestr8.store.view import View

NEEDS_MASTERS, FAILOVER_BLOCKED = "VolumeNeedsMasters", "VolumeFailoverBlocked"
FAILOVER_REASONS = (NEEDS_MASTERS, FAILOVER_BLOCKED)
_VOTERS_NEEDED = 3
_HAVE_TEMPLATES = ("ReplicaSet", "StatefulSet", "Job", "ReplicationController")
_MAKE_ROOM = "make room on node {node}, or lower the pod's requests"
# Words of the scheduler's message, what they say about the second node, and the fix. The scheduler's own remedies name
# the node's labels and free capacity, which the readers of a claim may not be allowed to see.
_MISFITS = (
    ("were unschedulable", "is cordoned", "orchestr8 uncordon {node}"),
    ("untolerated taint", "has a taint that the pod does not tolerate", "remove the taint from {node}, or tolerate it"),
    (
        "node affinity/selector",
        "does not match the pod's node selector or affinity",
        "label node {node} to match, or change the pod's selector or affinity",
    ),
    (
        "volume node affinity",
        "has no current copy of another volume of the pod",
        "protect all of the pod's claims with copies on the same two nodes; `orchestr8 volume list` shows the copies",
    ),
    ("Insufficient cpu", "lacks the CPU that the pod requests", _MAKE_ROOM),
    ("Insufficient memory", "lacks the memory that the pod requests", _MAKE_ROOM),
    ("Too many pods", "would have too many pods", "move other pods away from node {node}"),
)


class FailoverObstacle(NamedTuple):
    """Why a pod would stay down, and the command or action that fixes it."""

    reason: str
    fix: str


_MASS_FAILURE = FailoverObstacle(
    "more than half of the nodes would be unhealthy, which suspends evictions",
    "bring back or remove the nodes that are not ready",
)
_TOLERATES = FailoverObstacle(
    "it tolerates a lost node for more than five minutes",
    "remove the pod's toleration of node.kubernetes.io/unreachable, or give it a short tolerationSeconds",
)


class HostLoss(NamedTuple):
    """The loss of a node's host, up to the point at which the scheduler acts.

    ``node`` is the node afterwards. ``replaced`` holds the pods that would be created again, and ``obstacles`` explains
    the others, by UID.
    """

    node: Node
    replaced: list[Pod]
    obstacles: dict[str, FailoverObstacle]


def is_protected(claimed: ClaimedVolume) -> bool:
    return (volume := as_replicated(claimed.volume)) is not None and volume.is_protected


def protected_claims(view: View, pods: Iterable[Pod]) -> list[ClaimedVolume]:
    """Return the Protected claims that the pods use."""
    known = claimed_volumes(view)
    keys = {(pod.metadata.namespace, use.claim) for pod in pods if not pod.has_finished for use in claims_of(pod)}
    return [known[key] for key in sorted(keys) if key in known and is_protected(known[key])]


def is_application(pod: Pod) -> bool:
    return is_active(pod) and not is_mount_pod(pod)


def quorum_warning(view: View, claimed: ClaimedVolume, nodes: Collection[str], masters: MasterRows) -> Problem | None:
    """Return the warning for a volume with copies on ``nodes`` if the loss of one host would end the quorum."""
    voters = host_loss.voters_of(masters)
    absent = [each["name"] for each in voters if not each.get("connected", True)]
    if hosts := [node for node in nodes if host_loss.voters_after_loss(view, masters, [node]).loses_quorum]:
        cause = (
            f"losing host {' or '.join(sorted(hosts))} would stop its pods: the masters would have no quorum, which "
            "the other copy needs before it can write alone"
        )
    elif 0 < len(voters) < _VOTERS_NEEDED:
        cause = (
            f"it could not fail over while host {' or '.join(each['name'] for each in voters)} is down: the masters "
            "would have no quorum, so the loss of either copy would stop its pods"
        )
    else:
        return None
    if len(voters) < _VOTERS_NEEDED:
        learner = next((each["name"] for each in masters if each not in voters), "")
        arguments = f"grant-vote {quote(learner)}" if learner else "add NAME ADDRESS"
        remedy = (
            f"orchestr8 master {arguments}  # failover needs three voting masters, and the cluster has {len(voters)}"
        )
    else:
        remedy = f"bring master {' and '.join(absent)} back" if absent else "run each master on a host of its own"
    return Problem(reason=NEEDS_MASTERS, cause=cause, hurts=claimed.subject, remedy=remedy)


def blocked_warning(claimed: ClaimedVolume, pod: Pod, obstacle: FailoverObstacle) -> Problem:
    cause = f"losing host {pod.spec.node_name} would leave pod {pod.metadata.name} down: {obstacle.reason}"
    return Problem(reason=FAILOVER_BLOCKED, cause=cause, hurts=claimed.subject, remedy=obstacle.fix)


def lose_host(view: View, node: Node, now: dt.datetime) -> HostLoss:
    """Ask the node controller which pods it would have deleted once the node had been silent for long enough."""
    name, heartbeats, moment = node.metadata.name, host_loss.SimulatedHeartbeats(view), Moment(now, 0.0)
    detector = with_leases(FailureDetector(heartbeats, host_loss.LONG_AGO_SECONDS), view)
    heartbeats.silent_since[name] = -host_loss.REST_SECONDS - detector.lease
    writes = node_lifecycle.decide(view, Key("Node", "", name), moment, detector).writes
    evicted = {each.obj.metadata.uid for each in writes if isinstance(each, Remove)}
    lost = next((each.obj for each in writes if isinstance(each, Update) and isinstance(each.obj, Node)), node)
    loss, is_mass = HostLoss(lost, [], {}), node_lifecycle.is_mass_failure(view, name, moment, detector)
    for pod in filter(is_active, view.pods_on(name)):
        obstacle = _replacement_obstacle(view, pod)
        if obstacle is None and pod.metadata.uid not in evicted:
            obstacle = _MASS_FAILURE if is_mass else _TOLERATES
        if obstacle is None:
            loss.replaced.append(pod)
        else:
            loss.obstacles[pod.metadata.uid] = obstacle
    return loss


class _Unheard:
    """The evidence about a host after a power failure, which delays evictions the longest."""

    def evidence(self, node: str) -> HostEvidence:
        return HostEvidence(worker_was_heard=False)


def seconds_until_failover(view: View, node: Node, pods: Iterable[Pod], down_seconds: float, now: dt.datetime) -> float:
    """Return the longest time until the pods have left a node that is not ready, or infinity if they never do."""
    heartbeats, name = host_loss.SimulatedHeartbeats(view), node.metadata.name
    detector, longest = FailureDetector(heartbeats, host_loss.LONG_AGO_SECONDS, hosts=_Unheard()), 0.0
    if name in heartbeats.silent_since:
        heartbeats.silent_since[name] = -down_seconds - with_leases(detector, view).lease
    for pod in (each for each in pods if each.spec.node_name == name):
        seconds = node_lifecycle.seconds_until_eviction(view, node, pod, Moment(now, 0.0), detector)
        if needs_fencing(view, pod) or (seconds is None and is_active(pod)):
            return math.inf
        longest = max(longest, seconds or 0.0) if is_active(pod) else longest
    return longest


def _replacement_obstacle(view: View, pod: Pod) -> FailoverObstacle | None:
    """Return why no replacement could run on another node after the pod had been evicted from a lost node."""
    owner, namespace, node = controller_of(pod), pod.metadata.namespace, pod.spec.node_name
    if owner is None:
        return FailoverObstacle("no controller re-creates it", "run the pod from a Deployment or StatefulSet")
    if owner.kind == "DaemonSet" or mirrored_uid(pod):
        return FailoverObstacle("it is tied to its node", "run the pod from a Deployment or StatefulSet")
    stored = view.stored(owner.kind, namespace, owner.name) if owner.kind in _HAVE_TEMPLATES else None
    workload: Any = stored.obj if stored is not None else None
    if workload is not None and workload.spec.template.spec.node_name:
        return FailoverObstacle("its template sets nodeName", "remove nodeName from the pod's template")
    must_be_fenced = needs_fencing(view, pod)
    exclusive = {
        each.claim.metadata.name for each in bound_csi_volumes(view, pod) if not allows_many_nodes(each.volume)
    }
    for use, volume in zip(claims_of(pod), volumes_of_pod(view, pod), strict=True):
        if volume is None or read_replication(volume) is not None or (use.own and not must_be_fenced):
            continue
        if is_locally_provisioned(volume):
            reason = f"it also mounts claim {use.claim}, whose only copy is on {node}"
            return FailoverObstacle(reason, f"orchestr8 volume protect {quote(use.claim)} -n {namespace}")
        if must_be_fenced or use.claim in exclusive:
            reason = (
                f"it also mounts claim {use.claim}, which is not replicated, so it is replaced only after "
                f"`orchestr8 node fence {quote(str(node))}`"
            )
            return FailoverObstacle(reason, f"move the data of {use.claim} to a replicated claim, or to another pod")
    if must_be_fenced:
        return FailoverObstacle(
            "it must not run twice", f"orchestr8 node fence {quote(str(node))}  # once the host is off"
        )
    return None


def replacement_objects(view: View, pod: Pod, created: dt.datetime) -> Iterator[tuple[Object, Object]]:
    """Yield the pod's device claims and the pod, each with the unscheduled object that would replace it."""
    for name in claim_names(pod).values():
        if (claim := view.get(ResourceClaim, pod.metadata.namespace, name)) is not None:
            yield claim, change(claim, status=ResourceClaimStatus())
    volumes = tuple(each for each in pod.spec.volumes if each.ephemeral is None)  # the replacement gets new ones
    spec = change(pod.spec, node_name=None, volumes=volumes)
    yield pod, change(pod, metadata=change(pod.metadata, creation_timestamp=created), spec=spec)


def scheduling_obstacle(lost: str, secondary: str, message: str) -> FailoverObstacle:
    """Return the obstacle for the scheduler's ``message`` about a pod that does not fit on the ``secondary`` node."""
    subject = f"node {secondary}, which has the other copy,"
    for words, fault, fix in _MISFITS:
        if words in message:
            return FailoverObstacle(f"{subject} {fault}", fix.format(node=secondary))
    fix = f"orchestr8 whatif lose {quote(lost)}  # shows what would let the pod fit"
    return FailoverObstacle(f"{subject} could not run it ({message.rstrip('.')})", fix)
