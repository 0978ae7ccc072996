"""Decide what the restore of a lost node restores, on which nodes, and what is lost. Pure.

The plan needs only the cluster's state, so no repository can hold up the others. Each restore then takes the newest
data in the target, which can only be newer than the plan says.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from shlex import quote

import msgspec
from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.loaded_image import LOADED, LoadedImage
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import controller_of
from orchestr8.api.operation import CLAIM, RestoreParameters
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_mount_pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import grows_on_node
from orchestr8.api.storage.layout import RESTIC_FEATURE, layout_of
from orchestr8.api.storage.replication import REPLICATION_FEATURE, read_replication
from orchestr8.applications.boundary import Ref
from orchestr8.errors import Cause, Conflict, NotFound, Orchestr8Error
from orchestr8.master.clones.record import all_copies
from orchestr8.master.node_restore.fencing import is_fenced
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.node_absence import is_rebooting, is_silent
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.storage.health.availability import (
    is_on_lost_node,
    reachable_spaces,
    restore_obstacle,
    unavailable_data,
)
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes, describe_backup
from orchestr8.master.storage.health.replication import WAITING
from orchestr8.master.storage.health.restore_nodes import NodeSpace, choose_restore_node
from orchestr8.master.storage.recovery.instants import ClaimGroup, DataSpan, describe_agreement, describe_gap, group_of
from orchestr8.master.storage.recovery.versions import present_span, restorable_span
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.sources import LATEST
from orchestr8.master.volume_rules.image_backups import is_current, read_image_record
from orchestr8.master.volume_rules.matching import hostname_of
from orchestr8.master.volume_rules.space import needed_bytes
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem
from orchestr8.store.view import View


class _Record(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class PlannedClaim(_Record, frozen=True):
    """A claim gets the data of ``span`` from a restore with these ``parameters``, unless there is an ``obstacle``.

    A claim that ``is_reachable`` is on another node, and goes back only to agree with the others.
    """

    name: str
    span: DataSpan | None = None
    parameters: RestoreParameters = RestoreParameters()
    is_reachable: bool = False
    obstacle: str = ""


class PlannedApplication(_Record, frozen=True):
    """``kept`` has its claims on other nodes. A clone or preview ``is_copy``, and has no scheduled backups."""

    namespace: str
    title: str
    claims: list[PlannedClaim]
    kept: list[DataSpan]
    is_copy: bool
    agreement: str = ""
    is_apart: bool = False

    def compared(self, spans: Iterable[DataSpan | None]) -> str:
        return describe_agreement([*filter(None, spans), *self.kept])

    def with_agreement(self) -> PlannedApplication:
        spans = [*(each.span for each in self.claims if each.span and not each.obstacle), *self.kept]
        return replace(self, agreement=describe_agreement(spans), is_apart=bool(describe_gap(spans)))


class NodeRestorePlan(_Record, frozen=True):
    """``workloads`` had pods on the node or use its claims. ``lost`` names the other data that only the node has."""

    node: str
    lost_at: dt.datetime | None
    applications: list[PlannedApplication]
    workloads: list[str]
    images: list[str]
    lost: list[str]


def check_is_lost(view: View, name: str, problems: Iterable[Problem], now: dt.datetime) -> None:
    """Raise Conflict if the host is alive. The ``problems`` of the cluster's status show whether it answers pings."""
    if (node := view.get(Node, "", name)) is None:
        return
    if not is_silent(node):
        raise Conflict(
            f"node {name} is alive, so nothing was restored. If its host has just failed, try again in a few seconds. "
            f"To empty a node that works, use `orchestr8 volume move --help` and `orchestr8 drain {quote(name)}`"
        )
    if is_fenced(node):
        return
    fence = f"If it is lost, make sure that it is off, run `orchestr8 node fence {quote(name)}`, and try again"
    if is_rebooting(node, now):
        advice = "The host is rebooting as planned. If it does not return, try again later."
        raise Conflict(
            f"node {name} is rebooting as planned, so nothing was restored. {fence}", (Cause("node", advice),)
        )
    if any((each.reason, each.hurts) == ("NodeNotReady", f"node {name}") and each.hosts for each in problems):
        advice = (
            "The host answers pings, so its pods may still run. Start its worker to keep all its data, or power it off."
        )
        raise Conflict(
            f"the host of node {name} answers pings, so its pods may still run, and nothing was restored. To keep all "
            f"its data, run there: `systemctl start orchestr8-worker`. {fence}",
            (Cause("node", advice),),
        )


