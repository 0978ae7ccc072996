"""Decide which notification a channel receives next. Pure.

A problem is reported once after it has lasted 30 seconds, and again after it has been resolved for a minute. A problem
that comes back is flapping. It is reported again, but then stays open until it has been absent for an hour.
An open problem is also reported again once it has needed another kind of remedy for 30 seconds.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec

from orchestr8.api.images.builds import BUILD_BLOCKING, BUILD_WAITING
from orchestr8.master.notifications.record import NotificationRecord, ReportedProblem
from orchestr8.problems import FAILURE, PROBLEMS_SHOWN, Problem, subject_of

OPEN_AFTER = dt.timedelta(seconds=30)
_OPEN_LATER = dict.fromkeys((BUILD_WAITING, BUILD_BLOCKING), dt.timedelta(minutes=10))  # shorter waits are routine
CLOSE_AFTER = dt.timedelta(minutes=1)
CLOSE_FLAPPING_AFTER = dt.timedelta(hours=1)
_FLAPS_WITHIN = dt.timedelta(hours=6)
# Applies separately to application problems and cluster problems, so that neither crowds out the other.
_OPEN_MAX = 300
_ADVICE_MAX, _ADVICE_CHARS = 5, 32  # the first bounds the alerts about a problem that alternates between causes
_NAME_CHARS = 400  # together with _OPEN_MAX, keeps a record within the size limit of a ConfigMap


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """The content of one notification, with problems keyed by ID.

    ``untold`` is the number of further open problems that do not fit in the record.

    ``failed_since`` is when deliveries to the channel started failing, if they failed before this notification.
    """

    opened: Mapping[str, Problem] = {}
    closed: Mapping[str, ReportedProblem] = {}
    logs: Mapping[str, Sequence[str]] = {}  # the last log lines of some of the opened problems
    untold: int = 0
    failed_since: dt.datetime | None = None
    is_test: bool = False


def change_times(
    before: Mapping[str, dt.datetime], record: NotificationRecord, problems: Mapping[str, Problem], now: dt.datetime
) -> dict[str, dt.datetime]:
    """Return when each reported problem disappeared, or changed. A new leader has no such times, so it waits again."""
    keys = (_change_key(id_, each, problems[id_]) if id_ in problems else id_ for id_, each in record.open.items())
    return {key: before.get(key, now) for key in keys if key}


def _change_key(id_: str, reported: ReportedProblem, problem: Problem) -> str:
    """Return "" unless the problem needs other advice than the reported one."""
    has_changed = 0 < len(reported.advice) < _ADVICE_MAX and reported.advice[-1] != _advice(problem)
    return f"{id_} {_advice(problem)}" if has_changed else ""


def _advice(problem: Problem) -> str:
    """Causes have counters and remedies have pod names, but another command means that the cause is another."""
    return " ".join(problem.remedy.split()[:2])[:_ADVICE_CHARS]


def next_notice(
    record: NotificationRecord, problems: Mapping[str, Problem], changed_at: Mapping[str, dt.datetime], now: dt.datetime
) -> Notice | None:
    """Return the notice that is due, if any. ``problems`` are those that the channel subscribes to, worst first."""
    closed = {
        id_: reported
        for id_, reported in record.open.items()
        if abs(now - changed_at.get(id_, now)) >= (CLOSE_FLAPPING_AFTER if reported.is_back else CLOSE_AFTER)
    }
    still_open = [reported for id_, reported in record.open.items() if id_ not in closed]
    per_reason = Counter((_namespace(reported), reported.reason) for reported in still_open)
    per_scope = Counter(bool(_namespace(reported)) for reported in still_open)
    opened, untold = {}, 0
    for id_, problem in problems.items():
        if id_ in record.open:
            has_changed = abs(now - changed_at.get(_change_key(id_, record.open[id_], problem), now)) >= OPEN_AFTER
            if has_changed or problem.severity == FAILURE != record.open[id_].severity:
                opened[id_] = problem
        # A node's clock may be ahead.
        elif problem.since is None or abs(now - problem.since) >= _OPEN_LATER.get(problem.reason, OPEN_AFTER):
            namespace = problem.subject.namespace
            if per_scope[bool(namespace)] >= _OPEN_MAX or (
                namespace and per_reason[namespace, problem.reason] >= PROBLEMS_SHOWN
            ):
                untold += 1
                continue
            opened[id_] = problem
            per_reason[namespace, problem.reason] += 1
            per_scope[bool(namespace)] += 1
    if not (opened or closed or record.failure):
        return None
    failed_since = record.failure.since if record.failure is not None else None
    return Notice(opened=opened, closed=closed, untold=untold, failed_since=failed_since)


def after_delivery(record: NotificationRecord, notice: Notice, now: dt.datetime) -> NotificationRecord:
    """Return the channel's record after the notice has been delivered."""
    recently_closed = {id_: at for id_, at in record.closed.items() if abs(now - at) < _FLAPS_WITHIN}
    still_open = {id_: reported for id_, reported in record.open.items() if id_ not in notice.closed}
    for id_, problem in notice.opened.items():
        earlier = still_open[id_].advice if id_ in still_open else ()
        still_open[id_] = ReportedProblem(
            reason=problem.reason[:64],
            hurts=problem.hurts[:_NAME_CHARS],
            severity=problem.severity,
            since=problem.since or now,
            is_back=id_ in recently_closed,
            advice=(*earlier, _advice(problem))[-_ADVICE_MAX:],
        )
    closed = [(id_, at) for id_, at in recently_closed.items() if id_ not in notice.closed] + [
        (e, now) for e in notice.closed
    ]
    return NotificationRecord(open=still_open, closed=dict(closed[-2 * _OPEN_MAX :]), sent_at=now)


def _namespace(reported: ReportedProblem) -> str:
    return subject_of(reported.hurts).namespace
