"""The rules for following a database's tag, and for blaming errors on a release."""

from __future__ import annotations

import re

import pytest

from orchestr8.applications.followed_images import major_tag_pattern
from orchestr8.master.ingress.traffic.error_rate import earlier_share, has_risen


def test_a_database_is_followed_only_by_a_tag_with_its_major_version():
    followed = ["postgres:17-alpine", "pgvector/pgvector:pg16", "mariadb:11.4", "redis:7", "wiki:latest"]
    others = ["postgres", "postgres:alpine3.20", "mariadb:11", "mysql:lts", "redis:alpine"]
    patterns = {each: major_tag_pattern({"metadata": {}}, each) for each in (*followed, *others)}
    assert [each for each, pattern in patterns.items() if re.search(pattern, each.partition(":")[2])] == followed


@pytest.mark.parametrize(
    ("counts", "earlier", "expected"),
    [((20, 10), 0, True), ((19, 19), 0, False), ((1000, 49), 0, False), ((100, 30), 0.2, False), ((99, 99), 1, False)],
)
def test_the_rate_must_rise_clearly(counts, earlier, expected):
    assert has_risen(counts, earlier) == expected


def test_the_earlier_rate_needs_requests_and_shows_a_new_outage():
    assert earlier_share([(10, 0), (9, 0)]) is None
    assert earlier_share([(10_000, 0), (30, 30), (0, 0)]) == 1


@pytest.mark.parametrize("since", [[(100, 0)] * 20, [(1, 0)] * 10, [(0, 0)] * 2])
@pytest.mark.parametrize("outage", [(1000, 380), (1000, 1000)])
def test_an_earlier_outage_does_not_excuse_a_release_that_fails_most_requests(outage, since):
    assert has_risen((100, 51), earlier_share([outage] * 8 + since))


def test_an_outage_that_has_ended_does_not_hide_a_small_rise():
    assert has_risen((200, 20), earlier_share([(1000, 1000)] * 20 + [(100, 0)] * 10))
