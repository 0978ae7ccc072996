"""The methods by which a node and a master agree on CSI drivers and volumes."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.storage.csi import CSIDriverSpec
from orchestr8.rpc.methods import Empty, RpcCall
from orchestr8.rpc.service import NODES

_Text = Annotated[str, msgspec.Meta(max_length=2_048)]


class VolumeRequest(msgspec.Struct, frozen=True):
    """One volume of a pod. ``size_bytes`` is its size after an expansion."""

    namespace: str
    pod: str
    uid: str
    volume: str
    size_bytes: int = 0


class VolumeGrant(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the driver's calls need. Nodes never save it, because it contains Secrets."""

    driver: CSIDriverSpec
    publish_context: dict[str, str] = {}
    stage_secrets: dict[str, str] = {}
    publish_secrets: dict[str, str] = {}
    expand_secrets: dict[str, str] = {}


class DriverReport(msgspec.Struct, frozen=True):
    """A registered driver's response to NodeGetInfo."""

    name: _Text
    node_id: _Text
    max_volumes: int = 0
    topology: Annotated[dict[_Text, _Text], msgspec.Meta(max_length=32)] = {}


class CsiReport(msgspec.Struct, frozen=True):
    """All of a node's drivers, and the unique names of the volumes that it may have mounted."""

    drivers: Annotated[tuple[DriverReport, ...], msgspec.Meta(max_length=64)]
    volumes: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=2_048)]


class CsiReportResult(msgspec.Struct, frozen=True):
    """The node's ``volumesInUse`` afterwards, and why each rejected driver was rejected."""

    volumes: tuple[str, ...]
    rejected: dict[str, str]


CSI_ACQUIRE = RpcCall[VolumeRequest, VolumeGrant]("node.csi_acquire", NODES)
CSI_EXPANDED = RpcCall[VolumeRequest, Empty]("node.csi_expanded", NODES)
CSI_REPORT = RpcCall[CsiReport, CsiReportResult]("node.csi_report", NODES)
