"""A pytest plugin that reports each failure at once, and ends a run with a summary.

The summary has the number of omitted slow tests, and a command that repeats the failures.
"""

from __future__ import annotations

import os
import re
import shlex
import textwrap

import pytest

from tests import ROOT
from tests.support.seeds import FIRST_SEED

OMITTED = "slow tests not run: "
REPEAT = "repeat with: "
FAILURE = re.compile(r"^\S.* failed in (setup|call|teardown):$", re.MULTILINE)  # as FailurePrinter writes it
_REPEATED_TESTS_MAX = 10
_ERROR_CHARACTERS_MAX = 4000
_WITHOUT_PACKAGES = ("tests/unit/", "tests/demo/", "tests/simulation/", "tests/vm/")
_PACKAGES_INSTALLED = ROOT / ".tmp/test-packages.done"
_OMITTED_COUNT = pytest.StashKey[int]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--omit-slow", action="store_true", help="leave out the tests marked slow, and count them")


def pytest_sessionstart(session: pytest.Session) -> None:
    if terminal := session.config.pluginmanager.get_plugin("terminalreporter"):
        session.config.pluginmanager.register(FailurePrinter(terminal))


class FailurePrinter:
    """Pytest prints its errors only at the end, which can be an hour after a system test has failed."""

    def __init__(self, terminal: pytest.TerminalReporter) -> None:
        self._terminal = terminal

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            error = str(getattr(report.longrepr, "reprcrash", report.longrepr))[:_ERROR_CHARACTERS_MAX]
            self._terminal.write_line(f"\n{report.nodeid} failed in {report.when}:\n{textwrap.indent(error, '    ')}")
            self._terminal.flush()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--omit-slow"):
        slow = [item for item in items if item.get_closest_marker("slow")]
        items[:] = [item for item in items if not item.get_closest_marker("slow")]
        config.hook.pytest_deselected(items=slow)
        config.stash[_OMITTED_COUNT] = len(slow)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if omitted := config.stash.get(_OMITTED_COUNT, 0):
        terminalreporter.write_line(f"{OMITTED}{omitted}")
    reports = [*terminalreporter.stats.get("failed", ()), *terminalreporter.stats.get("error", ())]
    if failed := list(dict.fromkeys(_from_working_directory(report.nodeid, config) for report in reports)):
        variables = {name: value for name, value in os.environ.items() if name.startswith("O8_")}
        variables["O8_SEED"] = str(FIRST_SEED)
        assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in sorted(variables.items()))
        tests = shlex.join(failed[:_REPEATED_TESTS_MAX])
        terminalreporter.write_line(f"{REPEAT}{assignments} .venv/bin/pytest {tests}")
        if not _PACKAGES_INSTALLED.exists() and not all(each.nodeid.startswith(_WITHOUT_PACKAGES) for each in reports):
            terminalreporter.write_line("The programs of the system tests are not installed: run `make test-packages`.")


def _from_working_directory(nodeid: str, config: pytest.Config) -> str:
    path, separator, name = nodeid.partition("::")
    return os.path.relpath(config.rootpath / path, config.invocation_params.dir) + separator + name
