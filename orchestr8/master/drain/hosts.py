"""Decide whether a host may reboot, what that interrupts, and whether the host has recovered. Pure."""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from orchestr8.api.cluster.drain import DrainRules, PodSelection, select_pods
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import Object, ObjectMeta, controller_of
from orchestr8.api.operation import is_owned_by_operation
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.redundancy import ReplicatedVolume, replicated_volumes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.master.controllers.node.host_loss import voters_of
from orchestr8.master.upgrade import record
from orchestr8.master.volume_rules.pod_volumes import is_pinned
from orchestr8.master.volume_rules.waking import sleepers_on
from orchestr8.store.view import View

Master = dict[str, Any]  # an item of /orchestr8/v1/masters
_LAG_ENTRIES_MAX = 100  # a busy cluster's followers are always slightly behind
_NAMES_MAX = 8


class ReadyPods(NamedTuple):
    """The number of ready pods of one controller."""

    uid: str
    label: str
    ready: int


def master_on(node: Node, masters: Sequence[Master]) -> Master | None:
    """Return the master on the node's host, matched by name or address."""
    addresses = {each.address for each in node.status.addresses}
    by_name = (each for each in masters if each["name"] == node.metadata.name)
    by_address = (each for each in masters if each["address"].rpartition(":")[0].strip("[]") in addresses)
    return next(by_name, None) or next(by_address, None)


def masters_without_worker(nodes: Sequence[Node], masters: Sequence[Master]) -> list[str]:
    """Return the masters whose hosts have no node to drain."""
    covered = [master_on(node, masters) for node in nodes]
    return [each["name"] for each in masters if each not in covered]


def manual_reboot_advice(names: Sequence[str]) -> str:
    return (
        f"masters without a worker are not rebooted by a drain: {', '.join(names)}. When `orchestr8 status` shows that "
        "they need it, wait for the maintenance window, or run `systemctl reboot` on them, one at a time and while no "
        "other host reboots"
    )


def uncovered_warnings(nodes: Sequence[Node], masters: Sequence[Master], rebooted: Collection[str]) -> list[str]:
    """Name the hosts that remain if ``rebooted`` are all nodes, which a user can mistake for all hosts."""
    others = masters_without_worker(nodes, masters)
    return [manual_reboot_advice(others)] if others and all(each.metadata.name in rebooted for each in nodes) else []


def missing_for_quorum(leaving: Master, masters: Sequence[Master]) -> list[str]:
    """Return the absent voters if also losing ``leaving`` would lose the quorum, otherwise []."""
    voters = voters_of(masters)
    absent = [each["name"] for each in voters if not _is_current(each) and each is not leaving]
    return absent if leaving in voters and 2 * (len(voters) - len(absent) - 1) <= len(voters) else []


def successor(masters: Sequence[Master], remaining: Collection[Node]) -> str:
    """Return the voter that should take over the drain, or "". One that need not reboot later is preferred."""
    later = [master_on(node, masters) for node in remaining]
    able = [each for each in masters if each["role"] == "voter" and _is_current(each)]
    return str(min(able, key=lambda each: each in later)["name"]) if able else ""


def reboot_obstacle(view: View, node: Node, masters: Sequence[Master]) -> str:
    """Return why the host cannot or must not reboot now, or ""."""
    name, master = node.metadata.name, master_on(node, masters)
    if not node.is_ready:
        return f"cannot reboot node {name} because it is not Ready: orchestr8 status"
    return _cluster_obstacle(view, "node", name, master, masters)


def master_reboot_obstacle(view: View, name: str, masters: Sequence[Master]) -> str:
    """Return why the host of a master without a worker must not reboot now, or ""."""
    master = next((each for each in masters if each["name"] == name), None)
    return lack_of_voters(name, voter_names(masters)) or _cluster_obstacle(view, "master", name, master, masters)


def lack_of_voters(name: str, voters: Collection[str]) -> str:
    """Return why the cluster can never do without this master, or "". No master could report a failed boot either."""
    return "fewer than three masters would lose their quorum" if name in voters and len(voters) < 3 else ""


def voter_names(masters: Sequence[Master]) -> list[str]:
    return [each["name"] for each in voters_of(masters)]


def master_delay(name: str, masters: Sequence[Master]) -> str:
    """Return why a master is not healthy yet, or ""."""
    master = next((each for each in masters if each["name"] == name), None)
    if master is None or _is_current(master):
        return ""
    return f"master {name} is {'catching up' if master['connected'] else 'not connected'}"


def _cluster_obstacle(view: View, role: str, name: str, master: Master | None, masters: Sequence[Master]) -> str:
    if master is not None and (absent := missing_for_quorum(master, masters)):
        return f"rebooting {name} would lose the quorum: first bring back {', '.join(absent)}"
    upgrade, _ = record.read(view)
    if upgrade is not None and upgrade.is_busy:
        return f"cannot reboot {role} {name} during the upgrade to {upgrade.version}: orchestr8 status"
    return ""


