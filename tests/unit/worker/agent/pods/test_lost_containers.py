"""Tests of containers that another program removes from the runtime."""

import pytest
import trio

from tests.support.agent.world import pod, world


@pytest.mark.parametrize("removes_sandbox", [True, False])
@pytest.mark.parametrize(("policy", "phase", "running"), [("Never", "Failed", 0), ("OnFailure", "Running", 1)])
async def test_removed_container_follows_its_restart_policy(autojump_clock, removes_sandbox, policy, phase, running):
    async with world() as w:
        w.cluster.put(pod(restart_policy=policy))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        (sandbox,) = await w.runtime.list_sandboxes()
        if removes_sandbox:
            await w.runtime.remove_sandbox(sandbox.id)
        else:
            await w.runtime.remove_container(sandbox.containers[0].id)
        await trio.sleep(120)  # virtual time, for several listings
        assert (w.cluster.phase("uid-web"), len(await w.running("uid-web"))) == (phase, running)
