"""Generate the conformance pages in docs/reference/ from the behaviour lists, their tests and the test results.

The page itself stores the results. A partial run therefore keeps the results of all other tests, including tests that
moved to another file.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from tests.conformance.listing import ROOT, behaviours, proofs

PASS = "pass"
NOT_RUN = "not run"
# (behaviour, test) -> "pass", "not run", or "fail: " and the reason.
Outcomes = Mapping[tuple[str, str], str]

_HEAD = """# Kubernetes conformance

## The upstream suite

On commit 175e209e, the Kubernetes 1.28.4 suite passed 377 of its 380 conformance specs unchanged. The other three pass
once their expectations are those of 1.34. The suite was built from a third party's copy of the source and run with
stand-in images. This is not a certification, and behaviour newer than 1.28 is covered only by our own tests.

## Our own tests

The tables map each behaviour on Kubernetes' public conformance list (`tests/conformance/behaviours.txt`) to
[our tests](../development/testing.md) for it. `make conformance` runs them and generates this page.
"""
_GATEWAY_HEAD = """# Gateway API conformance

The tables map each case of the Gateway API v1.6.1 conformance suite (`tests/conformance/gateway_cases.txt`, without
mesh cases) to our tests for it. `make conformance` runs them and generates this page. Core cases belong to the profiles
GATEWAY-HTTP, GATEWAY-GRPC and GATEWAY-TLS.

- The upstream suite has not been run, so this is not a conformance report.
- The tests use the real API server, the official definitions, the controllers and HAProxy. Most of them simulate the
  nodes and run HAProxy on loopback.
- They use an address pool. Without one, only the oldest Gateway is served, which the suite does not allow.
"""


@dataclass(frozen=True)
class Suite:
    """A behaviour list and its page. ``column`` is the table heading for the first field of each line in the list."""

    listed_in: str
    page: Path
    head: str
    column: str


SUITES = (
    Suite("behaviours.txt", ROOT / "docs/reference/conformance.md", _HEAD, "since"),
    Suite("gateway_cases.txt", ROOT / "docs/reference/gateway-conformance.md", _GATEWAY_HEAD, "level"),
)
_ROW = re.compile(
    r"^\| (?P<name>.+) \| (?:v[\d.]+|core|extended) \| (?P<outcome>.+?) \| (?P<tests>.*) \|$", re.MULTILINE
)
_TEST = re.compile(r"\[(?P<name>\w+)\]\(\.\./\.\./(?P<path>[^)]+)\)(?: \((?P<own>pass|not run)\))?")


def text(suite: Suite, outcomes: Outcomes) -> str:
    """Return the whole page. A test without an outcome was not run."""
    known = proofs()
    moved = {(behaviour, _function(test)): outcome for (behaviour, test), outcome in outcomes.items()}
    counts: Counter[str] = Counter()
    areas = []
    for area, members in groupby(behaviours(suite.listed_in), key=lambda behaviour: behaviour.area):
        lines = [f"\n## {area}\n", f"| behaviour | {suite.column} | result | tests |", "|---|---|---|---|"]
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
    return f"{suite.head}\n{counts.total()} behaviours: {total}.\n{''.join(areas)}"


def outcomes_on(page: str) -> dict[tuple[str, str], str]:
    """Return the test results that a page records."""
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
    """Return a link to the test, followed by its result ``own`` if that differs from the row's."""
    path, _, name = test.partition("::")
    return f"[{name}](../../{path}){f' ({own})' if own in (PASS, NOT_RUN) else ''}"
