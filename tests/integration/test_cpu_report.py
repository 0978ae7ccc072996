"""Tests of ``pytest --cpu-report``. They need root, because Debian denies perf counters to other users."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.cpu_clock import CpuClock

WORK = 0.2  # CPU seconds
WORKER = f"""
import os, sys, time
if "orphan" in sys.argv and os.fork():
    os._exit(0)
for line in sys.stdin:
    end = time.process_time() + {WORK}
    while time.process_time() < end:
        pass
    print(flush=True)
"""
SAMPLE = f'''
import subprocess, sys
import pytest

COMMAND = [sys.executable, "-I", "-S", "-c", {WORKER!r}]


def work_in_child():
    subprocess.run(COMMAND, input=b"\\n", check=True)


@pytest.fixture(scope="session")
def daemon():
    """A process that outlives each test, is in its own session and namespace, and has lost its parent."""
    pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    with subprocess.Popen(["unshare", "--net", *COMMAND, "orphan"], start_new_session=True, **pipes) as process:
        process.wait()
        yield process


@pytest.fixture
def costly():
    work_in_child()
    yield
    work_in_child()


@pytest.fixture
def broken():
    raise RuntimeError


def test_child():
    work_in_child()


def test_daemon(daemon):
    daemon.stdin.write(b"\\n")
    assert daemon.stdout.readline()


def test_idle(request, daemon):
    request.getfixturevalue("costly")


@pytest.mark.xfail(raises=RuntimeError, strict=True)
def test_broken_fixture(broken):
    pass
'''
WITHOUT_COUNTER = "import tests.support.cpu_clock\ntests.support.cpu_clock._PERF_EVENT_OPEN.clear()\n"


def run_sample(directory: Path, *options: str) -> tuple[dict, list[str]]:
    """Return the report and the printed lines."""
    (directory / "test_sample.py").write_text(SAMPLE)
    plugins = ["--disable-plugin-autoload", "-pno:cacheprovider", "-ptests.support.cpu_report"]
    command = [sys.executable, "-m", "pytest", "-q", "-Werror", *plugins, "--cpu-report=results/cpu.json", *options]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads((directory / "results/cpu.json").read_text()), done.stdout.splitlines()


def charged(report: dict, name: str) -> float:
    """Return the time of a test or fixture, in units of ``WORK``."""
    (seconds,) = (row["seconds"] for row in report["rows"] if row["name"] == name)
    return seconds / WORK


@pytest.mark.parametrize("options", [(), ("-pxdist.plugin", "--numprocesses=2")], ids=["serial", "xdist"])
def test_processes_are_charged_once_to_the_running_test_or_fixture(tmp_path: Path, options: tuple[str, ...]) -> None:
    with closing(CpuClock()) as clock:
        before = clock.seconds()
        report, lines = run_sample(tmp_path, *options)
        used = clock.seconds() - before
    assert report["complete"]
    assert charged(report, "test_sample.py::test_child") > 0.75
    assert charged(report, "test_sample.py::test_daemon") > 0.75
    assert charged(report, "test_sample.costly") > 1.75, "both the setup and the teardown count"
    assert sum(row["seconds"] for row in report["rows"]) == pytest.approx(report["seconds"], abs=0.01)
    assert report["seconds"] < used + WORK / 2, "some time was counted twice"
    printed = [line.split(maxsplit=3)[3] for line in lines if line[8:12] == " s  "]
    assert printed == [row["name"] for row in sorted(report["rows"], key=lambda row: -row["seconds"])]


def test_without_the_counter_only_children_that_were_waited_for_count(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(WITHOUT_COUNTER)
    report, lines = run_sample(tmp_path)
    assert not report["complete"]
    assert charged(report, "test_sample.py::test_daemon") < 0.75 < charged(report, "test_sample.py::test_child")
    assert any("perf_event_open is unavailable" in line for line in lines)


def test_clock_ignores_processes_that_did_not_inherit_it() -> None:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", WORKER], **pipes) as other, closing(CpuClock()) as clock:
        before = clock.seconds()
        other.stdin.write(b"\n")
        assert other.stdout.readline()
        assert clock.seconds() - before < 0.75 * WORK
