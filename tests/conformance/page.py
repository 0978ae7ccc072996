"""Write the page of a list in docs/reference/ from it, the tests that name its behaviours, and how these ended.

The page itself records how a test ended. So a run of some tests leaves the results of the others, also of those that
were moved to another file.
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
# (behaviour, test) -> "pass", "not run", or "fail: " and why.
Outcomes = Mapping[tuple[str, str], str]

_HEAD = """# Conformance

Each behaviour on Kubernetes' public conformance list (`tests/conformance/behaviours.txt`), with the tests that prove
it. `make conformance` runs them and writes this page; [testing](../development/testing.md#conformance) says how
a test names one. The tests are our own; Kubernetes' suite has not been run.
"""
_GATEWAY_HEAD = """# Conformance of Gateway API

Each case of Gateway API's public conformance suite at v1.6.1 (`tests/conformance/gateway_cases.txt`; those for meshes
are left out), with the tests that prove it. `make conformance` runs them and writes this page. Core cases are those of
the profiles GATEWAY-HTTP, GATEWAY-GRPC and GATEWAY-TLS.

- The tests are our own, with objects and requests of their own. The suite itself has not been run, so this is no
  conformance report.
- Their objects pass the API server with the official definitions, then the controllers, and real HAProxy answers over
  real connections. Except in `tests/cluster/`, the test plays the nodes: it starts HAProxy on loopback and follows a
  Gateway's Service to its port.
- They run with a pool of addresses. Without one only the oldest Gateway is served, which the suite does not allow for.
"""


@dataclass(frozen=True)
class Suite:
    """Describes a list and its page. ``column``: the heading for the first part of the list's lines."""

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
        lines = [f"\n## {area}\n", f"| behaviour | {suite.column} | | shown by |", "|---|---|---|---|"]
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
