"""Decide what a channel is told next. Pure.

A problem is told once, when it has lasted a moment, and once more when it has been gone for a minute. One that comes
back is flapping: it is told again, but then counts as open until it has stayed away for an hour.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Mapping

import msgspec

from orchestr8.master.notifications.record import NotificationRecord, Told
from orchestr8.problems import FAILURE, PROBLEMS_SHOWN, Problem, subject_of

OPEN_AFTER = dt.timedelta(seconds=30)
CLOSE_AFTER = dt.timedelta(minutes=1)
CLOSE_FLAPPING_AFTER = dt.timedelta(hours=1)
_FLAPS_WITHIN = dt.timedelta(hours=6)
_OPEN_MAX = 300  # of applications, and as many of the cluster itself, so that these cannot crowd those out
_NAME_CHARS = 400  # with _OPEN_MAX this keeps a record within the size of a ConfigMap


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """Holds one message's content, problems by their ids.

    ``untold``: how many more are open for which the record has no room. ``failed_since``: until this message, the
    channel has been failing.
    """

    opened: Mapping[str, Problem] = {}
    closed: Mapping[str, Told] = {}
    untold: int = 0
    failed_since: dt.datetime | None = None
    is_test: bool = False


def absences(
    before: Mapping[str, dt.datetime], record: NotificationRecord, problems: Mapping[str, Problem], now: dt.datetime
) -> dict[str, dt.datetime]:
    """Return since when each problem that was told is gone. A new leader begins with none, and so waits anew."""
    return {id_: before.get(id_, now) for id_ in record.open if id_ not in problems}


def next_notice(
    record: NotificationRecord, problems: Mapping[str, Problem], gone_since: Mapping[str, dt.datetime], now: dt.datetime
) -> Notice | None:
    """Return what is due. ``problems``: those that the channel wants, worst first."""
    closed = {
        id_: told
        for id_, told in record.open.items()
        if now - gone_since.get(id_, now) >= (CLOSE_FLAPPING_AFTER if told.is_back else CLOSE_AFTER)
    }
    staying = [told for id_, told in record.open.items() if id_ not in closed]
    alike = Counter((_namespace(told), told.reason) for told in staying)
    of_side = Counter(bool(_namespace(told)) for told in staying)
    opened, untold = {}, 0
    for id_, problem in problems.items():
        if id_ in record.open:
            if problem.severity == FAILURE != record.open[id_].severity:
                opened[id_] = problem
        elif problem.since is None or abs(now - problem.since) >= OPEN_AFTER:  # a node's clock may be ahead
            namespace = problem.subject.namespace
            if of_side[bool(namespace)] >= _OPEN_MAX or (
                namespace and alike[namespace, problem.reason] >= PROBLEMS_SHOWN
            ):
                untold += 1
                continue
            opened[id_] = problem
            alike[namespace, problem.reason] += 1
            of_side[bool(namespace)] += 1
    if not (opened or closed or record.failure):
        return None
    failed_since = record.failure.since if record.failure is not None else None
    return Notice(opened=opened, closed=closed, untold=untold, failed_since=failed_since)


def after_delivery(record: NotificationRecord, notice: Notice, now: dt.datetime) -> NotificationRecord:
    """Return the record of a channel that has taken the notice."""
    lately = {id_: at for id_, at in record.closed.items() if now - at < _FLAPS_WITHIN}
    still_open = {id_: told for id_, told in record.open.items() if id_ not in notice.closed}
    for id_, problem in notice.opened.items():
        still_open[id_] = Told(
            reason=problem.reason[:64],
            hurts=problem.hurts[:_NAME_CHARS],
            severity=problem.severity,
            since=problem.since or now,
            is_back=id_ in lately,
        )
    closed = [(id_, at) for id_, at in lately.items() if id_ not in notice.closed] + [(e, now) for e in notice.closed]
    return NotificationRecord(open=still_open, closed=dict(closed[-2 * _OPEN_MAX :]), sent_at=now)


def _namespace(told: Told) -> str:
    return subject_of(told.hurts).namespace
