"""Serve /orchestr8/v1/history: timelines, the revisions of an object, diffs and reverts.

The query selects the object by ``resource``, ``namespace`` and ``name``. A GET plans a revert, and a POST with the
plan's ID applies it, through the API and with the caller's own permissions.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import TrashListRequest, TrashSurvey
from orchestr8.errors import BadRequest, Conflict, Forbidden, LimitExceeded, NotFound
from orchestr8.manifests import diff as differences
from orchestr8.master.access.operation_requests import ACTING_REVERT
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.budget import hold_memory
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.messages import HttpError, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.history import timeline
from orchestr8.master.history.access import Reader, find_kind, names_of, required_permission
from orchestr8.master.history.deleted_sources import SOURCE, Reverter, restored_source
from orchestr8.master.history.entry import HistoryEntry
from orchestr8.master.history.ledger import MAX_REVISION, retention_cutoff_millis
from orchestr8.master.history.recorder import History
from orchestr8.master.history.released_specs import is_deleted_application
from orchestr8.master.history.rescue import rescuable_claim, without_deletion
from orchestr8.master.history.revert import (
    RevertPlan,
    RevertStep,
    add_sources,
    choose,
    find_revision,
    plan_rescue,
    plan_revert,
    trash_query,
)
from orchestr8.master.sources.record import Source
from orchestr8.master.sources.route import restore_source
from orchestr8.master.state.batches import put, unchanged
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.command import Key, Txn
from orchestr8.store.view import View

SurveyTrash = Callable[[View, StreamOpener, TrashListRequest], Awaitable[TrashSurvey]]
_PAGE, _PAGE_MAX = 100, 1_000
_SHOWN_BYTES = 1 * limits.MIB  # total size of the objects in one preview; further objects are listed by name only
_MANAGER = "fieldManager=orchestr8-revert"
_WORK_SECONDS = limits.HTTP_REQUEST_SECONDS * 2 / 3  # after this, a revert responds and lists the remaining steps
_SERVED_SECONDS, _POLL_SECONDS = 5.0, 0.1  # a restored CRD is not served immediately
_ATTEMPTS = 5
_AUTHOR_CHARS = 256
_MEMORY_PER_BYTE = 4  # of JSON, once it is decoded
_CLAIM = "PersistentVolumeClaim"


async def answer(history: History, survey_trash: SurveyTrash, deps: ApiDeps, call: Call) -> Response:
    method = "GET" if call.request.method == "HEAD" else call.request.method
    if call.rest not in (["timeline"], ["revisions"], ["diff"], ["object"], ["revert"]):
        raise NotFound("unknown history endpoint: use timeline, revisions, diff, object or revert")
    if method != "GET" and (method, call.rest) != ("POST", ["revert"]):
        raise HttpError(405, "MethodNotAllowed", "the history supports only GET, and POST for a revert")
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    await history.catch_up()
    request = _HistoryRequest(history, survey_trash, deps, call)
    match call.rest:
        case ["timeline"]:
            value = await request.timeline()
        case ["revisions"]:
            value = await request.own_revisions()
        case ["diff"]:
            value = await request.diff()
        case ["object"]:
            entry = request.revision()
            return Response(body=entry.after or entry.before)
        case _:
            value = await (request.preview() if method == "GET" else request.revert())
    return json_response(value)


class _HistoryRequest:
    def __init__(self, history: History, survey_trash: SurveyTrash, deps: ApiDeps, call: Call) -> None:
        """Resolve the object that the query selects, if any. Raises BadRequest, NotFound and Forbidden."""
        self._history, self._deps, self._call, self._query = history, deps, call, call.request.query
        self._survey_trash = survey_trash
        self._slice = TimeSlice(deps.clock.processor_seconds)
        self._oldest_millis = retention_cutoff_millis(deps.clock.settled_now())
        resource, namespace, name = map(self._query.text, ("resource", "namespace", "name"))
        self._after = self._query.number("after") or 0
        self._subject: Key | None = None
        self._label = ""
        if resource or name:
            names = find_kind(resource, deps.store.view())
            if not name or (names.namespaced and not namespace):
                raise BadRequest(f"specify the {'namespace and ' if names.namespaced else ''}name of the {names.kind}")
            self._subject = Key(names.stored, namespace if names.namespaced else "", name)
            self._label = f"{names.kind.lower()} {name[:253]}"
            call.require(required_permission("get", names, self._subject))

    def _reader(self) -> Reader:
        return Reader(self._call.may, self._deps.store.view(), self._history.revisions, self._subject)

    def revisions(self) -> list[HistoryEntry]:
        """Return the revisions of the object that the caller may see, oldest first."""
        if self._subject is None:
            raise BadRequest("specify an object with resource, namespace and name")
        reader, entries = self._reader(), self._history.revisions.of(self._subject)
        return [each for each in entries if each.unix_millis >= self._oldest_millis and reader.sees(each)]

    def revision(self) -> HistoryEntry:
        number = self._query.number("revision")
        if number is None:
            raise BadRequest("specify a revision number")
        return find_revision(self.revisions(), self._label, number)

    async def timeline(self) -> dict[str, Any]:
        only, namespace = self._query.text("only"), self._query.text("namespace")
        if only not in timeline.FILTERS:
            raise BadRequest(f"only={only[:100]}: must be changes, deletions or warnings")
        subject = self._subject or (Key("Namespace", "", namespace) if namespace else None)
        history, reader, is_wanted = self._history, self._reader(), timeline.FILTERS[only]
        view = self._deps.store.view()
        candidates = timeline.candidate_entries(
            subject, self._after, self._until, history.revisions, history.notes, view
        )

        def is_shown(entry: HistoryEntry) -> bool:
            is_kept = entry.unix_millis >= self._oldest_millis
            return is_kept and timeline.is_about(subject, entry) and is_wanted(entry) and reader.sees(entry)

        return await self._page(candidates, is_shown)

    async def own_revisions(self) -> dict[str, Any]:
        return await self._page(reversed(self.revisions()), lambda entry: self._after < entry.revision <= self._until)

    @property
    def _until(self) -> int:
        return (self._query.number("before") or MAX_REVISION) - 1

    async def _page(
        self, newest_first: Iterable[HistoryEntry], is_shown: Callable[[HistoryEntry], bool]
    ) -> dict[str, Any]:
        """Return up to ``limit`` entries, and information on how complete the history is."""
        limit = self._query.number("limit") or _PAGE
        if limit > _PAGE_MAX:
            raise BadRequest(f"limit={limit}: must be at most {_PAGE_MAX}; use before= to get the next page")
        history = self._history
        revision = history.revision  # entries that are recorded during a pause belong to the next poll
        found = []
        for entry in newest_first:
            if is_shown(entry):
                hold_memory(entry.size_bytes)
                found.append(entry)
                if len(found) > limit:
                    break
            await self._slice.pause_if_due()
        view = self._deps.store.view()
        rows = []
        for entry in found[:limit]:
            names = names_of(entry.key.kind, view)
            rows.append((entry, names, timeline.deleted_with(entry, history.revisions, names.resource)))
        cut = [ledger.complete_since for ledger in (history.revisions, history.notes) if ledger.is_full]
        size_bytes = sum(entry.size_bytes for entry, _, _ in rows)
        return {
            "revision": revision,
            "next": found[limit - 1].revision if len(found) > limit else None,
            "keptDays": limits.REVISIONS_KEEP_SECONDS // 86_400,
            "fullSince": max(cut, default=None),
            "isFetching": bool(history.gaps),
            "entries": await run_in_thread_if_large(size_bytes, lambda: [timeline.describe(*row) for row in rows]),
        }

    async def diff(self) -> dict[str, str]:
        entry = self.revision()

        def texts() -> tuple[str, str]:
            before, after = (msgspec.json.decode(json) if json else None for json in (entry.before, entry.after))
            return differences.as_yaml_pair(before, after)

        return dict(zip(("before", "after"), await run_in_thread_if_large(entry.size_bytes, texts), strict=True))

    # -- reverts --------------------------------------------------------------------------------------

    async def _plan(self) -> RevertPlan:
        to, before = self._query.number("to"), self._query.number("before")
        if to is not None and before is not None:
            raise BadRequest("specify either to or before, not both")
        if self._subject is not None and (claim := rescuable_claim(self._deps.store.view(), self._subject)):
            names = names_of(_CLAIM, self._deps.store.view())
            self._call.require(required_permission("create", names, self._subject))  # as for a claim that is gone
            return plan_rescue(claim, self._deps.store.view())
        entry, json = choose(self.revisions(), self._label, self._deps.store.view(), to=to, before=before)
        # The view is older than the survey, so a volume that moves to the trash meanwhile appears in one of them.
        view, trash = self._deps.store.view(), TrashSurvey()
        if (query := trash_query(entry, json)) is not None:
            trash = await self._survey_trash(view, self._deps.sessions, query)
        revisions, reader = self._history.revisions, self._reader()
        plan = await plan_revert(entry, json, revisions, view, reader, trash, self._pause)
        await add_sources(plan, revisions, view, reader, self._reverter(), self._pause)
        return plan

    def _reverter(self) -> Reverter:
        return Reverter(self._call.identity, self._deps.trust.revoked, self._deps.clock.now())

    async def _pause(self, json_bytes: int) -> None:
        hold_memory(_MEMORY_PER_BYTE * json_bytes)
        await self._slice.pause_if_due()

    async def preview(self) -> dict[str, Any]:
        """Return the plan with each step's diff and the result of its server-side dry run."""
        plan, steps, shown_bytes = await self._plan(), [], 0
        if is_deleted_application(plan.entry):
            return {"rewindTo": plan.entry.time, "steps": [], "notes": []}
        for step in plan.steps:
            await self._slice.pause_if_due()
            shown = _describe_step(step) | {"before": "", "after": "", "problem": ""}
            if not self._call.may(step.right):
                shown["problem"] = f"you do not have permission to {step.right.verb} {step.names.resource} here"
            elif shown_bytes < _SHOWN_BYTES and not step.waits:
                _, shown["problem"] = await self._send(step, dry_run=True)
            if shown_bytes < _SHOWN_BYTES and self._call.may(required_permission("get", step.names, step.key)):
                size_bytes = len(msgspec.json.encode((step.live, step.wanted)))
                shown_bytes += size_bytes
                texts = await run_in_thread_if_large(
                    size_bytes, partial(differences.as_yaml_pair, step.live, step.wanted)
                )
                shown["before"], shown["after"] = texts
            steps.append(shown)
        return {
            "plan": await plan.digest(self._pause),
            "revision": plan.entry.revision,
            "steps": steps,
            "notes": plan.notes,
        }

    async def revert(self) -> dict[str, Any]:
        """Apply the plan that the caller previewed. A failed step blocks only the steps that depend on it."""
        deadline = trio.current_time() + _WORK_SECONDS
        for _ in range(_ATTEMPTS):
            plan = await self._plan()
            if is_deleted_application(plan.entry):
                raise Conflict(f"{self._label} was deleted, so only a rewind to {plan.entry.time} brings it back")
            if await plan.digest(self._pause) != self._query.text("plan"):
                raise Conflict(f"{self._label} has changed since the diff was shown: review it again")
            if not plan.steps:
                return {"steps": []}
            status, first_problem = await self._send(plan.steps[0])
            if (status, plan.steps[0].method) != (409, "PUT"):
                break  # after a conflict, retry: only the object's status may have changed
        results = [_describe_step(plan.steps[0]) | {"problem": first_problem}]
        served_by = trio.current_time() + _SERVED_SECONDS
        is_claim_missing = bool(first_problem) and plan.steps[0].key.kind == _CLAIM
        for step in plan.steps[1:]:
            await self._slice.pause_if_due()
            if step.waits and first_problem:
                problem = f"skipped because {self._label} was not restored"
            elif is_claim_missing and step.key.kind in ("StatefulSet", SOURCE):
                problem = f"skipped because a claim was not restored, and the {step.key.kind} could create an empty one"
            elif trio.current_time() > deadline:
                problem = "skipped because the request timed out: run the revert again"
            else:
                status, problem = await self._send(step)
                while status == 404 and step.waits and trio.current_time() < served_by:
                    await trio.sleep(_POLL_SECONDS)
                    status, problem = await self._send(step)
            is_claim_missing |= bool(problem) and step.key.kind == _CLAIM
            results.append(_describe_step(step) | {"problem": problem})
        return {"steps": results}

    async def _send(self, step: RevertStep, *, dry_run: bool = False) -> tuple[int, str]:
        """Send a step as the caller, and return the HTTP status and the error message, if any."""
        if step.source is not None:
            return (200, "") if dry_run else await self._restore_source(step.source)
        query = f"{_MANAGER}&dryRun=All" if dry_run or step.rescues else _MANAGER
        body = step.body if dry_run else step.approved_body(self._deps.store.view())
        data = msgspec.json.encode(body)
        response = await self._call.api(step.method, step.path, query, data, step.content_type, acting=ACTING_REVERT)
        assert isinstance(response, Response)
        if response.status >= 300:
            return response.status, msgspec.json.decode(response.body)["message"]
        return await self._rescue(step.rescues) if step.rescues and not dry_run else (response.status, "")

    async def _restore_source(self, source: Source) -> tuple[int, str]:
        restored = restored_source(source, self._reverter(), self._deps.store.view(), self._deps.names.uid())
        try:
            await restore_source(self._deps, self._call.identity, restored)
        except (Conflict, Forbidden, LimitExceeded, NotFound) as error:
            return 409, error.message
        return 200, ""

    async def _rescue(self, claim: PersistentVolumeClaim) -> tuple[int, str]:
        deps, author = self._deps, self._call.identity.user[:_AUTHOR_CHARS]
        write = put(without_deletion(deps.store.view(), claim))
        try:
            await deps.store.propose(Txn(deps.names.uid(), (unchanged(claim),), (write,), author=author))
        except Conflict as error:
            await deps.store.read_barrier()
            return 409, error.message
        return 200, ""


def _describe_step(step: RevertStep) -> dict[str, str]:
    return {
        "action": "create" if step.live is None else "update",
        "kind": step.names.kind,
        "namespace": step.key.namespace,
        "name": step.key.name,
    }
