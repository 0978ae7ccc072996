"""Invariants of a simulated cluster, checked periodically and again after all faults have healed.

Each check returns a list of violation messages, which is empty if the invariant holds.
"""

from __future__ import annotations

from collections import defaultdict

from orchestr8.api.cluster.node import Node
from orchestr8.api.network.allowed_traffic import resolve_policies
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.store.view import View
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.runtime.base import LABEL_POD_NAME, ContainerPhase, Sandbox
from tests.simulation.cluster.client import Client
from tests.simulation.cluster.world import SimWorker, World

ORDERED = "db"  # the StatefulSet that every run creates
GUARDED = "web"  # the Deployment that every run creates; its network policy exists before its first pod


async def no_pod_on_two_nodes(world: World) -> list[str]:
    """Check that no pod uid has running containers on two hosts."""
    where: dict[str, set[str]] = defaultdict(set)
    for worker in world.workers.values():
        for sandbox in await live_sandboxes(worker):
            where[sandbox.pod_uid].add(worker.name)
    return [f"pod {uid} runs on {' and '.join(sorted(names))}" for uid, names in where.items() if len(names) > 1]


async def no_name_twice(world: World) -> list[str]:
    """Check that no StatefulSet ordinal has two running pods, regardless of their UIDs or reachability."""
    running: dict[str, set[str]] = defaultdict(set)
    for worker in world.workers.values():
        for sandbox in await live_sandboxes(worker):
            name = sandbox.labels.get(LABEL_POD_NAME, "")
            if name.startswith(f"{ORDERED}-"):
                running[name].add(f"{sandbox.pod_uid} on {worker.name}")
    return [
        f"{name} runs as {' and as '.join(sorted(instances))}"
        for name, instances in running.items()
        if len(instances) > 1
    ]


async def no_address_twice(world: World) -> list[str]:
    """Check that no two live pods of the cluster have the same address."""
    owners: dict[str, set[str]] = defaultdict(set)
    for worker in world.workers.values():
        living = {sandbox.pod_uid for sandbox in await live_sandboxes(worker)}
        for uid, addresses in worker.kernel.addresses.items():
            for address in addresses if uid in living else ():
                owners[address].add(uid)
    return [f"{address} belongs to pods {', '.join(sorted(uids))}" for address, uids in owners.items() if len(uids) > 1]


async def no_pod_without_its_policy(world: World) -> list[str]:
    """Check that a pod selected by a network policy never runs on a node whose rules omit it."""
    complaints = []
    for worker in world.workers.values():
        guarded = {pod.pod_uid for pod in worker.kernel.policies.pods}
        for sandbox in await live_sandboxes(worker):
            if sandbox.labels.get(LABEL_POD_NAME, "").startswith(f"{GUARDED}-") and sandbox.pod_uid not in guarded:
                complaints.append(f"{sandbox.pod_uid} runs on {worker.name} without its network policy")
    return complaints


def _policies_that_differ(view: View, world: World) -> list[str]:
    """Check that each node's incremental policy updates add up to the result of a full sync."""
    complaints = []
    for worker in world.workers.values():
        fresh = Assignments()
        for message in NodeAssignments(worker.name).full_state(view):
            fresh = fresh.accept(message)
        if worker.kernel.policies != resolve_policies(fresh.pods().values(), fresh.policies(), fresh.peer_sets()):
            complaints.append(f"the policies in force on {worker.name} are not those of its pods")
    return complaints


def masters_agree(world: World) -> list[str]:
    """Check that masters at the same applied index have the same state."""
    digests: dict[int, set[str]] = defaultdict(set)
    for store in world.stores():
        digests[store.status().applied_index].add(store.digest())
    return [f"states differ at index {index}" for index, seen in digests.items() if len(seen) > 1]


def nothing_acknowledged_is_lost(world: World, client: Client) -> list[str]:
    complaints = []
    for deps in world.api():
        view = deps.store.view()
        for name, value in client.acknowledged.items():
            stored = view.stored("ConfigMap", "default", name)
            if stored is None or stored.obj.data.get("value") != value:  # type: ignore[attr-defined]
                complaints.append(f"{name} was acknowledged and is not on every master")
    return sorted(set(complaints))


async def converged(world: World) -> list[str]:
    """Check that all masters agree and that the cluster has reached the desired state.

    Every created object exists, every Deployment's replicas are ready behind its Service, and no container is orphaned.
    """
    masters = world.api()
    if len(masters) < len(world.masters):
        return ["a master is down"]
    if len({deps.store.revision for deps in masters}) != 1:
        return ["masters are at different revisions"]
    view = masters[0].store.view()
    complaints = [f"node {n.metadata.name} is not ready" for n in view.list(Node) if not _is(n, "Ready")]
    complaints += [f"{key.kind} {key.name} is gone" for key in sorted(world.created) if view.stored(*key) is None]
    for deployment in view.list(Deployment):
        complaints += _deployment(view, deployment)
    for stateful_set in view.list(StatefulSet):
        complaints += _stateful_set(stateful_set)
    wanted = {pod.metadata.uid for pod in view.list(Pod)}
    for worker in world.workers.values():
        for sandbox in await live_sandboxes(worker):
            if sandbox.pod_uid not in wanted:
                complaints.append(f"{worker.name} still runs {sandbox.pod_uid}, which no pod owns")
    return complaints + _policies_that_differ(view, world)


async def live_sandboxes(worker: SimWorker) -> list[Sandbox]:
    """Return the sandboxes with a running container."""
    return [
        sandbox
        for sandbox in await worker.runtime.list_sandboxes()
        if any(container.phase is ContainerPhase.RUNNING for container in sandbox.containers)
    ]


def _stateful_set(stateful_set: StatefulSet) -> list[str]:
    wanted, status = stateful_set.spec.replicas, stateful_set.status
    if (status.replicas, status.ready_replicas or 0, status.updated_replicas or 0) == (wanted, wanted, wanted):
        return []
    name = stateful_set.metadata.name
    return [
        f"stateful set {name} wants {wanted}: has {status.replicas}, ready {status.ready_replicas},"
        f" updated {status.updated_replicas}"
    ]


def _deployment(view: View, deployment: Deployment) -> list[str]:
    name, wanted = deployment.metadata.name or "", deployment.spec.replicas
    status = deployment.status
    if (status.replicas or 0, status.ready_replicas or 0, status.updated_replicas or 0) != (wanted, wanted, wanted):
        return [
            f"deployment {name} wants {wanted}: has {status.replicas}, ready {status.ready_replicas},"
            f" updated {status.updated_replicas}"
        ]
    ready = {
        pod.status.pod_ip
        for pod in view.list(Pod, "default")
        if _is(pod, "Ready") and pod.metadata.labels.get("app") == name
    }
    behind = {
        address
        for piece in view.list(EndpointSlice, "default")
        if piece.metadata.labels.get("kubernetes.io/service-name") == name
        for endpoint in piece.endpoints
        if endpoint.conditions is not None and endpoint.conditions.ready
        for address in endpoint.addresses
    }
    return [] if behind == ready else [f"service {name} has {sorted(behind)}, its ready pods are {ready}"]


def _is(obj: Node | Pod, condition: str) -> bool:
    return any(each.type == condition and each.status == "True" for each in obj.status.conditions)