def unexplained_absence(view: View) -> str:
    """Name a node that is down although no user has cordoned it. The same update may break the next host too."""
    for node in view.list(Node):
        if not node.is_ready and (not node.spec.unschedulable or REBOOTS_FROM in node.metadata.annotations):
            return f"node {node.metadata.name} is not Ready, so no further host is rebooted: orchestr8 status"
    return ""


def outage_warnings(view: View, node: Node, masters: Sequence[Master]) -> Iterator[str]:
    """Describe what is unavailable while the host reboots."""
    name = node.metadata.name
    voters = voters_of(masters)
    nodes = view.list(Node)
    if len(nodes) == 1:
        yield f"{name} is the only node, so all applications are down while it reboots"
    else:
        if pinned := [pod for pod in view.pods_on(name) if not pod.has_finished and is_pinned(view, pod, nodes)]:
            yield (
                f"these pods have a volume on {name} only, so they are down while it reboots: {_list_names(pinned)}. "
                "To avoid that: orchestr8 volume protect CLAIM -n NAMESPACE"
            )
        yield from sleep_warnings(view, name, "while it reboots")
    if len(voters) <= 2 and master_on(node, masters) in voters:
        yield f"the API is unavailable while {name} reboots, because the cluster has fewer than three masters"


def sleep_warnings(view: View, node: str, when: str) -> Iterator[str]:
    if sleepers := sleepers_on(view, [node]):
        names = _list_names(sleepers)
        yield f"these sleeping Deployments have a volume on {node} only, so they cannot wake {when}: {names}"


def _list_names(objects: Sequence[Object]) -> str:
    names = [f"{each.metadata.namespace}/{each.metadata.name}" for each in objects]
    return ", ".join(names[:_NAMES_MAX]) + (f" and {len(names) - _NAMES_MAX} more" if names[_NAMES_MAX:] else "")


def select_node_pods(view: View, name: str, rules: DrainRules, now: dt.datetime) -> PodSelection:
    def has_daemon_set(namespace: str, owner: str) -> bool:
        return view.stored("DaemonSet", namespace, owner) is not None

    def is_awaited(pod: Pod) -> bool:  # the drain waits until it has ended
        return BUILD_LABEL in pod.metadata.labels or is_owned_by_operation(pod)

    pods = (codec.to_builtins(each) for each in view.pods_on(name) if not is_awaited(each))
    return select_pods(name, pods, rules, now, has_daemon_set)


def awaited_volumes(view: View, name: str, rebooted: Collection[str]) -> list[ReplicatedVolume]:
    """Return the volumes that depend on the node, or whose copy on a rebooted node has not caught up."""
    return [
        each
        for each in replicated_volumes(view.list(PersistentVolume))
        if each.depends_on(name) or (not each.is_protected and any(node in rebooted for node in each.record.nodes))
    ]


def ready_workloads(view: View, name: str) -> tuple[ReadyPods, ...]:
    """Count the ready pods, on any node, of each controller that has a ready pod on this node."""
    labels = {
        owner.uid: f"{owner.kind.lower()} {pod.metadata.namespace}/{owner.name}"
        for pod in view.pods_on(name)
        if pod.is_ready and (owner := controller_of(pod)) is not None
    }
    return tuple(ReadyPods(uid, label, _count_pods(view, uid, label)[True]) for uid, label in labels.items())


def boot_id(node: Node) -> str:
    return node.status.node_info.boot_id if node.status.node_info is not None else ""


def recovery_obstacle(view: View, node: Node, masters: Sequence[Master], workloads: Sequence[ReadyPods]) -> str:
    """Return why a host that has rebooted is not healthy yet, or ""."""
    name, master = node.metadata.name, master_on(node, masters)
    if not node.is_ready or REBOOTS_FROM in node.metadata.annotations:
        return f"{name} has rebooted but is not Ready"
    if has_condition(node, "NetworkUnavailable"):
        return f"{name} has rebooted but its network is unavailable"
    if master is not None and (delay := master_delay(master["name"], masters)):
        return delay
    for each in workloads:
        counts = _count_pods(view, each.uid, each.label)
        if counts[True] < (expected := min(each.ready, counts.total())):  # it may have been scaled down meanwhile
            return f"{each.label} has {counts[True]} of {expected} ready pods after the reboot of {name}"
    return ""


def _is_current(master: Mapping[str, Any]) -> bool:
    return master["connected"] and (master.get("lagEntries") or 0) <= _LAG_ENTRIES_MAX


def _count_pods(view: View, owner_uid: str, label: str) -> Counter[bool]:
    """Count a controller's live pods by their readiness. ``label`` is KIND NAMESPACE/NAME."""
    owner = ObjectMeta(uid=owner_uid, namespace=label.partition("/")[0].rpartition(" ")[2])
    pods = (each for each in view.owned_by(owner) if isinstance(each, Pod))
    return Counter(pod.is_ready for pod in pods if not pod.has_finished and pod.metadata.deletion_timestamp is None)
