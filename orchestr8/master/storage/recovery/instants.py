"""Compare the times of an application's data, and choose one instant for all of it. Pure.

A volume that does not change gets no new backup. Data therefore stands for a *span* of time, and two claims are apart
only if their spans do not overlap. Otherwise idle files with an old backup would take a database back with them.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

import msgspec

from orchestr8.api.machinery.columns import duration
from orchestr8.api.operation import CLAIM
from orchestr8.applications.boundary import DATABASE, Ref, Scope
from orchestr8.errors import Conflict
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory, RecoveryPoint
from orchestr8.store.view import View

_AGREEMENT = dt.timedelta(seconds=2)  # times are typed in whole seconds, and the archive has only those


class DataSpan(msgspec.Struct, frozen=True):
    """A claim had this data from ``at`` until at least ``until``."""

    claim: str
    at: dt.datetime
    until: dt.datetime


class ClaimPast(NamedTuple):
    """The backups and the archive of one volume, which hold its data up to ``protected_until``."""

    archive: ClaimArchive
    protected_until: dt.datetime | None

    @property
    def newest(self) -> RecoveryPoint:
        return self.archive.newest_point(self.archive.backups[-1])

    @property
    def span(self) -> DataSpan:
        return span_of(self.archive.claim, self.newest.at, self.protected_until)


class ClaimGroup(NamedTuple):
    """Claims whose data must agree, and their ``users``: one application, or several that share a claim."""

    users: tuple[Scope, ...]
    claims: tuple[str, ...]

    @property
    def title(self) -> str:
        return ", ".join(map(str, self.users)) or f"pvc/{self.claims[0]}"


def span_of(claim: str, at: dt.datetime, until: dt.datetime | None) -> DataSpan:
    return DataSpan(claim, at, max(at, until or at))


def group_of(view: View, namespace: str, claim: str) -> ClaimGroup:
    """The claims of a StatefulSet belong to its single pods, which may be copies of each other, so each stays alone."""
    boundaries = boundaries_in(view, namespace)
    users, claims, waiting = set[Scope](), {claim}, [claim]
    while waiting:
        for user in boundaries.users_of(Ref(CLAIM, waiting.pop())):
            if user.kind not in (DATABASE, "statefulset") and user not in users:
                users.add(user)
                waiting += (added := set(boundaries.of(user).claims) - claims)
                claims |= added
    return ClaimGroup(tuple(sorted(users or boundaries.users_of(Ref(CLAIM, claim)))), tuple(sorted(claims)))


def describe_gap(spans: Collection[DataSpan]) -> str:
    """Say how far apart the data of the claims is, or return "" if it has an instant in common."""
    if not spans:
        return ""
    oldest, newest = min(spans, key=lambda each: each.until), max(spans, key=lambda each: each.at)
    if (gap := newest.at - oldest.until) < _AGREEMENT:
        return ""
    return (
        f"The data of claim {oldest.claim} is {duration(gap.total_seconds())} older than that of claim {newest.claim}."
    )


def describe_agreement(spans: Collection[DataSpan]) -> str:
    """Like ``describe_gap``, but also confirm that several claims agree."""
    names = ", ".join(sorted(each.claim for each in spans))
    return describe_gap(spans) or (f"The data of claims {names} is from the same instant." if len(spans) > 1 else "")


def choose_same_instant(pasts: Collection[ClaimPast], now: dt.datetime) -> tuple[dt.datetime, list[RecoveryPoint]]:
    """Return the last instant that every claim can return to, and the data of each. Raises Conflict if there is none.

    Files that must go back can reach only a time at which the application was backed up. That moves the instant, and so
    may take other claims further back.
    """
    at = min(each.span.until for each in pasts)
    while True:
        points = [(each, point_at(each, at, now)) for each in pasts]
        earlier = [point for past, point in points if past.newest.at > at and not point.is_exact]
        limits = [point.at for point in earlier if point.backup.base is not None]  # its archive has a gap there
        if any(point.backup.base is None for point in earlier):
            limits.append(max(point.at for _, point in points if point.backup.base is None))
        if min(limits, default=at) >= at:
            return at, [point for _, point in points]
        at = min(limits)


def span_at(past: ClaimPast, point: RecoveryPoint, at: dt.datetime) -> DataSpan:
    """Return the span of the data that was chosen for an instant.

    A backup stands for the time until the next one only if that one was the response to a change.
    """
    following = next((each for each in past.archive.backups if each.at > at), None)
    is_current = past.newest.at <= at or (following is not None and following.is_continuous)
    return span_of(point.claim, point.at, at if is_current else None)


def point_at(past: ClaimPast, at: dt.datetime, now: dt.datetime) -> RecoveryPoint:
    """Return the claim's newest data from no later than this time. Raises Conflict if there is none."""
    archive = past.archive
    if past.newest.at <= at:
        return past.newest
    with suppress(Conflict):  # a backup from before the gap will do
        if (exact := DataHistory([archive], now).replay_until(at)) is not None:
            return exact
    if not (backups := [each for each in archive.backups if each.at <= at]):
        raise Conflict(
            f"claim {archive.claim} has no backup from {at.astimezone(dt.UTC):%F %T} UTC or earlier, so the data has "
            "no instant in common: omit --same-instant"
        )
    return RecoveryPoint(archive.claim, backups[-1], backups[-1].at)
