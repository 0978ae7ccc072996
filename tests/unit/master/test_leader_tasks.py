"""Tests that enumerate a master's background jobs, so that a new job cannot go without a limit unnoticed."""

from __future__ import annotations

import ast
import inspect

import pytest
import trio

from orchestr8 import limits
from orchestr8.master import leader_tasks, main
from orchestr8.master.apiserver.fairness.executor import FairExecutor
from orchestr8.master.apiserver.fairness.queues import PriorityLevel, RequestFlow
from orchestr8.master.storage.provisioning import nas
from orchestr8.raft import proposer
from tests.simulation.cluster.world import world_of
from tests.support.controllers.counting_clock import CountingClock
from tests.support.errors import Bug

# Start a job that scans users' objects with ``start_queued``. Any other job needs a reason here.
NOT_QUEUED = {
    "its work depends on the hosts and on administrators, and requests must not delay it": {
        *("tls.renew_when_due", "keeper.run", "run_rotations", "context.encryption.run", "backups.run"),
        *("drive_upgrades", "masters.follow", "maintain_service", "prober.run", "notifier.watch_quorum"),
        *("record_store_events", "record_lost_writes", "_report_readiness", "oidc.run", "predecessor.run"),
    },
    "each namespace has a CPU share": {"run_scheduler", "leader_tasks"},
    "it follows writes or requests that were queued, in bounded batches": {
        *("nodes.run", "history.run", "context.audit.run", "deps.connections.run"),
    },
    "it polls the cached status, for a limited number of channels": {"notifier.lead"},
    "it repeats one forecast of the whole cluster, with a share of the CPU time": {"failover.run"},
    "it follows logins, for a limited number of owners, and requests must not delay it": {"follow_owner_groups"},
}


def started_jobs(module):
    """Read the source, because some jobs start only on a real host."""
    for call in ast.walk(ast.parse(inspect.getsource(module))):
        if isinstance(call, ast.Call) and ast.unparse(call.func).endswith(".start_soon"):
            names = [ast.unparse(each).partition("(")[0] for each in call.args]
            yield names[{"store.while_leading": 1, "run_with_restarts": 2}.get(names[0], 0)]


def test_every_job_is_queued_or_has_another_limit():
    assert {*started_jobs(main), *started_jobs(leader_tasks)} == {"_run_queued"}.union(*NOT_QUEUED.values())


async def test_queued_jobs_take_turns_in_the_executor_of_the_api(autojump_clock, monkeypatch):
    queued, run_steps = set(), FairExecutor.run_steps

    def record(executor, request, work):
        queued.add((executor, request.flow.user))
        return run_steps(executor, request, work)

    monkeypatch.setattr(FairExecutor, "run_steps", record)
    async with world_of(seed=1, masters=1, workers=0) as world:
        await trio.sleep(5)
        executor = world.masters["m1"].deps.executor
        assert {(executor, "system:job:run_autoscaler"), (executor, "system:job:run_operations")} <= queued


async def test_queued_jobs_can_send_requests_to_a_busy_master(autojump_clock):
    clock, finished = CountingClock(), []
    executor = FairExecutor(clock.processor_seconds)

    async def request():
        for _ in range(50):
            clock.worked_seconds += 2 * limits.HTTP_ROUND_SECONDS
            await trio.lowlevel.checkpoint()

    async def job(flow):
        await executor.run(flow, request(), refusable=False)
        finished.append(flow.user)

    async with trio.open_nursery() as nursery:
        for flow in (RequestFlow(PriorityLevel.CONTROLLERS, user) for user in "abc"):
            nursery.start_soon(executor.run, flow, job(flow))
    assert sorted(finished) == ["a", "b", "c"]


async def test_exception_restarts_only_its_job(autojump_clock, monkeypatch, unexpected_errors):
    bug = Bug(monkeypatch, nas, "known_exports")
    async with world_of(seed=1, masters=1, workers=0) as world:
        await trio.sleep(10)
        assert world.masters["m1"].deps.store.leads
    assert [round(at - bug.times[0]) for at in bug.times] == [0, 1, 3, 7]
    assert set(unexpected_errors.take()) == {"the provisioning of an NFS volume"}


async def test_exception_in_a_raft_handler_still_ends_the_master(autojump_clock, monkeypatch):
    Bug(monkeypatch, proposer.LocalProposer, "serve_read_index")
    with pytest.raises(ExceptionGroup) as raised:
        async with world_of(seed=1, masters=3, workers=0):
            await trio.sleep(10)
    assert raised.group_contains(RecursionError)
