"""Find out what keeps a new digest of a followed tag from being released. Pure.

The follower (master/applications/updates.py) and `why` share this, so the explanation cannot differ from the decision.
"""

from __future__ import annotations

import datetime as dt

from orchestr8.api.application import Application, FollowedImage
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import NEEDS, REHEARSAL_IMPOSSIBLE, RELEASE, WATCH, Operation, operation_command
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.drain.window import maintenance_settings, open_since
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

_OPERATIONS_MAX = 4  # unfinished ones in the namespace, of which a popular tag could otherwise start hundreds
_RETRY_AFTER = dt.timedelta(hours=6)


def update_waits(view: View, app: Application, image: FollowedImage, now: dt.datetime, age_seconds: float) -> list[str]:
    """Return everything that the update waits for, given for how long its digest has been known."""
    meta, waits = app.obj.metadata, []
    if image.error:
        waits.append(f"a successful check of its tag ({image.error})")
    if (left := (app.updates.min_age_seconds or 0) - age_seconds) > 0 and app.updates.min_age_seconds:
        waits.append(f"its minimum age, which it reaches at {_format_time(now + dt.timedelta(seconds=left))}")
    if (window := maintenance_settings(view).window) and open_since(view, now) is None:
        waits.append(f"the maintenance window ({window})")
    last = impossible_update(view, meta)
    if last and (retry_at := past_time(last.status.updated_at, now) + _RETRY_AFTER) > now:
        waits.append(f"its next attempt at {_format_time(retry_at)}, because {last.name} could not be tried")
    return [*waits, *filter(None, [_find_operation(view, meta)])]


def impossible_update(view: View, meta: ObjectMeta) -> Operation | None:
    """Return the application's last release if it has failed through no fault of its digests."""
    targets = {f"{kind}/{meta.name}" for kind in ("deployment", "application")}
    found = (e for e in operations_in(view, meta.namespace) if e.spec.type == RELEASE and e.spec.target in targets)
    last = max(found, key=lambda each: each.status.arrival, default=None)
    return last if last and last.status.error and last.status.error.reason == REHEARSAL_IMPOSSIBLE else None


def _find_operation(view: View, meta: ObjectMeta) -> str:
    """Name an operation that concerns the application. Updates also leave room for the operations of users."""
    operations = unfinished_requests(view, meta.namespace)
    members = ApplicationMembers(view, meta.namespace, meta.name).boundary.members
    names = {meta.name, *(each.name for each in members)}
    for each in operations:
        is_changing = any((use.kind, use.name) in members and use.access != NEEDS for use in each.status.uses or ())
        if each.spec.target.rpartition("/")[2] in names or is_changing:
            cancel = operation_command("cancel", each.name, each.namespace)
            is_watch = each.spec.type == WATCH
            return f"the watch of the previous release (`{cancel}` ends it)" if is_watch else f"operation {each.name}"
    is_full = len(operations) >= _OPERATIONS_MAX
    return f"one of the {len(operations)} unfinished operations in its namespace" if is_full else ""


def _format_time(time: dt.datetime) -> str:
    return f"{time:%Y-%m-%d %H:%M} UTC"
