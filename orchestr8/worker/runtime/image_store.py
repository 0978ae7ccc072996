"""Define how to find and pull container images (``Runtime.images``).

References are complete (registry, repository, tag or digest): nothing here searches registries for a short name.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Callable, Mapping
from typing import Protocol

import msgspec

from orchestr8.errors import Orchestr8Error


class ImagePullFailed(Orchestr8Error):
    """The registry or the image is at fault. ``message`` says which and how."""

    code = "ImagePullFailed"


class Image(msgspec.Struct, frozen=True, kw_only=True):
    """Describe an image on the node.

    ``user`` is the user of its processes unless a container says otherwise, or empty for root. ``variables`` are
    the names of its environment variables. Only ``find`` sets these two.
    ``digest`` is that of the manifest with which the image came. ``used`` tells whether any container is made of it;
    only lists set it.
    """

    id: str
    names: tuple[str, ...]
    size_bytes: int
    user: str = ""
    variables: frozenset[str] = frozenset()
    digest: str = ""
    used: bool = False


class PullCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """Hold a registry's credentials in memory for the length of a pull."""

    username: str = ""
    password: str = ""
    identity_token: str = ""

    def __repr__(self) -> str:
        return f"Login({self.username!r})"


class RegistryTrust(msgspec.Struct, frozen=True, kw_only=True):
    """Say which registries to trust.

    ``authorities`` holds certificates (PEM) by registry host. ``insecure`` registries need none.
    """

    authorities: Mapping[str, str] = {}
    insecure: tuple[str, ...] = ()


class PullProgress(msgspec.Struct, frozen=True, kw_only=True):
    """Tell how far a pull is.

    Bytes count only layers whose size is known. While it is ``downloading``, more data has yet to come.
    """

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
    """Describe the file system that holds the images.

    ``used_bytes`` includes all space that ordinary programs cannot have.
    """

    used_bytes: int
    capacity_bytes: int


OnPullProgress = Callable[[PullProgress], None]


class ImageStore(Protocol):
    async def find(self, reference: str) -> Image | None: ...

    async def pull(
        self, reference: str, *, login: PullCredentials | None = None, tell: OnPullProgress = lambda progress: None
    ) -> Image:
        """Pull the image, and ask the registry even if the image is here. Raise ImagePullFailed.

        This takes as long as the caller's scope lasts; ending the scope ends the download.
        """
        ...

    async def tag_digest(self, reference: str, trust: RegistryTrust, login: PullCredentials | None) -> str:
        """Return the digest that the registry has for this tag now, and pull nothing. Raise ImagePullFailed."""
        ...

    async def tag(self, reference: str, name: str, tag: str) -> None:
        """Give an image that is here another name. An image that has this name loses it."""
        ...

    async def remove(self, reference: str) -> bool:
        """Remove the name, and with its last name the image. Return False if a container is made of the image, which
        then stays.

        Do nothing if there is no image of this name.
        """
        ...

    async def list(self) -> list[Image]: ...

    async def load(self, archive: AsyncIterable[bytes]) -> None:
        """Add the image of an archive (OCI layout or docker-archive, uncompressed tar). Raise ImagePullFailed."""
        ...

    async def trust(self, registries: RegistryTrust) -> None:
        """Replace what was set before, also by an earlier process."""
        ...

    async def folder(self) -> str:
        """Return the folder with the images and the containers' own files, or "" if there is none."""
        ...

    async def disk(self) -> DiskUse: ...
