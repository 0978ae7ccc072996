"""Pause the branch that an application follows, because its next release would take the rewind back."""

from __future__ import annotations

import datetime as dt

from msgspec.structs import replace

from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.deleted_sources import Reverter, deleted_source, restored_source, source_refusal
from orchestr8.master.history.entry import DELETED
from orchestr8.master.history.ledger import Ledger
from orchestr8.master.sources import record
from orchestr8.master.sources.branches import cancel_pushes_step, combined_step, write_step
from orchestr8.master.sources.record import Source
from orchestr8.master.state.batches import TransactionStep
from orchestr8.store.view import View


def pause_step(api: RequesterApi, name: str, view: View) -> TransactionStep | None:
    source = record.read(view, record.key_of(api.namespace, name))
    if source is None or source.application is None:
        return None
    return combined_step(write_step(api.deps, view, paused(source)), cancel_pushes_step(view, api.namespace, name))


def find_branch(api: RequesterApi, revisions: Ledger, name: str, at: dt.datetime) -> Source | None:
    """Return the application's source, also if it was deleted since ``at`` and may return."""
    key = record.key_of(api.namespace, name)
    namespace = api.view.stored("Namespace", "", api.namespace)
    source = record.read(api.view, key)
    entry = next((each for each in revisions.of(key) if each.reason == DELETED and each.time > at), None)
    if source is None and entry and namespace and (deleted := deleted_source(entry, namespace.obj.metadata.uid)):
        user = Reverter(api.identity, api.deps.trust.revoked, api.deps.clock.now())
        if refusal := source_refusal(deleted, user, api.view):
            api.warn(f"the deleted git source {name} stays deleted: {refusal}")
        else:
            source = restored_source(deleted, user, api.view, api.deps.names.uid())
    return source if source and source.application else None


def paused(source: Source) -> Source:
    assert source.application is not None
    return replace(source, application=replace(source.application, paused_generation=source.application.generation))
