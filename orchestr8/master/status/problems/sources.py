"""Detect git sources whose last sync failed. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.master.sources.record import all_sources
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View


def failing_sources(view: View, now: dt.datetime) -> Iterator[Problem]:
    for source in all_sources(view):
        if source.status.error:
            yield Problem(
                reason="SourceFailed",
                cause=source.status.error,
                hurts=affected_object("source", source.namespace, source.name),
                remedy=source.status.remedy,
                since=source.status.failing_since,
            )
