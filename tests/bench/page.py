"""``python -m tests.bench.page RESULTS.json``: puts a run's figures into docs/development/benchmarks.md.

A row of a table there begins with a figure's name; what was measured, whether it was met and what stood beside it are
taken from the run, the other cells are people's words. The lines between the two marks of the run's program tell when
and on what it ran. Later runs are compared with this one (regressions.py).
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.bench import regressions
from tests.bench.figures import spread
from tests.bench.machine import ROOT

PAGE = ROOT / "docs" / "development" / "benchmarks.md"


def filled(page: str, results: Mapping[str, Any]) -> str:
    """The page with the figures of ``results`` (what --output wrote). A figure without a row, or a row that was not
    measured, is left alone."""
    figures = {figure["name"]: figure for figure in results["figures"]}
    lines = [_row(line, figures) if line.startswith("| ") else line for line in page.split("\n")]
    marks = re.compile(rf"(<!-- run of {re.escape(results['program'])} -->\n).*?(<!-- end of run -->)", re.DOTALL)
    return marks.sub(lambda match: match[1] + _run(results) + match[2], "\n".join(lines))


def _row(line: str, figures: Mapping[str, Any]) -> str:
    name, *rest = (cell.strip() for cell in line.strip("|").split("|"))
    figure = figures.get(name)
    if figure is None:
        return line
    target, *_, others, bounds = rest
    met = {None: "", True: "yes", False: "**no**"}[figure["met"]]
    series = [figure["peer"], *figure["beside"]] if figure["peer"] else figure["beside"]
    beside = "; ".join(f"{each['label']} {spread(each['values'], figure['unit'])}" for each in series)
    ratio = f"; {figure['ratio']:.2f} x the peer" if figure["peer"] else ""
    cells = [name, target, f"**{spread(figure['values'], figure['unit'])}**{ratio}", met, beside, others, bounds]
    return f"| {' | '.join(cells)} |"


def _run(results: Mapping[str, Any]) -> str:
    machine = results["machine"]
    loads = ", ".join(f"{name} {part['before']['load'][0]:.1f}" for name, part in results["parts"].items())
    system = f"{machine['system']}, kernel {machine['kernel']}, Python {machine['python']}"
    return (
        f"- {results['date']}, commit `{results['commit'][:12]}`, `{results['command']}`, {results['seconds']} s\n"
        f"- {machine['cores']} cores ({machine['processor']}, virtual), {machine['memory_mib']} MiB, {system},"
        f" {machine['podman']}, {' '.join(machine['crun'])}\n"
        f"- load over one minute before the run {machine['load'][0]:.1f}; before each part, its predecessors' work"
        f" included: {loads}\n"
    )


if __name__ == "__main__":
    document = json.loads(Path(sys.argv[1]).read_text())
    PAGE.write_text(filled(PAGE.read_text(), document))
    regressions.record(document)
