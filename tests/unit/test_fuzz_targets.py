"""Tests that the targets of `make fuzz` still match their parsers, and that a failure would be noticed."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from orchestr8.master.apiserver.transport.headers import HeaderCache
from tests import ROOT
from tests.fuzz.stretch import stretch
from tests.fuzz.target import NAMES, OVER_BUDGET, Finding, Target, judge, load, save_shortest


def target_with(run: Callable[[bytes], object], budget_seconds: float = 60) -> Target:
    return dataclasses.replace(load("cron"), run=run, budget_seconds=budget_seconds)


def test_every_target_is_listed() -> None:
    assert {path.stem for path in (ROOT / "tests/fuzz/targets").glob("[a-z]*.py")} == set(NAMES)


@pytest.mark.parametrize("name", NAMES)
def test_target_passes_its_seeds(name: str) -> None:
    target = load(name)
    seeds = list(target.seeds())
    assert seeds
    for seed in seeds:
        target.run(seed)


def test_http_target_reaches_the_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    read, target = HeaderCache.read, load("http")
    monkeypatch.setattr(HeaderCache, "read", lambda *args: (request := read(*args)) and request._replace(body=b"x"))
    with pytest.raises(AssertionError, match="fast path"):
        target.run(next(iter(target.seeds())))


def test_unexpected_exception_is_a_finding() -> None:
    target = target_with(lambda data: data[0])
    assert judge(target, b"a") is None
    finding = judge(target, b"")
    assert finding is not None and finding.name.startswith("IndexError-test_fuzz_targets-")


def test_endless_loop_is_a_finding() -> None:
    def spin(data: bytes) -> None:
        while True:
            pass

    finding = judge(target_with(spin, budget_seconds=0.01), b"")
    assert finding is not None and finding.name == OVER_BUDGET


def test_only_the_shortest_input_of_a_finding_is_kept(tmp_path: Path) -> None:
    for data in (b"abc", b"a", b"ab"):
        save_shortest(tmp_path, Finding("bug", ""), data)
    assert (tmp_path / "bug").read_bytes() == b"a"


def test_stretched_inputs_reach_the_size_limit() -> None:
    rng = random.Random(0)
    assert max(len(stretch(b"a: [1, 2]", 10_000, rng)) for _ in range(100)) == 10_000
