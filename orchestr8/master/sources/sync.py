"""Apply the objects of one commit to the cluster, with the permissions of the source's owner.

An object that was removed from git is pruned only after the other objects were applied, and only if it still has the
source's annotation and no pod needs it. The status never depends on an object that the owner may not change.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from shlex import quote

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.workloads.jobs import Job
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.sources import ownership, usage
from orchestr8.master.sources.applier import Applier, Resolved, digest_of, wait_until
from orchestr8.master.sources.claims import Claims
from orchestr8.master.sources.git import Commit
from orchestr8.master.sources.reader import SourceReader
from orchestr8.master.sources.record import AppliedObject, Drift, JobRun, PendingDeletion, SourceFailure, SourceStatus
from orchestr8.master.sources.render.messages import PUSH_A_FIX, RenderedObject
from orchestr8.master.sources.turns import ShareTurn
from orchestr8.store.command import Key
from orchestr8.util.clock import to_seconds

_DRIFTS_KEPT = 20
_ERRORS_SHOWN, _ERROR_CHARS = 3, 400
_SERVED_SECONDS = 5.0
_INSTALL_KIND = "install the kind's CustomResourceDefinition, or remove the object from git"

SaveStatus = Callable[[SourceStatus], Awaitable[None]]


class Synchronizer:
    """Syncs one source repeatedly. State kept between syncs is only a cache. ``readers`` has every source, by ID."""

    def __init__(self, deps: ApiDeps, reader: SourceReader, readers: Mapping[str, SourceReader]) -> None:
        self._deps = deps
        self._reader = reader
        self._readers = readers
        self._commit: Commit | None = None
        self._digests: dict[Key, str] = {}

    async def run(self, status: SourceStatus, save: SaveStatus, share_turn: ShareTurn) -> SourceStatus:
        """Sync once and return the new status. Raises SourceFailure if the commit cannot be read in full.

        ``save`` stores the object list before new objects are written, so that the next leader can prune them.
        """
        commit = await self._reader.newest_commit()
        if not commit.rendered.objects:
            skipped = "".join(f" ({each.reason})" for each in commit.rendered.skipped[:1])
            where = self._reader.source.spec.path or "any directory"
            raise SourceFailure(
                f"commit {commit.id[:7]} has no objects in {where}{skipped}, so nothing was changed",
                f"push a commit with 1 to {limits.SOURCE_OBJECTS} objects",
            )
        if commit is not self._commit:
            self._commit, self._digests = commit, {}
        claims = Claims(self._deps, self._reader.source, self._readers)
        return await _Sync(self._deps, self._reader, claims, commit, self._digests, status, save, share_turn).run()


class _Sync:
    """One sync. ``digests`` has the digest of each object after this commit was applied to it."""

    def __init__(
        self,
        deps: ApiDeps,
        reader: SourceReader,
        claims: Claims,
        commit: Commit,
        digests: dict[Key, str],
        status: SourceStatus,
        save: SaveStatus,
        share_turn: ShareTurn,
    ) -> None:
        self._deps = deps
        self._reader = reader
        self._claims = claims
        self._commit = commit
        self._digests = digests
        self._status = status
        self._save = save
        self._share_turn = share_turn
        self._applier = Applier(deps, reader)
        self._errors: list[str] = []
        self._users: dict[str, dict[Key, str]] = {}  # by namespace
        self._unknown: list[tuple[RenderedObject, str]] = []  # objects of kinds that the cluster does not have
        self._drift: list[Drift] = []
        self._pending: list[PendingDeletion] = []

    async def run(self) -> SourceStatus:
        objects = self._commit.rendered.objects
        first = await self._resolve([each for each in objects if each.kind in ownership.SHARED_KINDS], ())
        await self._apply_all(first)
        others = await self._resolve([each for each in objects if each.kind not in ownership.SHARED_KINDS], first)
        wanted = {each.name for each in (*first, *others)}
        dropped = await self._still_managed([each for each in self._status.objects if each not in wanted])
        await self._record(objects=tuple(sorted({*wanted, *dropped})), tools=self._commit.rendered.tools)
        await self._apply_all(others)
        keys = {each.target.key for each in others}
        kept = await self._prune({name: target for name, target in dropped.items() if target.key not in keys})
        namespace = self._reader.source.namespace
        jobs = {(each.namespace or namespace, each.name) for each in objects if each.kind == "Job"}
        return self._final_status(
            msgspec.structs.replace(
                self._status,
                objects=tuple(sorted(wanted | kept)),
                pending_deletions=tuple(self._pending),
                jobs=tuple(each for each in self._status.jobs if (each.namespace, each.name) in jobs),
            )
        )

    async def _record(self, **changes: object) -> None:
        self._status = msgspec.structs.replace(self._status, **changes)
        await self._save(self._status)

    async def _resolve(self, objects: Sequence[RenderedObject], applied: Sequence[Resolved]) -> list[Resolved]:
        """Return the objects that the owner may apply. The CRDs in ``applied`` are not served immediately."""
        definitions = [each.target.key for each in applied if each.rendered.kind == "CustomResourceDefinition"]
        await wait_until(lambda: all(map(self._is_established, definitions)), _SERVED_SECONDS)
        resolved: dict[Key, Resolved] = {}
        for each in objects:
            await trio.lowlevel.checkpoint()
            try:
                self._reader.client.target(each.api_version, each.kind, "", "")
            except BadRequest as error:
                self._unknown.append((each, f"{each.where}: {error.message}"))
                continue
            try:
                target = self._reader.target_of(each)
            except BadRequest as error:
                self._errors.append(f"{each.where}: {error.message}")
                continue
            if refusal := each.refusal or self._reader.denial("patch", target):
                self._errors.append(f"{each.where}: {refusal}")
                continue
            other = resolved.setdefault(target.key, Resolved(each, target)).rendered
            if other is not each and (each.kind not in ownership.SHARED_KINDS or other.document != each.document):
                raise self._duplicate(each, other)
        return list(resolved.values())

    def _is_established(self, key: Key) -> bool:
        stored = self._deps.store.view().stored(*key)
        return stored is None or has_condition(stored.obj, "Established")

    def _duplicate(self, one: RenderedObject, other: RenderedObject) -> SourceFailure:
        overlay = "if these are a base and its overlays, add the source again with --path set to one overlay"
        remedy = overlay if "Kustomize" in self._commit.rendered.tools else PUSH_A_FIX
        cause = f"{one.where}: the same object is also defined in {other.where}"
        return SourceFailure(f"commit {self._commit.id[:7]}: {cause}", remedy)

    async def _apply_all(self, objects: Sequence[Resolved]) -> None:
        for each in objects:
            await self._share_turn()
            try:
                await (self._apply_job(each) if each.is_job else self._apply(each))
            except (RequestRejected, BadRequest) as refusal:
                self._errors.append(f"{each.rendered.where}: {refusal.message}")

    async def _apply(self, resolved: Resolved) -> None:
        """Apply an object if it has changed since the last sync, and record the drift that this corrects."""
        key, name = resolved.target.key, resolved.name
        before, expected = await self._live_digest(key), self._digests.get(key)
        if before and before == expected:
            return
        change = await self._applier.apply(resolved, self._claims)
        after = self._digests[key] = await self._live_digest(key)
        if not before:
            change = "deleted"
        elif not change and (expected or not self._commit.rendered.tools):  # a chart may render differently each time
            change = "a field was removed"
        elif self._reader.source.spec.decryption_secret:  # a path names a list's item by one of its values
            change = re.sub(r"\[.*", "[...]", change, flags=re.DOTALL)
        if change and after != before:
            self._drift.append(Drift(name.kind, name.namespace, name.name, change, to_seconds(self._deps.clock.now())))

    async def _live_digest(self, key: Key) -> str:
        stored = self._deps.store.view().stored(*key)
        return await digest_of(stored.json) if stored is not None else ""

    async def _apply_job(self, resolved: Resolved) -> None:
        """Apply a Job, unless this version of it has already run and was cleaned up."""
        rendered, (namespace, name) = resolved.rendered, resolved.target.key[1:]
        digest = await digest_of(rendered.document, rendered.random_fields)
        run = JobRun(namespace, name, rendered.version if rendered.versioned_fields else digest)
        if run in self._status.jobs and self._deps.store.view().get(Job, namespace, name) is None:
            return
        await self._apply(resolved)
        job = self._deps.store.view().get(Job, namespace, name)
        # A Job with a TTL may finish and disappear between two syncs, so it counts as soon as it exists.
        has_run = job is None or job.spec.ttl_seconds_after_finished is not None or has_condition(job, "Complete")
        if has_run != (run in self._status.jobs):
            others = [each for each in self._status.jobs if (each.namespace, each.name) != (namespace, name)]
            await self._record(jobs=tuple(sorted([*others, run] if has_run else others)))

    async def _still_managed(self, names: Sequence[AppliedObject]) -> dict[AppliedObject, ResourceTarget]:
        """Return the objects that have this source's mark. Whether any other object exists must not show."""
        managed = {}
        for each in names:
            await trio.lowlevel.checkpoint()
            with contextlib.suppress(BadRequest):  # the kind no longer exists, so neither does the object
                target = self._reader.client.target(each.api_version, each.kind, each.namespace, each.name)
                if self._prunable_uid(target):
                    managed[each] = target
        return managed

    def _prunable_uid(self, target: ResourceTarget) -> str:
        stored = self._deps.store.view().stored(*target.key)
        if stored is None or ownership.managing_source(stored.obj.metadata) != self._reader.source.full_name:
            return ""
        return stored.obj.metadata.uid if ownership.may_prune(target.kind.kind, stored.obj.metadata) else ""

    async def _prune(self, dropped: Mapping[AppliedObject, ResourceTarget]) -> set[AppliedObject]:
        """Delete the objects that were removed from git, and return those that the source must keep track of."""
        known = {each.where for each in self._status.skipped if each.unreadable}
        for each in self._commit.rendered.skipped if dropped and self._status.commit else ():
            if each.unreadable and each.where not in known:
                self._errors.append(f"{each.reason} (nothing was deleted, because this file may have been a manifest)")
        if self._errors:
            return set(dropped)
        mistyped = {each.name for each, _ in self._unknown}  # the object may only have a wrong apiVersion or kind
        kept = set()
        # Workloads go first, so that a deleted one holds nothing back.
        for name, target in sorted(dropped.items(), key=lambda item: (item[0].kind in usage.KINDS, item[0])):
            await self._share_turn()
            try:
                if name.name in mistyped or await self._claims.has_moved(target):
                    kept.add(name)
                elif user := await self._find_user(target):
                    self._pending.append(PendingDeletion(name.kind, name.namespace, name.name, user))
                    kept.add(name)
                elif uid := self._prunable_uid(target):
                    options = {"propagationPolicy": "Background", "preconditions": {"uid": uid}}
                    await self._reader.client.request("DELETE", target, options)
            except (RequestRejected, BadRequest) as refusal:
                if not isinstance(refusal, RequestRejected) or refusal.status != 404:
                    self._errors.append(refusal.message)
                    kept.add(name)
        return kept

    async def _find_user(self, target: ResourceTarget) -> str:
        """Return a pod or workload that needs the object, or "". Those of other namespaces are not named."""
        namespace = target.key.namespace
        if target.key.kind not in usage.KINDS:
            return ""
        if namespace not in self._users:
            self._users[namespace] = {}
            for found in usage.find_users(self._deps.store.view(), namespace or None):
                for key, user in found.items():
                    self._users[namespace].setdefault(key, user if namespace else "a pod or workload")
                await trio.lowlevel.checkpoint()
        return self._users[namespace].get(target.key, "")

    def _final_status(self, status: SourceStatus) -> SourceStatus:
        commit, replace = self._commit, msgspec.structs.replace
        if commit.id == status.commit:
            status = replace(status, drift=(*self._drift, *status.drift)[:_DRIFTS_KEPT])
        elif not self._errors:
            now = to_seconds(self._deps.clock.now())
            status = replace(status, commit=commit.id, subject=commit.subject, applied_at=now, drift=())
        if not self._errors:
            tag = commit.reference[1].partition("refs/tags/")[2]
            status = replace(status, tag=tag, skipped=commit.rendered.skipped)
        errors = [*self._errors, *(message for _, message in self._unknown)]
        if not errors:
            return replace(status, error="", remedy="")
        more = f"; and {len(errors) - _ERRORS_SHOWN} more" if errors[_ERRORS_SHOWN:] else ""
        cause = f"commit {commit.id[:7]}: {'; '.join(each[:_ERROR_CHARS] for each in errors[:_ERRORS_SHOWN])}{more}"
        return replace(status, error=cause, remedy=self._remedy())

    def _remedy(self) -> str:
        if not self._errors:
            return _INSTALL_KIND
        if '" cannot ' in self._errors[0].partition('User "')[2]:
            return self._reader.permissions_remedy
        if missing := re.search(r'namespaces "([a-z0-9-]+)" not found', self._errors[0]):
            return f"orchestr8 create namespace {quote(missing[1])}  # or add the Namespace to git"
        if "may have been a manifest" in self._errors[0]:
            return "fix or remove the file; if it is not a manifest, add the source again with --replace"
        return PUSH_A_FIX
