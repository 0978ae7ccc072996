"""Convert objects between their storage version and a client's version, calling conversion webhooks if needed.

A webhook receives many objects per call (a ConversionReview), and no lock is held during the call. All other
conversions are synchronous (local_conversion.py). Only the API server converts objects. Controllers use them as stored,
so they keep working when a webhook is unreachable.

Source: Kubernetes, "Versions in CustomResourceDefinitions", section on webhook conversion.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.custom.pruning import HEAD
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import with_metadata
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_annotations, check_labels
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.deadline import extend_deadline
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import bodies
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.versions import local_conversion
from orchestr8.master.apiserver.webhook_client import WebhookCallFailed, post_review
from orchestr8.master.state.batches import batches
from orchestr8.store.stored import StoredObject
from orchestr8.util.sized_cache import SizedCache

_TIMEOUT_SECONDS = 30  # as in Kubernetes; not configurable
_CALL_BYTES = 1 * limits.MIB  # size of the objects per call, leaving headroom for a larger response
_BATCH_OBJECTS = 500  # objects to convert before yielding to other tasks; also the usual page size


async def to_requested_version(deps: ApiDeps, kind: Kind, stored: list[StoredObject]) -> list[StoredObject]:
    """Return the stored objects in the version of ``kind``, converting only those that need it. Raises HttpError."""
    if not local_conversion.needs_conversion(kind):
        return stored
    converted: list[StoredObject] = []
    for start in range(0, len(stored), _BATCH_OBJECTS):
        if start:
            await trio.lowlevel.checkpoint()
        batch = stored[start : start + _BATCH_OBJECTS]
        if local_conversion.has_conversion_webhook(kind):
            converted += await _convert_with_webhook(deps, kind, batch)
        else:
            converted += [local_conversion.to_requested_version(kind, each) for each in batch]
    return converted


async def _convert_with_webhook(deps: ApiDeps, kind: CustomKind, stored: list[StoredObject]) -> list[StoredObject]:
    to_convert = [each.obj for each in stored if needs_webhook(kind, each)]
    converted = iter(await convert(deps, kind, to_convert, kind.version) if to_convert else ())
    return [
        local_conversion.with_object(each, next(converted))
        if needs_webhook(kind, each)
        else local_conversion.to_requested_version(kind, each)
        for each in stored
    ]


async def to_storage_version(deps: ApiDeps, kind: Kind, obj: Any) -> Any:
    """Convert ``obj`` from the version of ``kind`` to its storage version. Raises HttpError."""
    if not local_conversion.has_conversion_webhook(kind) or kind.version == kind.storage:
        return local_conversion.to_storage_version(kind, obj)
    (converted,) = await convert(deps, kind, [obj], kind.storage)
    size_bytes = len(codec.encode(converted))
    if size_bytes > limits.OBJECT_BYTES:
        raise _conversion_error(
            obj, f"the converted object is {size_bytes} bytes, but the limit is {limits.OBJECT_BYTES}"
        )
    return converted


async def convert(deps: ApiDeps, kind: CustomKind, objects: Sequence[Any], version: str) -> list[CustomObject]:
    """Convert ``objects``, which may be in different versions of ``kind``, to ``version``. Raises HttpError."""
    api_version = f"{kind.group}/{version}"
    if kind.converter is None:
        return [msgspec.structs.replace(each, api_version=api_version) for each in objects]
    converted: list[CustomObject] = []
    defaulted = (local_conversion.fit_to_schema(kind, each) for each in objects)  # uses each object's own version
    for batch in batches(
        ((each, codec.encode(each)) for each in defaulted), lambda each: (len(each[1]),), (_CALL_BYTES,)
    ):
        uid, originals = deps.names.uid(), [obj for obj, _ in batch]
        request_body = _conversion_request(uid, (body for _, body in batch), api_version, kind.review_version)
        wanted_uid = uid if kind.review_version == "v1" else ""
        read = partial(converted_objects, uid=wanted_uid, before=originals, api_version=api_version)
        try:
            with extend_deadline(_TIMEOUT_SECONDS):
                response = await post_review(deps, kind.converter, request_body, _TIMEOUT_SECONDS)
            converted += [
                local_conversion.fit_to_schema(kind, each) for each in await bodies.parse_body(read, response)
            ]
        except (WebhookCallFailed, NotConverted) as error:
            raise _conversion_error(originals[0], str(error)) from error
    return converted


def needs_webhook(kind: Kind, stored: StoredObject) -> bool:
    """Return whether converting the object to the version of ``kind`` requires the webhook."""
    return local_conversion.has_conversion_webhook(kind) and stored.obj.api_version != kind.api_version


def _conversion_error(obj: CustomObject, reason: str) -> HttpError:
    version = f"{obj.api_version}, Kind={obj.kind}"
    return HttpError(500, "InternalError", f"conversion webhook for {version} failed: {reason}")


_Key = tuple[CustomKind, StoredObject]  # both compare by identity; a changed definition creates new kinds


class SharedConversions:
    """Cache of converted objects shared by all watches of a version, so that the webhook is called only once.

    Only watches use it. A get or list always calls the webhook, and so sees its latest behaviour.
    """

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._cached = SizedCache[_Key, StoredObject](limits.CONVERTED_OBJECTS, limits.CONVERTED_BYTES)
        self._pending: dict[_Key, trio.Event] = {}

    async def to_requested_version(
        self, kind: CustomKind, stored: Sequence[StoredObject]
    ) -> dict[StoredObject, StoredObject]:
        """Return each of the stored objects in the version of ``kind``. Raises HttpError."""
        for each in stored:
            if (pending := self._pending.get((kind, each))) is not None:
                await pending.wait()
        known = {each: cached for each in stored if (cached := self._cached.get((kind, each))) is not None}
        missing = [each for each in dict.fromkeys(stored) if each not in known]
        if not missing:
            return known
        done = trio.Event()
        started = {(kind, each): done for each in missing}
        self._pending.update(started)
        try:
            converted = await to_requested_version(self._deps, kind, missing)
        finally:  # if this call fails or is cancelled, the other watches make their own
            done.set()
            self._pending = {key: event for key, event in self._pending.items() if event is not done}
        for original, result in zip(missing, converted, strict=True):
            self._cached.put((kind, original), result, len(original.json) + len(result.json))
        return {**known, **dict(zip(missing, converted, strict=True))}


class NotConverted(Exception):
    """The webhook's response has no valid objects. The message gives the reason."""