def plan_node_restore(view: View, name: str, now: dt.datetime) -> NodeRestorePlan:
    """Raises NotFound. A node that was removed from the cluster is known by its volumes."""
    node = view.get(Node, "", name)
    hostname = hostname_of(node) if node is not None else name
    held = [each for each in claimed_volumes(view).values() if storage.node_of(each.volume) == hostname]
    if node is None and not (held and hostname not in reachable_spaces(view)):
        raise NotFound(f'nodes "{name}" not found')
    lost = sorted((each for each in held if _needs_restore(view, each)), key=lambda each: (each.namespace, each.claim))
    groups: dict[tuple[str, ClaimGroup], list[PlannedClaim]] = defaultdict(list)
    for claimed, planned in _place(view, lost, now):
        groups[claimed.namespace, group_of(view, claimed.namespace, claimed.claim)].append(planned)
    copies = {each.name for each in all_copies(view)}
    ready = find_condition(node, "Ready") if node is not None else None
    pods = [*view.pods_on(name), *(pod for each in lost for pod in _pods_using(view, each))]
    images, missing = _images_only_on(view, name)
    return NodeRestorePlan(
        node=name,
        lost_at=ready.last_transition_time if ready is not None else None,
        applications=[
            _plan_application(view, namespace, group, claims, now, is_copy=namespace in copies)
            for (namespace, group), claims in sorted(groups.items())
        ],
        workloads=sorted({top_owner(view, pod) for pod in pods if not pod.has_finished and controller_of(pod)}),
        images=images,
        lost=[*_unmanaged_data(view, name, hostname), *missing],
    )


def _needs_restore(view: View, claimed: ClaimedVolume) -> bool:
    """The leader restores a pending volume by itself, and a temporary claim goes with its owner."""
    claim = view.get(PersistentVolumeClaim, claimed.namespace, claimed.claim)
    owners = {each.kind for each in claim.metadata.owner_references} if claim is not None else set()
    is_pending = storage.RESTORE_PENDING in claimed.volume.metadata.annotations
    return is_on_lost_node(view, claimed.volume) and not is_pending and owners.isdisjoint((CLAIM, "Pod", "Operation"))


def _plan_application(
    view: View, namespace: str, group: ClaimGroup, claims: list[PlannedClaim], now: dt.datetime, *, is_copy: bool
) -> PlannedApplication:
    others = sorted(set(group.claims) - {each.name for each in claims})
    kept = [span for each in others if (span := present_span(view, namespace, each, now))]
    planned = PlannedApplication(namespace=namespace, title=group.title, claims=claims, kept=kept, is_copy=is_copy)
    return planned.with_agreement()


def _place(view: View, lost: Sequence[ClaimedVolume], now: dt.datetime) -> Iterator[tuple[ClaimedVolume, PlannedClaim]]:
    """Choose one node for the claims that a pod needs together. Each choice sees the space of the earlier ones."""
    spaces, obstacles = reachable_spaces(view), {each.subject: _obstacle(view, each, now) for each in lost}
    yield from ((e, PlannedClaim(name=e.claim, obstacle=why)) for e in lost if (why := obstacles[e.subject]))
    waiting = {each.subject: each for each in lost if not obstacles[each.subject]}
    while waiting:
        tied = _tied_to(view, next(iter(waiting.values())))
        arriving = [each for found in tied if (each := waiting.pop(found.subject, None))]
        node = _choose_node(view, spaces, arriving, tied)
        if node is not None:
            layouts = ((layout_of(each.volume), grows_on_node(each.volume)) for each in arriving)
            taken = sum(needed_bytes(layout, node, is_elastic=grows) for layout, grows in layouts)
            spaces[hostname_of(node)] = NodeSpace(node, spaces[hostname_of(node)].free_bytes - taken)
        yield from ((each, _plan_claim(view, each, node, now)) for each in arriving)


