"""Decide which NetworkPolicies a node sees (those that select one of its pods), and which peers they allow. Pure.

Peer selectors are resolved by the master that the node is connected to, from its local state. The result is not stored,
so creating or deleting a pod costs no extra write, and a node never learns about a pod that none of its policies
selects. Only addresses within a node's own pod CIDR are used, so a node cannot get other addresses allowed by reporting
them.

The peers of a selection are sent as one set per node that they run on. A pod change invalidates one such set, which is
recomputed once however many nodes receive it. See docs/development/design/network.md.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterable, Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.policy import NetworkPolicy, PeerSelection, PeerSet, PolicyPeer, peer_selections
from orchestr8.api.pods.pod import Pod
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_address, parse_network

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class PolicyPeerSets:
    """Cache of the peer sets of all selections that any node currently needs.

    One instance is shared by all nodes connected to this master.
    """

    def __init__(self) -> None:
        self._selections: dict[str, PeerSelection] = {}
        self._users: Counter[str] = Counter()
        self._cache: dict[Key, bytes | None] = {}

    def use(self, selection: PeerSelection) -> None:
        self._users[selection.id] += 1
        self._selections[selection.id] = selection

    def release(self, id_: str) -> None:
        self._users[id_] -= 1
        if not self._users[id_]:
            del self._users[id_], self._selections[id_]
            for key in [key for key in self._cache if key.name == id_]:
                del self._cache[key]

    def forget(self) -> None:
        """Invalidate all cached sets, after changes were missed."""
        self._cache.clear()

    def affected(self, change: Change, view: View) -> set[Key]:
        """Invalidate and return the sets that a change in the store affects."""
        affected: set[Key] = set()
        if not self._selections:
            return affected
        before, after = (side.obj if side is not None else None for side in (change.before, change.after))
        if change.key.kind == "Pod":
            pods = [pod for pod in (before, after) if isinstance(pod, Pod)]
            if len({_selection_inputs(pod) for pod in pods}) == 1 and len(pods) == 2:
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
                    # Also invalidate the cached sets: they may hold since-removed pods that matched the old labels.
                    cached_nodes = {key.namespace for key in self._cache if key.name == id_}
                    affected |= {Key("PeerSet", node, id_) for node in nodes | cached_nodes}
        elif change.key.kind == "Node":
            ranges = [each.spec.pod_ranges if isinstance(each, Node) else () for each in (before, after)]
            if ranges[0] != ranges[1]:
                affected |= {Key("PeerSet", change.key.name, id_) for id_ in self._selections}
        for key in affected:
            self._cache.pop(key, None)
        return affected

    def data(self, view: View, key: Key) -> bytes | None:
        """Return one encoded set, or None if it is empty or no node needs it."""
        if key not in self._cache and key.name in self._selections:
            self._cache[key] = _encode_peer_set(view, key, self._selections[key.name])
        return self._cache.get(key)


class NodePolicySelection:
    """The policies and peer sets that one node needs.

    Call ``update`` with the keys that changed, and ``close`` when finished.
    """

    def __init__(self, node: str, peers: PolicyPeerSets) -> None:
        self._node = node
        self._peers = peers
        # By namespace: the policies that select a pod on this node.
        self._selected: dict[str, dict[Key, tuple[PeerSelection, ...]]] = {}
        self._uses: Counter[str] = Counter()

    def close(self) -> None:
        """Release all selections. Must also be called before resending the full state."""
        for id_ in self._uses:
            self._peers.release(id_)
        self._selected, self._uses = {}, Counter()

    def needs(self, key: Key) -> bool:
        if key.kind == "PeerSet":
            return key.name in self._uses
        return key in self._selected.get(key.namespace, {})

    def data(self, view: View, key: Key) -> bytes | None:
        """Return an encoded policy or peer set, or None if this node may not see it."""
        if not self.needs(key):
            return None
        if key.kind == "PeerSet":
            return self._peers.data(view, key)
        stored = view.stored(*key)
        return stored.json if stored is not None else None

    def update(self, view: View, touched: Iterable[Key]) -> set[Key]:
        """Return the policies and sets that became needed or unneeded; use ``needs`` to tell which."""
        changed_keys: set[Key] = set()
        used_before = set(self._uses)
        for namespace in {key.namespace for key in touched if key.kind in ("Pod", "NetworkPolicy")}:
            old, new = self._selected.pop(namespace, {}), self._select_policies(view, namespace)
            if new:
                self._selected[namespace] = new
            changed_keys |= old.keys() ^ new.keys()
            for selection in _all_selections(new):
                self._acquire(selection)
            for selection in _all_selections(old):
                self._release(selection)
        changed = used_before ^ set(self._uses)
        if changed:
            nodes = [node.metadata.name for node in view.list(Node)]
            changed_keys |= {Key("PeerSet", node, id_) for id_ in changed for node in nodes}
        return changed_keys

    def _select_policies(self, view: View, namespace: str) -> dict[Key, tuple[PeerSelection, ...]]:
        policies = view.list(NetworkPolicy, namespace)
        if not policies:
            return {}
        pods = [pod for pod in view.pods_on(self._node) if pod.metadata.namespace == namespace]
        return {
            Key("NetworkPolicy", namespace, policy.metadata.name): _distinct(peer_selections(policy))
            for policy in policies
            if any(selectors.from_object(policy.spec.pod_selector).matches(pod.metadata.labels) for pod in pods)
        }

    def _acquire(self, selection: PeerSelection) -> None:
        self._uses[selection.id] += 1
        if self._uses[selection.id] == 1:
            self._peers.use(selection)

    def _release(self, selection: PeerSelection) -> None:
        self._uses[selection.id] -= 1
        if not self._uses[selection.id]:
            del self._uses[selection.id]
            self._peers.release(selection.id)


def _distinct(selected: Iterable[PeerSelection]) -> tuple[PeerSelection, ...]:
    return tuple({each.id: each for each in selected}.values())


def _all_selections(chosen: dict[Key, tuple[PeerSelection, ...]]) -> Iterator[PeerSelection]:
    return (selection for each in chosen.values() for selection in each)


def _encode_peer_set(view: View, key: Key, selection: PeerSelection) -> bytes | None:
    node = view.get(Node, "", key.namespace)
    networks = [parse_network(text) for text in node.spec.pod_ranges] if node is not None else []
    pods = [
        pod
        for pod in view.pods_on(key.namespace)
        if is_peer(selection, pod, labels_of_namespace(view, pod.metadata.namespace))
    ]
    peers = tuple(
        sorted(
            PolicyPeer(ips, peer_ports(selection, pod)) for pod in pods if (ips := _ips_within(networks, pod_ips(pod)))
        )
    )
    if not peers:
        return None
    return codec.encode(PeerSet(metadata=ObjectMeta(name=key.name, namespace=key.namespace), peers=peers))


def is_peer(selection: PeerSelection, pod: Pod, namespace_labels: dict[str, str]) -> bool:
    """Return whether the pod matches the selection, has its own IP address and has not finished."""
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


def _ips_within(networks: list[_Network], ips: tuple[str, ...]) -> tuple[str, ...]:
    """Return the ``ips`` that are within ``networks``, in canonical form."""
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


def _selection_inputs(pod: Pod) -> object:
    """Return the pod fields that selections depend on, except its ports, which are immutable."""
    meta = pod.metadata
    finished = pod.has_finished
    return meta.uid, tuple(sorted(meta.labels.items())), pod.spec.node_name, pod_ips(pod), finished
