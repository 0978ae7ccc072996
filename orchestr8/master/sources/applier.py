"""Apply one object for a source: server-side, under the source's own field manager and annotated with its name."""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api.apply.layout import fields_of_value
from orchestr8.api.well_known import SOURCE_MARK
from orchestr8.errors import BadRequest
from orchestr8.manifests.user_fields import authored_part
from orchestr8.master.apiserver.admission.managed_fields import layout_for
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.object_client import Document, RequestRejected, is_autoscaled
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.sources import ownership
from orchestr8.master.sources.claims import Claims
from orchestr8.master.sources.reader import SourceReader
from orchestr8.master.sources.record import AppliedObject
from orchestr8.master.sources.render.messages import FieldPath, RenderedObject
from orchestr8.store.stored import StoredObject

_MERGE_PATCH = "application/merge-patch+json"
_CHART_VERSION = "orchestr8.io/chart-inputs"  # annotation: the version for which the versioned fields were generated
_ATTEMPTS = 5
_JOB_STOP_SECONDS, _POLL_SECONDS = 45.0, 0.1  # a pod's default grace period is 30 s
_CHANGE_CHARS = 400


@dataclass(frozen=True, slots=True)
class Resolved:
    """An object of a commit, and its place in the API."""

    rendered: RenderedObject
    target: ResourceTarget

    @property
    def name(self) -> AppliedObject:
        return AppliedObject(self.target.kind.api_version, self.target.kind.kind, *self.target.key[1:])

    @property
    def is_job(self) -> bool:
        return (self.rendered.api_version, self.rendered.kind) == ("batch/v1", "Job")


