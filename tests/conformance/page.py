"""Write docs/reference/conformance.md from the list, the tests that name its behaviours, and how these ended.

The page itself records how a test ended. So a run of some tests leaves the results of the others, also of those that
were moved to another file.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from itertools import groupby

from tests.conformance.listing import ROOT, behaviours, proofs

PAGE = ROOT / "docs" / "reference" / "conformance.md"
PASS = "pass"
NOT_RUN = "not run"
# (behaviour, test) -> "pass", "not run", or "fail: " and why.
Outcomes = Mapping[tuple[str, str], str]

_HEAD = """# Conformance

Each behaviour on Kubernetes' public conformance list (`tests/conformance/behaviours.txt`), with the tests that prove
it. `make conformance` runs them and writes this page; [testing](../testing.md#conformance) says how a test names one.
The tests are our own; Kubernetes' suite has not been run.
"""
_ROW = re.compile(r"^\| (?P<name>.+) \| v[\d.]+ \| (?P<outcome>.+?) \| (?P<tests>.*) \|$", re.MULTILINE)
_TEST = re.compile(r"\[(?P<name>\w+)\]\(\.\./\.\./(?P<path>[^)]+)\)(?: \((?P<own>pass|not run)\))?")


def text(outcomes: Outcomes) -> str:
    """Return the whole page. A test without an outcome was not run."""
    known = proofs()
    moved = {(behaviour, _function(test)): outcome for (behaviour, test), outcome in outcomes.items()}
    counts: Counter[str] = Counter()
    areas = []
    for area, members in groupby(behaviours(), key=lambda behaviour: behaviour.area):
        lines = [f"\n## {area}\n", "| behaviour | since | | shown by |", "|---|---|---|---|"]
        for each in members:
            tests = {
                test: outcomes.get((each.name, test)) or moved.get((each.name, _function(test)), NOT_RUN)
                for test in known.get(each.name, [])
            }
            outcome = each.unproved or worst(list(tests.values()))
            counts[outcome.partition(":")[0]] += 1
            shown = ", ".join(_link(test, "" if own == outcome else own) for test, own in tests.items())
            lines.append(f"| {each.name} | {each.release} | {outcome} | {shown} |")
        areas.append("\n".join(lines) + "\n")
    total = ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items(), key=lambda item: -item[1]))
    return f"{_HEAD}\n{counts.total()} behaviours: {total}.\n{''.join(areas)}"


def outcomes_on(page: str) -> dict[tuple[str, str], str]:
    """Return what a page says of its tests."""
    return {
        (row["name"], f"{test['path']}::{test['name']}"): test["own"] or row["outcome"]
        for row in _ROW.finditer(page)
        for test in _TEST.finditer(row["tests"])
    }


def worst(outcomes: list[str]) -> str:
    """Combine the outcomes of one behaviour's tests: the first failure, else whether all have run and passed."""
    failed = next((outcome for outcome in outcomes if outcome not in (PASS, NOT_RUN)), None)
    return failed or (PASS if outcomes and NOT_RUN not in outcomes else NOT_RUN)


def _function(test: str) -> str:
    return test.partition("::")[2]


def _link(test: str, own: str) -> str:
    """``own``: how it ended, where that is not what the row says."""
    path, _, name = test.partition("::")
    return f"[{name}](../../{path}){f' ({own})' if own in (PASS, NOT_RUN) else ''}"
