"""Metadata-only responses, as requested by garbage collectors and other metadata informers.

A client sends ``Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1`` (``PartialObjectMetadataList``
for a list), or the protobuf equivalent. A client that accepts both gets JSON, which can be sliced from the stored
bytes, whereas protobuf must be encoded field by field.

Source: Kubernetes, "API Concepts", metadata-only fetches.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.meta import ListMeta
from orchestr8.master.apiserver.formats import protobuf, protobuf_encoding
from orchestr8.master.apiserver.formats.accept import META_VERSIONS, meta_media_types
from orchestr8.master.apiserver.messages import JSON, HttpError, Request, Response

_OBJECT, _LIST = "PartialObjectMetadata", "PartialObjectMetadataList"
_BATCH_OBJECTS = 100  # objects to encode before yielding to other tasks


class _WithMetadata(msgspec.Struct):
    kind: str = ""
    metadata: msgspec.Raw = msgspec.Raw(b"{}")


_decode = msgspec.json.Decoder(_WithMetadata).decode


class MetadataForm(msgspec.Struct, frozen=True):
    """Encoder from JSON objects to their metadata, for one meta.k8s.io version and media type."""

    api_version: str
    media_type: str

    @property
    def watch_content_type(self) -> str:
        return JSON if self.media_type == JSON else f"{protobuf.CONTENT_TYPE};stream=watch"

    def object(self, json: bytes) -> bytes:
        item = self._item(json)
        return item if self.media_type == JSON else protobuf_encoding.envelope(self.api_version, _OBJECT, item)

    def response(self, response: Response) -> Response:
        """Reduce a single-object response to its metadata. A Status is returned unchanged."""
        if response.content_type != JSON or _decode(response.body).kind == "Status":
            return response
        return msgspec.structs.replace(response, body=self.object(response.body), content_type=self.media_type)

    async def list(self, meta: ListMeta, objects: Sequence[bytes]) -> Response:
        """Return a list of the objects' metadata, yielding to other tasks between batches."""
        items: list[bytes] = []
        for start in range(0, len(objects), _BATCH_OBJECTS):
            if start:
                await trio.lowlevel.checkpoint()
            items += map(self._item, objects[start : start + _BATCH_OBJECTS])
        if self.media_type == JSON:
            return Response(body=b'%b,"items":[%b]}' % (self._header(_LIST, codec.encode(meta)), b",".join(items)))
        fields = protobuf_encoding.list_fields(msgspec.json.decode(codec.encode(meta)), items)
        return Response(body=protobuf_encoding.envelope(self.api_version, _LIST, fields), content_type=self.media_type)

    def _item(self, json: bytes) -> bytes:
        metadata = _decode(json).metadata
        if self.media_type == JSON:
            return self._header(_OBJECT, bytes(metadata)) + b"}"
        return protobuf_encoding.message(_OBJECT, {"metadata": msgspec.json.decode(metadata)})

    def _header(self, kind: str, metadata: bytes) -> bytes:
        return b'{"kind":"%b","apiVersion":"%b","metadata":%b' % (kind.encode(), self.api_version.encode(), metadata)


def requested_metadata(request: Request, *, of_list: bool = False) -> MetadataForm | None:
    """Return the metadata format that the client requested, or None if it wants full objects.

    Raises HttpError 406 if it requests the list form for a single object, or vice versa.
    """
    accept = request.headers.get("accept", "")
    return _form(accept, _LIST if of_list else _OBJECT) if _OBJECT in accept else None


@lru_cache(64)
def _form(accept: str, expected_kind: str) -> MetadataForm | None:
    offered = [
        each
        for each in meta_media_types(accept)
        if each.kind in (_OBJECT, _LIST)
        and each.version in META_VERSIONS
        and each.name in (JSON, protobuf.CONTENT_TYPE)
    ]
    if not offered:
        return None
    first = offered[0]
    if first.kind != expected_kind:
        raise HttpError(
            406, "NotAcceptable", f"you requested {first.kind}, but this response would be a {expected_kind}"
        )
    accepts_json = first._replace(name=JSON) in offered
    return MetadataForm(f"meta.k8s.io/{first.version}", JSON if accepts_json else first.name)
