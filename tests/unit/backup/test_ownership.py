"""Tests of the rules by which copies of a cluster agree on one owner of their backup target."""

from __future__ import annotations

import random

import pytest

from orchestr8.backup import ownership
from orchestr8.backup.ownership import FOREIGN, OWNED, PENDING, OwnerRecord, parse_record


def settle(records: list[OwnerRecord], me: str, **options: bool) -> str:
    while isinstance(step := ownership.decide(records, me, **options), OwnerRecord):
        records.append(step)
        options["has_waited"] = False
    return step


def test_a_running_owner_keeps_its_target_and_the_copy_does_not_ask_again() -> None:
    records: list[OwnerRecord] = []
    assert [settle(records, each) for each in ("old", "copy", "old")] == [OWNED, PENDING, OWNED]
    written = list(records)
    assert (settle(records, "copy", has_waited=True), settle(records, "old"), records) == (FOREIGN, OWNED, written)


def test_a_silent_owner_loses_its_target_until_it_is_told_to_take_it_back() -> None:
    records: list[OwnerRecord] = []
    assert [settle(records, each) for each in ("old", "copy", "copy")] == [OWNED, PENDING, PENDING]
    assert (settle(records, "copy", has_waited=True), settle(records, "old")) == (OWNED, FOREIGN)
    assert (settle(records, "old", takes_over=True), settle(records, "copy")) == (PENDING, FOREIGN)
    assert (settle(records, "old", has_waited=True), settle(records, "copy")) == (OWNED, FOREIGN)


def test_an_answer_wins_against_a_takeover_at_the_same_moment() -> None:
    records: list[OwnerRecord] = []
    assert (settle(records, "a"), settle(records, "z")) == (OWNED, PENDING)
    steps = [ownership.decide(records, "a"), ownership.decide(records, "z", has_waited=True)]
    records += [each for each in steps if isinstance(each, OwnerRecord)]
    assert (len(records), settle(records, "a"), settle(records, "z")) == (4, OWNED, FOREIGN)


@pytest.mark.parametrize("text", ["", "1:own", "x:own:a", "1:steal:a", "1:own:a:b", "-1:own:a"])
def test_other_tags_are_not_records(text: str) -> None:
    assert parse_record(text) is None


def test_two_clusters_never_hold_a_lease_at_once() -> None:
    """Four clusters read the target at random times, with long outages and forced takeovers."""
    owners = set()
    for seed in range(100):
        rng, records, now = random.Random(seed), list[OwnerRecord](), 0.0
        leases, requests = dict[str, float](), dict[str, tuple[OwnerRecord | None, float]]()
        for _ in range(60):
            now, me = now + rng.choice((1, 20, 60, 200)), rng.choice("abcd")
            request, seen_at = requests.get(me, (None, now))
            has_waited = request == ownership.open_request(records, me) and now - seen_at >= ownership.CONTEST_SECONDS
            outcome = settle(records, me, has_waited=has_waited, takes_over=rng.random() < 0.1)
            if request != ownership.open_request(records, me):
                requests[me] = ownership.open_request(records, me), now
            leases[me] = now + ownership.LEASE_SECONDS if outcome == OWNED else 0.0
            holders = [each for each, until in leases.items() if until > now]
            assert len(holders) <= 1, (seed, records)
            owners.update((seed, each) for each in holders)
    assert len(owners) > 200, "the target changed hands"
