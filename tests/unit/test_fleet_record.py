"""Tests that the fleet's record finds each kind of violation, and allows no more than a step states."""

from __future__ import annotations

import pytest

from tests.fleet.record import Kind, Record


@pytest.fixture
def record():
    """Return a record with rows 0, 2 and 4, and files 1, 3 and 5. Each was sent at ten times its number."""
    made = Record()
    for number, kind in enumerate([Kind.ROW, Kind.FILE] * 3):
        made.begin(kind, number * 10).acknowledge(number * 10 + 1, f"/{number}" if kind is Kind.FILE else "")
    return made


def found(record, *numbers):
    writes = [record.writes[each] for each in numbers]
    return [each.name for each in writes if not each.path], {each.path: each.content for each in writes if each.path}


def test_lost_duplicate_unknown_and_damaged_data_is_found(record):
    assert record.compare(*found(record, *range(6))) == []
    rows, files = found(record, 0, 0, 2, 3, 5)
    assert record.compare([*rows, "row-99999"], files | {"/3": b""}) == [
        "row-99999 was never written",
        "row-00000 exists 2 times",
        "file-00001 is lost",
        "file-00003 is damaged",
        "row-00004 is lost",
    ]


def test_a_loss_is_allowed_only_for_its_period_and_kind(record):
    record.allow_loss(25, 45, [Kind.FILE])
    assert record.compare(*found(record, 0, 2)) == ["file-00001 is lost", "row-00004 is lost", "file-00005 is lost"]


def test_the_next_comparison_settles_an_allowed_loss_and_an_unanswered_write(record):
    record.allow_loss(40, 60)
    record.begin(Kind.ROW, 70)
    assert record.compare(*found(record, 0, 1, 2, 3, 5, 6)) == []
    assert record.compare(*found(record, 0, 1, 2, 3, 4)) == [
        "row-00004 should be gone",
        "file-00005 is lost",
        "row-00006 is lost",
    ]


def test_a_rewind_that_changes_nothing_is_found(record):
    record.expect_undone(35, 55)
    assert record.compare(*found(record, *range(6))) == ["row-00004 should be gone", "file-00005 should be gone"]
