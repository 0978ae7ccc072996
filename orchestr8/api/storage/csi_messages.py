"""The RPC messages by which a node and a master agree on CSI drivers and volumes."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.storage.csi import CSIDriverSpec

ACQUIRE, EXPANDED, REPORT = "node.csi_acquire", "node.csi_expanded", "node.csi_report"
_Text = Annotated[str, msgspec.Meta(max_length=2_048)]


class VolumeRequest(msgspec.Struct, frozen=True):
    """Parameters of ACQUIRE and EXPANDED: one volume of a pod. ``size_bytes`` is its size after an expansion."""

    namespace: str
    pod: str
    uid: str
    volume: str
    size_bytes: int = 0


class VolumeGrant(msgspec.Struct, frozen=True, kw_only=True):
    """Result of ACQUIRE: everything that the driver's calls need. Nodes never save it, because it contains Secrets."""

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
    """Parameters of REPORT: all of a node's drivers, and the unique names of the volumes that it may have mounted."""

    drivers: Annotated[tuple[DriverReport, ...], msgspec.Meta(max_length=64)]
    volumes: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=2_048)]


class CsiReportResult(msgspec.Struct, frozen=True):
    """Result of REPORT: the node's ``volumesInUse`` afterwards, and why each rejected driver was rejected."""

    volumes: tuple[str, ...]
    rejected: dict[str, str]
