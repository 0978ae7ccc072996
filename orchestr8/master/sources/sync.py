"""Apply the objects of one commit to the cluster, with the permissions of the source's owner.

Objects are applied server-side under the source's own field manager, and annotated with the source's name. An object
that was removed from git is pruned only after all other objects were applied, and only if it still has the annotation.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.core.configuration import Secret
from orchestr8.errors import BadRequest
from orchestr8.manifests import manifest_text
from orchestr8.manifests.manifest_text import Manifest, ManifestError
from orchestr8.manifests.user_fields import authored_part
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.object_client import Document, ObjectClient, RequestRejected, is_autoscaled
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources import record
from orchestr8.master.sources.git import Commit, ReadCommit
from orchestr8.master.sources.record import AppliedObject, Drift, Source, SourceFailure, SourceStatus
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.util.clock import to_seconds

MARK = "orchestr8.io/source"
_APPLIED_FIRST = ("Namespace", "CustomResourceDefinition")  # other objects may depend on these
# deleting them would delete data that is not in git
_NEVER_PRUNED = (*_APPLIED_FIRST, "PersistentVolume", "PersistentVolumeClaim")
_DRIFTS_KEPT = 20
_ERRORS_SHOWN, _ERROR_CHARS = 3, 400
_SERVED_SECONDS, _POLL_SECONDS = 5.0, 0.1
_PUSH_A_FIX = "push a commit that fixes the error"

SaveObjects = Callable[[tuple[AppliedObject, ...]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Resolved:
    where: str
    target: ResourceTarget
    document: Document

    @property
    def name(self) -> AppliedObject:
        return AppliedObject(self.target.kind.api_version, self.target.kind.kind, *self.target.key[1:])


class Synchronizer:
    """Syncs one source repeatedly. State kept between syncs is only a cache."""

    def __init__(self, deps: ApiDeps, source: Source, read_commit: ReadCommit) -> None:
        owner = source.owner
        self._deps = deps
        self._source = source
        self._read_commit = read_commit
        self._owner = Identity(owner.user, owner.groups, owner.uid)
        self._client = ObjectClient.acting_as(deps, self._owner)
        self._commit: Commit | None = None
        self._manifests: list[Manifest] | None = None
        self._digests: dict[Key, bytes] = {}  # of each object after this commit was applied

    async def run(self, status: SourceStatus, guard: AddressGuard, save_objects: SaveObjects) -> SourceStatus:
        """Sync once and return the new status. Raises SourceFailure if the commit cannot be read in full.

        ``save_objects`` stores the object list before new objects are written, so that the next leader can prune them.
        """
        limit = None if is_admin(self._owner, self._deps.store.view()) else guard
        commit = await self._read_commit(self._source.spec, await self._credentials(), self._commit, limit)
        if commit is not self._commit or self._manifests is None:
            self._commit, self._manifests, self._digests = commit, None, {}
            size = sum(map(len, commit.files.values()))
            self._manifests = await run_in_thread_if_large(size, lambda: _parse(commit, self._source.spec.path))
        errors: list[str] = []
        first = self._resolve([each for each in self._manifests if each.kind in _APPLIED_FIRST])
        drift = await self._apply_all(first, errors)
        others = await self._resolve_when_served(
            [each for each in self._manifests if each.kind not in _APPLIED_FIRST], first
        )
        wanted = {each.name for each in (*first, *others)}
        kept = set(filter(self._stored, status.objects))  # otherwise each rejected commit would grow the list
        await save_objects(tuple(sorted(kept | wanted)))
        drift += await self._apply_all(others, errors)
        if not errors:
            kept = await self._prune(kept - wanted, {each.target.key for each in others}, errors)
        status = msgspec.structs.replace(status, objects=tuple(sorted(kept | wanted)), error="", remedy="")
        if commit.id == status.commit and drift:
            status = msgspec.structs.replace(status, drift=(*drift, *status.drift)[:_DRIFTS_KEPT])
        if errors:
            more = f"; and {len(errors) - _ERRORS_SHOWN} more" if errors[_ERRORS_SHOWN:] else ""
            cause = f"commit {commit.id[:7]}: {'; '.join(each[:_ERROR_CHARS] for each in errors[:_ERRORS_SHOWN])}{more}"
            check_permissions = (
                f"orchestr8 auth can-i --list -n {self._source.namespace}  # as {self._source.owner.user}"
            )
            return msgspec.structs.replace(
                status, error=cause, remedy=check_permissions if " cannot " in errors[0] else _PUSH_A_FIX
            )
        if commit.id == status.commit:
            return status
        now = to_seconds(self._deps.clock.now())
        return msgspec.structs.replace(status, commit=commit.id, subject=commit.subject, applied_at=now, drift=())

    async def _credentials(self) -> dict[str, bytes]:
        """Return the data of the source's Secret. The owner must still have permission to read it."""
        source = self._source
        if not source.spec.secret:
            return {}
        try:
            target = ResourceTarget(kinds.by_class(Secret), source.namespace, source.spec.secret)
            data = (await self._client.request("GET", target)).get("data") or {}
        except RequestRejected as refusal:
            raise SourceFailure(
                refusal.message, "orchestr8 source add --help  # shows how to create the Secret"
            ) from refusal
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _resolve(self, manifests: list[Manifest]) -> list[_Resolved]:
        resolved: dict[Key, _Resolved] = {}
        for manifest in manifests:
            try:
                target, document = self._client.place(manifest, self._source.namespace)
            except BadRequest as error:
                raise SourceFailure(f"{manifest.where}: {error.message}", _PUSH_A_FIX) from error
            if target.key in resolved:
                raise SourceFailure(
                    f"{manifest.where}: the same object is also defined in {resolved[target.key].where}", _PUSH_A_FIX
                )
            document = authored_part(document)
            if manifest.kind not in _APPLIED_FIRST:  # several sources may share these
                document["metadata"].setdefault("annotations", {})[MARK] = self._source.full_name
            resolved[target.key] = _Resolved(manifest.where, target, document)
        return list(resolved.values())

    async def _resolve_when_served(self, manifests: list[Manifest], first: list[_Resolved]) -> list[_Resolved]:
        """Resolve the manifests' API targets, retrying briefly because a new CRD is not served immediately."""
        has_definitions = any(each.target.kind.kind == "CustomResourceDefinition" for each in first)
        deadline = trio.current_time() + _SERVED_SECONDS * has_definitions
        while True:
            try:
                return self._resolve(manifests)
            except SourceFailure:
                if trio.current_time() >= deadline:
                    raise
            await trio.sleep(_POLL_SECONDS)

    async def _apply_all(self, objects: list[_Resolved], errors: list[str]) -> list[Drift]:
        """Apply the objects that changed since the last sync, and return the drift that was corrected."""
        drift: list[Drift] = []
        for each in objects:
            await trio.lowlevel.checkpoint()
            stored = self._deps.store.view().stored(*each.target.key)
            before = msgspec.json.decode(stored.json) if stored is not None else None
            if before is not None and self._digests.get(each.target.key) == _digest(before):
                continue
            try:
                change = await self._apply(each, before)
            except (RequestRejected, BadRequest) as refusal:
                errors.append(f"{each.where}: {refusal.message}")
                continue
            stored = self._deps.store.view().stored(*each.target.key)
            after = self._digests[each.target.key] = _digest(msgspec.json.decode(stored.json)) if stored else b""
            if before is None or after != _digest(before):
                change = change or ("deleted" if before is None else "a field was removed")
                name = each.name
                drift.append(Drift(name.kind, name.namespace, name.name, change, to_seconds(self._deps.clock.now())))
        return drift

    def _check_unclaimed(self, resolved: _Resolved, live: Document | None) -> None:
        """Raise BadRequest if another source manages the object, since the two would keep overwriting each other."""
        manager_name = _managing_source(live)
        if manager_name and manager_name != self._source.full_name:
            other = record.read(self._deps.store.view(), record.key_of(*manager_name.partition("/")[::2]))
            if other is not None and resolved.name in other.status.objects:
                raise BadRequest("another source manages this object: remove it from one of the two")

    async def _apply(self, resolved: _Resolved, live: Document | None) -> str:
        """Apply one object and describe the fields that other managers had set. Autoscaled replicas are kept."""
        target, document, manager = resolved.target, resolved.document, f"orchestr8-source/{self._source.full_name}"
        try:
            await self._client.apply(target, document, manager, force=False)
        except RequestRejected as refusal:
            if refusal.status != 409 or not refusal.causes:
                raise
            causes = refusal.causes
        else:
            return ""
        self._check_unclaimed(resolved, live)
        view = self._deps.store.view()
        if any(each.field == ".spec.replicas" for each in causes) and is_autoscaled(view, target):
            document = {
                **document,
                "spec": {name: item for name, item in document["spec"].items() if name != "replicas"},
            }
        await self._client.apply(target, document, manager, force=True)
        managers = (each.message.removeprefix("conflict with ").partition(" using ")[0] for each in causes)
        changes = (f"{each.field.removeprefix('.')} set by {who}" for each, who in zip(causes, managers, strict=True))
        return ", ".join(changes)[:_ERROR_CHARS]

    def _stored(self, name: AppliedObject) -> tuple[ResourceTarget, StoredObject] | None:
        try:
            target = self._client.target(name.api_version, name.kind, name.namespace, name.name)
        except BadRequest:  # the kind no longer exists, so neither does the object
            return None
        stored = self._deps.store.view().stored(*target.key)
        return (target, stored) if stored is not None else None

    async def _prune(self, dropped: set[AppliedObject], wanted: set[Key], errors: list[str]) -> set[AppliedObject]:
        """Delete the objects that were removed from git, and return those that could not be deleted."""
        failed: set[AppliedObject] = set()
        for each in sorted(dropped):
            if (found := self._stored(each)) is None:
                continue
            target, stored = found
            is_ours = _managing_source(msgspec.json.decode(stored.json)) == self._source.full_name
            if not is_ours or each.kind in _NEVER_PRUNED or target.key in wanted:
                continue
            options = {"propagationPolicy": "Background", "preconditions": {"uid": stored.obj.metadata.uid}}
            try:
                await self._client.request("DELETE", target, options)
            except RequestRejected as refusal:
                if refusal.status != 404:
                    errors.append(refusal.message)
                    failed.add(each)
        return failed


def _parse(commit: Commit, path: str) -> list[Manifest]:
    try:
        manifests = [each for name, text in commit.files.items() for each in manifest_text.parse(text, name)]
        for each in manifests:
            if not each.name or not isinstance(each.document["metadata"].get("annotations") or {}, dict):
                raise ManifestError(each.where, "metadata.name is missing, or metadata.annotations is not a map")
    except ManifestError as error:
        raise SourceFailure(f"commit {commit.id[:7]}: {error.message[:_ERROR_CHARS]}", _PUSH_A_FIX) from error
    if not 0 < len(manifests) <= limits.SOURCE_OBJECTS:
        cause = f"commit {commit.id[:7]} has {len(manifests) or 'no'} objects in {path or 'any directory'}"
        raise SourceFailure(
            f"{cause}, so nothing was changed", f"push a commit with 1 to {limits.SOURCE_OBJECTS} objects"
        )
    return manifests


def _managing_source(document: Document | None) -> str:
    return str((document["metadata"].get("annotations") or {}).get(MARK, "")) if document is not None else ""


def _digest(document: Document) -> bytes:
    return hashlib.blake2b(msgspec.json.encode(authored_part(document), order="sorted"), digest_size=16).digest()
