"""The messages of CSI's Node service. Source: the Container Storage Interface specification, version 1.12."""

from __future__ import annotations

from typing import Annotated

from orchestr8.worker.grpc.messages import Message

# Node capabilities
CAN_STAGE, CAN_MEASURE, CAN_EXPAND, CAN_LIMIT_WRITERS, CAN_SET_GROUP = 1, 2, 3, 5, 6
# Access modes
SINGLE_NODE_WRITER, MULTI_NODE_READER_ONLY, MULTI_NODE_MULTI_WRITER = 1, 3, 5
SINGLE_NODE_SINGLE_WRITER, SINGLE_NODE_MULTI_WRITER = 6, 7
# Units of usage
BYTES, INODES = 1, 2


class Number(Message):
    """Any message that we use only for the number in its first field: a capability, access mode or capacity range."""

    value: Annotated[int, 1] = 0


class NodeServiceCapability(Message):
    rpc: Annotated[Number | None, 1] = None


class NodeGetCapabilitiesResponse(Message):
    capabilities: Annotated[list[NodeServiceCapability], 1] = []


class CsiTopology(Message):
    segments: Annotated[dict[str, str], 1] = {}


class NodeGetInfoResponse(Message):
    node_id: Annotated[str, 1] = ""
    max_volumes_per_node: Annotated[int, 2] = 0
    accessible_topology: Annotated[CsiTopology | None, 3] = None


class MountVolume(Message):
    fs_type: Annotated[str, 1]
    mount_flags: Annotated[list[str], 2]
    volume_mount_group: Annotated[str, 3]


class VolumeCapability(Message):
    block: Annotated[Message | None, 1]
    mount: Annotated[MountVolume | None, 2]
    access_mode: Annotated[Number, 3]


class NodeStageVolumeRequest(Message):
    volume_id: Annotated[str, 1]
    publish_context: Annotated[dict[str, str], 2]
    staging_target_path: Annotated[str, 3]
    volume_capability: Annotated[VolumeCapability, 4]
    secrets: Annotated[dict[str, str], 5]
    volume_context: Annotated[dict[str, str], 6]


class NodePublishVolumeRequest(Message):
    volume_id: Annotated[str, 1]
    publish_context: Annotated[dict[str, str], 2]
    staging_target_path: Annotated[str, 3]
    target_path: Annotated[str, 4]
    volume_capability: Annotated[VolumeCapability, 5]
    readonly: Annotated[bool, 6]
    secrets: Annotated[dict[str, str], 7]
    volume_context: Annotated[dict[str, str], 8]


class NodeExpandVolumeRequest(Message):
    volume_id: Annotated[str, 1]
    volume_path: Annotated[str, 2]
    capacity_range: Annotated[Number, 3]
    staging_target_path: Annotated[str, 4]
    volume_capability: Annotated[VolumeCapability, 5]
    secrets: Annotated[dict[str, str], 6]


class VolumePathRequest(Message):
    """The request of NodeUnpublishVolume, NodeUnstageVolume and NodeGetVolumeStats."""

    volume_id: Annotated[str, 1]
    path: Annotated[str, 2]


class CsiVolumeUsage(Message):
    available: Annotated[int, 1] = 0
    total: Annotated[int, 2] = 0
    unit: Annotated[int, 4] = 0


class NodeGetVolumeStatsResponse(Message):
    usage: Annotated[list[CsiVolumeUsage], 1] = []
