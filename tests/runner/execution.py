"""Run parts side by side, each after its setup, and stop them cleanly on a signal or at a deadline."""

from __future__ import annotations

import contextlib
import enum
import functools
import math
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
from tests.support.run_summary import FAILURE

_INTERRUPTED = "\nthe runner interrupts this part"
_TIMEOUT_FACTOR = 6  # times a part's usual duration; this only catches hangs
_TIMEOUT_MINUTES_MIN = 60
# The variables of the `make` that started the run must not reach the ones that it starts. Without bytecode, thousands
# of short processes would each compile their imports.
_NOT_INHERITED = ("MAKEFLAGS", "MAKELEVEL", "MFLAGS", "ONLY", "QUICK", "SEED", "SINCE", "PYTHONDONTWRITEBYTECODE")
# The kernel may divide CPU time by session (autogroup), in which case a process's own niceness has no effect.
_WITH_NICENESS = 'echo "$0" 2>/dev/null >/proc/self/autogroup; exec env --default-signal=INT,QUIT nice -n "$0" "$@"'


class Verdict(enum.Enum):
    PASSED = "passed"
    FAILED = "FAILED"
    CUT_OFF = "was cut off"  # by a signal or the deadline, before any test had failed


@dataclass(frozen=True)
class Outcome:
    part: Part
    verdict: Verdict
    seconds: float
    log: str


@dataclass(frozen=True)
class Deadline:
    """The time, by `time.monotonic`, at which all parts but the ``exempt`` ones are cut off."""

    time: float = math.inf
    exempt: Sequence[Part] = ()
    cleanup_seconds: float = 300


Chooser = Callable[[Sequence[Part], float], Part | None]


def in_order(parts: Sequence[Part]) -> Chooser:
    return lambda started, _: parts[len(started)] if len(started) < len(parts) else None


class Execution:
    """One run of several parts, each of which starts as soon as the machine has capacity for it.

    ``on_start`` and ``on_end`` are called for each part. The failure of a part in ``stop_after`` ends the run.
    """

    def __init__(
        self,
        logs: Path,
        on_start: Callable[[Part], None] = lambda _: None,
        on_end: Callable[[Outcome], None] = lambda _: None,
        *,
        stop_after: Sequence[Part] = (),
        deadline: Deadline | None = None,
        capacity: int = LOAD_PER_CORE * len(os.sched_getaffinity(0)),
    ) -> None:
        self._logs, self._on_start, self._on_end = logs, on_start, on_end
        self._stop_after, self._deadline, self._capacity = stop_after, deadline or Deadline(), capacity
        self._room = capacity
        self._part_ended = trio.Event()
        self._setup_lock = trio.Lock()  # apt and the Makefile's downloads cannot run twice at once
        self._prepared: set[tuple[str, ...]] = set()
        self._outcomes: list[Outcome] = []
        self.was_stopped = False

    def run(self, choose_next: Chooser) -> list[Outcome]:
        """``choose_next`` gets the parts that have started, and the seconds until the deadline."""
        self._logs.mkdir(parents=True, exist_ok=True)
        trio.run(self._run_until_signal, choose_next)
        return self._outcomes

    async def _run_until_signal(self, choose_next: Chooser) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_all, choose_next, nursery.cancel_scope)
                await anext(signals)
                self.was_stopped = True
                nursery.cancel_scope.cancel()
                with contextlib.suppress(OSError):  # after SIGHUP, the terminal is gone
                    print("stopping: the running parts are cleaning up", file=sys.stderr, flush=True)

    async def _run_all(self, choose_next: Chooser, whole_run: trio.CancelScope) -> None:
        started: list[Part] = []
        async with trio.open_nursery() as nursery:
            while part := choose_next(started, self._deadline.time - time.monotonic()):
                load = min(part.load, self._capacity)
                if load > self._room:
                    self._part_ended = trio.Event()
                    await self._part_ended.wait()
                    continue  # time has passed, so the choice may differ
                await trio.lowlevel.checkpoint_if_cancelled()
                self._room -= load
                started.append(part)
                await nursery.start(self._run_part, part, load, whole_run)
        whole_run.cancel()

    async def _run_part(
        self, part: Part, load: int, whole_run: trio.CancelScope, task_status: trio.TaskStatus[None]
    ) -> None:
        path = self._logs / f"{part.name}.log"
        self._on_start(part)
        task_status.started()
        verdict, started = Verdict.CUT_OFF, time.monotonic()
        cutoff = math.inf if part in self._deadline.exempt else self._deadline.time
        try:
            with path.open("w") as log, trio.move_on_after(max(cutoff - started, 0)):
                is_prepared = await self._prepare(part, log)
                started = time.monotonic()
                verdict = Verdict.PASSED if is_prepared and await self._test(part, log) else Verdict.FAILED
        finally:
            output = path.read_text(errors="replace")
            # The interruption can make tests fail, so only the earlier failures count.
            if verdict == Verdict.CUT_OFF and FAILURE.search(output.partition(_INTERRUPTED)[0]):
                verdict = Verdict.FAILED
            self._outcomes.append(Outcome(part, verdict, time.monotonic() - started, output))
            self._on_end(self._outcomes[-1])
        if verdict == Verdict.FAILED and part in self._stop_after:
            self.was_stopped = True
            whole_run.cancel()
        self._room += load
        self._part_ended.set()

    async def _prepare(self, part: Part, log: IO[str]) -> bool:
        setup = (*part.setup, *part.slow_setup)
        if not setup or setup in self._prepared:
            return True
        async with self._setup_lock:
            if setup not in self._prepared and await self._run_process(["make", *setup], {}, 0, log) != 0:
                return False
        self._prepared.add(setup)
        return True

    async def _test(self, part: Part, log: IO[str]) -> bool:
        minutes = max(_TIMEOUT_FACTOR * part.minutes, _TIMEOUT_MINUTES_MIN)
        with trio.move_on_after(60 * minutes):
            code = await self._run_process(part.command(str(self._logs)), part.environment, part.niceness, log)
            return code == 0 or (part.may_be_empty and code == pytest.ExitCode.NO_TESTS_COLLECTED)
        print(f"\ntimed out after {minutes} minutes", file=log)
        return False

    async def _run_process(
        self, command: list[str], environment: Mapping[str, str], niceness: int, log: IO[str]
    ) -> int:
        inherited = {name: value for name, value in os.environ.items() if name not in _NOT_INHERITED}
        done = await trio.run_process(
            ["sh", "-c", _WITH_NICENESS, str(niceness), *command],
            cwd=ROOT,
            env={**inherited, **environment},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            deliver_cancel=functools.partial(self._interrupt, log),
            check=False,
        )
        return done.returncode

    async def _interrupt(self, log: IO[str], process: trio.Process) -> None:
        """Send SIGINT, on which pytest removes its labs. Trio cancels this function once the process has exited."""
        print(_INTERRUPTED, file=log, flush=True)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            await trio.sleep(self._deadline.cleanup_seconds)
            os.killpg(process.pid, signal.SIGKILL)
