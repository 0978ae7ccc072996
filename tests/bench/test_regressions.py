"""Tests that the comparison of two commits reports slower code, but not noise."""

from __future__ import annotations

import pytest

from tests.bench.regressions import report


@pytest.mark.parametrize(
    ("unit", "base", "ours", "lines"),
    [
        ("ms", (2, 2), (3, 4), ["  1.50 x  get"]),
        ("MB/s", (900, 800), (400, 300), ["  2.00 x  get"]),
        ("/s", (400, 400), (800, 800), []),
        ("ms", (2, 2), (2.1, 2.1), []),
        ("ms", (2, 2), (2, 9), []),  # one disturbed run
        ("ms", (2, 5), (3, 4), []),  # a machine that keeps slowing down
    ],
)
def test_figure_regresses_only_if_every_run_is_worse(unit, base, ours, lines):
    base_runs = [{("get", unit): each} for each in base]
    head, *rest = report(base_runs, [{("get", unit): each, ("new", "s"): 1} for each in ours]).splitlines()
    assert head.startswith(f"{len(lines)} of 1 figures") and rest == lines
