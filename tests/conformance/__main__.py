"""``python -m tests.conformance [PATH...]``: run the tests that have a conformance marker and write the pages.

If paths are given, only the tests under them run, and the pages keep the results of all other tests.
"""

from __future__ import annotations

import sys

import pytest

from tests.conformance.listing import ROOT, proofs
from tests.conformance.page import NOT_RUN, PASS, SUITES, outcomes_on, text, worst


class Ends:
    """A pytest plugin that records the test outcomes for each behaviour."""

    def __init__(self) -> None:
        self.found: dict[tuple[str, str], list[str]] = {}
        self._names: dict[str, list[str]] = {}

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        self._names[item.nodeid] = [name for mark in item.iter_markers("conformance") for name in mark.args]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or not report.passed:
            test = report.nodeid.partition("[")[0]
            for name in self._names[report.nodeid]:
                self.found.setdefault((name, test), []).append(_end(report))


def _end(report: pytest.TestReport) -> str:
    if report.passed:
        return PASS
    if hasattr(report, "wasxfail"):  # an expected failure: its marker gives the reason
        return f"fail: {report.wasxfail.removeprefix('reason: ')}"
    return NOT_RUN if report.skipped else "fail: see the test"


def main(paths: list[str]) -> int:
    files = {test.partition("::")[0] for tests in proofs().values() for test in tests}
    chosen = sorted(file for file in files if not paths or file.startswith(tuple(paths)))
    ends = Ends()
    code = pytest.main(["-q", "-p", "no:cacheprovider", "-m", "conformance", *chosen], plugins=[ends]) if chosen else 0
    outcomes = {key: worst(each) for key, each in ends.found.items()}
    for suite in SUITES:
        before = outcomes_on(suite.page.read_text()) if suite.page.exists() else {}
        suite.page.write_text(text(suite, before | outcomes))
        print(f"wrote {suite.page.relative_to(ROOT)}")
    return int(code)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
