"""Report the Services outside any application whose sites respond with many errors.

The verdict is computed from the nodes' history alone, so all masters agree on it, and a new leader needs no state.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Mapping, Sequence

import trio

from orchestr8.api.network.service import Service
from orchestr8.api.network.site_traffic import ERRORS, REQUESTS, add_rows
from orchestr8.applications.boundary import application_of
from orchestr8.master.ingress.traffic.gathering import GatheredTraffic, gather_traffic, proxy_nodes, sites_params
from orchestr8.master.policy.host_names.approvals import namespace_uid
from orchestr8.master.state.application_members import find_application
from orchestr8.problems import Problem, affected_object
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.view import View

_MINUTES = 30
_WINDOW_MINUTES = 5
_OPEN_SHARE, _CLOSE_SHARE = 0.05, 0.02  # they differ, so that a rate near the limit does not flap
_REQUESTS_MIN, _ERRORS_MIN = 20, 10
_FAILING_MINUTES_MIN = 3  # one short burst can touch two minutes
_DOWN_SHARE, _DOWN_MINUTES = 0.9, 2  # the last minute may have only just begun
_MOST_SHARE = 0.5
_CACHE_SECONDS = 20.0
_READ_SECONDS = 1.0  # use the previous results rather than delay the status
_STALE_SECONDS = 120.0  # after that, judge by the nodes that respond


def failing_since(rows: Mapping[int, Sequence[int]], points: int, *, was_failing: bool = False) -> int | None:
    """Return the minute since which a site's error rate is high, or None if it is not high now.

    ``was_failing`` continues a problem that began before these rows.
    """
    since = 0 if was_failing else None
    for minute in range(_WINDOW_MINUTES - 1, points):
        window = _window(rows, minute)
        requests, errors = (sum(row[column] for row in window) for column in (REQUESTS, ERRORS))
        if errors <= _CLOSE_SHARE * requests:
            since = None
        elif since is None and requests >= _REQUESTS_MIN and errors >= max(_ERRORS_MIN, _OPEN_SHARE * requests):
            failing_minutes = sum(row[ERRORS] > _CLOSE_SHARE * row[REQUESTS] for row in window)
            since = minute if failing_minutes >= _FAILING_MINUTES_MIN else None
    return since


def earlier_share(minutes: Sequence[Sequence[int]]) -> float | None:
    """Return the worst error rate of the recent periods that end now, so that a new outage counts in full.

    A quiet site needs a longer period. An outage that may have ended since must not excuse a release that fails most
    requests, so its rate is limited.
    """
    shares: list[float] = []
    for length in range(1, len(minutes) + 1):
        counts = add_rows(minutes[-length:])
        if counts[REQUESTS] >= _REQUESTS_MIN and (length <= _WINDOW_MINUTES or not shares):
            limit = 1.0 if length <= _DOWN_MINUTES else _MOST_SHARE - _OPEN_SHARE
            shares.append(min(counts[ERRORS] / counts[REQUESTS], limit))
    return max(shares, default=None)


def has_risen(counts: Sequence[int], earlier: float) -> bool:
    expected = max(min(2 * earlier, _MOST_SHARE), earlier + _OPEN_SHARE) * counts[REQUESTS]
    return counts[REQUESTS] >= _REQUESTS_MIN and counts[ERRORS] >= max(_ERRORS_MIN, expected)


def _is_down(rows: Mapping[int, Sequence[int]], points: int) -> bool:
    """Return whether nearly all recent requests failed. The proxy's own redirects succeed even then."""
    recent = _window(rows, points - 1, _DOWN_MINUTES)
    return sum(row[ERRORS] for row in recent) > _DOWN_SHARE * sum(row[REQUESTS] for row in recent)


def _window(rows: Mapping[int, Sequence[int]], last: int, minutes: int = _WINDOW_MINUTES) -> list[Sequence[int]]:
    return [rows[minute] for minute in range(last - minutes + 1, last + 1) if minute in rows]


def error_rate_problems(view: View, traffic: GatheredTraffic, known: Sequence[Problem]) -> Iterator[Problem]:
    """Yield a problem for each Service of a failing site, with the figures of its worst site."""
    start_minute, points = traffic.params.start_minute, traffic.params.points
    known_since = {each.hurts: each.since for each in known if each.since is not None}
    worst: dict[tuple[str, str], tuple[bool, int, int, str, dt.datetime]] = {}
    for site, rows in traffic.sites.items():
        window = _window(rows, points - 1)
        requests, errors = (sum(row[column] for row in window) for column in (REQUESTS, ERRORS))
        for name in site.service_names if errors else ():
            earlier = known_since.get(affected_object("service", site.namespace, name))
            minute = failing_since(rows, points, was_failing=earlier is not None)
            if minute is not None and _is_plain_service(view, site.namespace, name):
                since = earlier or dt.datetime.fromtimestamp(60 * (start_minute + minute), dt.UTC)
                found = (_is_down(rows, points), errors, max(requests, errors), site.host, since)
                worst[site.namespace, name] = max(found, worst.get((site.namespace, name), found))
    for (namespace, name), (is_down, errors, requests, host, since) in sorted(worst.items()):
        problem = Problem(
            reason="HighErrorRate",
            cause=f"{errors / requests:.0%} of the requests for {host} failed: {errors} of {requests} in the last "
            f"{_WINDOW_MINUTES} minutes got a 5xx response or timed out",
            hurts=affected_object("service", namespace, name),
            remedy=f"orchestr8 top sites -n {namespace} --since 1h  # if it began with a deploy, roll that back",
            since=since,
        )
        yield problem.as_outage() if is_down else problem


def _is_plain_service(view: View, namespace: str, name: str) -> bool:
    """The errors of an application are part of its health."""
    service = view.get(Service, namespace, name)
    app = service and find_application(view, namespace, application_of(service.metadata.labels))
    return service is not None and not (app and app.status.urls)


class ErrorRateChecks:
    """Cache of the problems. The nodes are only queried on demand."""

    def __init__(self, sessions: StreamOpener) -> None:
        self._sessions = sessions
        self._problems: list[Problem] = []
        self._namespace_uids: dict[str, str] = {}  # from when the problems were found
        self._next_read_at = self._complete_at = -float("inf")

    async def problems(self, view: View, now: dt.datetime) -> list[Problem]:
        self._problems = [
            each
            for each in self._problems
            if namespace_uid(view, each.subject.namespace) == self._namespace_uids.get(each.subject.namespace)
        ]
        if not (nodes := proxy_nodes(view)):
            self._problems = []
        elif trio.current_time() >= self._next_read_at:
            self._next_read_at = trio.current_time() + _CACHE_SECONDS
            params = sites_params(view, "", now.timestamp(), _MINUTES, 1)
            traffic = await gather_traffic(self._sessions, nodes, params, _READ_SECONDS)
            if not traffic.missing:
                self._complete_at = trio.current_time()
            # A late node must not make a problem look resolved.
            if not (traffic.missing and self._problems) or trio.current_time() > self._complete_at + _STALE_SECONDS:
                self._problems = list(error_rate_problems(view, traffic, self._problems))
                self._namespace_uids = params.namespace_uids
        return self._problems
