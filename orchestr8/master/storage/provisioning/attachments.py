"""Create a VolumeAttachment for each CSI volume that a scheduled pod needs, and delete it afterwards. Pure.

The driver's external-attacher does the work, and its finalizer keeps the object until the volume is detached. A volume
that a node still uses is detached only if the node is fenced or deleted. Kubernetes also does so after six minutes, but
a node that is merely unreachable may still be writing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.attachment import VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec
from orchestr8.api.storage.csi_volume import allows_many_nodes, csi_source, source_named
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.controllers import Moment
from orchestr8.master.volume_rules.csi_volumes import (
    BoundCsiVolume,
    bound_csi_volumes,
    driver_spec,
    is_fenced,
    is_out_of_service,
    may_start_containers,
)
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View

WATCHED_KINDS = ("VolumeAttachment", "PersistentVolume", "PersistentVolumeClaim", "CSIDriver", "Pod", "Node")
_ALL = Key("VolumeAttachment", "", "")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile all attachments at once, so that no two decisions give a volume to different nodes."""
    sources = {
        each.metadata.name: source for each in view.list(PersistentVolume) if (source := csi_source(each.spec.csi))
    }
    nodes = view.list(Node)
    if not sources and not any(node.status.volumes_attached for node in nodes):
        return NOTHING
    needed = {each.source.attachment_name(node): (node, each) for node, each in _needed_volumes(view, nodes)}
    occupied: dict[str, set[str]] = defaultdict(set)  # the nodes that have each volume attached or mounted
    attached: dict[str, set[str]] = defaultdict(set)  # the volumes that are attached to each node
    keep = set(needed)
    for node in nodes:
        for name in node.status.volumes_in_use if not is_fenced(node) else ():
            keep.add(source_named(name).attachment_name(node.metadata.name))
            occupied[name].add(node.metadata.name)
    writes: list[Write] = []
    for attachment in view.list(VolumeAttachment):
        meta, node_name = attachment.metadata, attachment.spec.node_name
        needed.pop(meta.name, None)
        if (source := sources.get(attachment.spec.source.persistent_volume_name or "")) is None:
            continue
        occupied[source.unique_name].add(node_name)
        if attachment.status.attached:
            attached[node_name].add(source.unique_name)
        is_ours = meta.name == source.attachment_name(node_name)
        if is_ours and meta.name not in keep and meta.deletion_timestamp is None:
            writes.append(Remove(attachment))
    for node_name, bound in needed.values():
        holders = occupied[bound.source.unique_name]
        if holders <= {node_name} or allows_many_nodes(bound.volume):
            holders.add(node_name)
            writes.append(Create(_new_attachment(node_name, bound)))
    for node in nodes:
        listed = tuple({"name": name, "devicePath": ""} for name in sorted(attached[node.metadata.name]))
        if listed != node.status.volumes_attached:
            writes.append(UpdateStatus(change(node, status=change(node.status, volumes_attached=listed))))
    return Plan(tuple(writes))


def affected(changed: Change, view: View) -> Iterator[Key]:
    before, after = (_relevant_state(side.obj) if side else None for side in (changed.before, changed.after))
    if before != after:
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _relevant_state(obj: object) -> object:
    if isinstance(obj, Pod):
        return (obj.spec.node_name, may_start_containers(obj)) if claims_of(obj) else None
    if isinstance(obj, Node):
        return obj.status.volumes_in_use, obj.status.volumes_attached, is_fenced(obj), is_out_of_service(obj)
    return obj


def _needed_volumes(view: View, nodes: Iterable[Node]) -> Iterator[tuple[str, BoundCsiVolume]]:
    """Yield the volumes to attach, with their nodes. ``volumesInUse`` protects those of terminating pods."""
    for node in nodes:
        for pod in view.pods_on(node.metadata.name) if not is_out_of_service(node) else ():
            for bound in bound_csi_volumes(view, pod) if may_start_containers(pod) else ():
                if driver_spec(view, bound.source.driver).attach_required:
                    yield node.metadata.name, bound


def _new_attachment(node: str, bound: BoundCsiVolume) -> VolumeAttachment:
    source = VolumeAttachmentSource(persistent_volume_name=bound.volume.metadata.name)
    return VolumeAttachment(
        metadata=ObjectMeta(name=bound.source.attachment_name(node)),
        spec=VolumeAttachmentSpec(attacher=bound.source.driver, node_name=node, source=source),
    )
