"""A reader for the archives of `docker save` and `podman save`: docker-archive, or an OCI layout in a tar.

The result is the parts of an OCI image: manifest, configuration and layers. Nothing is extracted; each part is read
again when it is sent. Sources: OCI image layout specification 1.0; Docker Image Specification v1.2.
"""

from __future__ import annotations

import bz2
import gzip
import hashlib
import lzma
import platform
import shutil
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Annotated, Any, TypeVar

import msgspec

from orchestr8.errors import BadRequest

_CHUNK_BYTES = 1 << 20
_OCI = "application/vnd.oci.image"
_LISTS = (f"{_OCI}.index.v1+json", "application/vnd.docker.distribution.manifest.list.v2+json")
_REF_NAMES = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
_MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
_GZIP, _ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
_DECOMPRESSORS: dict[bytes, Any] = {_GZIP: gzip.open, b"BZh": bz2.open, b"\xfd7zXZ\0": lzma.open}


_Shape = TypeVar("_Shape")


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """One blob of an image.

    ``member`` is its path in the archive. A generated blob has ``data`` instead.
    """

    digest: str
    size_bytes: int
    member: str = ""
    data: bytes = b""


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """An image in the archive: its names, and its manifest, configuration and layers, in that order."""

    names: tuple[str, ...]
    parts: tuple[Part, ...]


class _DockerImage(msgspec.Struct, frozen=True):
    """An entry of manifest.json. Go writes an empty list as null."""

    Config: str
    Layers: tuple[str, ...] | None
    RepoTags: tuple[str, ...] | None = None


class _Platform(msgspec.Struct, frozen=True):
    os: str = ""
    architecture: str = ""


class _Descriptor(msgspec.Struct, frozen=True, rename="camel"):
    """An OCI content descriptor."""

    digest: Annotated[str, msgspec.Meta(pattern="^sha(256:[0-9a-f]{64}|512:[0-9a-f]{128})$")]
    media_type: str = ""
    annotations: dict[str, str] | None = None
    platform: _Platform | None = None


class _Index(msgspec.Struct, frozen=True):
    manifests: tuple[_Descriptor, ...]


class _Manifest(msgspec.Struct, frozen=True):
    config: _Descriptor
    layers: tuple[_Descriptor, ...]


