"""Tests of copying a run's figures into the benchmarks page without changing the surrounding text."""

from __future__ import annotations

import json
from pathlib import Path

from tests.bench.figures import Figure, Series, as_json
from tests.bench.page import PAGE, ROW, filled

BEFORE = """\
<!-- run of tests.bench -->
old run
<!-- run of tests.bench.node -->
another program's run
| First <!-- a --> | **9 s** | | method of a |
| Second <!-- b --> | **9 s** | old: 1 s | method of b |
| Third <!-- c --> | **9 s** | old: 1 s | method of c |
| Not measured <!-- d --> | **9 s** | | method of d |
"""
AFTER = """\
<!-- run of tests.bench -->
Measured on 2026-01-01 at commit `01234567`, on 2 cores (EPYC).
<!-- run of tests.bench.node -->
another program's run
| First <!-- a --> | **0.20 s** | etcd: 0.50 s | method of a |
| Second <!-- b --> | **0.30 s** | bare: 0.15 s | method of b |
| Third <!-- c --> | **0.40 s** | | method of c |
| Not measured <!-- d --> | **9 s** | | method of d |
"""


def test_a_run_updates_only_its_own_rows_and_description() -> None:
    bare = [Series("bare", [0.15])]
    figures = [
        Figure("a", "s", [0.2], peer=Series("etcd", [0.5]), beside=bare),
        Figure("b", "s", [0.3], beside=bare),
        Figure("c", "s", [0.4]),
    ]
    run = {
        "date": "2026-01-01T12:00:00+00:00",
        "commit": "0123456789abcdef",
        "program": "tests.bench",
        "machine": {"cores": 2, "processor": "EPYC"},
        "figures": [as_json(figure) for figure in figures],
    }
    assert filled(BEFORE, run) == AFTER


def test_every_row_names_a_figure_of_a_committed_run() -> None:
    runs = Path(__file__).with_name("committed").iterdir()
    committed = {name for run in runs for name in json.loads(run.read_text())}
    rows = {row["name"] for row in ROW.finditer(PAGE.read_text())}
    assert rows
    assert rows - committed == set()