class _Metadata(msgspec.Struct):
    name: str = ""
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class _Head(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    metadata: _Metadata = msgspec.field(default_factory=_Metadata)


class _Result(msgspec.Struct):
    status: str = ""
    message: str = ""


class _Response(msgspec.Struct, rename="camel"):
    uid: str = ""
    converted_objects: list[dict[str, Any]] | None = None
    result: _Result = msgspec.field(default_factory=_Result)


class _Review(msgspec.Struct):
    response: _Response


def _conversion_request(uid: str, objects: Iterable[bytes], api_version: str, review_version: str) -> bytes:
    """Build a request to convert the JSON-encoded ``objects`` to ``api_version``.

    ``review_version`` is the version of the ConversionReview itself.
    """
    review = {"kind": "ConversionReview", "apiVersion": f"apiextensions.k8s.io/{review_version}"}
    request = {"uid": uid, "desiredAPIVersion": api_version, "objects": [msgspec.Raw(each) for each in objects]}
    return msgspec.json.encode({**review, "request": request})


def converted_objects(body: bytes, uid: str, before: Sequence[CustomObject], api_version: str) -> list[CustomObject]:
    """Validate a webhook's response and return the objects of ``before`` in ``api_version``.

    The webhook must return the same objects in the same order, in the requested version. It may change labels and
    annotations; other metadata changes are ignored. ``uid`` is the request's uid, or "" if the response does not have
    to repeat it. Raises NotConverted.
    """
    try:
        response = msgspec.convert(codec.load_json(body)[0], _Review).response
    except (BadRequest, msgspec.ValidationError) as error:
        raise NotConverted(f"the response is not a ConversionReview: {error}") from error
    if uid and response.uid != uid:
        raise NotConverted(f'expected response.uid="{uid}", got "{response.uid[:80]}"')
    if response.result.status != "Success":
        raise NotConverted(response.result.message or f"response.result.status is {response.result.status[:40]!r}")
    converted = response.converted_objects or []
    if len(converted) != len(before):
        raise NotConverted(f"expected {len(before)} converted objects, got {len(converted)}")
    return [_parse_converted(original, converted[index], api_version, index) for index, original in enumerate(before)]


def _parse_converted(old: CustomObject, value: dict[str, Any], api_version: str, index: int) -> CustomObject:
    path = f"response.convertedObjects[{index}]"
    try:
        head = msgspec.convert(value, _Head)
    except msgspec.ValidationError as error:
        raise NotConverted(f"{path}: {error}") from error
    meta, original = head.metadata, old.metadata
    for field, actual, expected in (
        ("apiVersion", head.api_version, api_version),
        ("kind", head.kind, old.kind),
        ("metadata.name", meta.name, original.name),
        ("metadata.namespace", meta.namespace, original.namespace),
        ("metadata.uid", meta.uid, original.uid),
    ):
        if actual != expected:
            raise NotConverted(f"{path}.{field}: expected {expected!r}, got {actual[:80]!r}")
    labels, annotations = meta.labels or {}, meta.annotations or {}
    errors = FieldErrors()
    check_labels(errors, labels, f"{path}.metadata.labels")
    check_annotations(errors, annotations, f"{path}.metadata.annotations")
    if errors.causes:
        raise NotConverted(f"{errors.causes[0].field}: {errors.causes[0].message}")
    content = {name: item for name, item in value.items() if name not in HEAD}
    new = msgspec.structs.replace(old, api_version=api_version, content=content)
    return with_metadata(new, labels=labels, annotations=annotations)
