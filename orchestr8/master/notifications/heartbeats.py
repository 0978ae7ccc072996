"""Decide whether a heartbeat channel is called, and what is recorded about it. Pure.

An outside service alerts when the calls stop, which also works when no master is left to send an alert. The record
changes only with the channel's state, because an idle cluster writes nothing.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable

from orchestr8.master.notifications.decide import OPEN_AFTER
from orchestr8.master.notifications.record import ChannelFailure, NotificationRecord
from orchestr8.problems import Problem

INTERVAL_SECONDS = 60
_REPORTED_AFTER = dt.timedelta(minutes=3)  # about as long as the retries of an alert
_REASON_CHARS = 400


def pause_reason(failures: Iterable[Problem], now: dt.datetime) -> str:
    """Name a failure that has lasted long enough for an alert, or return ""."""
    lasting = (each for each in failures if each.since is None or abs(now - each.since) >= OPEN_AFTER)
    return min((f"{each.hurts} has the failure {each.reason}"[:_REASON_CHARS] for each in lasting), default="")


def after_call(record: NotificationRecord, failure: ChannelFailure | None, now: dt.datetime) -> NotificationRecord:
    """Return the record after a call. ``failure`` is set if it failed, with the time of the first failure in a row."""
    if failure is None:
        is_unchanged = record.sent_at is not None and record == NotificationRecord(sent_at=record.sent_at)
        return record if is_unchanged else NotificationRecord(sent_at=now)
    is_reported = record.failure is not None or abs(now - failure.since) >= _REPORTED_AFTER
    return NotificationRecord(failure=failure, sent_at=record.sent_at) if is_reported else record
