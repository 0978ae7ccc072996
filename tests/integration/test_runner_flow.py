"""Tests of the runner's commands in a small repository, whose parts are trivial."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from tests import ROOT
from tests.runner import budget, record

COPIED = (
    *(".gitattributes", ".gitignore", "tests/__init__.py", "tests/vm/parts.py", "tests/support/vm/platforms.py"),
    *("tests/support/run_summary.py", "tests/support/seeds.py"),
)
PARTS = """
def _trivial(name):
    return Part(name, 1, make=(name,), tests=(f"tests/{name}",), setup=())

CHECK = Part("check", 1, make=("check",), setup=())
UNIT, DEMO = _trivial("unit"), _trivial("demo")
SIMULATIONS = (_trivial("simulation"),)
SYSTEM = (*SIMULATIONS, _trivial("network"), _trivial("dashboard"))
PODMAN = ()
ALL = (CHECK, UNIT, *SYSTEM)
"""
# Each part runs the script .tmp/NAME, if it exists.
MAKEFILE = """\
check unit simulation network dashboard:
\t@echo $@ >>.tmp/started; [ ! -e .tmp/$@ ] || sh .tmp/$@
packages test-packages install-packages fleet-packages:
"""
EVERY_PART = {"check", "unit", "simulation", "network", "dashboard"}
STORE, DASHBOARD = "orchestr8/store/store.py", "orchestr8/dashboard/page.js"


class Clone:
    def __init__(self, root):
        self.root = root

    def write(self, file, text):
        (self.root / file).parent.mkdir(parents=True, exist_ok=True)
        (self.root / file).write_text(text)

    def git(self, *arguments):
        identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
        subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True, capture_output=True)

    def commit(self, *options):
        self.git("add", "--all")
        self.git("commit", "--message=Change", *options)

    def run(self, *arguments, code=0, **variables):
        """Return the parts that started. ``output`` holds what the runner printed."""
        self.write(".tmp/started", "")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("O8_", "PYTEST_"))}
        command = [sys.executable, "-m", "tests.runner", *arguments]
        done = subprocess.run(command, cwd=self.root, env=inherited | variables, capture_output=True, text=True)
        self.output = done.stdout + done.stderr
        assert done.returncode == code and "Traceback" not in self.output, self.output
        return set((self.root / ".tmp/started").read_text().split())


@pytest.fixture
def clone(tmp_path):
    clone = Clone(tmp_path / "clone")
    shutil.copytree(ROOT / "tests/runner", clone.root / "tests/runner")
    for file in COPIED:
        clone.write(file, (ROOT / file).read_text())
    clone.write("tests/runner/parts.py", (ROOT / "tests/runner/parts.py").read_text() + PARTS)
    clone.write(record.FILE, record.render(record.Record()))
    clone.write("Makefile", MAKEFILE)
    for file in (STORE, DASHBOARD, "tests/network/test_network.py"):
        clone.write(file, "")
    clone.git("init", "--initial-branch=main")
    clone.commit()
    return clone


def test_results_outlive_the_history_and_the_machine_until_an_area_changes(clone, tmp_path):
    assert clone.run("all") == EVERY_PART
    clone.commit("--amend")
    clone.git("clone", "--depth=1", clone.root.as_uri(), tmp_path / "shallow")
    shallow = Clone(tmp_path / "shallow")
    assert shallow.run("all") == set()
    assert "5 of 5 parts are green" in shallow.output
    shallow.write("docs/page.md", "")
    assert shallow.run("all") == {"check"}
    shallow.write(DASHBOARD, "changed")
    assert shallow.run("all", "--only=check") == {"check"}
    assert "- dashboard: changed: dashboard" in shallow.output and "- network" not in shallow.output


def test_results_of_two_branches_merge_and_a_failure_ends_green(clone):
    clone.run("all")
    clone.commit()
    clone.git("switch", "--create", "other")
    clone.write(".tmp/network", "exit 1")
    clone.run("system", "--quick", "--only=network", code=1)
    clone.commit()
    clone.git("switch", "main")
    clone.run("all", "--only=dashboard,simulation")
    clone.commit()
    clone.git("rebase", "other")
    clone.write(".tmp/network", "")
    assert clone.run("system", "--quick", "--only=network") == {"network"}
    assert clone.run("all") == {"network"}


def test_a_run_that_proves_nothing_is_not_recorded(clone):
    clone.write(".tmp/network", f"echo edit >{STORE}; : >{STORE}")
    clone.run("all", "--only=network", code=1)
    assert f"{STORE} changed while the part ran" in clone.output
    clone.write(".tmp/network", "")
    clone.run("all", "--only=network", code=1, PYTEST_ADDOPTS="-k one")
    assert "PYTEST_ADDOPTS is set" in clone.output
    clone.write("tests/network/test_network.py", "# changed")
    assert clone.run("changed") == {"check", "unit", "network"}
    assert record.load(clone.root).results == []


def test_a_failure_of_some_tests_ends_green(clone):
    clone.write("tests/network/test_network.py", "# changed")
    clone.run("all")
    clone.write(".tmp/network", "exit 1")
    clone.run("changed", code=1)
    assert clone.run("all", code=1) == {"network"}


def test_ci_runs_changed_parts_and_fills_its_time_with_the_others(clone):
    clone.run("all")
    clone.write(DASHBOARD, "changed")
    assert clone.run("ci") == EVERY_PART - {"unit"}
    assert clone.output.index("dashboard: running (quick)") < clone.output.index("network: running (slow)")
    assert "WARNING" not in clone.output
    clone.write(".tmp/dashboard", "exit 1")
    clone.run("ci", code=1)


def test_ci_without_time_runs_the_simulations_and_names_the_rest(clone):
    clone.run("all")
    clone.write(DASHBOARD, "changed")
    assert clone.run("ci", f"--spent={60 * budget.MINUTES}") == {"check", "simulation"}
    assert "dashboard did not start, because CI's 65 minutes were not enough" in clone.output
    assert "whose areas have not changed, because CI's 65 minutes were not enough: network" in clone.output
    assert "NOT TESTED with this change: dashboard\n" in clone.output


def test_ci_does_not_pass_a_part_that_it_cut_off(clone):
    clone.write(".tmp/network", "trap 'exit 0' INT; while :; do sleep 0.1; done")
    clone.run("ci", f"--spent={budget.CUTOFF_SECONDS - 3}")
    assert "network" in clone.output.partition("NOT TESTED with this change: ")[2]
    assert "network" not in {result.part for result in record.load(clone.root).results}
