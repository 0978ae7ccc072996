"""Tests of the results that `make test-all` remembers."""

from __future__ import annotations

from tests.runner import history
from tests.runner.history import Result
from tests.runner.parts import Part

PARTS = [Part(name, 1) for name in ("recent", "failed", "old", "edited", "new")]
RESULTS = {
    "recent": Result(True, "bbbb", 7, 90, 400),
    "failed": Result(False, "bbbb", 8, 60, 300),
    "old": Result(True, "aaaa", 9, 60, 100),
    "edited": Result(True, "bbbb+changes", 7, 60, 200),
}


def names(parts):
    return [part.name for part in parts]


def test_the_stalest_part_runs_first():
    assert names(history.stalest_first(PARTS, RESULTS)) == ["new", "old", "edited", "failed", "recent"]


def test_only_a_success_on_the_same_commit_is_green():
    assert names(history.not_green(PARTS, RESULTS, "bbbb")) == ["failed", "old", "edited", "new"]
    assert history.not_green(PARTS, RESULTS, "bbbb+changes") == PARTS


def test_a_failed_part_keeps_its_seed():
    assert [history.next_seed(RESULTS.get(name), 42) for name in ("recent", "failed", "new")] == [42, 8, 42]


def test_results_are_read_back_and_listed(tmp_path):
    assert history.load(tmp_path / "results") == {}
    for name, result in RESULTS.items():
        history.save(tmp_path / "results", name, result)
    assert history.load(tmp_path / "results") == RESULTS
    rows = [line.split()[:5] for line in history.format_table(PARTS, RESULTS).splitlines()]
    assert rows[1:3] == [["recent", "green", "bbbb", "7", "1.5"], ["failed", "FAILED", "bbbb", "8", "1.0"]]
    assert rows[-2:] == [["edited", "passed", "bbbb+changes", "7", "1.0"], ["new", "not", "run"]]
