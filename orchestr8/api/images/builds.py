"""The messages and labels of image builds on nodes (docs/development/design/builds.md)."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api.images.loaded_image import ImageBlob

BUILD_FEATURE = "ImageBuilds"  # declared by a node that can build images
BUILD_LABEL = "orchestr8.io/build"  # on a build pod, and on a LoadedImage that is deleted once nothing uses it
BUILT_PREFIX = "build-"  # of the name of such a LoadedImage
DETAILS = "orchestr8.io/build-details"  # on such a LoadedImage: its ImageDetails as JSON
REQUESTED_AT = "orchestr8.io/build-requested-at"  # when a command last asked for the image
PAUSE_IMAGE = "localhost/orchestr8-pause:1"  # every node creates this image for its infra containers
LOCAL_HINT = "add --local to build with Docker or Podman on this machine"

_Text = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00]*\Z", max_length=limits.DOCKERFILE_BYTES)]


class BuildParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A request to build in a pod's sandbox. ``context`` is the digest of a gzipped tar that the node has received."""

    pod_uid: str
    context: str
    dockerfile: _Text
    args: Annotated[dict[_Text, _Text], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)] = {}
    target: _Text = ""
    no_cache: bool = False


class ImageDetails(msgspec.Struct, frozen=True, kw_only=True):
    """An image's architecture, exposed TCP ports and VOLUME paths."""

    architecture: str
    ports: tuple[int, ...] = ()
    volumes: tuple[str, ...] = ()


class BuildResult(msgspec.Struct, frozen=True, kw_only=True):
    blobs: tuple[ImageBlob, ...]
    details: ImageDetails


class BuildEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One message from a build. The last has a result or an error, and an empty message is a heartbeat."""

    output: str = ""
    error: str = ""
    result: BuildResult | None = None


class _RunConfig(msgspec.Struct, rename="pascal"):
    exposed_ports: dict[str, object] | None = None
    volumes: dict[str, object] | None = None


class _ImageConfig(msgspec.Struct):
    architecture: str
    config: _RunConfig | None = None


def read_details(configuration: bytes) -> ImageDetails:
    """Parse an image's configuration blob. Raises msgspec.DecodeError."""
    image = msgspec.json.decode(configuration, type=_ImageConfig)
    config = image.config or _RunConfig()
    ports, volumes = tcp_ports(list(config.exposed_ports or ())), tuple(sorted(config.volumes or ()))
    return ImageDetails(architecture=image.architecture, ports=ports, volumes=volumes)


def tcp_ports(exposed: list[str]) -> tuple[int, ...]:
    """Return the TCP ports among the arguments of EXPOSE."""
    numbers = (each.lower().removesuffix("/tcp") for each in exposed)
    return tuple(sorted({int(each) for each in numbers if each.isdecimal() and len(each) <= 5}))
