"""Tests of `orchestr8 worker stop`, which stops the local worker and tells it whether the host is shutting down."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from orchestr8.cli.hosts.daemons import stop

WORKER = """
import pathlib, signal, sys
from orchestr8.worker import lifecycle
run_dir = pathlib.Path(sys.argv[1])
with lifecycle.worker_lock(run_dir):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    print("ready", flush=True)
    signal.sigwait([signal.SIGTERM])
    sys.exit(7 if (run_dir / "shutdown").exists() else 5)
"""


@pytest.fixture
def config(tmp_path: Path) -> Path:
    file = tmp_path / "worker.toml"
    file.write_text(f'[worker]\nname = "w1"\nrun_dir = "{tmp_path}/run"\n')
    return file


@pytest.fixture
def worker(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-c", WORKER, f"{tmp_path}/run"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None and process.stdout.readline() == "ready\n"
        yield process
        process.kill()


@pytest.mark.parametrize(
    ("words", "code", "output"),
    [([], 5, "worker stopped; its pods keep running"), (["--shutdown"], 7, "worker stopped, and so did its pods")],
)
def test_worker_stops_and_knows_whether_the_host_is_shutting_down(
    config: Path, worker: subprocess.Popen[str], words: list[str], code: int, output: str
) -> None:
    result = CliRunner().invoke(stop, [*words, f"--config={config}"])
    assert (result.exit_code, result.output.strip()) == (0, output)
    assert worker.wait(timeout=10) == code


def test_stop_without_a_running_worker_is_an_error(config: Path) -> None:
    result = CliRunner().invoke(stop, [f"--config={config}"])
    assert result.exit_code == 1 and "no worker is running on this host" in str(result.output) + str(result.exception)
