"""Serve /orchestr8/v1/history: timelines, the revisions of an object, their differences, and reverts.

The query names the object by ``resource``, ``namespace`` and ``name``. A revert is planned by GET, and carried out by
a POST that names the plan, through the API and with the caller's own rights.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import differences
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.messages import HttpError, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.history import timeline
from orchestr8.master.history.access import Reader, find_kind, names_of, right_to
from orchestr8.master.history.ledger import HistoryEntry, oldest_kept_millis
from orchestr8.master.history.recorder import History
from orchestr8.master.history.revert import RevertPlan, RevertStep, choose, find_revision, plan_revert
from orchestr8.store.command import Key

_PAGE, _PAGE_MAX = 100, 1_000
_SHOWN_BYTES = 1 * limits.MIB  # of the objects in one plan; of further ones only the names are shown
_MANAGER = "fieldManager=orchestr8-revert"
_WORK_SECONDS = limits.HTTP_REQUEST_SECONDS * 2 / 3  # then a revert answers with what is left
_SERVED_SECONDS, _LOOK_SECONDS = 5.0, 0.1  # a definition that has just come back is served a moment later
_ATTEMPTS = 5


async def answer(history: History, deps: ApiDeps, call: Call) -> Response:
    method = "GET" if call.request.method == "HEAD" else call.request.method
    if call.rest not in (["timeline"], ["revisions"], ["diff"], ["object"], ["revert"]):
        raise NotFound("the history has timeline, revisions, diff, object and revert")
    if method != "GET" and (method, call.rest) != ("POST", ["revert"]):
        raise HttpError(405, "MethodNotAllowed", "only a revert is sent by POST; all else is read by GET")
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    await history.catch_up()
    question = _Question(history, deps, call)
    match call.rest:
        case ["timeline"]:
            value = await question.timeline()
        case ["revisions"]:
            value = await question.own_revisions()
        case ["diff"]:
            value = await question.diff()
        case ["object"]:
            entry = question.revision()
            return Response(body=entry.after or entry.before)
        case _:
            value = await (question.preview() if method == "GET" else question.revert())
    return json_response(value)


class _Question:
    def __init__(self, history: History, deps: ApiDeps, call: Call) -> None:
        """Find the object that the query names, if any. Raises BadRequest, NotFound and Forbidden."""
        self._history, self._deps, self._call, self._query = history, deps, call, call.request.query
        self._oldest_millis = oldest_kept_millis(deps.clock.now())
        resource, namespace, name = map(self._query.text, ("resource", "namespace", "name"))
        self._after = self._query.number("after") or 0
        self._subject: Key | None = None
        self._label = ""
        if resource or name:
            names = find_kind(resource, deps.store.view())
            if not name or (names.namespaced and not namespace):
                raise BadRequest(f"give the {'namespace and ' if names.namespaced else ''}name of the {names.kind}")
            self._subject = Key(names.stored, namespace if names.namespaced else "", name)
            self._label = f"{names.kind.lower()} {name[:253]}"
            call.require(right_to("get", names, self._subject))

    def _reader(self) -> Reader:
        return Reader(self._call.may, self._deps.store.view(), self._history.revisions, self._subject)

    def revisions(self) -> list[HistoryEntry]:
        """Return the revisions of the object that the caller may see, oldest first."""
        if self._subject is None:
            raise BadRequest("name an object by resource, namespace and name")
        reader, entries = self._reader(), self._history.revisions.of(self._subject)
        return [each for each in entries if each.unix_millis >= self._oldest_millis and reader.sees(each)]

    def revision(self) -> HistoryEntry:
        number = self._query.number("revision")
        if number is None:
            raise BadRequest("give the number of a revision")
        return find_revision(self.revisions(), self._label, number)

    async def timeline(self) -> dict[str, Any]:
        only, namespace = self._query.text("only"), self._query.text("namespace")
        if only not in timeline.FILTERS:
            raise BadRequest(f"only={only[:100]}: give changes, deletions or warnings")
        subject = self._subject or (Key("Namespace", "", namespace) if namespace else None)
        history, reader, is_wanted = self._history, self._reader(), timeline.FILTERS[only]
        entries = timeline.entries_about(
            subject, self._after, history.revisions, history.notes, self._deps.store.view()
        )
        return await self._page(
            each
            for each in entries
            if is_wanted(each) and each.unix_millis >= self._oldest_millis and reader.sees(each)
        )

    async def own_revisions(self) -> dict[str, Any]:
        return await self._page(each for each in reversed(self.revisions()) if each.revision > self._after)

    async def _page(self, newest_first: Iterable[HistoryEntry]) -> dict[str, Any]:
        """Return the entries that ``before`` and ``limit`` choose, and how complete the history is."""
        before, limit = self._query.number("before"), self._query.number("limit") or _PAGE
        if limit > _PAGE_MAX:
            raise BadRequest(f"limit={limit}: at most {_PAGE_MAX}; ask for the rest with before=")
        history, view = self._history, self._deps.store.view()
        found = list(islice((each for each in newest_first if not before or each.revision < before), limit + 1))
        rows = []
        for entry in found[:limit]:
            names = names_of(entry.key.kind, view)
            rows.append((entry, names, timeline.deleted_with(entry, history.revisions, names.resource)))
        cut = [ledger.complete_since for ledger in (history.revisions, history.notes) if ledger.is_full]
        size_bytes = sum(entry.size_bytes for entry, _, _ in rows)
        return {
            "revision": history.revision,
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
            return differences.as_texts(before, after)

        return dict(zip(("before", "after"), await run_in_thread_if_large(entry.size_bytes, texts), strict=True))

    # -- reverts --------------------------------------------------------------------------------------

    def _plan(self) -> RevertPlan:
        to, before = self._query.number("to"), self._query.number("before")
        if to is not None and before is not None:
            raise BadRequest("give either to or before")
        entry, json = choose(self.revisions(), self._label, to=to, before=before)
        return plan_revert(entry, json, self._history.revisions, self._deps.store.view(), self._reader())

    async def preview(self) -> dict[str, Any]:
        """Return the plan with each step's difference, and what the server's dry run says of it."""
        plan, steps, shown_bytes = self._plan(), [], 0
        for step in plan.steps:
            shown = _named(step) | {"before": "", "after": "", "problem": ""}
            if not self._call.may(step.right):
                shown["problem"] = f"you may not {step.right.verb} {step.names.resource} here"
            elif shown_bytes < _SHOWN_BYTES and not step.waits:
                _, shown["problem"] = await self._send(step, dry_run=True)
            if shown_bytes < _SHOWN_BYTES and self._call.may(right_to("get", step.names, step.key)):
                size_bytes = len(msgspec.json.encode(step.wanted))
                shown_bytes += size_bytes
                texts = await run_in_thread_if_large(size_bytes, partial(differences.as_texts, step.live, step.wanted))
                shown["before"], shown["after"] = texts
            steps.append(shown)
        return {"plan": plan.id, "revision": plan.entry.revision, "steps": steps, "notes": plan.notes}

    async def revert(self) -> dict[str, Any]:
        """Carry out the plan that the caller was shown. A step that fails stops only those that wait for it."""
        deadline = trio.current_time() + _WORK_SECONDS
        for _ in range(_ATTEMPTS):
            plan = self._plan()
            if plan.id != self._query.text("plan"):
                raise Conflict(f"{self._label} has changed since the difference was shown: look at it again")
            if not plan.steps:
                return {"steps": []}
            status, first_problem = await self._send(plan.steps[0])
            if (status, plan.steps[0].method) != (409, "PUT"):
                break  # else only its status may have changed meanwhile
        results = [_named(plan.steps[0]) | {"problem": first_problem}]
        served_by = trio.current_time() + _SERVED_SECONDS
        for step in plan.steps[1:]:
            if step.waits and first_problem:
                problem = f"not tried without {self._label}"
            elif trio.current_time() > deadline:
                problem = "not reached in time: revert once more"
            else:
                status, problem = await self._send(step)
                while status == 404 and step.waits and trio.current_time() < served_by:
                    await trio.sleep(_LOOK_SECONDS)
                    status, problem = await self._send(step)
            results.append(_named(step) | {"problem": problem})
        return {"steps": results}

    async def _send(self, step: RevertStep, *, dry_run: bool = False) -> tuple[int, str]:
        """Send a step as the caller, and return the status with the server's objection, if any."""
        query = f"{_MANAGER}&dryRun=All" if dry_run else _MANAGER
        response = await self._call.api(
            step.method, step.path, query, msgspec.json.encode(step.body), step.content_type
        )
        assert isinstance(response, Response)
        return response.status, "" if response.status < 300 else msgspec.json.decode(response.body)["message"]


def _named(step: RevertStep) -> dict[str, str]:
    return {
        "action": "create" if step.live is None else "update",
        "kind": step.names.kind,
        "namespace": step.key.namespace,
        "name": step.key.name,
    }
