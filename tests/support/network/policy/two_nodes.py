"""Masters and two nodes that receive the cluster's changes. Everything is real except the kernel, which is a model.

This covers the assignments that masters send, their processing on the nodes, and the full or incremental nft scripts.
``check`` compares the verdict for each pair of pods with the naive evaluator. The tests with real packets also use this
module.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.cluster.node import Node, NodeSpec
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.allowed_traffic import PodPolicies, resolve_policies
from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicySpec
from orchestr8.api.pods.pod import Container, ContainerPort, Pod, PodIP, PodSpec, PodStatus
from orchestr8.master.nodes.assignments import NodeAssignments, affected_nodes
from orchestr8.master.nodes.network_policies import PolicyPeerSets
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.pod_links import link_name
from orchestr8.worker.network.policy.ruleset import policy_table
from tests.support.controllers.cluster import World
from tests.support.network.policy.naive import Cluster
from tests.support.network.policy.packets import Packet, passes
from tests.support.network.services import nft_model

NODES, SPACES, NAMES = ("w1", "w2"), ("x", "y", "z"), ("a", "b", "c")
OUTSIDE = {4: "192.0.2.7", 6: "2001:db8::7"}
WAY_OUT = "eth0"


def node(name: str) -> Node:
    number = NODES.index(name) + 1
    cidrs = (f"10.70.{number}.0/24", f"fd00:{number}::/64")
    return Node(metadata=ObjectMeta(name=name), spec=NodeSpec(pod_cidr=cidrs[0], pod_cidrs=cidrs))


def namespace(name: str, **labels: str) -> Namespace:
    return Namespace(metadata=ObjectMeta(name=name, labels=labels))


def pod(namespace: str, name: str, on: str = "w1", *, running: bool = True, host: bool = False, **labels: str) -> Pod:
    """Return a pod whose addresses derive from its name and node. Its port http is 80 or 81, depending on the pod."""
    number = 3 * SPACES.index(namespace) + NAMES.index(name) + 5
    at = NODES.index(on) + 1
    ips = (PodIP(ip=f"10.70.{at}.{number}"), PodIP(ip=f"fd00:{at}::{number:x}"))
    http = ContainerPort(name="http", container_port=80 + number % 2, protocol="TCP")
    return Pod(
        metadata=ObjectMeta(namespace=namespace, name=name, uid=f"{namespace}-{name}-{on}", labels=labels),
        spec=PodSpec(
            node_name=on, host_network=host or None, containers=(Container(name="c", image="i", ports=(http,)),)
        ),
        status=PodStatus(phase="Running", pod_ip=ips[0].ip, pod_ips=ips) if running else PodStatus(phase="Pending"),
    )


def policy(namespace: str = "x", name: str = "p", **spec: Any) -> NetworkPolicy:
    return NetworkPolicy(metadata=ObjectMeta(namespace=namespace, name=name), spec=NetworkPolicySpec(**spec))


class TwoNodes:
    """Masters and two nodes that receive the cluster's changes."""

    def __init__(self, *objects: Any) -> None:
        self.world = World()
        for each in (*map(node, NODES), *map(namespace, SPACES), *objects):
            self.world.put(each)
        self.peers = PolicyPeerSets()
        self.assigned = {name: NodeAssignments(name, self.peers) for name in NODES}
        self.known = dict.fromkeys(NODES, Assignments())
        self.tables: dict[str, nft_table.NftTable | None] = dict.fromkeys(NODES)
        self.kernel: dict[str, dict[str, Any]] = {name: {} for name in NODES}
        for name in NODES:
            self._take(name, self.assigned[name].full_state(self.world.view))
        self._reported = self.world.view.revision

    def record(self) -> None:
        """Send the changes to the nodes, as ``Feeds`` does."""
        dirty: dict[str, dict[Any, None]] = {name: {} for name in NODES}
        for change in self.world.state.since(self._reported):
            everybody, nodes = affected_nodes(change)
            for name in NODES:
                if everybody or name in nodes or change.key.kind == "NetworkPolicy":
                    dirty[name][change.key] = None
            for key in self.peers.affected(change, self.world.view):
                for name in NODES:
                    if self.assigned[name].policies.needs(key):
                        dirty[name][key] = None
        self._reported = self.world.view.revision
        for name in NODES:
            self._take(name, self.assigned[name].changes(self.world.view, dirty[name]))

    def _take(self, name: str, messages: list[dict[str, Any]]) -> None:
        for message in messages:
            self.known[name] = self.known[name].accept(message)
        new = policy_table(self.policies(name))
        old = self.tables[name]
        text = nft_table.replacement(new) if old is None else nft_table.difference(old, new)
        assert text is not None
        self.kernel[name] = nft_model.apply(self.kernel[name], text)
        self.tables[name] = new

    def policies(self, name: str) -> PodPolicies:
        """Return the policies that the node computes from its assignments."""
        objects = self.known[name]
        return resolve_policies(objects.pods().values(), objects.policies(), objects.peer_sets())

    def cluster(self, version: int = 4) -> Cluster:
        view = self.world.view
        namespaces = {each.metadata.name: each.metadata.labels for each in view.list(Namespace)}
        return Cluster(namespaces, view.list(Pod), view.list(NetworkPolicy), version)

    def carries(self, source: Pod | str, target: Pod | str, protocol: str, port: int, version: int) -> bool:
        """Return whether the packet passes the rules of the source's node and then those of the target's node."""
        ends = [each if isinstance(each, Pod) else None for each in (source, target)]
        links = [link_name(each.metadata.uid) if each is not None else WAY_OUT for each in ends]
        ips = [each if isinstance(each, str) else ip_of(each, version) for each in (source, target)]
        nodes = [each.spec.node_name or "" for each in ends if each is not None]
        if len(set(nodes)) == 1 and len(nodes) == 2:
            hops = [(nodes[0], links[0], links[1])]
        else:
            hops = [(ends[0].spec.node_name or "", links[0], WAY_OUT)] if ends[0] is not None else []
            hops += [(ends[1].spec.node_name or "", WAY_OUT, links[1])] if ends[1] is not None else []
        return all(
            passes(self.kernel[name], Packet(came, goes, ips[0], ips[1], protocol.lower(), port))
            for name, came, goes in hops
        )

    def check(self) -> None:
        for version in (4, 6):
            cluster = self.cluster(version)
            pods = [each for each in cluster.pods if each.status.pod_ips and not each.spec.host_network]
            ends: list[Pod | str] = [*pods, OUTSIDE[version]]
            for source in ends:
                for target in ends:
                    if isinstance(source, str) and isinstance(target, str):
                        continue
                    for protocol, port in (("TCP", 80), ("TCP", 81), ("UDP", 80), ("UDP", 5353)):
                        carried = self.carries(source, target, protocol, port, version)
                        expected = cluster.allows(source, target, protocol, port)
                        assert carried == expected, (name_of(source), name_of(target), protocol, port, version)


def ip_of(pod: Pod, version: int) -> str:
    return next(each.ip or "" for each in pod.status.pod_ips if (":" in (each.ip or "")) == (version == 6))


def name_of(end: Pod | str) -> str:
    return end if isinstance(end, str) else f"{end.metadata.namespace}/{end.metadata.name}@{end.spec.node_name}"
