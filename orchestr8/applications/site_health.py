"""Decide from the checks of a site, and from its real requests, when it starts and stops failing. Pure.

Only those two transitions are stored. A new leader starts from the stored failure, and needs fresh evidence to end it.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.api.application import CERTIFICATE_INVALID, HIGH_ERROR_RATE, SITE_DOWN, SiteFailure
from orchestr8.applications import site_check
from orchestr8.applications.site_check import ProxyResult

CHECK_SECONDS, RECHECK_SECONDS = 60.0, 5.0
TIMEOUT_SECONDS = 10.0  # two of these and CHECK_SECONDS stay below the 90 s within which a hang is reported
CONFIRM_SECONDS = 15.0
_FAILING_CHECK_SECONDS = 10.0  # an application may send an email for each error
_NOT_IMPLEMENTED = 501  # a working server that has no front page

_WINDOW_SECONDS, _LASTING_SECONDS, _CLEAN_SECONDS = 65.0, 25.0, 14.0
_OPEN_SHARE, _CLOSE_SHARE = 0.05, 0.02  # they differ, so that a rate near the limit does not flap
_DOWN_SHARE, _UP_SHARE = 0.9, 0.5
_FAILED_MIN, _FAILING_SAMPLES_MIN = 5, 3  # one short burst can touch two samples


def failure_of(host: str, results: Mapping[str, ProxyResult]) -> SiteFailure | None:
    """Judge one check, given the result from each node's proxy."""
    failed = {node: each for node, each in sorted(results.items()) if not has_answered(each)}
    if not failed:
        return None
    node, result = next(iter(failed.items()))
    is_partial = len(failed) < len(results)
    cause = f"responds with {result}" if isinstance(result, int) else _CAUSES.get(result, result)
    reason = CERTIFICATE_INVALID if result in site_check.CERTIFICATE_PROBLEMS else SITE_DOWN
    return SiteFailure(host, reason, f"{cause} on node {node}" if is_partial else cause, is_partial)


_CAUSES = {
    site_check.NO_RESPONSE: f"does not respond within {TIMEOUT_SECONDS:.0f} s",
    site_check.NO_HANDSHAKE: "has a proxy that does not respond",
    site_check.REFUSES: "has a proxy that refuses connections",
}


def has_answered(result: ProxyResult | None) -> bool:
    return site_check.is_answer(result) or result == _NOT_IMPLEMENTED


class CheckRecord:
    """The recent checks of one site. ``failure`` is what should be stored."""

    def __init__(self, failure: SiteFailure | None, due_at: float) -> None:
        self.failure, self.due_at = failure, due_at
        self._differs_since: float | None = None

    @property
    def is_suspect(self) -> bool:
        return self.failure is not None or self._differs_since is not None

    def add(self, found: SiteFailure | None, started: float, ended: float, confirm_seconds: float) -> None:
        """An answer ends a failure at once. A failure, or another kind of failure, must last ``confirm_seconds``."""
        if found is None or (self.failure and _kind(found) == _kind(self.failure)):
            self.failure, self._differs_since = found and self.failure, None
        elif self._differs_since is None:
            self._differs_since = started
        elif ended - self._differs_since >= confirm_seconds:
            self.failure, self._differs_since = found, None
        pause = _FAILING_CHECK_SECONDS if self.failure else CHECK_SECONDS
        self.due_at = started + (pause if self._differs_since is None else RECHECK_SECONDS)

    def suspect(self, since: float) -> None:
        """Count a failed request that was no check of this site, and have a check confirm it at once."""
        self._differs_since, self.due_at = since, min(self.due_at, since)

    def excuse(self, now: float) -> None:
        """Disregard a check that planned work has spoilt, or that has reached no proxy."""
        self._differs_since, self.due_at = None, now + _FAILING_CHECK_SECONDS


def _kind(failure: SiteFailure) -> tuple[str, bool]:
    return failure.reason, failure.is_partial


def due_proxies(checked_at: Mapping[str, float], now: float) -> list[str]:
    """Return the proxies to check now, so that none waits longer than a site, and few are checked at once."""
    per_tick = math.ceil(len(checked_at) * RECHECK_SECONDS / CHECK_SECONDS)
    oldest = sorted(checked_at, key=checked_at.__getitem__)
    ticks_left = (round((checked_at[each] + CHECK_SECONDS - now) / RECHECK_SECONDS) for each in oldest)
    backlog = max((number - per_tick * ticks for number, ticks in enumerate(ticks_left, 1)), default=0)
    return oldest[: max(0, min(backlog, per_tick))]


class RequestSample(NamedTuple):
    """The requests that have ended since the previous sample, and how many of them have failed."""

    at: float
    requests: int
    failed: int


class RequestRecord:
    """The recent requests for one site. ``failure`` is what should be stored."""

    def __init__(self, host: str, failure: SiteFailure | None, now: float) -> None:
        self._host, self.failure, self._failed_at = host, failure, now
        self._samples = deque[RequestSample]()

    def add(self, sample: RequestSample) -> None:
        samples = self._samples
        samples.append(sample)
        if _is_failing(sample):
            self._failed_at = sample.at
        while samples and (sample.at - samples[0].at > _WINDOW_SECONDS or not _is_failing(samples[0])):
            samples.popleft()
        if sample.at - self._failed_at >= _CLEAN_SECONDS:
            if self.failure is not None:
                self.reset()
            return
        later = list(samples)[1:]  # the first sample may include the time before the fault
        requests, failed = sum(each.requests for each in later), sum(each.failed for each in later)
        is_lasting = sum(map(_is_failing, samples)) >= _FAILING_SAMPLES_MIN
        if not is_lasting or sample.at - samples[0].at < _LASTING_SECONDS or not _is_failing(sample):
            return
        share, was_down = failed / max(requests, failed), self.failure is not None and not self.failure.is_partial
        is_partial = share < (_UP_SHARE if was_down else _DOWN_SHARE)
        is_new = self.failure is None or self.failure.is_partial != is_partial
        if is_new and failed >= _FAILED_MIN and share >= _OPEN_SHARE:
            cause = f"fails {share:.0%} of its requests with a 5xx response or a timeout"
            self.failure = SiteFailure(self._host, HIGH_ERROR_RATE, cause, is_partial)

    def reset(self) -> None:
        self.failure = None
        self._samples.clear()


def _is_failing(sample: RequestSample) -> bool:
    return sample.failed > _CLOSE_SHARE * sample.requests
