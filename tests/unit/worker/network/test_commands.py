"""Tests of how the command runner tells its own rule changes from those of other programs."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.util.programs import ProgramResult
from orchestr8.worker.network.commands import CommandRunner


async def test_own_transaction_in_progress_does_not_hide_a_later_foreign_change(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands, generation = CommandRunner(), 0

    async def commit_then_exit_late(argv: tuple[str, ...], **options: Any) -> ProgramResult:
        nonlocal generation
        generation += 1
        await trio.sleep(2)
        return ProgramResult(argv, 0)

    monkeypatch.setattr("orchestr8.worker.network.commands.run_program", commit_then_exit_late)
    monkeypatch.setattr(commands, "read_generation", lambda: generation)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(commands.nft, "table ip o8")
        await trio.sleep(1)
        verified_at = commands.foreign_rule_changes()
    assert commands.foreign_rule_changes() == 0
    generation += 1  # a firewall restart flushes all rules
    assert commands.foreign_rule_changes() != verified_at
