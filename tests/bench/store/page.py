"""``python -m tests.bench.store.page RESULTS.json [BOUNDS.json]``: puts a run into docs/development/benchmarks.md.

RESULTS is what tests.bench.store wrote, BOUNDS what tests.bench.bounds wrote. Everything between the two marks of the
page is made here.
"""

from __future__ import annotations

import json
import re
import statistics
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.bench.figures import spread
from tests.bench.page import PAGE
from tests.bench.store.report import middle_of, ratios, values

_MARKS = re.compile(r"(<!-- store -->\n).*?(<!-- end of store -->)", re.DOTALL)
_THROUGHPUT, _P50, _P99 = 1.5, 1.0, 1.0


def filled(page: str, document: Mapping[str, Any], bounds: Mapping[str, Any] | None) -> str:
    parts = [_run(document), _ratios(document), _absolute(document), _others(document)]
    if bounds is not None:
        parts.append(_bounds(bounds))
    text = "\n".join(part for part in parts if part)
    return _MARKS.sub(lambda match: f"{match[1]}{text}{match[2]}", page)


def _run(document: Mapping[str, Any]) -> str:
    machine = document["machine"]
    system = f"{machine['system']}, kernel {machine['kernel']}, Python {machine['python']}"
    return (
        f"- {document['date']}, commit `{document['commit'][:12]}`, `{document['command']}`, {document['seconds']} s\n"
        f"- {machine['cores']} cores ({machine['processor']}, virtual), {machine['memory_mib']} MiB, {system}\n"
        f"- load over one minute before the run {machine['load'][0]:.1f}\n"
    )


def _ratios(document: Mapping[str, Any]) -> str:
    """Masters over etcd, the median of the rounds with their range."""
    lines = [
        "| masters / etcd, over TCP | throughput | p50 | p99 | target | met | CPU | fsyncs a write |",
        "|---|---|---|---|---|---|---|---|",
    ]
    for cell, cell_ratios in ratios(document["runs"]).items():
        target, met = _judged(cell, cell_ratios)
        measured = (
            f"**{_ratio(cell_ratios['throughput'])}** | {_ratio(cell_ratios['p50'])} | {_ratio(cell_ratios['p99'])}"
        )
        cost = f"{middle_of(cell_ratios['cpu']):.2f} | {middle_of(cell_ratios['syncs']):.2f}"
        lines.append(f"| {cell} | {measured} | {target} | {met} | {cost} |")
    return "\n".join(lines) + "\n"


def _judged(cell: str, cell_ratios: Mapping[str, Sequence[float]]) -> tuple[str, str]:
    """Return the cell's target and whether it is met; only writes have targets."""
    if "reads" in cell or "watchers" in cell:
        return "", ""
    p50, p99, rate = (middle_of(cell_ratios[what]) for what in ("p50", "p99", "throughput"))
    if cell.startswith("1 writer,"):
        return f"p50 <= {_P50}", "yes" if p50 <= _P50 else "**no**"
    met = rate >= _THROUGHPUT and p99 <= _P99
    return f">= {_THROUGHPUT} at p99 <= {_P99}", "yes" if met else "**no**"


def _absolute(document: Mapping[str, Any]) -> str:
    """Medians of each system; what the load itself took of a core."""
    runs = document["runs"]
    lines = [
        "| | system | requests/s | writes p50 / p99 ms | CPU us a request, 3 servers | fsyncs a write | client |",
        "|---|---|---|---|---|---|---|",
    ]
    for cell in dict.fromkeys(run["cell"] for run in runs):
        for system in dict.fromkeys(run["system"] for run in runs if run["cell"] == cell):
            own = [run for run in runs if (run["cell"], run["system"]) == (cell, system)]
            figures = {what: middle_of(list(each)) for what, each in values(own).items()}
            share = statistics.median(run.get("cpu_share", 0.0) for run in own)
            latencies = f"{figures['p50']:.2f} / {figures['p99']:.1f}"
            for kind, words in (("reads", "reads"), ("seen", "watchers see it after")):
                summaries = [run[kind] for run in own if run[kind]]
                if summaries:
                    late = [statistics.median(each[what] for each in summaries) for what in ("p50_ms", "p99_ms")]
                    latencies += f"; {words} {late[0]:.1f} / {late[1]:.1f}"
            lines.append(
                f"| {cell} | {_NAMES[system]} | {figures['throughput']:,.0f} | {latencies} | {figures['cpu']:.0f} "
                f"| {figures['syncs']:.2f} | {'' if system == 'in-process' else f'{share:.0%}'} |"
            )
    return "\n".join(lines) + "\n"


_NAMES = {
    "masters": "masters",
    "etcd": "etcd",
    "in-process": "masters, writers inside the leader",
    "etcd-plain": "etcd without TLS",
    "masters-clear": "masters, on disk in the clear",
}


def _others(document: Mapping[str, Any]) -> str:
    lines = ["| | masters | etcd | target | met |", "|---|---|---|---|---|"]
    killed, memory = document["killed"], document["memory"]
    if killed:
        ours, theirs = killed["masters"], killed["etcd"]
        met = "yes" if middle_of(ours) <= middle_of(theirs) else "**no**"
        what = "leader SIGKILL to the next acknowledged write"
        lines.append(f"| {what} | **{spread(ours, 's')}** | {spread(theirs, 's')} | <= 1.0 of etcd's | {met} |")
    if memory:
        for what in memory["masters"]:
            cells = [f"{memory[system][what]:.0f} MB" for system in ("masters", "etcd")]
            lines.append(f"| RSS of the largest member, {_MOMENTS.get(what, what)} | {cells[0]} | {cells[1]} | | |")
    return "\n".join(lines) + "\n" if len(lines) > 2 else ""


_MOMENTS = {"before": "after the runs above", "with_10000": "with 10,000 objects of 1 KiB more"}


def _bounds(bounds: Mapping[str, Any]) -> str:
    lines = ["| a full store | measured | target | met |", "|---|---|---|---|"]
    for figure in bounds["figures"]:
        target = "" if figure["target"] is None else f"{figure['target_is']} {figure['target']:g} {figure['unit']}"
        met = {None: "", True: "yes", False: "**no**"}[figure["met"]]
        lines.append(f"| {figure['name']} | **{spread(figure['values'], figure['unit'])}** | {target} | {met} |")
    return "\n".join(lines) + "\n"


def _ratio(samples: Sequence[float]) -> str:
    return f"{middle_of(samples):.2f} ({min(samples):.2f}-{max(samples):.2f})"


if __name__ == "__main__":
    paths = [Path(argument) for argument in sys.argv[1:3]]
    documents = [json.loads(path.read_text()) for path in paths]
    PAGE.write_text(filled(PAGE.read_text(), documents[0], documents[1] if len(documents) > 1 else None))