class Archive:
    """An image archive, for use as a context manager. Raises BadRequest if it contains no image."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read_bytes = 0
        self._on_progress: Callable[[int], None] | None = None
        self._file = _open_decompressed(path)
        try:
            self._tar = tarfile.open(fileobj=self._file, mode="r:")  # noqa: SIM115 - closed with the archive
        except tarfile.TarError as error:
            self._file.close()
            raise BadRequest(f"{path} is not a tar file: use the output of `podman save` or `docker save`") from error
        try:
            self._members = {member.name.removeprefix("./"): member for member in self._tar}
        except tarfile.TarError as error:
            self._file.close()
            raise BadRequest(f"{path} is truncated or corrupt: copy it again") from error

    def __enter__(self) -> Archive:
        return self

    def __exit__(self, *_: object) -> None:
        self._tar.close()
        self._file.close()

    def images(self, on_progress: Callable[[int], None] | None = None) -> list[Found]:
        """Return the images in the archive. There is at least one. ``on_progress`` receives the percentage read."""
        self._read_bytes, self._on_progress = 0, on_progress
        try:
            images = self._images()
        except (tarfile.TarError, EOFError) as error:
            raise BadRequest(f"{self._path} is truncated or corrupt: copy it again") from error
        if not images:
            raise BadRequest(f"{self._path} contains no images")
        return images

    def _images(self) -> list[Found]:
        if self._has("manifest.json"):
            return [self._read_docker_image(entry) for entry in self._read("manifest.json", tuple[_DockerImage, ...])]
        if self._has("index.json"):
            return self._read_oci_images(self._read("index.json", _Index))
        raise BadRequest(
            f"{self._path} is not an image archive: it has neither manifest.json nor index.json (use `podman save`, "
            "not `podman export`)"
        )

    def piece(self, part: Part, offset: int, size_bytes: int) -> bytes:
        """Read up to ``size_bytes`` of a part, starting at ``offset``."""
        if part.data:
            return part.data[offset : offset + size_bytes]
        file = self._open(part.member)
        file.seek(offset)
        return bytes(file.read(size_bytes))

    def _read_docker_image(self, entry: _DockerImage) -> Found:
        config = self._part(entry.Config)
        layers = [self._part(member) for member in entry.Layers or ()]
        manifest = msgspec.json.encode(
            {
                "schemaVersion": 2,
                "mediaType": f"{_OCI}.manifest.v1+json",
                "config": _descriptor(f"{_OCI}.config.v1+json", config),
                "layers": [_descriptor(self._layer_type(layer), layer) for layer in layers],
            }
        )
        manifest_part = Part(digest=_digest(manifest), size_bytes=len(manifest), data=manifest)
        return Found(names=entry.RepoTags or (), parts=(manifest_part, config, *layers))

    def _read_oci_images(self, index: _Index) -> list[Found]:
        images = []
        for listed in index.manifests:
            notes = listed.annotations or {}
            name = next((notes[key] for key in _REF_NAMES if notes.get(key)), "")
            descriptor = self._for_this_platform(listed)
            manifest = self._read(_blob(descriptor.digest), _Manifest)
            digests = [descriptor.digest, manifest.config.digest, *(each.digest for each in manifest.layers)]
            parts = tuple(self._verified(digest) for digest in digests)
            images.append(Found(names=(name,) if "/" in name or ":" in name else (), parts=parts))
        return images

    def _for_this_platform(self, descriptor: _Descriptor) -> _Descriptor:
        """Return the descriptor for this machine's platform if the image is multi-platform."""
        if descriptor.media_type not in _LISTS:
            return descriptor
        machine = _MACHINES.get(platform.machine(), platform.machine())
        for each in self._read(_blob(descriptor.digest), _Index).manifests:
            if each.platform == _Platform("linux", machine):
                return each
        raise BadRequest(f"{self._path} has no image for linux/{machine}")

    def _verified(self, digest: str) -> Part:
        part = self._part(_blob(digest))
        if part.digest != digest:
            raise BadRequest(f"{self._path} is corrupt: blob {digest} has the digest {part.digest}")
        return part

    def _part(self, member: str) -> Part:
        file, sha256, size_bytes = self._open(member), hashlib.sha256(), 0
        while chunk := file.read(_CHUNK_BYTES):
            sha256.update(chunk)
            size_bytes += len(chunk)
            self._read_bytes += len(chunk)
            if self._on_progress is not None:
                self._on_progress(min(100, 100 * self._read_bytes // self._tar.offset))
        return Part(digest=f"sha256:{sha256.hexdigest()}", size_bytes=size_bytes, member=member)

    def _layer_type(self, layer: Part) -> str:
        start = self.piece(layer, 0, 4)
        compression = "+gzip" if start.startswith(_GZIP) else "+zstd" if start.startswith(_ZSTD) else ""
        return f"{_OCI}.layer.v1.tar{compression}"

    def _has(self, member: str) -> bool:
        return member in self._members

    def _read(self, member: str, shape: type[_Shape]) -> _Shape:
        try:
            return msgspec.json.decode(self._open(member).read(), type=shape)
        except (msgspec.MsgspecError, ValueError) as error:
            raise BadRequest(f"{self._path}: {member} does not describe an image: {error}") from error

    def _open(self, member: str) -> Any:
        try:
            file = self._tar.extractfile(self._members[member])
        except KeyError:
            file = None
        if file is None:
            raise BadRequest(f"{self._path}: {member} is missing")
        return file


def _open_decompressed(path: Path) -> IO[bytes]:
    """Open the file, or a decompressed temporary copy of it, because parts need random access."""
    with path.open("rb") as file:
        start = file.read(6)
    if start.startswith(_ZSTD):
        raise BadRequest(f"{path} is compressed with zstd: decompress it with `zstd -d {path}`")
    opener = next((opener for mark, opener in _DECOMPRESSORS.items() if start.startswith(mark)), None)
    if opener is None:
        return path.open("rb")
    plain = tempfile.TemporaryFile()  # noqa: SIM115 - closed with the archive
    try:
        with opener(path) as source:
            shutil.copyfileobj(source, plain, _CHUNK_BYTES)
    except (EOFError, OSError, lzma.LZMAError, zlib.error) as error:
        plain.close()
        if isinstance(error, OSError) and error.errno:
            raise BadRequest(f"cannot decompress {path} in {tempfile.gettempdir()}: {error.strerror}") from error
        raise BadRequest(f"{path} is truncated or corrupt: copy it again") from error
    plain.seek(0)
    return plain


def unique(parts: Sequence[Part]) -> tuple[Part, ...]:
    """Remove duplicate parts, keeping the order."""
    return tuple({part.digest: part for part in parts}.values())


def _descriptor(kind: str, part: Part) -> dict[str, Any]:
    return {"mediaType": kind, "digest": part.digest, "size": part.size_bytes}


def _digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def _blob(digest: str) -> str:
    return f"blobs/{digest.replace(':', '/')}"
