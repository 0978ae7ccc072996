"""Tests of the runner with real processes: a small Makefile, and a nested pytest."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import time
from dataclasses import replace

import pytest

from tests import ROOT
from tests.runner import report
from tests.runner.execution import Deadline, Execution, Verdict, in_order
from tests.runner.parts import Part

PASSED, FAILED, CUT_OFF = Verdict
MAKEFILE = """\
note-%:
\t@echo $* >>notes
alone-%:
\t@mkdir running && echo $* >>notes && rmdir running
send receive:
\t@if [ $@ = send ]; then echo hello >pipe; else cat pipe; fi
fail:
\t@exit 1
variables:
\t@echo "only=$(ONLY) seed=$$O8_SEED"
interrupt:
\t@trap 'echo cleaned >>notes; exit 1' INT; kill -TERM $(RUNNER); while :; do sleep 0.1; done
forever:
\t@while :; do sleep 0.1; done
"""
SAMPLE = """\
import pytest
from tests.support.seeds import seeds

@pytest.mark.parametrize("case", [f"seed {seed}" for seed in seeds(2)])
def test_random(case):
    assert case != "seed 43"

@pytest.mark.slow
def test_slow():
    pass
"""
CONFTEST = f"""\
import sys
sys.path.append({str(ROOT)!r})
pytest_plugins = ["tests.support.cpu_report", "tests.support.run_summary"]
"""
STOPPING_SAMPLE = """\
import os, signal

def test_first():
    {first}

def test_interrupted():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    os.kill({runner}, signal.SIGTERM)
    signal.sigwait([signal.SIGINT])
    assert False
"""
INTERRUPTED_SAMPLE = """\
import signal, trio

async def test_interrupted():
    signal.signal(signal.SIGINT, signal.default_int_handler)
    async with trio.open_nursery():
        signal.raise_signal(signal.SIGINT)

def test_next():
    pass
"""


@pytest.fixture
def part(tmp_path):
    (tmp_path / "Makefile").write_text(MAKEFILE)

    def create(target, *variables, setup="", **fields):
        make = ("-s", f"--directory={tmp_path}")
        return Part(target, 1, make=(*make, target, *variables), setup=(*make, setup) if setup else (), **fields)

    return create


def verdicts(outcomes):
    return {outcome.part.name: outcome.verdict for outcome in outcomes}


def test_parts_start_in_order_after_one_shared_setup(part, tmp_path):
    chosen = [part(f"alone-{number}", setup="note-setup", load=load) for number, load in enumerate((2, 1000, 2))]
    assert list(verdicts(Execution(tmp_path, capacity=3).run(in_order(chosen))).values()) == [PASSED] * 3
    assert (tmp_path / "notes").read_text().split() == ["setup", "0", "1", "2"]


def test_parts_that_fit_run_side_by_side(part, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    outcomes = Execution(tmp_path, capacity=4).run(in_order([part("receive"), part("send")]))
    assert verdicts(outcomes) == {"receive": PASSED, "send": PASSED}


def test_a_failed_setup_fails_its_part_and_the_others_still_run(part, tmp_path):
    outcomes = Execution(tmp_path, capacity=2).run(
        in_order([part("note-1", setup="fail"), part("fail"), part("note-2")])
    )
    assert verdicts(outcomes) == {"note-1": FAILED, "fail": FAILED, "note-2": PASSED}
    assert (tmp_path / "notes").read_text() == "2\n"


def test_a_run_can_stop_at_the_first_failure(part, tmp_path):
    chosen = [part("fail"), part("note-1")]
    outcomes = Execution(tmp_path, stop_after=chosen, capacity=2).run(in_order(chosen))
    assert verdicts(outcomes) == {"fail": FAILED}
    assert not (tmp_path / "notes").exists()


def test_a_signal_lets_the_running_part_clean_up_and_cuts_it_off(part, tmp_path):
    chosen = [part("note-1"), part("interrupt", f"RUNNER={os.getpid()}"), part("note-2")]
    assert verdicts(Execution(tmp_path, capacity=2).run(in_order(chosen))) == {"note-1": PASSED, "interrupt": CUT_OFF}
    assert (tmp_path / "notes").read_text().split() == ["1", "cleaned"]


def test_the_deadline_cuts_off_all_but_the_exempt_parts(part, tmp_path):
    chosen = [part("note-1"), part("forever")]
    execution = Execution(tmp_path, deadline=Deadline(time.monotonic() + 0.5, exempt=chosen[:1]), capacity=4)
    assert verdicts(execution.run(in_order(chosen)))["forever"] == CUT_OFF
    execution = Execution(tmp_path, deadline=Deadline(time.monotonic() - 1, exempt=chosen[:1]), capacity=4)
    assert verdicts(execution.run(in_order(chosen))) == {"note-1": PASSED, "forever": CUT_OFF}
    assert not execution.was_stopped


@pytest.mark.parametrize(("first", "verdict"), [("pass", CUT_OFF), ("assert False", FAILED)])
def test_only_a_failure_before_the_interruption_fails_the_part(tmp_path, first, verdict):
    (tmp_path / "test_sample.py").write_text(STOPPING_SAMPLE.format(first=first, runner=os.getpid()))
    (tmp_path / "conftest.py").write_text(CONFTEST)
    sample = Part("sample", 1, tests=(str(tmp_path / "test_sample.py"),), setup=())
    (outcome,) = Execution(tmp_path).run(in_order([sample]))
    assert "test_interrupted failed in call" in outcome.log
    assert outcome.verdict == verdict


def test_a_part_gets_its_seed_but_not_the_variables_of_the_outer_make(part, tmp_path, monkeypatch):
    monkeypatch.setenv("MAKEFLAGS", "-- ONLY=outer")
    monkeypatch.setenv("ONLY", "outer")
    (outcome,) = Execution(tmp_path).run(in_order([part("variables", environment={"O8_SEED": "42"})]))
    assert outcome.log == "only= seed=42\n"


def test_a_failure_prints_a_command_that_repeats_it_and_slow_tests_are_counted(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    sample = Part("sample", 1, tests=(str(tmp_path / "test_sample.py"),), setup=()).quick()
    (outcome,) = Execution(tmp_path).run(in_order([replace(sample, environment={"O8_SEED": "42"})]))
    assert report.count_omitted([outcome]) == 1
    progress = outcome.log.partition("= FAILURES =")[0]
    assert "test_random[seed 43] failed in call" in progress and "assert 'seed 43' != 'seed 43'" in progress
    (line,) = (each for each in report.describe_failure(outcome, "").splitlines() if "failed tests: " in each)
    command = shlex.split(line.partition(": ")[2])
    assert "O8_SEED=42" in command
    again = subprocess.run(["env", *command], cwd=ROOT, capture_output=True, text=True)
    assert "test_random[seed 43]" in again.stdout and " 1 failed" in again.stdout.splitlines()[-1]


def test_an_interrupt_in_a_nursery_ends_the_run(tmp_path):
    (tmp_path / "test_sample.py").write_text(INTERRUPTED_SAMPLE)
    command = [sys.executable, "-m", "pytest", "-ptests.support.interrupts", "-otrio_mode=true", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == pytest.ExitCode.INTERRUPTED and "no tests ran" in done.stdout


def test_the_workflow_can_list_the_parts_without_any_library():
    listed = subprocess.check_output([sys.executable, "-S", "-m", "tests.runner.workflow", "push"], cwd=ROOT, text=True)
    assert json.loads(listed.removeprefix("jobs="))[0]["arguments"] == "check"
