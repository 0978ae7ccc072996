"""Tests of trying a single sign-on provider from every master."""

from __future__ import annotations

import json

import pytest
import trio

from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Request
from tests.simulation.cluster.world import world_of
from tests.support.dashboard.masters import ROOT


@pytest.mark.slow
async def test_each_master_reports_its_errors_or_is_unreachable(autojump_clock):
    body = json.dumps({"issuers": [{"url": "https://dex.default.svc"}]}).encode()
    async with world_of(seed=1, masters=3, workers=0) as world:

        async def check():
            await trio.sleep(10)
            request = Request("POST", "/orchestr8/v1/issuers", body=body, certificate=ROOT)
            result = json.loads((await ApiHandler(world.masters["m1"].deps).handle(request)).body)
            assert all('service "dex" not found' in error for (error,) in result["errors"].values())
            return sorted(result["errors"]), result["unreachable"], result["older"]

        assert await check() == (["m1", "m2", "m3"], [], [])
        await world.masters["m3"].kill()
        assert await check() == (["m1", "m2"], ["m3"], [])
