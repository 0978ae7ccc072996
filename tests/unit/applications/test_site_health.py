"""When checks and real requests start and end the failure of a site."""

from __future__ import annotations

import pytest

from orchestr8.api.application import SiteFailure
from orchestr8.applications import site_check
from orchestr8.applications.site_health import CheckRecord, RequestRecord, RequestSample, due_proxies, failure_of

DOWN = SiteFailure("a.test", "SiteDown", "responds with 500")


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        *(({"w1": status}, None) for status in (200, 302, 401, 403, 404, 501)),
        ({"w1": 500, "w2": 503}, DOWN),
        ({"w1": 200, "w2": 502}, SiteFailure("a.test", "SiteDown", "responds with 502 on node w2", is_partial=True)),
        ({"w1": site_check.NO_RESPONSE}, SiteFailure("a.test", "SiteDown", "does not respond within 10 s")),
        ({"w1": site_check.NO_CERTIFICATE}, SiteFailure("a.test", "CertificateInvalid", "has no usable certificate")),
    ],
)
def test_the_failure_of_one_check(results, expected):
    assert failure_of("a.test", results) == expected


def _check(record: CheckRecord, *found: SiteFailure | None) -> list[SiteFailure | None]:
    """Make each check when it is due, and return the failure after each."""
    failures = []
    for each in found:
        record.add(each, record.due_at, record.due_at + 0.1, 15)
        failures.append(record.failure)
    return failures


def test_a_failure_must_last_but_one_answer_ends_it():
    record = CheckRecord(None, 0)
    assert _check(record, DOWN, DOWN, DOWN, None) == [None] * 4 and record.due_at == 75
    assert _check(record, DOWN, DOWN, DOWN, DOWN) == [None, None, None, DOWN] and record.due_at == 100
    assert _check(record, None) == [None]


@pytest.mark.parametrize("count", [2, 12, 13, 50])
def test_every_proxy_is_checked_each_minute_and_the_checks_are_spread(count):
    checked_at, checks = {f"w{number}": 0.0 for number in range(count)}, []
    for now in range(5, 601, 5):
        checks.append(len(due := due_proxies(checked_at, now)))
        checked_at |= dict.fromkeys(due, now)
        assert now - min(checked_at.values()) < 60
    assert sum(checks) == 10 * count and max(checks) == -(-count // 12)


def test_a_stored_failure_changes_only_with_its_kind():
    record = CheckRecord(DOWN, 0)
    assert _check(record, *[SiteFailure("a.test", "SiteDown", "responds with 503")] * 9) == [DOWN] * 9
    other = SiteFailure("a.test", "CertificateInvalid", "has no usable certificate")
    assert _check(record, other, other, other, other) == [DOWN, DOWN, DOWN, other]


@pytest.mark.parametrize(
    ("failed", "expected"),
    [
        ([100, 100, 0, 0, 0], "-----"),  # a burst
        ([4, 4, 4, 4, 4], "-----"),
        ([5, 5, 5, 3, 3, 2], "--ddd-"),
        ([10, 100, 100, 0], "--D-"),
        ([100, 100, 100, 60, 60, 60, 10, 10], "--DDDDdd"),
        ([100, 100, 100, 0, 100], "--D--"),  # old errors do not count again
    ],
)
def test_the_error_rate_of_samples_of_100_requests(failed, expected):
    record, states = RequestRecord("a.test", None, 0), ""
    for number, count in enumerate(failed, 1):
        record.add(RequestSample(15 * number, 100, count))
        states += "-" if record.failure is None else "d" if record.failure.is_partial else "D"
    assert states == expected


def test_a_few_errors_of_a_quiet_site_are_no_failure():
    record = RequestRecord("a.test", None, 0)
    for number in range(20):
        record.add(RequestSample(15 * number, 1, 1))
        assert record.failure is None


def test_a_new_leader_keeps_a_stored_error_rate_until_it_has_seen_no_errors_for_a_while():
    record = RequestRecord("a.test", stored := SiteFailure("a.test", "HighErrorRate", "fails"), 100)
    record.add(RequestSample(105, 0, 0))
    assert record.failure == stored
    record.add(RequestSample(115, 0, 0))
    assert record.failure is None
