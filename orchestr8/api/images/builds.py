"""The messages and labels of image builds on nodes (docs/development/design/images.md)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api.images.loaded_image import ImageBlob

CONFINED_FEATURE = "ConfinedBuilds"  # declared by a node that can run a builder in a user namespace
CONFINED_NEEDS = "a worker outside LXC, Linux 5.19, and Podman storage on ext4, XFS or Btrfs"
BUILD_LABEL = "orchestr8.io/build"  # on a build pod, and on a LoadedImage that is deleted once nothing uses it
BUILT_PREFIX = "build-"  # of the name of such a LoadedImage
DETAILS = "orchestr8.io/build-details"  # on such a LoadedImage: its ImageDetails as JSON
REQUESTED_AT = "orchestr8.io/build-requested-at"  # when a command last asked for the image
NAMESPACE_BUSY, PREVIEWS_BUSY, NODE_BUSY = "NamespaceBusy", "PreviewsBusy", "NodeBusy"  # why a build pod waits
BUILD_WAITING, BUILD_BLOCKING = "BuildWaiting", "BuildBlocking"  # the problems that such a wait causes
PAUSE_IMAGE = "localhost/orchestr8-pause:1"  # every node creates this image for its infra containers
SECRET_ID = r"\A[A-Za-z0-9_.][A-Za-z0-9_.-]{0,127}\Z"
COMMIT_ARG = "SOURCE_COMMIT"  # as on Docker Hub
DOCKERFILE_NAMES = ("Dockerfile", "Containerfile", "dockerfile")
IGNORE_FILE_NAMES = (".containerignore", ".dockerignore")
DEFAULT_SHELL = ("/bin/sh", "-c")
LOCAL_DOCKER_HINT = "add --local to build with Docker on this machine"
LOCAL_HINT = "add --local to build with Docker or Podman on this machine"

_Text = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00]*\Z", max_length=limits.DOCKERFILE_BYTES)]
_SecretId = Annotated[str, msgspec.Meta(pattern=SECRET_ID)]


class BuildParams(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A request to build in a pod's sandbox. ``context`` is the digest of a gzipped tar that the node has received.

    ``secrets`` must never be stored or logged. With ``keep_context``, an interrupted build can be requested again.
    An untrusted build must run in a user namespace, with a context that was uploaded for its ``namespace``.
    If that is a preview, the master sets ``preview_of`` to its production namespace, whatever the client has sent.
    """

    pod_uid: str
    context: str
    dockerfile: _Text
    args: Annotated[dict[_Text, _Text], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)] = {}
    target: _Text = ""
    no_cache: bool = False
    secrets: Annotated[dict[_SecretId, bytes], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)] = {}
    keep_context: bool = False
    namespace: str = ""
    is_untrusted: bool = False
    preview_of: str = ""


class ImageHealthCheck(msgspec.Struct, frozen=True, kw_only=True):
    """An image's HEALTHCHECK, with Docker's defaults. ``command`` includes the shell if the check needs one."""

    command: tuple[str, ...]
    interval_seconds: float = 30.0
    timeout_seconds: float = 30.0
    start_period_seconds: float = 0.0
    start_interval_seconds: float = 5.0
    retries: int = 3


class ImageDetails(msgspec.Struct, frozen=True, kw_only=True):
    """An image's architecture, exposed TCP ports, VOLUME paths and HEALTHCHECK."""

    architecture: str
    ports: tuple[int, ...] = ()
    volumes: tuple[str, ...] = ()
    health_check: ImageHealthCheck | None = None

    def completed_by(self, declared: ImageDetails) -> ImageDetails:
        """Add the start interval of the Dockerfile's health check, which Podman 4 cannot store in the image."""
        if not (self.health_check and (own := declared.health_check)):
            return self
        check = msgspec.structs.replace(self.health_check, start_interval_seconds=own.start_interval_seconds)
        return msgspec.structs.replace(self, health_check=check)


class BuildResult(msgspec.Struct, frozen=True, kw_only=True):
    blobs: tuple[ImageBlob, ...]
    details: ImageDetails
    public_layers: int = 0  # how many of the lowest layers come from base images that are not private


class BuildEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One message from a build. The last has a result or an error, and an empty message is a heartbeat.

    A node sets ``has_secrets`` in its first message, because version 0.3.0 cancels a build with secrets otherwise.
    """

    output: str = ""
    error: str = ""
    result: BuildResult | None = None
    has_secrets: bool = False
    image: str = ""  # with the result, if the master has created the LoadedImage
    waits_for: str | None = None  # "" ends the wait; ``output`` repeats the text for the build's log


class HealthConfig(msgspec.Struct, frozen=True, rename="pascal"):
    """A HEALTHCHECK as an image stores it. Durations are in nanoseconds, and zero selects the default."""

    test: tuple[str, ...] | None = None
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0

    def resolve(self, shell: Sequence[str] | None) -> ImageHealthCheck | None:
        """Return the check that Docker would run in an image with this SHELL."""
        kind, *command = self.test or ("NONE",)
        if kind not in ("CMD", "CMD-SHELL") or not command:
            return None
        default = ImageHealthCheck(command=())
        return ImageHealthCheck(
            command=(*((shell or DEFAULT_SHELL) if kind == "CMD-SHELL" else ()), *command),
            interval_seconds=self.interval / 1e9 or default.interval_seconds,
            timeout_seconds=self.timeout / 1e9 or default.timeout_seconds,
            start_period_seconds=self.start_period / 1e9,
            start_interval_seconds=self.start_interval / 1e9 or default.start_interval_seconds,
            retries=self.retries or default.retries,
        )


class ImageRunConfig(msgspec.Struct, rename="pascal"):
    """The settings in an image's configuration that a build reads."""

    env: tuple[str, ...] | None = None
    working_dir: str = ""
    user: str = ""
    on_build: tuple[str, ...] | None = None
    healthcheck: HealthConfig | None = None
    shell: tuple[str, ...] | None = None
    exposed_ports: dict[str, object] | None = None
    volumes: dict[str, object] | None = None


class _ImageConfig(msgspec.Struct):
    architecture: str
    config: ImageRunConfig | None = None


def read_run_config(configuration: bytes) -> ImageRunConfig:
    """Raises msgspec.DecodeError."""
    return msgspec.json.decode(configuration, type=_ImageConfig).config or ImageRunConfig()


def read_details(configuration: bytes) -> ImageDetails:
    """Parse an image's configuration blob. Raises msgspec.DecodeError."""
    image = msgspec.json.decode(configuration, type=_ImageConfig)
    config = image.config or ImageRunConfig()
    ports, volumes = tcp_ports(list(config.exposed_ports or ())), tuple(sorted(config.volumes or ()))
    health_check = config.healthcheck.resolve(config.shell) if config.healthcheck else None
    return ImageDetails(architecture=image.architecture, ports=ports, volumes=volumes, health_check=health_check)


def tcp_ports(exposed: list[str]) -> tuple[int, ...]:
    """Return the TCP ports among the arguments of EXPOSE."""
    numbers = (each.lower().removesuffix("/tcp") for each in exposed)
    return tuple(sorted({int(each) for each in numbers if each.isdecimal() and len(each) <= 5}))
