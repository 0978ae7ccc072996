"""Serve the OpenAPI documents below /openapi.

Building a document takes long enough to delay heartbeats, so it happens in a thread. Most documents are cached until a
custom resource definition changes. The v2 documents contain every schema, so they are cached in compressed form.

Source: Kubernetes, "The Kubernetes API", section on OpenAPI.
"""

from __future__ import annotations

import gzip
import re
import zlib
from collections.abc import Iterable
from functools import cache, lru_cache
from itertools import chain
from urllib.parse import urlencode

import msgspec
import trio

from orchestr8.api import openapi
from orchestr8.api.openapi import swagger
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.aggregation.documents import RemoteVersions
from orchestr8.master.apiserver.formats import openapi_protobuf
from orchestr8.master.apiserver.messages import JSON, Request, Response
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.versions.catalog import ServedKinds

_PROTOBUF_ACCEPTED = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_PROTOBUF = _PROTOBUF_ACCEPTED.replace("@", ".")  # clients reject the type that they requested
_ACCEPTS_GZIP = re.compile(r"\bgzip\s*(,|$)")  # without a weight, which could be zero
_GZIP_WINDOW_BITS = 16 + zlib.MAX_WBITS
_CACHED_INDEXES = 8  # several sets of kinds are only in use while definitions are changing
_THREAD = trio.CapacityLimiter(1)  # so that concurrent requests find the cached document instead of building it again


async def openapi_response(request: Request, served: ServedKinds, remote: RemoteVersions) -> Response:
    """Return the requested document. ``remote`` holds the aggregated groups. Raises NotFound."""
    return await trio.to_thread.run_sync(_response, request, served, remote, limiter=_THREAD)


def _response(request: Request, served: ServedKinds, remote: RemoteVersions) -> Response:
    accept = request.headers.get("accept", "")
    match [part for part in request.path.split("/") if part]:
        case ["openapi", "v3"]:
            return Response(body=_v3_index(served, remote))
        case ["openapi", "v3", "api", version]:
            return Response(body=_v3_document(served, "", version))
        case ["openapi", "v3", "apis", group, version]:
            return Response(body=_v3_document(served, group, version))
        case ["openapi", "v2"] if _PROTOBUF_ACCEPTED in accept or _PROTOBUF in accept:
            return _compressed_response(request, _v2_protobuf(served), _PROTOBUF)
        case ["openapi", "v2"]:
            return _compressed_response(request, _v2_json(served), JSON)
    raise NotFound(NO_SUCH_RESOURCE)


def _compressed_response(request: Request, compressed: bytes, content_type: str) -> Response:
    vary = ("vary", "accept-encoding")
    if _ACCEPTS_GZIP.search(request.headers.get("accept-encoding", "")):
        return Response(body=compressed, content_type=content_type, headers=(vary, ("content-encoding", "gzip")))
    return Response(body=gzip.decompress(compressed), content_type=content_type, headers=(vary,))


def _compress(parts: Iterable[bytes]) -> bytes:
    compressor = zlib.compressobj(zlib.Z_BEST_SPEED, wbits=_GZIP_WINDOW_BITS)
    return b"".join((*map(compressor.compress, parts), compressor.flush()))


def _v3_document(served: ServedKinds, group: str, version: str) -> bytes:
    custom = [kind for kind in served.custom if (kind.group, kind.version) == (group, version)]
    if custom:
        return msgspec.json.encode(openapi.custom_document(custom))
    if (group, version) not in openapi.group_versions():
        raise NotFound(NO_SUCH_RESOURCE)
    return openapi.text(group, version)


@lru_cache(_CACHED_INDEXES)
def _v3_index(served: ServedKinds, remote: RemoteVersions) -> bytes:
    paths = openapi.index(served.custom)["paths"]
    for each in remote:
        path = f"apis/{each.group}/{each.version}"
        paths.pop(path, None)
        if each.openapi_hash is not None:
            paths[path] = {"serverRelativeURL": f"/openapi/v3/{path}?{urlencode({'hash': each.openapi_hash})}"}
    return msgspec.json.encode({"paths": paths})


@lru_cache(1)  # the document can be several megabytes
def _v2_json(served: ServedKinds) -> bytes:
    return _compress([swagger.text(served.custom)])


@cache
def _built_in_protobuf() -> bytes:
    return _compress(chain([openapi_protobuf.header()], openapi_protobuf.encode(swagger.built_in_parts())))


@lru_cache(1)
def _v2_protobuf(served: ServedKinds) -> bytes:
    custom = openapi_protobuf.encode(swagger.custom_parts(served.custom))
    return _compress(chain([gzip.decompress(_built_in_protobuf())], custom))
