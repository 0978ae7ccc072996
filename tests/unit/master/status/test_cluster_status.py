"""Tests of the warnings about other masters: clock skew, and API ports that a firewall blocks."""

from __future__ import annotations

import math
import socket

import pytest
import trio
from trio.testing import MockClock

from orchestr8.doctor.pairs import ahead_seconds, clock_skew
from orchestr8.master.status.cluster_status import ApiPortChecks, probe_port
from tests.simulation.cluster.world import world_of


@pytest.mark.parametrize(
    ("theirs", "ahead"),
    [(99.0, -1.0), (100.0, 0.0), (101.5, 0.0), (102.0, 0.0), (110.0, 8.0)],
)
def test_round_trip_time_is_not_counted_as_skew(theirs: float, ahead: float) -> None:
    assert ahead_seconds(theirs, asked=100.0, answered=102.0) == ahead


def test_skew_above_five_seconds_is_reported() -> None:
    assert clock_skew({"m1": 0.0}) is None
    assert clock_skew({"m1": 0.0, "m2": 2.0, "m3": -3.0}) is None
    one = clock_skew({"m1": 0.0, "m3": -3600.0, "m2": 2.0})
    assert one is not None and one.severity == "failure"
    assert one.text().startswith("the clocks are 3602 s apart: m3 is 3600 s behind. Next, on m3: timedatectl set-ntp")
    either = clock_skew({"m1": 0.0, "m2": 6.0})
    assert either is not None and (either.hosts, either.severity) == (("m1", "m2"), "warning")


async def test_every_master_reports_a_clock_that_is_an_hour_off(autojump_clock: MockClock) -> None:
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


async def test_blocked_port_is_reported_with_a_fix_and_rechecked(
    autojump_clock: MockClock,
) -> None:
    dropped = {"10.0.0.2"}

    async def reach(host: str, port: int) -> bool:
        await trio.lowlevel.checkpoint()
        return (host, port) not in {(each, 6443) for each in dropped}

    ports, masters = ApiPortChecks("m1", 6443, reach), {"m2": "10.0.0.2:7443", "m3": "10.0.0.3:7443"}
    (problem,) = await ports.problems(masters)
    assert (
        problem.text().startswith("master m2 is not reachable on port 6443/tcp")
        and "ufw allow 6443/tcp" in problem.remedy
    )
    dropped.clear()
    assert await ports.problems(masters) == [problem]
    await trio.sleep(60)
    assert await ports.problems(masters) == []


async def test_open_and_refused_ports_are_reachable_but_a_timeout_is_not(mock_clock: MockClock) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listening:
        port = listening.getsockname()[1]
        assert await probe_port("127.0.0.1", port)
        mock_clock.autojump_threshold = 0  # time passes only for the probe that gets no response
        assert not await probe_port("127.0.0.1", port), (
            "nobody has accepted the first: the kernel answers no further one"
        )
        mock_clock.autojump_threshold = math.inf
    assert await probe_port("127.0.0.1", port)
