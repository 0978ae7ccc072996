"""The interface for finding and pulling container images (``Runtime.images``).

References are fully qualified (registry, repository, tag or digest); short names are never searched for.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.errors import Orchestr8Error


class ImagePullFailed(Orchestr8Error):
    """Raised when a pull fails because of the registry or the image. ``message`` gives the details."""

    code = "ImagePullFailed"


class Image(msgspec.Struct, frozen=True, kw_only=True):
    """An image on the node.

    ``user`` is its default user, or "" for root, ``variables`` holds the names of its environment variables,
    ``volumes`` and ``ports`` come from VOLUME and EXPOSE, and ``labels`` from LABEL; only ``find`` sets these five.
    ``digest`` is that of the manifest that it was pulled with.
    ``used`` is whether any container uses it; only ``list`` sets it.
    """

    id: str
    names: tuple[str, ...]
    size_bytes: int
    user: str = ""
    variables: frozenset[str] = frozenset()
    volumes: tuple[str, ...] = ()
    ports: tuple[int, ...] = ()
    labels: tuple[tuple[str, str], ...] = ()
    digest: str = ""
    used: bool = False


class PullCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """Registry credentials, kept in memory for the duration of a pull."""

    username: str = ""
    password: str = ""
    identity_token: str = ""

    def __repr__(self) -> str:
        return f"Login({self.username!r})"


class RegistryTrust(msgspec.Struct, frozen=True, kw_only=True):
    """The registries to trust. ``authorities`` holds CA certificates (PEM) by host; ``insecure`` ones need none."""

    authorities: Mapping[str, str] = {}
    insecure: tuple[str, ...] = ()


class PullProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A pull's progress. Byte counts cover only layers of known size. ``downloading`` is false while unpacking."""

    layers_done: int = 0
    layers: int = 0
    bytes_done: int = 0
    bytes_total: int = 0
    downloading: bool = True

    def text(self) -> str:
        """Return ``3/7 layers, 12.0/80.0 MB``, or "" when nothing is known yet."""
        if not self.layers:
            return ""
        text = f"{self.layers_done}/{self.layers} layers"
        if self.bytes_total:
            text += f", {self.bytes_done / 1e6:.1f}/{self.bytes_total / 1e6:.1f} MB"
        return text


class DiskUse(msgspec.Struct, frozen=True, kw_only=True):
    """Usage of the image file system. As in df's percentage, free blocks that are reserved for root do not count."""

    used_bytes: int
    capacity_bytes: int


OnPullProgress = Callable[[PullProgress], None]


class ImageStore(Protocol):
    async def find(self, reference: str) -> Image | None: ...

    async def pull(
        self,
        reference: str,
        *,
        login: PullCredentials | None = None,
        on_progress: OnPullProgress = lambda progress: None,
    ) -> Image:
        """Pull the image, contacting the registry even if the image is present. Raises ImagePullFailed.

        There is no timeout; cancelling the call aborts the download.
        """
        ...

    async def tag_digest(self, reference: str, trust: RegistryTrust, login: PullCredentials | None) -> str:
        """Return the tag's current digest in the registry, without pulling. Raises ImagePullFailed."""
        ...

    async def listed_digests(
        self, reference: str, trust: RegistryTrust, login: PullCredentials | None
    ) -> Sequence[str]:
        """Return the digest of each architecture's image in NAME@DIGEST, if it is an index. Raises ImagePullFailed."""
        ...

    async def health_check(self, image: Image) -> ImageHealthCheck | None:
        """Return the HEALTHCHECK in a local image's configuration, if it has one."""
        ...

    async def tag(self, reference: str, name: str, tag: str) -> None:
        """Add a name to a local image, taking it from any image that has it."""
        ...

    async def remove(self, reference: str) -> bool:
        """Remove a name, and the image if that was its last. Return False if a container uses the image.

        An unknown name is ignored.
        """
        ...

    async def list(self) -> list[Image]: ...

    async def manifest_digests(self, image_id: str) -> set[str]:
        """Return every digest in the manifests with which an image was pulled or loaded."""
        ...

    async def layer_digests(self) -> set[str]:
        """Return the digests of the layers that are present, which an archive for ``load`` may omit."""
        ...

    async def load(self, archive: AsyncIterable[bytes]) -> None:
        """Load an image from an uncompressed OCI layout or docker-archive tar. Raises ImagePullFailed."""
        ...

    async def trust(self, registries: RegistryTrust) -> None:
        """Replace the registry trust settings, including those of an earlier process."""
        ...

    async def directory(self) -> str:
        """Return the directory that holds images and container layers, or "" if there is none."""
        ...

    async def disk(self) -> DiskUse: ...
