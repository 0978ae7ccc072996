"""Generate the conformance pages in docs/development/ from the behaviour lists, their tests and the test results.

The page itself stores the results. A partial run therefore keeps the results of all other tests, including tests that
moved to another file.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from tests.conformance.listing import ROOT, Behaviour, behaviours, proofs

PASS = "pass"
NOT_RUN = "not run"
# (behaviour, test) -> "pass", "not run", or "fail: " and the reason.
Outcomes = Mapping[tuple[str, str], str]

_HEAD = """# Kubernetes conformance

This page covers our own tests. For Kubernetes' suite, see [the test reports](test-reports.md#kubernetes-conformance).

The lists map each behaviour on Kubernetes' public conformance list (`tests/conformance/behaviours.txt`) to
[our tests](testing.md) for it. `make conformance` runs them and generates this page. A version
in parentheses is the first that required the behaviours before it.

## Results
"""
_GATEWAY_HEAD = """# Gateway API conformance

The lists map each case of the Gateway API v1.6.1 conformance suite (`tests/conformance/gateway_cases.txt`, without
mesh cases) to our tests for it. `make conformance` runs them and generates this page. Core cases belong to the profiles
GATEWAY-HTTP, GATEWAY-GRPC and GATEWAY-TLS.

- The upstream suite has not been run, so this is not a conformance report.
- The tests use the real API server, the official definitions, the controllers and HAProxy. Most of them simulate the
  nodes and run HAProxy on loopback.
- They use an address pool. Without one, only the oldest Gateway is served, which the suite does not allow.

## Results
"""


@dataclass(frozen=True)
class Suite:
    """A behaviour list and its page."""

    listed_in: str
    page: Path
    head: str


SUITES = (
    Suite("behaviours.txt", ROOT / "docs/development/conformance.md", _HEAD),
    Suite("gateway_cases.txt", ROOT / "docs/development/gateway-conformance.md", _GATEWAY_HEAD),
)
# A list item is either a subject, or "NAME; NAME (RELEASE); NAME (RELEASE): TESTS". It is indented under its subject.
_ITEM = re.compile(r"(?P<indent> *)- (?P<names>.+?)(?:: (?P<tests>\[\w+\]\(.*))?")
_RELEASE = re.compile(r" \((?:v[\d.]+|core|extended)\)$")
_TEST = re.compile(r"\[(?P<name>\w+)\]\(\.\./\.\./(?P<path>[^)]+)\)(?: \((?P<own>pass|not run)\))?")


def text(suite: Suite, outcomes: Outcomes) -> str:
    """Return the whole page, with one section per result and the passes last. A test without an outcome was not run."""
    known = proofs()
    moved = {(behaviour, _function(test)): outcome for (behaviour, test), outcome in outcomes.items()}
    counts: Counter[str] = Counter()
    others: dict[str, dict[Behaviour, str]] = {}
    passed: dict[str, dict[Behaviour, str]] = {}
    for each in behaviours(suite.listed_in):
        tests = {
            test: outcomes.get((each.name, test)) or moved.get((each.name, _function(test)), NOT_RUN)
            for test in known.get(each.name, [])
        }
        outcome = each.unproved or worst(list(tests.values()))
        counts[outcome.partition(":")[0]] += 1
        section = passed.setdefault(f"{PASS}: {each.area}", {}) if outcome == PASS else others.setdefault(outcome, {})
        section[each] = ", ".join(_link(test, "" if own == outcome else own) for test, own in tests.items())
    total = ", ".join(f"{count} {outcome}" for outcome, count in counts.most_common())
    sections = [_section(title, links) for title, links in [*sorted(others.items()), *passed.items()]]
    return f"{suite.head}\n{counts.total()} behaviours: {total}.\n{''.join(sections)}"


def outcomes_on(page: str) -> dict[tuple[str, str], str]:
    """Return the test results that a page records."""
    outcomes = {}
    outcome = subject = ""
    for line in page.splitlines():
        if line.startswith("### "):
            title = line[4].lower() + line[5:]
            outcome = PASS if title.startswith(PASS) else title
        elif item := _ITEM.fullmatch(line):
            if not item["indent"]:
                subject = item["names"]
            for shown, test in product(item["names"].split("; "), _TEST.finditer(item["tests"] or "")):
                name = (f"{subject}, " if item["indent"] else "") + _RELEASE.sub("", shown)
                outcomes[name, f"{test['path']}::{test['name']}"] = test["own"] or outcome
    return outcomes


def worst(outcomes: list[str]) -> str:
    """Combine the outcomes of one behaviour's tests: the first failure, else whether all have run and passed."""
    failed = next((outcome for outcome in outcomes if outcome not in (PASS, NOT_RUN)), None)
    return failed or (PASS if outcomes and NOT_RUN not in outcomes else NOT_RUN)


def _section(title: str, links: Mapping[Behaviour, str]) -> str:
    """Return a heading and its list. Behaviours named "SUBJECT, DETAIL" are nested under their common subject."""
    uses = Counter(each.name.partition(", ")[0] for each in links if ", " in each.name)
    subjects: dict[str, list[tuple[str, str, str]]] = {"": []}
    for each, tests in links.items():
        subject, _, detail = each.name.partition(", ")
        if not detail or uses[subject] == 1:
            subject, detail = "", each.name
        subjects.setdefault(subject, []).append((detail, each.release, tests))
    lines = [f"\n### {title[0].upper()}{title[1:]}\n", *_items(subjects.pop(""))]
    for subject, members in subjects.items():
        lines += [f"- {subject}", *(f"  {item}" for item in _items(members))]
    return "\n".join(lines) + "\n"


def _items(members: list[tuple[str, str, str]]) -> Iterator[str]:
    """Yield one list item for all the members (name, release, test links) that have the same tests."""
    grouped: dict[str, dict[str, list[str]]] = {}
    for name, release, tests in members:
        grouped.setdefault(tests, {}).setdefault(release, []).append(name)
    for tests, releases in grouped.items():
        shown = "; ".join(f"{'; '.join(names)} ({release})" for release, names in releases.items())
        yield f"- {shown}: {tests}" if tests else f"- {shown}"


def _function(test: str) -> str:
    return test.partition("::")[2]


def _link(test: str, own: str) -> str:
    """Return a link to the test, followed by its result ``own`` if that differs from the section's."""
    path, _, name = test.partition("::")
    return f"[{name}](../../{path}){f' ({own})' if own in (PASS, NOT_RUN) else ''}"
