"""Run Atheris on one target: `python -m tests.fuzz.search TARGET CPU_SECONDS DIRECTORY`.

This is a separate process because Atheris instruments modules as they are imported, and never returns. The search
continues after a failure. It writes to ``corpus``, ``findings``, ``slow`` and ``executions`` in the directory.
"""

from __future__ import annotations

import hashlib
import os
import sys
import time
from pathlib import Path

import atheris

from tests.fuzz.target import OVER_BUDGET, judge, load, save_shortest

_INPUT_BYTES = 2_048  # short inputs mutate faster, and stretch.py covers long ones
_MEMORY_MIB = 1_024


def search(name: str, cpu_seconds: float, directory: Path) -> None:
    with atheris.instrument_imports(include=["orchestr8", "h11"]):
        target = load(name)
        seeds = list(target.seeds())
        judge(target, seeds[0])  # some parsers are imported on first use
    for seed in seeds:
        (directory / "corpus" / _digest(seed)).write_bytes(seed)
    escaped = ("".join(f"\\x{byte:02x}" for byte in word) for word in target.words)
    (directory / "words").write_text("".join(f'"{word}"\n' for word in escaped))
    executions, deadline = 0, time.process_time() + cpu_seconds

    def run_one(data: bytes) -> None:
        nonlocal executions
        executions += 1
        if finding := judge(target, data):
            if finding.name == OVER_BUDGET:  # instrumented code is slower, so the parent process measures it again
                (directory / "slow" / _digest(data)).write_bytes(data)
            else:
                save_shortest(directory / "findings", finding, data)
        if time.process_time() >= deadline:
            (directory / "executions").write_text(str(executions))
            os._exit(0)  # libFuzzer can only stop after a wall-clock time, and reports a normal exit as a crash

    options = [f"-max_len={_INPUT_BYTES}", f"-rss_limit_mb={_MEMORY_MIB}", f"-artifact_prefix={directory}/findings/"]
    if target.words:
        options.append(f"-dict={directory / 'words'}")
    atheris.Setup([sys.argv[0], *options, str(directory / "corpus")], run_one)
    atheris.Fuzz()


def _digest(data: bytes) -> str:
    return hashlib.sha1(data, usedforsecurity=False).hexdigest()  # libFuzzer's name for an input


if __name__ == "__main__":
    search(sys.argv[1], float(sys.argv[2]), Path(sys.argv[3]))
