"""Give an application that returns the record of its versions, so that no deploy repeats a rolled-back migration."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from functools import partial

import msgspec
import trio
from msgspec.structs import replace

from orchestr8.api.application import STORED_KIND, ApplicationStatus
from orchestr8.master.applications.released_versions import with_earlier_versions
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.entry import DELETED
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.past.versions import read_revisions
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.store.command import Key
from orchestr8.store.view import View

_ADOPTION_SECONDS, _POLL_SECONDS = 10.0, 0.05


class _Deleted(msgspec.Struct):
    status: ApplicationStatus = msgspec.field(default_factory=ApplicationStatus)


async def restore_version_record(api: RequesterApi, name: str, since: dt.datetime) -> None:
    """The record went with the Application, if that was deleted after ``since``. The leader creates a new one."""
    entries = (await read_revisions(api)).of(Key(STORED_KIND, api.namespace, name))
    for entry in (each for each in reversed(entries) if each.reason == DELETED and each.time >= since):
        record = msgspec.json.decode(entry.before, type=_Deleted).status.released_versions
        with trio.move_on_after(_ADOPTION_SECONDS):
            while record and find_application(api.view, api.namespace, name) is None:  # noqa: ASYNC110 - it is brief
                await trio.sleep(_POLL_SECONDS)
        await propose_steps(api.deps, partial(_record_step, api.namespace, name, record))


def _record_step(namespace: str, name: str, earlier: Mapping[str, str], view: View) -> TransactionStep | None:
    if (app := find_application(view, namespace, name)) is None:
        return None
    if (record := with_earlier_versions(app.status.released_versions, earlier)) == app.status.released_versions:
        return None
    changed = app.with_status(replace(app.status, released_versions=record))
    return TransactionStep((unchanged(app.obj),), (put(changed.obj),))