class Applier:
    """Applies objects as the source's owner. Methods raise BadRequest and RequestRejected."""

    def __init__(self, deps: FeatureDeps, reader: SourceReader) -> None:
        self._deps = deps
        self._client = reader.client
        self._full_name = reader.source.full_name
        self._manager = ownership.MANAGER_PREFIX + self._full_name

    async def apply(self, resolved: Resolved, claims: Claims) -> str:
        """Apply an object, and describe the fields that other managers had changed."""
        target, stored = resolved.target, self._stored(resolved.target)
        holder = ownership.managing_source(stored.obj.metadata) if stored is not None else ""
        if holder not in ("", self._full_name) and await claims.is_held_by(holder, target):
            raise BadRequest("another source manages this object: remove it from one of the two")
        size = len(resolved.rendered.document) + (len(stored.json) if stored is not None else 0)
        document = await run_in_thread_if_large(size, lambda: self._document(resolved, stored))
        await self._release_dropped_fields(target, document, size)
        try:
            return await self._apply_over_conflicts(target, document)
        except RequestRejected as refusal:
            if not resolved.is_job or stored is None or refusal.status != 422:
                raise
        await self._replace_job(target, document, stored)
        return ""

    def _document(self, resolved: Resolved, stored: StoredObject | None) -> Document:
        rendered = resolved.rendered
        document = authored_part(msgspec.json.decode(rendered.document))
        kept = rendered.random_fields
        if stored is not None and stored.obj.metadata.annotations.get(_CHART_VERSION) == rendered.version:
            kept += rendered.versioned_fields
        if stored is not None and kept:
            live = msgspec.json.decode(stored.json)
            for path in kept:
                with contextlib.suppress(LookupError, TypeError):  # the field is new
                    _item(document, path[:-1])[path[-1]] = _item(live, path)
        metadata = document["metadata"]
        metadata.pop("namespace", None)
        metadata |= {"namespace": resolved.target.namespace} if resolved.target.namespace else {}
        if rendered.versioned_fields:
            metadata.setdefault("annotations", {})[_CHART_VERSION] = rendered.version
        if rendered.kind not in ownership.SHARED_KINDS:
            metadata.setdefault("annotations", {})[SOURCE_MARK] = self._full_name
        return document

    async def _release_dropped_fields(self, target: ResourceTarget, document: Document, size: int) -> None:
        """Rewrite the object's managers so that the apply removes the fields that were removed from git."""
        autoscaled = is_autoscaled(self._deps.store.view(), target)

        def metadata_patch(stored: StoredObject) -> Document | None:
            live, claimed = msgspec.json.decode(stored.json), fields_of_value(layout_for(target), document)
            entries = ownership.entries_before_apply(live, self._manager, claimed, is_autoscaled=autoscaled)
            if entries == (live["metadata"].get("managedFields") or []):
                return None
            return {"metadata": {"managedFields": entries, "resourceVersion": live["metadata"]["resourceVersion"]}}

        for attempts_left in reversed(range(_ATTEMPTS)):
            stored = self._stored(target)
            if stored is None or (patch := await run_in_thread_if_large(size, partial(metadata_patch, stored))) is None:
                return
            try:
                await self._client.request("PATCH", target, patch, _MERGE_PATCH, fieldManager=self._manager)
            except RequestRejected as refusal:
                if refusal.status not in (404, 409) or not attempts_left:
                    raise
            else:
                return

    async def _apply_over_conflicts(self, target: ResourceTarget, document: Document) -> str:
        try:
            await self._client.apply(target, document, self._manager, force=False)
        except RequestRejected as refusal:
            if refusal.status != 409 or not refusal.causes:
                raise
            causes = refusal.causes
        else:
            return ""
        if any(each.field == ".spec.replicas" for each in causes) and is_autoscaled(self._deps.store.view(), target):
            spec = {name: item for name, item in document["spec"].items() if name != "replicas"}
            document = {**document, "spec": spec}
        await self._client.apply(target, document, self._manager, force=True)
        managers = (each.message.removeprefix("conflict with ").partition(" using ")[0] for each in causes)
        changes = (f"{each.field.removeprefix('.')} set by {who}" for each, who in zip(causes, managers, strict=True))
        return ", ".join(changes)[:_CHANGE_CHARS]

    async def _replace_job(self, target: ResourceTarget, document: Document, old: StoredObject) -> None:
        """Delete and create a Job, whose template is immutable. The old Job is kept if the new one is invalid."""
        try:
            await self._client.create(target, document, dryRun="All")
        except RequestRejected as refusal:
            if refusal.status != 409:
                raise
        # Two versions of a migration must not run at the same time.
        policy = "Foreground" if old.obj.status.active else "Background"  # type: ignore[attr-defined]
        options = {"propagationPolicy": policy, "preconditions": {"uid": old.obj.metadata.uid}}
        await self._client.request("DELETE", target, options)
        if not await wait_until(lambda: self._stored(target) is None, _JOB_STOP_SECONDS):
            raise BadRequest("the previous version of this Job is still stopping: a later sync will create the new one")
        await self._client.apply(target, document, self._manager, force=True)

    def _stored(self, target: ResourceTarget) -> StoredObject | None:
        return self._deps.store.view().stored(*target.key)


async def wait_until(condition: Callable[[], bool], seconds: float) -> bool:
    """Return whether the condition became true in time."""
    deadline = trio.current_time() + seconds
    while not condition():
        if trio.current_time() >= deadline:
            return False
        await trio.sleep(_POLL_SECONDS)
    return True


async def digest_of(text: bytes, ignored: tuple[FieldPath, ...] = ()) -> str:
    """Return a digest of the part of an object's JSON that users write, without the ``ignored`` fields."""

    def digest() -> str:
        document = msgspec.json.decode(text)
        for path in ignored:
            with contextlib.suppress(LookupError, TypeError):  # decryption removes fields
                _item(document, path[:-1])[path[-1]] = None
        return hashlib.blake2b(msgspec.json.encode(authored_part(document), order="sorted"), digest_size=16).hexdigest()

    return await run_in_thread_if_large(len(text), digest)


def _item(document: Document, path: FieldPath) -> Any:
    found: Any = document
    for step in path:
        found = found[step]
    return found
