"""Decide which objects a node may see, and build the messages that bring it up to date.

A node sees its own Pods and their Namespaces; the ConfigMaps, Secrets, claims and volumes that they reference; the
volumes whose directories it must remove; the replicated volumes that it has a copy of; every Service, EndpointSlice and
ClusterTrustBundle; the ClusterSettings; every Node, reduced to the fields needed for routing; and all pod addresses.

``NodeAssignments`` remembers which node-specific objects the worker was sent, so it can turn any set of possibly
changed keys into messages. A key is sent once no matter how often it changed, so a slow worker skips versions but never
falls behind. Pure apart from that state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache

import msgspec

from orchestr8.api.cluster.extended_resources import DEVICES_ANNOTATION
from orchestr8.api.cluster.network_settings import NodeOverlay
from orchestr8.api.cluster.node import Node, NodeCondition, NodeSpec, NodeStatus
from orchestr8.api.cluster.runtime_class import RuntimeClass
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.devices.pod_claims import claim_names
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Container, Pod, PodStatus, Volume
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage import replication
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import SPARE_DISK, ZONE_LABEL
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.nodes.network_policies import NodePolicySelection, PolicyPeerSets
from orchestr8.master.nodes.reports import must_remove_directory
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.batches import batches
from orchestr8.rpc.methods.nodes import AssignedObject, AssignmentsMessage
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import Change, View

_OWN_ANNOTATIONS = (DEVICES_ANNOTATION, SPARE_DISK)  # a node sees only these, and only on its own Node
PUBLIC_KINDS = ("ClusterSettings", "ClusterTrustBundle", "LoadedImage", "Service", "EndpointSlice", "Node")
# Send a pod's dependencies first, so that the worker can start the pod on arrival.
_SEND_ORDER = (
    "ClusterSettings",
    "ClusterTrustBundle",
    "LoadedImage",
    "Node",
    "Namespace",
    "Secret",
    "ConfigMap",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "ResourceClaim",
    "RuntimeClass",
    "Service",
    "EndpointSlice",
    "PeerSet",
    "NetworkPolicy",
    "Pod",
)
_ORDER = {kind: i for i, kind in enumerate(_SEND_ORDER)}
_PART_BYTES = 1 << 20  # keeps each part within one frame

ObjectUpdate = tuple[Key, bytes | None]  # None: the worker must delete the key


class NodeAssignments:
    """Record of the objects that one worker has been sent.

    ``refers_to`` counts references from the node's pods, its copies of volumes and the settings to objects of
    non-public kinds, whether or not they exist. ``policies`` tracks network policies. ``peers`` holds the peer sets,
    which are shared by all nodes connected to this master.
    """

    def __init__(self, node: str, peers: PolicyPeerSets | None = None) -> None:
        self.node = node
        self.policies = NodePolicySelection(node, peers if peers is not None else PolicyPeerSets())
        self.refers_to: dict[Key, int] = {}
        self._sent: dict[Key, int] = {}  # hashes, because the data would keep an old version of every pod in memory
        self._pods: dict[Key, frozenset[Key]] = {}

    def full_state(self, view: View) -> list[AssignmentsMessage]:
        """Return messages with the node's complete state, discarding the record of earlier messages.

        The only public objects are its own Node and the settings, which refer to Secrets. The others go in packs.
        """
        self.refers_to, self._sent, self._pods = {}, {}, {}
        self.policies.close()
        keys = [Key("Node", "", self.node), *(stored.key for stored in view.stored_list("ClusterSettings"))]
        keys += [stored.key for stored in view.stored_list("PersistentVolume")]
        keys += [_key(pod) for pod in view.pods_on(self.node)]
        updates = [(key, data) for key, data in self._collect_updates(view, keys) if data is not None]
        parts = list(_parts(updates)) or [[]]
        last = len(parts) - 1
        messages: list[AssignmentsMessage] = []
        for i, part in enumerate(parts):
            message: AssignmentsMessage = {"revision": view.revision, "objects": _objects(part)}
            if i == 0:
                message["full"] = True
            if i < last:
                message["more"] = True
            messages.append(message)
        return messages

    def changes(self, view: View, keys: Iterable[Key]) -> list[AssignmentsMessage]:
        """Return messages for the changes among ``keys``; none if the worker is up to date."""
        return change_messages(self._collect_updates(view, keys), view.revision)

    def is_needed(self, key: Key) -> bool:
        return key in self.refers_to

    def _collect_updates(self, view: View, keys: Iterable[Key]) -> list[ObjectUpdate]:
        dirty = dict.fromkeys(keys)
        claims = {key for key in dirty if key.kind == "PersistentVolumeClaim"}
        if claims:  # a newly bound claim adds a reference to its volume
            dirty |= dict.fromkeys(pod for pod, needs in self._pods.items() if needs & claims)
        for key in [key for key in dirty if key.kind in ("Pod", "ClusterSettings", "PersistentVolume")]:
            for reference in self._update_references(view, key):
                dirty[reference] = None
        dirty |= dict.fromkeys(self.policies.update(view, dirty))
        dirty |= {key: None for key in self._sent if key.kind == "PeerSet" and not self.policies.needs(key)}
        updates: list[ObjectUpdate] = []
        for key in sorted(dirty, key=lambda key: (_ORDER[key.kind], key)):
            data = self._visible_data(view, key)
            # public kinds are the same for all workers; tracking them per worker wastes memory
            if key.kind not in PUBLIC_KINDS:
                if (None if data is None else hash(data)) == self._sent.get(key):
                    continue
                if data is None:
                    del self._sent[key]
                else:
                    self._sent[key] = hash(data)
            updates.append((key, data))
        return updates

    def _update_references(self, view: View, key: Key) -> frozenset[Key]:
        """Update the references of a pod, a volume or the settings. Return those that were added or removed."""
        old = self._pods.pop(key, frozenset())
        new: frozenset[Key] = frozenset()
        if key.kind == "ClusterSettings":
            self._pods[key] = new = registry_secrets(cluster_settings.cluster_settings(view))
        elif key.kind == "PersistentVolume":
            if new := _secrets_for_copy(view.get(PersistentVolume, "", key.name), self.node):
                self._pods[key] = new
        elif (pod := view.get(Pod, key.namespace, key.name)) is not None and pod.spec.node_name == self.node:
            # Logs of deleted pods are stored under the namespace's uid, so that a re-created namespace cannot read
            # them.
            new = old | {Key("Namespace", "", key.namespace)}
            with ErrorBoundary("the references of a pod", key=key):  # the node reports the missing objects on the pod
                new = needed_objects(view, pod) | {Key("Namespace", "", key.namespace)}
            self._pods[key] = new
        for reference in new - old:
            self.refers_to[reference] = self.refers_to.get(reference, 0) + 1
        for reference in old - new:
            self.refers_to[reference] -= 1
            if not self.refers_to[reference]:
                del self.refers_to[reference]
        return new ^ old

    def _visible_data(self, view: View, key: Key) -> bytes | None:
        if key.kind in ("NetworkPolicy", "PeerSet"):
            return self.policies.data(view, key)
        stored = view.stored(*key)
        if stored is None and key.kind == "RuntimeClass" and key in self.refers_to:
            # A class without a handler keeps the pod from starting. The worker would take no class for the default.
            return codec.encode(RuntimeClass(metadata=ObjectMeta(name=key.name)))
        if stored is None:
            return None
        if key.kind == "Node":
            return public_node(stored, own=key.name == self.node)
        allowed = key.kind in PUBLIC_KINDS or key in self._pods or key in self.refers_to
        if not allowed and isinstance(stored.obj, PersistentVolume):
            allowed = must_remove_directory(view, stored.obj, self.node)
        return stored.json if allowed else None


def change_messages(updates: list[ObjectUpdate], revision: int) -> list[AssignmentsMessage]:
    """Split updates into messages that each fit in a frame."""
    deleted = [(key.kind, key.namespace, key.name) for key, data in updates if data is None]
    parts = _parts((key, data) for key, data in updates if data is not None)
    messages = [AssignmentsMessage(revision=revision, put=_objects(part), gone=[]) for part in parts]
    if deleted and not messages:
        messages.append({"revision": revision, "put": [], "gone": deleted})
    elif deleted:
        messages[0]["gone"] = deleted
    return messages


def affected_nodes(change: Change) -> tuple[bool, frozenset[str]]:
    """Return whether the change is visible to every node, and the nodes that it affects individually."""
    if change.key.kind == "Node" and change.before is not None and change.after is not None:
        before, after = change.before.obj.metadata, change.after.obj.metadata
        own_before, own_after = ([each.annotations.get(key) for key in _OWN_ANNOTATIONS] for each in (before, after))
        is_same = before.labels == after.labels and own_before == own_after
        relabelled = frozenset(() if is_same else {change.key.name})
        return public_node(change.before) != public_node(change.after), relabelled
    if change.key.kind in PUBLIC_KINDS:
        return True, frozenset()
    if change.key.kind != "Pod":
        return False, frozenset()
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    return False, frozenset(pod.spec.node_name for pod in sides if isinstance(pod, Pod) and pod.spec.node_name)


def is_own_report(change: Change, reported: PodStatus) -> bool:
    """Return whether the only change to the pod is ``reported``, the last status that its node sent."""
    before = change.before.obj if change.before is not None else None
    after = change.after.obj if change.after is not None else None
    if not isinstance(before, Pod) or not isinstance(after, Pod) or after.status != reported:
        return False
    old, new = before.metadata, after.metadata
    same = msgspec.structs.replace(old, resource_version=new.resource_version, managed_fields=new.managed_fields)
    return same == new and before.spec == after.spec


def needed_objects(view: View, pod: Pod) -> frozenset[Key]:
    """Return the objects that the pod references, and the volumes that its claims are bound to."""
    named = referenced_objects(pod)
    if pod.spec.runtime_class_name:
        named |= {Key("RuntimeClass", "", pod.spec.runtime_class_name)}
    claims = (view.get(PersistentVolumeClaim, *key[1:]) for key in named if key.kind == "PersistentVolumeClaim")
    bound = (claim.spec.volume_name for claim in claims if claim is not None and claim.spec.volume_name)
    return named | {Key("PersistentVolume", "", name) for name in bound}


def referenced_objects(pod: Pod) -> frozenset[Key]:
    """Return all ConfigMaps, Secrets and claims that the pod references."""
    namespace = pod.metadata.namespace or ""
    named = {("Secret", each.name) for each in pod.spec.image_pull_secrets}
    for container in pod.spec.all_containers:
        named |= _container_references(container)
    for volume in pod.spec.volumes:
        named |= _volume_references(volume)
    named |= {("PersistentVolumeClaim", use.claim) for use in claims_of(pod)}
    if pod.spec.resource_claims:
        named |= {("ResourceClaim", name) for name in claim_names(pod).values()}
    return frozenset(Key(kind, namespace, name) for kind, name in named if name)


def _secrets_for_copy(volume: PersistentVolume | None, node: str) -> frozenset[Key]:
    """Return the Secrets that a node with a copy of the volume needs: the copies' key, and the pods' pull secrets."""
    record = replication.read_replication(volume) if volume is not None else None
    if volume is None or record is None or node not in record.nodes:
        return frozenset()
    key = Key("Secret", replication.SECRET_NAMESPACE, replication.secret_name(volume.metadata.name))
    status, claim = replication.read_status(volume), volume.spec.claim_ref
    if status is None or claim is None:
        return frozenset({key})
    return frozenset({key, *(Key("Secret", claim.namespace or "", name) for name in status.pull_secrets)})


def registry_secrets(config: ClusterSettings) -> frozenset[Key]:
    """Return the registry Secrets that every node may use to pull images."""
    named = [registry.credentials for registry in config.spec.registries]
    return frozenset(Key("Secret", "kube-system", each.name) for each in named if each is not None and each.name)


def public_node(stored: StoredObject, own: bool = False) -> bytes:
    return _node_cache(stored.name)(stored.json, own)


@lru_cache(maxsize=2_048)
def _node_cache(name: str) -> Callable[[bytes, bool], bytes]:
    """Each node has its own cache, because in a small cluster a shared one would fill up with outdated versions."""
    return lru_cache(maxsize=4)(_reduce_node)


def _reduce_node(json: bytes, own: bool) -> bytes:
    """Reduce a Node to the fields that nodes may see: name, zone, addresses, pod CIDRs, public keys and readiness.

    With ``own``, also include its own annotations and all labels, which the node uses to check pods that set nodeName
    directly.
    """
    node: Node = codec.decode("Node", json)
    labels = {name: value for name, value in node.metadata.labels.items() if own or name == ZONE_LABEL}
    kept_annotations = {
        name: value for name, value in node.metadata.annotations.items() if own and name in _OWN_ANNOTATIONS
    }
    ready = tuple(NodeCondition(type=c.type, status=c.status) for c in node.status.conditions if c.type == "Ready")
    return codec.encode(
        Node(
            metadata=ObjectMeta(
                name=node.metadata.name, uid=node.metadata.uid, labels=labels, annotations=kept_annotations
            ),
            spec=NodeSpec(pod_cidr=node.spec.pod_cidr, pod_cidrs=node.spec.pod_cidrs),
            status=NodeStatus(
                addresses=node.status.addresses, conditions=ready, overlay=_public_overlay(node.status.overlay)
            ),
        )
    )


def _public_overlay(overlay: NodeOverlay | None) -> NodeOverlay | None:
    """Return the overlay fields that other nodes need. The rest would only cause needless updates."""
    return None if overlay is None else NodeOverlay(keys=overlay.keys, settled_generation=overlay.settled_generation)


def _container_references(container: Container) -> set[tuple[str, str | None]]:
    named: set[tuple[str, str | None]] = set()
    for source in container.env_from:
        if source.config_map_ref is not None:
            named.add(("ConfigMap", source.config_map_ref.name))
        if source.secret_ref is not None:
            named.add(("Secret", source.secret_ref.name))
    for variable in container.env:
        if variable.value_from is None:
            continue
        if variable.value_from.config_map_key_ref is not None:
            named.add(("ConfigMap", variable.value_from.config_map_key_ref.name))
        if variable.value_from.secret_key_ref is not None:
            named.add(("Secret", variable.value_from.secret_key_ref.name))
    return named


def _volume_references(volume: Volume) -> set[tuple[str, str | None]]:
    named: set[tuple[str, str | None]] = set()
    if volume.config_map is not None:
        named.add(("ConfigMap", volume.config_map.name))
    if volume.secret is not None:
        named.add(("Secret", volume.secret.secret_name))
    for source in volume.projected.sources if volume.projected is not None else ():
        if source.config_map is not None:
            named.add(("ConfigMap", source.config_map.name))
        if source.secret is not None:
            named.add(("Secret", source.secret.name))
    return named


def _key(pod: Pod) -> Key:
    return Key("Pod", pod.metadata.namespace or "", pod.metadata.name or "")


def _parts(updates: Iterable[tuple[Key, bytes]]) -> Iterator[list[tuple[Key, bytes]]]:
    return batches(updates, lambda update: (len(update[1]),), (_PART_BYTES,))


def _objects(part: list[tuple[Key, bytes]]) -> list[AssignedObject]:
    return [{"kind": key.kind, "data": data} for key, data in part]
