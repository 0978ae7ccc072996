"""An in-memory ``ImageStore``."""

from __future__ import annotations

import io
import tarfile
from collections.abc import AsyncIterable, Awaitable, Callable
from typing import Any, NamedTuple

import msgspec
import trio

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.util.names import NameGenerator
from orchestr8.worker.runtime.image_store import (
    DiskUse,
    Image,
    ImagePullFailed,
    OnPullProgress,
    PullCredentials,
    PullProgress,
    RegistryTrust,
)

_LAYERS = 3
_REF_NAME = "org.opencontainers.image.ref.name"


class PublishedImage(NamedTuple):
    """An image that is the same on every host, with its CMD and HEALTHCHECK."""

    image: Image
    command: tuple[str, ...]
    health_check: ImageHealthCheck | None


class FakeImages:
    """An image store that pulls, lists and removes fake images.

    ``here`` holds the images on the host, and ``registry`` those that can be pulled (None for all). ``logins`` holds
    the credentials that a reference requires. A pull of a reference in ``stalled`` starts and then hangs. ``pulled``
    lists, in order, every pull that a registry responded to. ``used`` and ``in_use()`` are the images that containers
    use. Each method first awaits ``verb``, which adds latency and raises injected errors.
    """

    def __init__(
        self, verb: Callable[[str], Awaitable[None]], names: NameGenerator, in_use: Callable[[], set[str]] = set
    ) -> None:
        self.here: dict[str, Image] = {}
        self.registry: set[str] | None = None
        self.published: dict[str, PublishedImage] = {}  # any other reference is a new image on each host
        self.logins: dict[str, PullCredentials] = {}
        self.tags: dict[str, str] = {}  # digests at the registry
        self.indexes: dict[str, list[str]] = {}  # the digests that each of those lists, if any
        self.stalled: set[str] = set()
        self.pulled: list[tuple[str, PullCredentials | None]] = []
        self.used: set[str] = set()
        self.trusted = RegistryTrust()
        self.use = DiskUse(used_bytes=0, capacity_bytes=1_000_000_000)
        self._layers: set[str] = set()
        self.loaded: list[bytes] = []
        self._verb = verb
        self._names = names
        self._in_use = in_use

    def add(self, reference: str, size_bytes: int = 1_000_000) -> None:
        digest = f"sha256:{self._names.uid().replace('-', ''):0>64}"
        self.here[reference] = Image(id=self._names.uid(), names=(reference,), size_bytes=size_bytes, digest=digest)

    async def find(self, reference: str) -> Image | None:
        await self._verb("find_image")
        return self.here.get(reference)

    async def pull(
        self, reference: str, *, login: PullCredentials | None = None, on_progress: OnPullProgress = lambda _: None
    ) -> Image:
        on_progress(PullProgress(layers=_LAYERS))
        await self._verb("pull_image")
        if self.registry is not None and reference not in self.registry:
            raise ImagePullFailed(f"cannot pull {reference}: manifest unknown")
        self.pulled.append((reference, login))
        if reference in self.logins and login != self.logins[reference]:
            raise ImagePullFailed(f"cannot pull {reference}: unauthorized")
        on_progress(PullProgress(layers_done=1, layers=_LAYERS, bytes_done=1, bytes_total=1_000_000))
        if reference in self.stalled:
            await trio.sleep_forever()
        if reference in self.published:
            self.here[reference] = self.published[reference].image
        elif reference not in self.here:
            self.add(reference)
        return self.here[reference]

    async def tag_digest(self, reference: str, trust: RegistryTrust, login: PullCredentials | None) -> str:
        await self._verb("tag_digest")
        if reference not in self.tags:
            raise ImagePullFailed("the registry answers 404")
        return self.tags[reference]

    async def listed_digests(self, reference: str, trust: RegistryTrust, login: PullCredentials | None) -> list[str]:
        await self._verb("listed_digests")
        return self.indexes.get(reference.partition("@")[2], [])

    async def health_check(self, image: Image) -> ImageHealthCheck | None:
        return next((each.health_check for each in self.published.values() if each.image.id == image.id), None)

    def default_command(self, image_id: str) -> tuple[str, ...]:
        return next((each.command for each in self.published.values() if each.image.id == image_id), ())

    async def tag(self, reference: str, name: str, tag: str) -> None:
        await self._verb("tag_image")
        image = self.here[reference]
        self.here[f"{name}:{tag}"] = msgspec.structs.replace(image, names=(*image.names, f"{name}:{tag}"))

    async def remove(self, reference: str) -> bool:
        await self._verb("remove_image")
        if reference in self.used | self._in_use():
            return False
        self.here.pop(reference, None)
        return True

    async def list(self) -> list[Image]:
        await self._verb("list_images")
        used = self.used | self._in_use()
        return [msgspec.structs.replace(image, used=name in used) for name, image in self.here.items()]

    async def manifest_digests(self, image_id: str) -> set[str]:
        return set()

    async def layer_digests(self) -> set[str]:
        return {*self._layers}

    async def load(self, archive: AsyncIterable[bytes]) -> None:
        await self._verb("load_image")
        data = b"".join([piece async for piece in archive])
        self.loaded.append(data)
        self._layers |= _layers(data)
        for name in _names(data):
            self.add(name)

    async def trust(self, wanted: RegistryTrust) -> None:
        await self._verb("trust")
        self.trusted = wanted

    async def directory(self) -> str:
        await self._verb("folder")
        return ""

    async def disk(self) -> DiskUse:
        await self._verb("disk")
        return self.use


def _names(archive: bytes) -> list[str]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        if "manifest.json" in tar.getnames():  # docker-archive
            return [name for entry in _json(tar, "manifest.json") for name in entry["RepoTags"]]
        return [entry["annotations"][_REF_NAME] for entry in _json(tar, "index.json")["manifests"]]


def _layers(archive: bytes) -> set[str]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        listed = _json(tar, "index.json")["manifests"] if "index.json" in tar.getnames() else ()
        manifests = [_json(tar, f"blobs/{each['digest'].replace(':', '/')}") for each in listed]
    return {layer["digest"] for manifest in manifests for layer in manifest.get("layers", ())}


def _json(tar: tarfile.TarFile, member: str) -> Any:
    file = tar.extractfile(member)
    assert file is not None
    return msgspec.json.decode(file.read())
