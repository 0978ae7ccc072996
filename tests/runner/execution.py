"""Run parts side by side, each after its setup, and stop them cleanly on a signal."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import pytest
import trio

from tests import ROOT
from tests.runner.parts import LOAD_PER_CORE, Part

_CLEANUP_SECONDS = 300
_TIMEOUT_FACTOR = 6  # times a part's usual duration; this only catches hangs
_TIMEOUT_MINUTES_MIN = 60
# The variables of the `make` that started the run must not reach the ones that it starts. Without bytecode, thousands
# of short processes would each compile their imports.
_NOT_INHERITED = ("MAKEFLAGS", "MAKELEVEL", "MFLAGS", "ONLY", "QUICK", "SEED", "SINCE", "PYTHONDONTWRITEBYTECODE")
# The kernel may divide CPU time by session (autogroup), in which case a process's own niceness has no effect.
_WITH_NICENESS = 'echo "$0" 2>/dev/null >/proc/self/autogroup; exec env --default-signal=INT,QUIT nice -n "$0" "$@"'


@dataclass(frozen=True)
class Outcome:
    part: Part
    has_passed: bool
    seconds: float
    log: str


class Execution:
    """One run of several parts, which start in the given order as soon as the machine has capacity for them.

    ``on_start`` and ``on_end`` are called for each part. A part that a signal interrupts has no outcome.
    """

    def __init__(
        self,
        logs: Path,
        on_start: Callable[[Part], None] = lambda _: None,
        on_end: Callable[[Outcome], None] = lambda _: None,
        *,
        stop_on_failure: bool = False,
        capacity: int = LOAD_PER_CORE * len(os.sched_getaffinity(0)),
    ) -> None:
        self._logs, self._on_start, self._on_end = logs, on_start, on_end
        self._stop_on_failure, self._capacity = stop_on_failure, capacity
        self._room = trio.Semaphore(capacity)
        self._setup_lock = trio.Lock()  # apt and the Makefile's downloads cannot run twice at once
        self._prepared: set[tuple[str, ...]] = set()
        self._outcomes: list[Outcome] = []

    def run(self, parts: Sequence[Part]) -> list[Outcome]:
        self._logs.mkdir(parents=True, exist_ok=True)
        trio.run(self._run_until_signal, parts)
        return self._outcomes

    async def _run_until_signal(self, parts: Sequence[Part]) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_all, parts, nursery.cancel_scope)
                await anext(signals)
                nursery.cancel_scope.cancel()
                with contextlib.suppress(OSError):  # after SIGHUP, the terminal is gone
                    print("stopping: the running parts are cleaning up", file=sys.stderr, flush=True)

    async def _run_all(self, parts: Sequence[Part], whole_run: trio.CancelScope) -> None:
        async with trio.open_nursery() as nursery:
            for part in parts:
                load = min(part.load, self._capacity)
                for _ in range(load):
                    await self._room.acquire()
                await nursery.start(self._run_part, part, load, whole_run)
        whole_run.cancel()

    async def _run_part(
        self, part: Part, load: int, whole_run: trio.CancelScope, task_status: trio.TaskStatus[None]
    ) -> None:
        path = self._logs / f"{part.name}.log"
        self._on_start(part)
        task_status.started()
        with path.open("w") as log:
            has_passed = await self._prepare(part, log)
            started = time.monotonic()
            has_passed = has_passed and await self._test(part, log)
        self._outcomes.append(Outcome(part, has_passed, time.monotonic() - started, path.read_text(errors="replace")))
        self._on_end(self._outcomes[-1])
        if self._stop_on_failure and not has_passed:
            whole_run.cancel()
        for _ in range(load):
            self._room.release()

    async def _prepare(self, part: Part, log: IO[str]) -> bool:
        setup = (*part.setup, *part.slow_setup)
        if not setup or setup in self._prepared:
            return True
        async with self._setup_lock:
            if setup not in self._prepared and await _run_process(["make", *setup], {}, 0, log) != 0:
                return False
        self._prepared.add(setup)
        return True

    async def _test(self, part: Part, log: IO[str]) -> bool:
        minutes = max(_TIMEOUT_FACTOR * part.minutes, _TIMEOUT_MINUTES_MIN)
        with trio.move_on_after(60 * minutes):
            code = await _run_process(part.command(str(self._logs)), part.environment, part.niceness, log)
            return code == 0 or (part.may_be_empty and code == pytest.ExitCode.NO_TESTS_COLLECTED)
        print(f"\ninterrupted after {minutes} minutes", file=log)
        return False


async def _run_process(command: list[str], environment: Mapping[str, str], niceness: int, log: IO[str]) -> int:
    inherited = {name: value for name, value in os.environ.items() if name not in _NOT_INHERITED}
    done = await trio.run_process(
        ["sh", "-c", _WITH_NICENESS, str(niceness), *command],
        cwd=ROOT,
        env={**inherited, **environment},
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
        start_new_session=True,
        deliver_cancel=_interrupt,
        check=False,
    )
    return done.returncode


async def _interrupt(process: trio.Process) -> None:
    """Send SIGINT, on which pytest removes its labs. Trio cancels this function once the process has exited."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        await trio.sleep(_CLEANUP_SECONDS)
        os.killpg(process.pid, signal.SIGKILL)
