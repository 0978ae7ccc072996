"""Moves the blobs of images that were loaded by hand: to and from masters, and into the container runtime.

Masters hand blobs to this node, and ask for them, with the streams ``image.blob.put`` and ``image.blob.get``. Only they
may: the service accepts the certificates of masters alone, over the connection that this node has opened itself.

``archive`` puts the blobs of an image together as the runtime reads them: an OCI layout in a tar, made while it is
read, so that nothing of it lies on the disk a second time. Source: OCI image layout specification 1.0; POSIX ustar.
"""

from __future__ import annotations

import tarfile
from collections.abc import AsyncIterator, Callable
from typing import Annotated, Any

import msgspec

from orchestr8.api.images.loaded_image import ImageBlob, LoadedImage
from orchestr8.errors import BadRequest
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.worker.agent.host.blobs import BlobStore

_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
_REF_NAME = "org.opencontainers.image.ref.name"
_BLOCK = 512


class PutParams(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the parameters for writing a blob. ``size_bytes`` is the size of the whole blob, ``offset`` is where the
    first message belongs."""

    digest: str
    size_bytes: Annotated[int, msgspec.Meta(ge=1)]
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0


class GetParams(msgspec.Struct, frozen=True, kw_only=True):
    digest: str
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0


def blob_service(blobs: BlobStore, received: Callable[[str, int], None]) -> RpcService:
    """Return the service of the streams for blobs.

    ``received(digest, bytes)`` is called for every piece that is kept, and with 0 bytes when a blob is asked about.
    """

    async def put(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, PutParams)
        received(request.digest, 0)
        blob, offset = await blobs.look(request.digest), request.offset
        async for piece in stream:
            blob = await blobs.append(request.digest, offset, bytes(piece), request.size_bytes)
            offset += len(piece)
            received(request.digest, len(piece))
        await stream.send({"bytes": blob.here_bytes, "complete": blob.complete})

    async def get(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, GetParams)
        offset = request.offset
        while piece := await blobs.read(request.digest, offset):
            await stream.send(piece)
            offset += len(piece)

    return RpcService(streams={"image.blob.put": put, "image.blob.get": get}, roles=(MASTERS,))


class _Manifest(msgspec.Struct, rename="camel"):
    media_type: str = ""


async def archive(image: LoadedImage, blobs: BlobStore) -> AsyncIterator[bytes]:
    """Make the archive of an image all of whose blobs are here; it gets the first of its names. Raises NotFound when
    one is not, and BadRequest when the first is no manifest."""
    manifest = image.spec.blobs[0]
    try:
        described = msgspec.json.decode(await blobs.read(manifest.digest, 0), type=_Manifest)
    except msgspec.DecodeError as error:
        raise BadRequest(f"{manifest.digest}, the first part of the image, is no manifest: {error}") from error
    index = {
        "schemaVersion": 2,
        "manifests": [
            {
                "mediaType": described.media_type or _MANIFEST,
                "digest": manifest.digest,
                "size": manifest.size_bytes,
                "annotations": {_REF_NAME: image.spec.normalized_names[0]},
            }
        ],
    }
    yield _small("oci-layout", b'{"imageLayoutVersion":"1.0.0"}')
    yield _small("index.json", msgspec.json.encode(index))
    for blob in dict.fromkeys(image.spec.blobs):
        yield _head(f"blobs/sha256/{blob.digest.partition(':')[2]}", blob.size_bytes)
        async for piece in _pieces(blob, blobs):
            yield piece
        yield _padding(blob.size_bytes)
    yield bytes(2 * _BLOCK)


async def _pieces(blob: ImageBlob, blobs: BlobStore) -> AsyncIterator[bytes]:
    offset = 0
    while piece := await blobs.read(blob.digest, offset):
        offset += len(piece)
        yield piece


def _small(name: str, content: bytes) -> bytes:
    return _head(name, len(content)) + content + _padding(len(content))


def _head(name: str, size_bytes: int) -> bytes:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = size_bytes, 0o644
    return entry.tobuf(tarfile.USTAR_FORMAT) if size_bytes < 8**11 else entry.tobuf(tarfile.GNU_FORMAT)


def _padding(size_bytes: int) -> bytes:
    return bytes(-size_bytes % _BLOCK)
