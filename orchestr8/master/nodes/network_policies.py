"""Decide what nodes see of NetworkPolicies: those that select a pod of theirs, and the peers that these let through.

Selectors of peers are resolved here, on whatever master the node listens to, from that master's own state. Nothing of
it is stored, so a pod that comes or goes costs no write, and no node learns of a pod that none of its policies names. A
node can only speak for addresses of its own range: whatever it reports, it gets nobody else's let in or out.

The peers of one selection are sent as one set for each node that they run on. A change of a pod makes one such set
dirty, and it is computed once however many nodes receive it. Pure. See docs/development/design/network-policies.md.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterable, Iterator

from orchestr8.addresses import parse_address, parse_network
from orchestr8.api import codec, selectors
from orchestr8.api.cluster.node import Node
from orchestr8.api.config import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.policy import NetworkPolicy, PeerSelection, PeerSet, PolicyPeer, peer_selections
from orchestr8.api.pods.pod import Pod
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class PolicyPeerSets:
    """Computes the peer sets of all selections that any node needs now.

    One instance serves all nodes that listen on this master.
    """

    def __init__(self) -> None:
        self._selections: dict[str, PeerSelection] = {}
        self._users: Counter[str] = Counter()
        self._made: dict[Key, bytes | None] = {}

    def use(self, selection: PeerSelection) -> None:
        self._users[selection.id] += 1
        self._selections[selection.id] = selection

    def release(self, id_: str) -> None:
        self._users[id_] -= 1
        if not self._users[id_]:
            del self._users[id_], self._selections[id_]
            for key in [key for key in self._made if key.name == id_]:
                del self._made[key]

    def forget(self) -> None:
        """Drop every computed set, because changes were missed."""
        self._made.clear()

    def affected(self, change: Change, view: View) -> set[Key]:
        """Return the sets that a change of the store changes, and drop them."""
        affected: set[Key] = set()
        if not self._selections:
            return affected
        before, after = (side.obj if side is not None else None for side in (change.before, change.after))
        if change.key.kind == "Pod":
            pods = [pod for pod in (before, after) if isinstance(pod, Pod)]
            if len({_outline(pod) for pod in pods}) == 1 and len(pods) == 2:
                return affected
            for id_, selection in self._selections.items():
                affected |= {
                    Key("PeerSet", pod.spec.node_name or "", id_)
                    for pod in pods
                    if is_peer(selection, pod, labels_of_namespace(view, pod.metadata.namespace))
                }
        elif change.key.kind == "Namespace":
            labels = [each.metadata.labels if isinstance(each, Namespace) else {} for each in (before, after)]
            nodes: set[str] | None = None
            for id_, selection in self._selections.items():
                if selection.namespaces is None:
                    continue
                selector = selectors.from_object(selection.namespaces)
                if selector.matches(labels[0]) != selector.matches(labels[1]):
                    if nodes is None:
                        nodes = {pod.spec.node_name or "" for pod in view.list(Pod, change.key.name)}
                    # Pods that have left a node since were told by the labels of before: their sets, too.
                    nodes_told = {key.namespace for key in self._made if key.name == id_}
                    affected |= {Key("PeerSet", node, id_) for node in nodes | nodes_told}
        elif change.key.kind == "Node":
            ranges = [each.spec.pod_ranges if isinstance(each, Node) else () for each in (before, after)]
            if ranges[0] != ranges[1]:
                affected |= {Key("PeerSet", change.key.name, id_) for id_ in self._selections}
        for key in affected:
            self._made.pop(key, None)
        return affected

    def data(self, view: View, key: Key) -> bytes | None:
        """Return one encoded set, or None when it is empty or nobody needs it."""
        if key not in self._made and key.name in self._selections:
            self._made[key] = _encoded(view, key, self._selections[key.name])
        return self._made.get(key)


class NodePolicySelection:
    """Tracks which policies and peer sets one node needs.

    ``update`` learns of it from the keys that changed. Call ``close`` in the end.
    """

    def __init__(self, node: str, peers: PolicyPeerSets) -> None:
        self._node = node
        self._peers = peers
        self._chosen: dict[
            str, dict[Key, tuple[PeerSelection, ...]]
        ] = {}  # by namespace: policies that select a pod here
        self._uses: Counter[str] = Counter()

    def close(self) -> None:
        """Release all selections; also needed before everything is sent anew."""
        for id_ in self._uses:
            self._peers.release(id_)
        self._chosen, self._uses = {}, Counter()

    def needs(self, key: Key) -> bool:
        if key.kind == "PeerSet":
            return key.name in self._uses
        return key in self._chosen.get(key.namespace, {})

    def data(self, view: View, key: Key) -> bytes | None:
        """Return a policy or a peer set as this node may see it."""
        if not self.needs(key):
            return None
        if key.kind == "PeerSet":
            return self._peers.data(view, key)
        stored = view.stored(*key)
        return stored.json if stored is not None else None

    def update(self, view: View, touched: Iterable[Key]) -> set[Key]:
        """Return the policies and sets that begin or end to be needed; ``needs`` tells which."""
        changed_keys: set[Key] = set()
        used_before = set(self._uses)
        for namespace in {key.namespace for key in touched if key.kind in ("Pod", "NetworkPolicy")}:
            old, new = self._chosen.pop(namespace, {}), self._choose(view, namespace)
            if new:
                self._chosen[namespace] = new
            changed_keys |= old.keys() ^ new.keys()
            for selection in _of_all(new):
                self._take(selection)
            for selection in _of_all(old):
                self._let_go(selection)
        changed = used_before ^ set(self._uses)
        if changed:
            nodes = [node.metadata.name for node in view.list(Node)]
            changed_keys |= {Key("PeerSet", node, id_) for id_ in changed for node in nodes}
        return changed_keys

    def _choose(self, view: View, namespace: str) -> dict[Key, tuple[PeerSelection, ...]]:
        policies = view.list(NetworkPolicy, namespace)
        if not policies:
            return {}
        pods = [pod for pod in view.pods_on(self._node) if pod.metadata.namespace == namespace]
        return {
            Key("NetworkPolicy", namespace, policy.metadata.name): _distinct(peer_selections(policy))
            for policy in policies
            if any(selectors.from_object(policy.spec.pod_selector).matches(pod.metadata.labels) for pod in pods)
        }

    def _take(self, selection: PeerSelection) -> None:
        self._uses[selection.id] += 1
        if self._uses[selection.id] == 1:
            self._peers.use(selection)

    def _let_go(self, selection: PeerSelection) -> None:
        self._uses[selection.id] -= 1
        if not self._uses[selection.id]:
            del self._uses[selection.id]
            self._peers.release(selection.id)


def _distinct(selected: Iterable[PeerSelection]) -> tuple[PeerSelection, ...]:
    return tuple({each.id: each for each in selected}.values())


def _of_all(chosen: dict[Key, tuple[PeerSelection, ...]]) -> Iterator[PeerSelection]:
    return (selection for each in chosen.values() for selection in each)


def _encoded(view: View, key: Key, selection: PeerSelection) -> bytes | None:
    node = view.get(Node, "", key.namespace)
    networks = [parse_network(text) for text in node.spec.pod_ranges] if node is not None else []
    pods = [
        pod
        for pod in view.pods_on(key.namespace)
        if is_peer(selection, pod, labels_of_namespace(view, pod.metadata.namespace))
    ]
    peers = tuple(
        sorted(PolicyPeer(ips, peer_ports(selection, pod)) for pod in pods if (ips := _of(networks, pod_ips(pod))))
    )
    if not peers:
        return None
    return codec.encode(PeerSet(metadata=ObjectMeta(name=key.name, namespace=key.namespace), peers=peers))


def is_peer(selection: PeerSelection, pod: Pod, namespace_labels: dict[str, str]) -> bool:
    """Return whether the pod is a peer now: it has an address of its own and has not finished."""
    if not pod_ips(pod) or pod.spec.host_network or pod.has_finished:
        return False
    if selection.namespaces is None:
        if pod.metadata.namespace != selection.namespace:
            return False
    elif not selectors.from_object(selection.namespaces).matches(namespace_labels):
        return False
    if selection.port is not None and not peer_ports(selection, pod):
        return False
    return selectors.from_object(selection.pods).matches(pod.metadata.labels)


def _of(networks: list[_Network], ips: tuple[str, ...]) -> tuple[str, ...]:
    """Return those ``ips`` that are addresses of ``networks``, spelled in one way."""
    addresses = (_address(text) for text in ips)
    return tuple(str(ip) for ip in addresses if ip is not None and any(ip in network for network in networks))


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return parse_address(text)
    except ValueError:
        return None


def pod_ips(pod: Pod) -> tuple[str, ...]:
    ips = tuple(each.ip for each in pod.status.pod_ips if each.ip)
    return ips or ((pod.status.pod_ip,) if pod.status.pod_ip else ())


def peer_ports(selection: PeerSelection, pod: Pod) -> tuple[int, ...]:
    named_port = selection.port
    if named_port is None:
        return ()
    return tuple(
        sorted(
            port.container_port
            for container in pod.spec.init_and_main_containers
            for port in container.ports
            if port.name == named_port.name and (port.protocol or "TCP") == named_port.protocol
        )
    )


def labels_of_namespace(view: View, namespace: str) -> dict[str, str]:
    stored = view.get(Namespace, "", namespace)
    return dict(stored.metadata.labels) if stored is not None else {}


def _outline(pod: Pod) -> object:
    """Return what selections depend on in a pod, but for its ports, which never change."""
    meta = pod.metadata
    finished = pod.has_finished
    return meta.uid, tuple(sorted(meta.labels.items())), pod.spec.node_name, pod_ips(pod), finished
