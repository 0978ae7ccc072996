"""Tests of the record of results."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from tests import ROOT
from tests.runner import record
from tests.runner.parts import Part, Scope
from tests.runner.record import Record, Result

QUICK, SLOW, FULL = Scope
DIGESTS = {"core": "aa", "tests": "bb"}


def result(scope, has_passed, time, *, part="data", seconds=60, seed=0, digests=DIGESTS):
    return Result(part, scope, has_passed, datetime.fromtimestamp(time, UTC), seconds, seed, digests)


def part(scope, name="data"):
    return Part(name, 1, scope=scope)


@pytest.mark.parametrize(
    ("runs", "green"),
    [
        ([], []),
        ([(QUICK, True)], [QUICK]),
        ([(SLOW, True)], [QUICK, SLOW]),
        ([(FULL, True)], [QUICK, SLOW, FULL]),
        ([(FULL, True), (QUICK, True)], [QUICK, SLOW, FULL]),
        ([(FULL, True), (QUICK, False)], []),
        ([(QUICK, True), (FULL, False)], []),
        ([(FULL, True), (QUICK, False), (QUICK, True)], [QUICK]),
        ([(QUICK, False), (FULL, True)], [QUICK, SLOW, FULL]),
    ],
)
def test_a_success_covers_smaller_scopes_and_a_failure_ends_all(runs, green):
    results = [result(scope, has_passed, time) for time, (scope, has_passed) in enumerate(runs)]
    kept = Record(results).results
    for lines in (results, results[::-1], kept, [*kept, *results[:1]]):  # a merge can reorder and restore lines
        assert [scope for scope in Scope if not Record(lines).why_not_green(part(scope), DIGESTS)] == green


def test_the_reason_names_the_changed_added_and_removed_areas():
    results = Record([result(FULL, True, 1, digests={"api": "1", "core": "1", "old": "1"})])
    assert results.why_not_green(part(FULL), {"api": "1", "core": "2", "new": "1"}) == "changed: core, new, old"
    assert results.why_not_green(part(FULL, "other"), DIGESTS) == "no full run has passed"


def test_a_quick_success_does_not_refresh_an_outdated_full_one():
    results = Record([result(FULL, True, 1, digests={**DIGESTS, "core": "old"}), result(QUICK, True, 2)])
    assert [results.why_not_green(part(scope), DIGESTS) for scope in (QUICK, FULL)] == ["", "changed: core"]


def test_the_stalest_part_comes_first():
    results = Record([result(FULL, True, 2), result(FULL, True, 1, part="old"), result(QUICK, True, 3, part="quick")])
    chosen = results.stalest_first(part(FULL, name) for name in ("data", "old", "quick"))
    assert [each.name for each in chosen] == ["quick", "old", "data"]


def test_a_failed_part_keeps_its_seed_until_a_full_run_passes():
    runs = [result(FULL, False, 1, seed=8), result(QUICK, False, 2), result(QUICK, True, 3), result(FULL, True, 4)]
    assert [Record(runs[:count]).next_seed(part(FULL), 42) for count in range(5)] == [42, 8, 8, 8, 42]


def test_a_duration_comes_from_a_run_of_the_same_tests():
    results = Record([result(QUICK, True, 1, seconds=10), result(FULL, True, 2, seconds=90)])
    assert [results.find_seconds(part(scope)) for scope in (QUICK, SLOW)] == [10, 90]
    assert Record(results.results[1:]).find_seconds(part(QUICK)) is None


def test_results_are_read_back():
    results = Record([result(FULL, True, 1.5, seed=7), result(QUICK, False, 2, part="podman-4.8.1")])
    assert record.parse(record.render(results)).results == results.results


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", "data full passed", "data full green 2027-01-01T00:00:00.0Z 1 1 a=b"])
def test_a_damaged_line_is_refused(line):
    with pytest.raises(SystemExit, match=r"record\.txt:2 is not a result"):
        record.parse(f"# heading\n{line}\n")


def test_the_record_of_this_repository_is_readable():
    record.load(ROOT)
