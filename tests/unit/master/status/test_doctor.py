"""Tests of running doctor on all hosts from one master, over the cluster's connections, on a virtual clock."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.doctor.exchange import Instruments
from orchestr8.doctor.model import CheckResult
from orchestr8.doctor.report import DoctorReport
from orchestr8.errors import TooManyRequests
from orchestr8.master.apiserver.messages import Request
from tests.simulation.cluster.world import world_of


async def test_all_hosts_are_checked_and_failing_silent_or_skewed_ones_are_reported(autojump_clock: MockClock) -> None:
    knocked: set[tuple[str, int]] = set()

    def instruments(name: str) -> Instruments | None:
        async def check_host() -> list[CheckResult]:
            await trio.sleep(1)
            return [CheckResult("kernel", f"of {name}")]

        async def knock(address: str, port: int):
            knocked.add((address, port))
            return "open"

        return Instruments(check_host, knock) if name not in ("m3", "w3") else None  # these respond with an error

    async with world_of(seed=1, masters=3, workers=4, instruments=instruments) as world:
        await trio.sleep(20)
        await world.workers["w4"].kill()
        world.masters["m2"].clock.step_seconds = 3600.0
        deps = world.masters["m1"].deps

        async def check_all():
            response = await deps.routes["doctor"].answer(deps, SimpleNamespace(request=Request("POST", ""), rest=[]))
            return msgspec.json.decode(response.body, type=DoctorReport)

        report = await check_all()
        checked = {host.name: [each.value for each in host.checks if each.name == "kernel"] for host in report.hosts}
        assert checked == {"m3": [], "w3": [], "w4": []} | {name: [f"of {name}"] for name in ("m1", "m2", "w1", "w2")}
        left_out = {each.hurts for each in report.problems if each.reason == "NotChecked"}
        assert left_out == {"master m3", "node w3", "node w4"}
        (skew,) = (each for each in report.problems if each.reason == "ClockSkew")
        assert skew.hosts == ("m2",)
        assert {address for address, _ in knocked} == {"m1", "m2", "m3"}

        async with trio.open_nursery() as nursery:
            nursery.start_soon(check_all)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(TooManyRequests):
                await check_all()
