"""The problems that depend on the nodes' trash, which is read only while the cluster's state points to it."""

from __future__ import annotations

import trio

from orchestr8.api.storage.trash_messages import TrashItem, TrashListRequest
from orchestr8.master.storage.health.backups import claimed_volumes
from orchestr8.master.storage.health.deleted_claims import deletion_problem, earlier_data, missing_claims
from orchestr8.master.storage.health.superseded import returned_nodes, superseded_problems
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.problems import Problem
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.view import View

_SURVEY_SECONDS = 1.0  # the status must not wait for a slow node
_REUSE_SECONDS = 3.0
_CLAIMS_MAX = 200


class TrashChecks:
    def __init__(self, sessions: StreamOpener) -> None:
        self._sessions = sessions
        self._items: list[TrashItem] = []
        self._subjects: object = None
        self._reuse_until = -float("inf")

    async def refresh(self, view: View) -> None:
        """Read the entries that ``problems`` needs. A node that does not respond keeps its earlier entries."""
        missing = missing_claims(view)[:_CLAIMS_MAX]
        returned = {key: names for key, each in claimed_volumes(view).items() if (names := returned_nodes(each))}
        wanted = {*missing, *returned}
        if not wanted:
            self._items, self._subjects = [], None
            return
        if (missing, returned) == self._subjects and trio.current_time() < self._reuse_until:
            return
        namespaces = {namespace for namespace, _ in wanted}
        query = TrashListRequest(namespace=namespaces.pop() if len(namespaces) == 1 else "")
        nodes = None if missing else {node for each in returned.values() for node in each}
        survey = await survey_trash(view, self._sessions, query, only_nodes=nodes, page_seconds=_SURVEY_SECONDS)
        unread = {each.entry.id: each for each in self._items if each.location in survey.problems}
        items = unread | {each.entry.id: each for each in survey.items}
        relevant = (each for each in items.values() if (each.entry.origin.namespace, each.entry.origin.claim) in wanted)
        self._items = sorted(relevant, key=lambda each: each.entry.order)
        self._subjects, self._reuse_until = (missing, returned), trio.current_time() + _REUSE_SECONDS

    def problems(self, view: View) -> list[Problem]:
        missing = missing_claims(view)[:_CLAIMS_MAX]
        deleted = (deletion_problem(*key, earlier_data(view, key, self._items)) for key in missing)
        superseded = (each for one in claimed_volumes(view).values() for each in superseded_problems(one, self._items))
        return [*filter(None, deleted), *superseded]
