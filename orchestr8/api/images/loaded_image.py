"""Define LoadedImage: an image that an operator put into the cluster by hand, for every node, without a registry.

It lists the parts of the image by their digests; the nodes hold the parts and get them from each other. Its status has
one writer, the masters, who take down what each node says of itself.
"""

from __future__ import annotations

import datetime as dt
import re
from typing import Annotated

from orchestr8.api.cluster.settings import GROUP
from orchestr8.api.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int64, about, always, empty
from orchestr8.api.images.names import normalize
from orchestr8.api.kind import STATUS, Kind
from orchestr8.api.meta import Object, ObjectMeta

FETCHING, LOADED, FAILED = "Fetching", "Loaded", "Failed"


class ImageBlob(ApiStruct, frozen=True, kw_only=True):
    """An ImageBlob is one part of an image: its manifest, its configuration or a layer."""

    digest: Annotated[str, about("sha256: and 64 hexadecimal digits.")] = ""
    size_bytes: Annotated[Int64, about("Size in bytes.")] = always(0)


class LoadedImageSpec(ApiStruct, frozen=True, kw_only=True):
    """LoadedImageSpec describes the image that every node should have."""

    names: Annotated[tuple[str, ...], about("Complete names that the image gets, with tags.")] = ()
    blobs: Annotated[
        tuple[ImageBlob, ...], about("The image's parts: its OCI manifest first, its configuration, its layers.")
    ] = ()
    source: Annotated[str, about("The node that was given the parts first.")] = ""

    @property
    def normalized_names(self) -> tuple[str, ...]:
        """Return the names as the runtime and ``names.complete`` spell them."""
        return tuple(dict.fromkeys(map(normalize, self.names)))


class LoadedOn(ApiStruct, frozen=True, kw_only=True):
    """LoadedOn describes how far one node is with loading the image."""

    node: Annotated[str, about("Name of the node.")] = ""
    state: Annotated[str, about("Fetching, Loaded or Failed.")] = ""
    bytes_received: Annotated[Int64, about("Bytes of the image's parts that were sent to this node.")] = always(0)
    message: Annotated[str, about("Why it has failed.")] = ""


class LoadedImageStatus(ApiStruct, frozen=True, kw_only=True):
    """LoadedImageStatus lists what the nodes have reported."""

    nodes: Annotated[tuple[LoadedOn, ...], about("How far each node is.", merge_key="node")] = ()


class LoadedImage(Object, frozen=True, kw_only=True):
    """A LoadedImage is an image that every node gets without a registry."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("LoadedImage")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[LoadedImageSpec, about("Desired state.")] = empty(LoadedImageSpec)
    status: Annotated[LoadedImageStatus, about("Observed state; set by the system, not by users.")] = empty(
        LoadedImageStatus
    )


_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_NAME = re.compile(r"[a-z0-9.:\[\]-]+(?:/[a-z0-9._-]+)+:[\w][\w.-]{0,127}", re.ASCII)
BLOBS_MAX = 512  # of one image; registries stop at 127 layers


def check_loaded_image(errors: FieldErrors, image: LoadedImage) -> None:
    if not image.spec.names:
        errors.required("spec.names")
    for index, name in enumerate(image.spec.names):
        if not _NAME.fullmatch(name):
            errors.invalid(f"spec.names[{index}]", name, "must be complete, such as registry.example/team/web:1")
    if len(image.spec.blobs) < 2:
        errors.required("spec.blobs", "an image has at least a manifest and a configuration")
    if len(image.spec.blobs) > BLOBS_MAX:
        errors.invalid("spec.blobs", len(image.spec.blobs), f"must not be more than {BLOBS_MAX}")
    for index, blob in enumerate(image.spec.blobs):
        if not _DIGEST.fullmatch(blob.digest):
            errors.invalid(f"spec.blobs[{index}].digest", blob.digest, "must be sha256: and 64 hexadecimal digits")
        errors.at_least(f"spec.blobs[{index}].sizeBytes", blob.size_bytes, 0)


def check_loaded_image_update(errors: FieldErrors, old: LoadedImage, new: LoadedImage) -> None:
    if new.spec.blobs != old.spec.blobs:
        errors.forbidden("spec.blobs", "another image is another object: load it with `orchestr8 image load`")


def _loaded_image_row(image: LoadedImage, now: dt.datetime) -> list[Cell]:
    size_bytes = sum(blob.size_bytes for blob in image.spec.blobs)
    on = sum(node.state == LOADED for node in image.status.nodes)
    names = ",".join(image.spec.names)
    return [image.metadata.name, names, f"{size_bytes / 1e6:.1f}MB", on, age(image.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=LoadedImage,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_loaded_image,
        validate_update=check_loaded_image_update,
        columns=(
            NAME,
            Column("Images", "Names that the image has on every node."),
            Column("Size", "Of all its parts, as they are sent."),
            Column("Nodes", "How many nodes have it.", type="integer"),
            AGE,
        ),
        row=_loaded_image_row,
    ),
)
