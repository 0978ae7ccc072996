"""Answer with the metadata of objects alone, which is what garbage collectors and other metadata informers ask for.

A client asks with ``Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1``, for a list with
``PartialObjectMetadataList``, or with the media type of protobuf. One that accepts both gets JSON, which is cut out of
the stored bytes; protobuf must be encoded field by field.
Source: Kubernetes, "API Concepts", metadata-only fetches.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

import msgspec
import trio

from orchestr8.api import codec
from orchestr8.api.meta import ListMeta
from orchestr8.master.apiserver.formats import protobuf, protobuf_encoding
from orchestr8.master.apiserver.formats.accept import META_VERSIONS, meta_media_types
from orchestr8.master.apiserver.messages import JSON, HttpError, Request, Response

_OBJECT, _LIST = "PartialObjectMetadata", "PartialObjectMetadataList"
_BATCH_OBJECTS = 100  # encoded before other tasks may run


class _WithMetadata(msgspec.Struct):
    kind: str = ""
    metadata: msgspec.Raw = msgspec.Raw(b"{}")


_decode = msgspec.json.Decoder(_WithMetadata).decode


class MetadataForm(msgspec.Struct, frozen=True):
    """Encode the JSON of objects as their metadata, in one version of meta.k8s.io and one media type."""

    api_version: str
    media_type: str

    @property
    def watch_content_type(self) -> str:
        return JSON if self.media_type == JSON else f"{protobuf.CONTENT_TYPE};stream=watch"

    def object(self, json: bytes) -> bytes:
        item = self._item(json)
        return item if self.media_type == JSON else protobuf_encoding.envelope(self.api_version, _OBJECT, item)

    def response(self, response: Response) -> Response:
        """Return the response about one object with only its metadata. A Status stays as it is."""
        if response.content_type != JSON or _decode(response.body).kind == "Status":
            return response
        return msgspec.structs.replace(response, body=self.object(response.body), content_type=self.media_type)

    async def list(self, meta: ListMeta, objects: Sequence[bytes]) -> Response:
        """Return the list of the objects' metadata; other tasks run in between."""
        items: list[bytes] = []
        for start in range(0, len(objects), _BATCH_OBJECTS):
            if start:
                await trio.lowlevel.checkpoint()
            items += map(self._item, objects[start : start + _BATCH_OBJECTS])
        if self.media_type == JSON:
            return Response(body=b'%b,"items":[%b]}' % (self._begin(_LIST, codec.encode(meta)), b",".join(items)))
        fields = protobuf_encoding.list_fields(msgspec.json.decode(codec.encode(meta)), items)
        return Response(body=protobuf_encoding.envelope(self.api_version, _LIST, fields), content_type=self.media_type)

    def _item(self, json: bytes) -> bytes:
        metadata = _decode(json).metadata
        if self.media_type == JSON:
            return self._begin(_OBJECT, bytes(metadata)) + b"}"
        return protobuf_encoding.message(_OBJECT, {"metadata": msgspec.json.decode(metadata)})

    def _begin(self, kind: str, metadata: bytes) -> bytes:
        return b'{"kind":"%b","apiVersion":"%b","metadata":%b' % (kind.encode(), self.api_version.encode(), metadata)


def requested_metadata(request: Request, *, of_list: bool = False) -> MetadataForm | None:
    """Return how the client wants metadata, or None when it wants whole objects.

    Raises HttpError 406 when it asks for a list of one object, or for a list as one object.
    """
    accept = request.headers.get("accept", "")
    return _form(accept, _LIST if of_list else _OBJECT) if _OBJECT in accept else None


@lru_cache(64)
def _form(accept: str, fitting: str) -> MetadataForm | None:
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
    if first.kind != fitting:
        raise HttpError(406, "NotAcceptable", f"you requested {first.kind}, but this response would be a {fitting}")
    accepts_json = first._replace(name=JSON) in offered
    return MetadataForm(f"meta.k8s.io/{first.version}", JSON if accepts_json else first.name)
