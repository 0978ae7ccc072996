"""Warnings about the other masters: clocks that differ, and API ports that a firewall drops."""

from __future__ import annotations

import datetime as dt
import socket

import pytest
import trio
from trio.testing import MockClock

from orchestr8.master.cluster_status import ApiPortChecks, ahead_seconds, probe_port, skew_warnings
from tests.simulation.cluster.world import world_of

NOON = dt.datetime(2026, 11, 24, 12, 0, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("theirs", "ahead"),
    [(99.0, -1.0), (100.0, 0.0), (101.5, 0.0), (102.0, 0.0), (110.0, 8.0)],
)
def test_what_the_way_there_and_back_explains_is_no_difference(theirs: float, ahead: float) -> None:
    assert ahead_seconds(theirs, asked=100.0, answered=102.0) == ahead


def test_clocks_that_are_more_than_five_seconds_apart_are_shown() -> None:
    assert skew_warnings({"m1": 0.0}, NOON) == []
    assert skew_warnings({"m1": 0.0, "m2": 2.0, "m3": -3.0}, NOON) == []
    (warning,) = skew_warnings({"m1": 0.0, "m3": -3600.0, "m2": 2.0}, NOON)
    assert "3602 s apart (m1 2026-11-24 12:00:00, m2 2026-11-24 12:00:02, m3 2026-11-24 11:00:00, UTC)" in warning


async def test_status_tells_of_a_clock_that_is_an_hour_wrong_at_every_master(autojump_clock: MockClock) -> None:
    async with world_of(seed=1, masters=3, workers=0) as world:

        async def clock_warnings(master: str) -> list[str]:
            deps = world.masters[master].deps
            assert deps is not None
            status = await deps.status_fn()
            return [each for each in status["warnings"] if "clocks" in each]

        async def until(differ: bool) -> None:
            with trio.fail_after(30):
                while {bool(await clock_warnings(name)) for name in world.masters} != {differ}:  # noqa: ASYNC110 - virtual
                    await trio.sleep(0.5)

        world.masters["m2"].clock.step_seconds = 3600.0
        await until(differ=True)
        assert "3600 s apart" in "".join(await clock_warnings("m1"))
        world.masters["m2"].clock.step_seconds = 0.0
        await until(differ=False)


async def test_a_port_that_a_firewall_drops_is_told_with_the_command_and_looked_at_again(
    autojump_clock: MockClock,
) -> None:
    dropped = {"10.0.0.2"}

    async def reach(host: str, port: int) -> bool:
        await trio.lowlevel.checkpoint()
        return (host, port) not in {(each, 6443) for each in dropped}

    ports, masters = ApiPortChecks(6443, reach), {"m2": "10.0.0.2:7443", "m3": "10.0.0.3:7443"}
    (warning,) = await ports.warnings(masters)
    assert warning.startswith("m2 is reached") and "ufw allow 6443/tcp" in warning
    dropped.clear()
    assert await ports.warnings(masters) == [warning]
    await trio.sleep(60)
    assert await ports.warnings(masters) == []


async def test_who_listens_and_who_refuses_are_there_and_silence_is_not() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listening:
        port = listening.getsockname()[1]
        assert await probe_port("127.0.0.1", port)
        assert not await probe_port("127.0.0.1", port), (
            "nobody has accepted the first: the kernel answers no further one"
        )
    assert await probe_port("127.0.0.1", port)
