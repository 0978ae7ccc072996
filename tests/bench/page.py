"""``python -m tests.bench.page RESULTS.json``: copy the figures of a run into docs/development/benchmarks.md.

A table row names its figure in a comment in the first cell, and only its "result" and "comparison" cells are rewritten.
A run of `make bench-peers` replaces its whole table and its chart.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.bench.figures import spread
from tests.bench.machine import ROOT
from tests.bench.peers import report, rows

PAGE = ROOT / "docs" / "development" / "benchmarks.md"
CHART = ROOT / "docs" / "images" / "peers.svg"
PEERS = re.compile(r"(?<=<!-- table of peers -->\n).*?(?=<!-- end of table -->)", re.DOTALL)
ROW = re.compile(r"^(?P<label>\| [^|]* <!-- (?P<name>[^|]+) --> )\|[^|]*\|[^|]*(?=\|)", re.MULTILINE)


def filled(page: str, results: Mapping[str, Any]) -> str:
    """Return the page with the figures of ``results``. Rows that the run did not measure are unchanged."""
    figures = {figure["name"]: figure for figure in results["figures"]}
    page = ROW.sub(lambda row: row["label"] + _cells(figures[row["name"]]) if row["name"] in figures else row[0], page)
    if results["program"] == rows.PROGRAM:
        chart = f"![The medians of the table as bar charts](../images/{CHART.name})"
        page = PEERS.sub(lambda _: f"{_describe_run(results)}\n{report.format_table(results)}\n{chart}\n", page)
    run = re.compile(rf"(?<=<!-- run of {re.escape(results['program'])} -->\n).*")
    return run.sub(lambda _: _describe_run(results), page)


def _cells(figure: Mapping[str, Any]) -> str:
    other = figure["peer"] or next(iter(figure["beside"]), None)
    comparison = f"{other['label']}: {spread(other['values'], figure['unit'])} " if other else ""
    return f"| **{spread(figure['values'], figure['unit'])}** | {comparison}"


def _describe_run(results: Mapping[str, Any]) -> str:
    machine = results["machine"]
    hardware = f"{machine['cores']} cores ({machine['processor']})"
    return f"Measured on {results['date'][:10]} at commit `{results['commit'][:8]}`, on {hardware}."


if __name__ == "__main__":
    document = json.loads(Path(sys.argv[1]).read_text())
    PAGE.write_text(filled(PAGE.read_text(), document))
    if document["program"] == rows.PROGRAM:
        CHART.write_text(report.draw_chart(document))
