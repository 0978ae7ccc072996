"""Decide whether a node may mount a CSI volume, and record its expansion. Pure.

A node acquires a volume before every call that mounts it. That adds the volume to the node's ``volumesInUse``, which
keeps it attached and, unless its access mode allows several nodes, keeps other nodes from acquiring it. Kubernetes
enforces the access mode only for drivers that attach; this covers all drivers.
"""

from __future__ import annotations

from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.attachment import VolumeAttachment
from orchestr8.api.storage.csi_volume import CsiSecretReference, CsiSource, allows_many_nodes, csi_source
from orchestr8.errors import Forbidden, Unavailable
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.volume_rules.csi_volumes import (
    BoundCsiVolume,
    bound_csi_volumes,
    driver_spec,
    is_fenced,
    is_out_of_service,
    may_start_containers,
)
from orchestr8.rpc.methods.csi import VolumeGrant, VolumeRequest
from orchestr8.store.view import View

_RESIZE_CONDITIONS = ("Resizing", "FileSystemResizePending", "NodeResizeError")


def decide_grant(view: View, node_name: str, request: VolumeRequest) -> tuple[VolumeGrant, TransactionStep | None]:
    """Return the grant, and the write that must succeed before the node gets it.

    Raises Unavailable during the normal wait for an attachment, and Forbidden for anything that users should see.
    """
    pod = _own_pod(view, node_name, request)
    for volume in pod.spec.volumes:
        if volume.name == request.volume and (inline := csi_source(volume.csi)) is not None:
            return _inline_grant(view, pod, inline), None
    bound, nodes = _bound_volume(view, pod, request), view.list(Node)
    source, node = bound.source, view.get(Node, "", node_name)
    if node is None or is_out_of_service(node):
        raise Forbidden(f"node {node_name} is fenced or deleted, so it may not mount volumes")
    if not allows_many_nodes(bound.volume):
        _check_unused(bound, [each for each in nodes if each.metadata.name != node_name])
    driver = driver_spec(view, source.driver)
    attachments = [_finished_attachment(view, node_name, bound)] if driver.attach_required else []
    grant = VolumeGrant(
        driver=driver,
        publish_context=attachments[0].status.attachment_metadata if attachments else {},
        stage_secrets=_read_secret(view, source.node_stage_secret_ref),
        publish_secrets=_read_secret(view, source.node_publish_secret_ref),
        expand_secrets=_read_secret(view, source.node_expand_secret_ref) if request.size_bytes else {},
    )
    if source.unique_name in node.status.volumes_in_use:
        return grant, None
    if not may_start_containers(pod):
        raise Unavailable("the pod is terminating")
    status = change(node.status, volumes_in_use=tuple(sorted((*node.status.volumes_in_use, source.unique_name))))
    # Rewriting the attachment raises its revision, so a deletion that was decided before this grant fails.
    writes = (put(change(node, status=status)), *map(put, attachments))
    return grant, TransactionStep((*map(unchanged, nodes), *map(unchanged, attachments)), writes)


def expansion_step(view: View, node_name: str, request: VolumeRequest) -> TransactionStep | None:
    """Return the write that completes a claim's resize, or None if the volume has grown again in the meantime."""
    bound = _bound_volume(view, _own_pod(view, node_name, request), request)
    claim, capacity = bound.claim, bound.volume.spec.capacity
    if quantity.memory_bytes(capacity.get("storage", "0")) != request.size_bytes or claim.status.capacity == capacity:
        return None
    conditions = tuple(each for each in claim.status.conditions if each.type not in _RESIZE_CONDITIONS)
    status = change(claim.status, capacity=capacity, conditions=conditions, allocated_resource_statuses={})
    return TransactionStep((unchanged(claim),), (put(change(claim, status=status)),))


def _own_pod(view: View, node_name: str, request: VolumeRequest) -> Pod:
    pod = view.get(Pod, request.namespace, request.pod)
    if pod is not None and mirrored_uid(pod):  # a node can create mirror pods in any namespace
        raise Forbidden("a static pod cannot use CSI volumes")
    if pod is None or pod.metadata.uid != request.uid or pod.spec.node_name != node_name:
        raise Forbidden(f"pod {request.namespace}/{request.pod} is not bound to node {node_name}")
    return pod


def _bound_volume(view: View, pod: Pod, request: VolumeRequest) -> BoundCsiVolume:
    for bound in bound_csi_volumes(view, pod):
        if bound.name == request.volume:
            return bound
    raise Forbidden(f'the claim of volume "{request.volume}" is not bound to a CSI volume')


def _inline_grant(view: View, pod: Pod, source: CsiSource) -> VolumeGrant:
    driver, named = driver_spec(view, source.driver), source.node_publish_secret_ref
    if "Ephemeral" not in driver.volume_lifecycle_modes:
        raise Forbidden(
            f"CSIDriver {source.driver} must exist and list Ephemeral in volumeLifecycleModes to serve inline volumes"
        )
    reference = CsiSecretReference(named.name, pod.metadata.namespace) if named is not None else None
    return VolumeGrant(driver=driver, publish_secrets=_read_secret(view, reference))


def _check_unused(bound: BoundCsiVolume, other_nodes: list[Node]) -> None:
    for node in other_nodes:
        if bound.source.unique_name in node.status.volumes_in_use and not is_fenced(node):
            name = node.metadata.name
            fix = (
                "stop its pods there"
                if node.is_ready
                else f"if that host is off, run `orchestr8 node fence {quote(name)}`"
            )
            raise Forbidden(f"Multi-Attach error: the volume allows only one node and is in use on node {name}: {fix}")


def _finished_attachment(view: View, node_name: str, bound: BoundCsiVolume) -> VolumeAttachment:
    driver = bound.source.driver
    own = view.get(VolumeAttachment, "", bound.source.attachment_name(node_name))
    if own is not None and own.metadata.deletion_timestamp is None:
        if own.status.attached:
            return own
        if own.status.attach_error is not None:
            raise Forbidden(f"CSI driver {driver} failed to attach the volume: {own.status.attach_error.message}")
    elif own is not None or not allows_many_nodes(bound.volume):
        for old in [own] if own is not None else view.list(VolumeAttachment):
            if old.spec.source.persistent_volume_name == bound.volume.metadata.name:
                task = f"to detach the volume from node {old.spec.node_name}"
                if old.status.detach_error is not None:
                    raise Forbidden(f"CSI driver {driver} failed {task}: {old.status.detach_error.message}")
                raise Unavailable(f"waiting for the attacher of CSI driver {driver} {task}")
    raise Unavailable(f"waiting for the attacher of CSI driver {driver} to attach the volume")


def _read_secret(view: View, reference: CsiSecretReference | None) -> dict[str, str]:
    if reference is None:
        return {}
    secret, name = view.get(Secret, reference.namespace, reference.name), f"{reference.namespace}/{reference.name}"
    if secret is None:
        raise Forbidden(f"the volume's Secret {name} does not exist")
    try:
        return {key: value.decode() for key, value in secret.data.items()}
    except UnicodeDecodeError:
        raise Forbidden(f"the volume's Secret {name} has a binary value, but CSI can pass only UTF-8 text") from None
