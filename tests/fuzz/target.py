"""Define a fuzz target, and judge one input: it must give a result or a clear error within the target's CPU budget."""

from __future__ import annotations

import importlib
import signal
import time
import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, NoReturn

from tests import ROOT

NAMES = (
    *("cel", "protobuf", "spdy", "cron", "compose", "yaml", "http", "http2", "packs", "oidc", "application"),
    *("dockerfile", "dockerignore", "starter", "coolify", "compose_settings", "traefik_rule", "traefik_config"),
    *("times", "kernel", "wal", "sql_dump", "env_file", "request_log", "bucket_listing"),
)
OVER_BUDGET = "over-budget"
_ABORT_AFTER_BUDGETS = 3


@dataclass(frozen=True, slots=True)
class Target:
    """A parser under test.

    ``run`` catches the parser's documented errors, so any exception from it is a finding. It must handle an input of
    ``max_bytes`` in ``budget_seconds`` of CPU time. The fuzzer inserts ``words`` into its inputs.
    """

    run: Callable[[bytes], None]
    seeds: Callable[[], Iterable[bytes]]
    max_bytes: int
    budget_seconds: float
    words: tuple[bytes, ...] = ()


class Finding(NamedTuple):
    """A failed input. Inputs that hit the same bug have the same ``name``."""

    name: str
    details: str


class _Aborted(BaseException):
    """Interrupts a parser that has far exceeded its budget. No parser catches a BaseException."""


def load(name: str) -> Target:
    target: Target = importlib.import_module(f"tests.fuzz.targets.{name}").TARGET
    return target


def judge(target: Target, data: bytes) -> Finding | None:
    """Run one input. The budget counts CPU time, so that the load of the machine does not affect the verdict."""
    previous_handler = signal.signal(signal.SIGPROF, _abort)
    started = time.thread_time()
    try:
        try:
            signal.setitimer(signal.ITIMER_PROF, target.budget_seconds * _ABORT_AFTER_BUDGETS)
            target.run(data)
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
    except _Aborted:
        return Finding(OVER_BUDGET, traceback.format_exc(limit=-8))
    except Exception as error:  # noqa: BLE001 - any unexpected error is a finding
        return Finding(_name_failure(error), traceback.format_exc(limit=-8))
    finally:
        signal.signal(signal.SIGPROF, previous_handler)
    if (seconds := time.thread_time() - started) > target.budget_seconds:
        return Finding(OVER_BUDGET, f"used {seconds:.2f} s of CPU time; the budget is {target.budget_seconds} s\n")
    return None


def save_shortest(directory: Path, finding: Finding, data: bytes) -> None:
    """Save the input, unless a shorter one with the same failure exists."""
    path = directory / finding.name
    if not path.exists() or len(data) < path.stat().st_size:
        path.write_bytes(data)


def _abort(*_: object) -> NoReturn:
    raise _Aborted


def _name_failure(error: Exception) -> str:
    """Return the exception's type and the innermost line of this project that it passed through."""
    frames = [(Path(frame.f_code.co_filename), line) for frame, line in traceback.walk_tb(error.__traceback__)]
    ours = (ROOT / "orchestr8", ROOT / "tests")
    path, line = next((path, line) for path, line in reversed(frames) if any(map(path.is_relative_to, ours)))
    return f"{type(error).__name__}-{path.stem}-{line}"