def _obstacle(view: View, claimed: ClaimedVolume, now: dt.datetime) -> str:
    found = unavailable_data(view, claimed, now)
    if found is not None and found.problem.reason == WAITING:  # its outdated copy may be newer than any backup
        return f"{found.problem.cause}. Next: {found.problem.remedy}"
    if (health := backup_health(view, claimed.volume, now)).last is None:
        return (
            f"it has {describe_backup(health, now)}. Bring the node back, or to start with an empty volume, run "
            f"`orchestr8 delete pvc {claimed.arguments}` and deploy or apply the application again"
        )
    if pinned := restore_obstacle(view, claimed.volume):
        return (
            f"{pinned.hurts} can run on no other node: {pinned.cause}. For the steps: "
            f"orchestr8 why pvc/{claimed.arguments}"
        )
    return ""


def _choose_node(
    view: View, spaces: Mapping[str, NodeSpace], arriving: Sequence[ClaimedVolume], tied: Sequence[ClaimedVolume]
) -> Node | None:
    volumes = [each.volume for each in arriving]
    features = frozenset({RESTIC_FEATURE}).union(*(layout_of(each).features for each in volumes))
    features |= {REPLICATION_FEATURE} if any(map(read_replication, volumes)) else set()
    settled = [each.volume for each in tied if storage.node_of(each.volume) in spaces]
    pods = [pod for each in tied for pod in _pods_using(view, each)]
    return view.get(Node, "", choose_restore_node(spaces, volumes[0], [*volumes[1:], *settled], pods, features))


def _plan_claim(view: View, claimed: ClaimedVolume, node: Node | None, now: dt.datetime) -> PlannedClaim:
    if node is None:
        why = "no ready node has the space for it and accepts its pods: add or uncordon a node, or free up space"
        return PlannedClaim(name=claimed.claim, obstacle=why)
    try:
        placement.destination(view, claimed.volume, node.metadata.name, needs_restic=True)
    except Orchestr8Error as error:
        return PlannedClaim(name=claimed.claim, obstacle=error.message)
    parameters = RestoreParameters(LATEST, node=node.metadata.name, lost_host=storage.node_of(claimed.volume))
    span = restorable_span(view, claimed.claim, claimed.volume, now)
    return PlannedClaim(name=claimed.claim, span=span, parameters=parameters)


def _tied_to(view: View, first: ClaimedVolume) -> list[ClaimedVolume]:
    """Return the claims that must be on one node with this one, also for workloads that have no pod now."""
    known = (each for each in claimed_volumes(view).values() if each.namespace == first.namespace)
    others = [(each, _mounters(view, each)) for each in known if each.claim != first.claim]
    tied, mounters = [first], _mounters(view, first)
    while added := [(each, users) for each, users in others if users & mounters and each not in tied]:
        tied += (each for each, _ in added)
        mounters = mounters.union(*(users for _, users in added))
    return tied


def _mounters(view: View, claimed: ClaimedVolume) -> set[str]:
    if not storage.node_of(claimed.volume):  # every node can mount it
        return set()
    referrers = boundaries_in(view, claimed.namespace).referrers(Ref(CLAIM, claimed.claim))
    ordinal = claimed.claim.rpartition("-")[2]
    workloads = (f"{each}-{ordinal}" if each.kind == "StatefulSet" else str(each) for each in referrers)
    return {*workloads, *(pod.metadata.uid for pod in _pods_using(view, claimed))}


def _pods_using(view: View, claimed: ClaimedVolume) -> list[Pod]:
    pods = (pod for pod in view.list(Pod, claimed.namespace) if not pod.has_finished and not is_mount_pod(pod))
    return [pod for pod in pods if any(use.claim == claimed.claim for use in claims_of(pod))]


def _images_only_on(view: View, name: str) -> tuple[list[str], list[str]]:
    """Return the images in use that the leader restores from the target, and descriptions of those that it cannot."""
    ready, record = {each.metadata.name for each in view.list(Node) if each.is_ready}, read_image_record(view)
    restored, missing = [], []
    for image in view.list(LoadedImage):
        holders = {each.node for each in image.status.nodes if each.state == LOADED}
        if name in (*holders, image.spec.source) and ready.isdisjoint(holders) and is_current(view, image):
            title = next(iter(image.spec.names), image.metadata.name)
            if record.has_backup(image):
                restored.append(title)
            else:
                missing.append(f"image {title} (no backup yet: deploy its application again)")
    return restored, missing


def _unmanaged_data(view: View, name: str, hostname: str) -> Iterator[str]:
    for data in all_unprotected(view):
        if data.is_on_host and not data.is_per_node and {name, hostname} & {*data.nodes}:
            yield data.describe_in_cluster()
