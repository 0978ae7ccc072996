"""LoadedImage: an image that an operator has loaded onto every node without a registry.

The object lists the image's blobs by digest. The nodes store the blobs and fetch them from each other. Only the masters
write the status, from what each node reports.
"""

from __future__ import annotations

import datetime as dt
import re
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int64, about, always, empty
from orchestr8.api.images.names import normalize
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import GROUP

FETCHING, LOADED, FAILED = "Fetching", "Loaded", "Failed"
# Annotations of a LoadedImage.
PRIVATE_TO = "orchestr8.io/namespaces"  # the comma-separated namespaces that may use the image; all if it is absent
FORMER_OWNERS = "orchestr8.io/deleted-namespaces"  # the UIDs of those that it belonged to, separated by spaces
PUBLIC_LAYERS = "orchestr8.io/public-layers"  # the number of a private image's lowest layers that are not secret
_EMPTY_LAYER_BYTES = 1024


class ImageBlob(ApiStruct, frozen=True, kw_only=True):
    """An ImageBlob is one part of an image: its manifest, its configuration or a layer."""

    digest: Annotated[str, about("Digest of the blob: sha256: followed by 64 hexadecimal digits.")] = ""
    size_bytes: Annotated[Int64, about("Size in bytes.")] = always(0)


class LoadedImageSpec(ApiStruct, frozen=True, kw_only=True):
    """LoadedImageSpec describes the image that every node should have."""

    names: Annotated[tuple[str, ...], about("Fully qualified names of the image, including tags.")] = ()
    blobs: Annotated[
        tuple[ImageBlob, ...], about("Blobs of the image: the OCI manifest, then the configuration, then the layers.")
    ] = ()
    source: Annotated[str, about("Node that the image was first uploaded to.")] = ""

    @property
    def normalized_names(self) -> tuple[str, ...]:
        """Return the names as the runtime and ``names.complete`` spell them."""
        return tuple(dict.fromkeys(map(normalize, self.names)))


class LoadedOn(ApiStruct, frozen=True, kw_only=True):
    """LoadedOn describes one node's progress in loading the image."""

    node: Annotated[str, about("Name of the node.")] = ""
    state: Annotated[str, about("Fetching, Loaded or Failed.")] = ""
    bytes_received: Annotated[
        Int64, about("While fetching, bytes of the image that the node has; afterwards, bytes transferred.")
    ] = always(0)
    message: Annotated[str, about("Why loading failed.")] = ""


class LoadedImageStatus(ApiStruct, frozen=True, kw_only=True):
    """LoadedImageStatus lists what the nodes have reported."""

    nodes: Annotated[tuple[LoadedOn, ...], about("Progress of each node.", merge_key="node")] = ()


class LoadedImage(Object, frozen=True, kw_only=True):
    """A LoadedImage is an image that is distributed to every node without a registry."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("LoadedImage")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[LoadedImageSpec, about("Desired state.")] = empty(LoadedImageSpec)
    status: Annotated[LoadedImageStatus, about("Observed state. Set by the system, not by users.")] = empty(
        LoadedImageStatus
    )

    @property
    def manifest_digest(self) -> str:
        return self.spec.blobs[0].digest if self.spec.blobs else ""

    @property
    def namespaces(self) -> frozenset[str] | None:
        """Return the namespaces that a private image belongs to, or None if the image is shared."""
        names = self.metadata.annotations.get(PRIVATE_TO)
        return None if names is None else frozenset(filter(None, map(str.strip, names.split(","))))

    @property
    def former_owners(self) -> frozenset[str]:
        return frozenset(self.metadata.annotations.get(FORMER_OWNERS, "").split())

    def is_usable_in(self, namespace: str) -> bool:
        return (namespaces := self.namespaces) is None or namespace in namespaces

    @property
    def private_layers(self) -> list[ImageBlob]:
        count = self.metadata.annotations.get(PUBLIC_LAYERS, "")
        layers = self.spec.blobs[2 + (int(count) if re.fullmatch("[0-9]{1,3}", count) else 0) :]
        return [each for each in layers if each.size_bytes > _EMPTY_LAYER_BYTES]


_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_NAME = re.compile(r"[a-z0-9.:\[\]-]+(?:/[a-z0-9._-]+)+:[\w][\w.-]{0,127}", re.ASCII)
BLOBS_MAX = 512  # per image; registries allow at most 127 layers


def check_loaded_image(errors: FieldErrors, image: LoadedImage) -> None:
    if not image.spec.names:
        errors.required("spec.names")
    for index, name in enumerate(image.spec.names):
        if not _NAME.fullmatch(name):
            errors.invalid(f"spec.names[{index}]", name, "must be fully qualified, such as registry.example/team/web:1")
    if len(image.spec.blobs) < 2:
        errors.required("spec.blobs", "an image needs at least a manifest and a configuration")
    if len(image.spec.blobs) > BLOBS_MAX:
        errors.invalid("spec.blobs", len(image.spec.blobs), f"must not be more than {BLOBS_MAX}")
    for index, blob in enumerate(image.spec.blobs):
        if not _DIGEST.fullmatch(blob.digest):
            errors.invalid(
                f"spec.blobs[{index}].digest", blob.digest, "must be sha256: followed by 64 hexadecimal digits"
            )
        errors.at_least(f"spec.blobs[{index}].sizeBytes", blob.size_bytes, 0)


def check_loaded_image_update(errors: FieldErrors, old: LoadedImage, new: LoadedImage) -> None:
    if new.spec.blobs != old.spec.blobs:
        errors.forbidden("spec.blobs", "field is immutable: load a different image with `orchestr8 image load FILE`")


def _loaded_image_row(image: LoadedImage, now: dt.datetime) -> list[Cell]:
    size_bytes = sum(blob.size_bytes for blob in image.spec.blobs)
    loaded_count = sum(node.state == LOADED for node in image.status.nodes)
    names = ",".join(image.spec.names)
    return [
        image.metadata.name,
        names,
        f"{size_bytes / 1e6:.1f}MB",
        loaded_count,
        age(image.metadata.creation_timestamp, now),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=LoadedImage,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_loaded_image,
        validate_update=check_loaded_image_update,
        columns=(
            NAME,
            Column("Images", "Names of the image on every node."),
            Column("Size", "Total transfer size of the image."),
            Column("Nodes", "Number of nodes that have the image.", type="integer"),
            AGE,
        ),
        row=_loaded_image_row,
    ),
)
