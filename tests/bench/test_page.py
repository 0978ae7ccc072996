"""Tests of copying a run's figures into the benchmarks page without changing the surrounding text."""

from __future__ import annotations

import ast
import re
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


def figure_name_patterns():
    """Yield a pattern for each long string in the benchmarks. The fields of an f-string match any text."""
    for file in Path(__file__).parent.rglob("*.py"):
        for node in () if file.name.startswith("test_") else ast.walk(ast.parse(file.read_text())):
            parts = node.values if isinstance(node, ast.JoinedStr) else [node]
            texts = [str(each.value) if isinstance(each, ast.Constant) else "" for each in parts]
            if len("".join(texts)) > 12:
                yield "".join(re.escape(text) or ".+" for text in texts)


def test_every_row_names_a_figure_of_a_benchmark() -> None:
    known = re.compile("|".join(figure_name_patterns()))
    rows = [row["name"] for row in ROW.finditer(PAGE.read_text())]
    assert rows and not known.fullmatch("a figure, since renamed: p99")
    assert [name for name in rows if not known.fullmatch(name)] == []
