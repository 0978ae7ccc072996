"""Tests of which calls an idle node skips. tests/cluster/runtime/inside/idle.py checks the effect on a real Podman."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.idle import RECHECK_SECONDS, IdleTracker

IDLE_SECONDS = 45


class Podman:
    """Counts the calls that the tracker lets through."""

    def __init__(self, storage: Path, idle_seconds: float = IDLE_SECONDS) -> None:
        self.index = storage / "overlay-containers"
        self.index.mkdir()
        os.utime(self.index, (1, 1))
        self.idle = IdleTracker[int](idle_seconds)
        self.idle.storage = str(storage)
        self.pings = self.listings = 0
        self.is_down = False

    async def poll(self, seconds: int) -> tuple[int, int]:
        """Ping and list once a second, and return how many pings and listings reached Podman."""
        self.pings = self.listings = 0
        for _ in range(seconds):
            await trio.sleep(1)
            await self.idle.ping(self._ping)
            await self.idle.read("containers", self._list)
        return self.pings, self.listings

    async def _ping(self) -> None:
        if self.is_down:
            raise RuntimeUnavailable("down")
        self.pings += 1

    async def _list(self) -> int:
        self.listings += 1
        return self.listings


@pytest.fixture
async def podman(tmp_path: Path, autojump_clock: MockClock) -> Podman:
    """The Podman of a node that has just become idle."""
    podman = Podman(tmp_path)
    assert await podman.poll(IDLE_SECONDS) == (IDLE_SECONDS - 1, IDLE_SECONDS - 1)
    return podman


async def test_idle_node_calls_only_for_rechecks(podman: Podman, autojump_clock: MockClock) -> None:
    assert await podman.poll(2 * int(RECHECK_SECONDS)) == (2, 2)


async def test_activity_ends_the_idle_time(podman: Podman, autojump_clock: MockClock) -> None:
    podman.idle.record_activity()
    assert await podman.poll(100) == (IDLE_SECONDS - 1, IDLE_SECONDS - 1)


async def test_node_is_not_idle_during_long_work(podman: Podman, autojump_clock: MockClock) -> None:
    with podman.idle.active():
        assert await podman.poll(100) == (100, 100)


async def test_change_by_another_program_is_listed_once(podman: Podman, autojump_clock: MockClock) -> None:
    os.utime(podman.index, (2, 2))
    assert await podman.poll(10) == (0, 1)


async def test_listing_is_not_reused_if_the_storage_cannot_be_read(podman: Podman, autojump_clock: MockClock) -> None:
    podman.index.rmdir()
    assert await podman.poll(10) == (0, 10)


async def test_failed_recheck_is_repeated_until_it_succeeds(podman: Podman, autojump_clock: MockClock) -> None:
    podman.is_down = True
    await trio.sleep(RECHECK_SECONDS)
    for _ in range(100):
        with pytest.raises(RuntimeUnavailable):
            await podman.poll(1)
    podman.is_down = False
    assert await podman.poll(10) == (10, 10)


async def test_response_that_overlaps_a_change_is_not_reused(podman: Podman, autojump_clock: MockClock) -> None:
    async def overlapping() -> int:
        podman.idle.record_activity()
        return 1

    async def current() -> int:
        return 2

    assert await podman.idle.read("image", overlapping) == 1
    await trio.sleep(IDLE_SECONDS)
    assert await podman.idle.read("image", current) == 2


async def test_zero_seconds_skip_nothing(tmp_path: Path, autojump_clock: MockClock) -> None:
    assert await Podman(tmp_path, 0).poll(100) == (100, 100)
