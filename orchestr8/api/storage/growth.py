"""Claims that grow as they fill: their annotations, and what nodes report about free space. Pure.

Growth never changes a claim's request, so its manifest can be applied again. Each field has one writer:

    claim   AUTO_GROW, AUTO_GROW_LIMIT          the user; the masters only add a missing AUTO_GROW
    volume  SPACE_REQUEST                       the volume's node
    volume  SIZE_LIMIT                          the binding controller, while the volume is thin and its claim grows
    node    SPARE_DISK                          that node
    claim   status.allocatedResources.storage   the binding controller: the size that it has granted
"""

from __future__ import annotations

import contextlib
from typing import Annotated

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import AUTO_GROW, AUTO_GROW_LIMIT, SPARE_DISK

SPACE_REQUEST = "orchestr8.io/space-request"  # volume annotation: a SpaceRequest
SIZE_LIMIT = "orchestr8.io/size-limit"  # volume annotation: the size to which its node may grow a thin volume by itself
REPORTED_VOLUMES_MAX = 100
_STEP_BYTES = 256 << 20

_Bytes = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]


class SpaceRequest(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The size that a volume should have. Growth starts early, so the volume is not always ``is_nearly_full`` yet.

    If the node grows the volume by itself, the size ``is_record`` of its use, and can also fall. ``is_disk_short``
    means that the volume lacks space because its node's disk does.
    """

    size_bytes: _Bytes
    is_nearly_full: bool = False
    is_full: bool = False
    is_record: bool = False
    is_disk_short: bool = False


class VolumeSpaceReport(msgspec.Struct, frozen=True):
    """``request`` is None if the volume has enough room."""

    name: str
    uid: str
    request: SpaceRequest | None


class SpaceReportParams(msgspec.Struct, frozen=True):
    """Parameters of SPACE_METHOD. ``volumes`` holds only the requests that have changed."""

    spare_bytes: _Bytes | None  # None leaves it as it is
    volumes: Annotated[tuple[VolumeSpaceReport, ...], msgspec.Meta(max_length=REPORTED_VOLUMES_MAX)] = ()


def grows(claim: PersistentVolumeClaim) -> bool:
    return claim.metadata.annotations.get(AUTO_GROW) == "true"


def with_growth(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    """Return a claim that would otherwise have no size limit with automatic growth, unless it opts out."""
    return with_metadata(claim, annotations={AUTO_GROW: "true", **claim.metadata.annotations})


def allocated_size(claim: PersistentVolumeClaim) -> str:
    """Return the larger of the requested and the granted size. As in Kubernetes, quotas count this size."""
    sizes = (storage_of(claim), claim.status.allocated_resources.get("storage", "0"))
    return max(filter(quantity.is_valid, sizes), key=quantity.parse, default="0")


def allocated_bytes(claim: PersistentVolumeClaim) -> int:
    return quantity.memory_bytes(allocated_size(claim))


def round_size(size_bytes: int) -> int:
    """Round up to a size that is easy to read."""
    return -(-size_bytes // _STEP_BYTES) * _STEP_BYTES


def size_limit_bytes(volume: PersistentVolume) -> int:
    """Return the size that a thin volume may have without the masters, or 0 if that is only its capacity."""
    text = volume.metadata.annotations.get(SIZE_LIMIT, "")
    return quantity.memory_bytes(text) if quantity.is_valid(text) else 0


def grows_on_node(volume: PersistentVolume) -> bool:
    """Return whether the volume's node grows it without the masters, so that its capacity only records its use."""
    return SIZE_LIMIT in volume.metadata.annotations


def with_size_limit(volume: PersistentVolume, limit_bytes: int | None) -> PersistentVolume:
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != SIZE_LIMIT}
    if limit_bytes is not None:
        annotations[SIZE_LIMIT] = quantity.format_bytes(limit_bytes)
    return with_metadata(volume, annotations=annotations)


def read_request(volume: PersistentVolume) -> SpaceRequest | None:
    if text := volume.metadata.annotations.get(SPACE_REQUEST):
        with contextlib.suppress(msgspec.DecodeError):
            return msgspec.json.decode(text, type=SpaceRequest)
    return None


def with_request(volume: PersistentVolume, request: SpaceRequest | None) -> PersistentVolume:
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != SPACE_REQUEST}
    if request is not None:
        annotations[SPACE_REQUEST] = msgspec.json.encode(request).decode()
    return with_metadata(volume, annotations=annotations)


def spare_disk_bytes(node: Node) -> int | None:
    """Return the node's spare disk space, or None if its worker does not watch how full its volumes are."""
    text = node.metadata.annotations.get(SPARE_DISK, "")
    return quantity.memory_bytes(text) if quantity.is_valid(text) else None


def check_growth_annotations(errors: FieldErrors, claim: PersistentVolumeClaim) -> None:
    annotations = claim.metadata.annotations
    errors.one_of(f"metadata.annotations[{AUTO_GROW}]", annotations.get(AUTO_GROW), ("true", "false"))
    if (limit := annotations.get(AUTO_GROW_LIMIT)) is not None and not quantity.is_valid(limit):
        errors.invalid(f"metadata.annotations[{AUTO_GROW_LIMIT}]", limit, "must be a size such as 50Gi")
