"""The real command line against a workload whose claim is restored, moved or deleted, on a virtual clock."""

from __future__ import annotations

import functools

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.pods.pod import Pod
from orchestr8.master.history import workload_revisions
from orchestr8.master.storage import route
from tests.support.history.cluster import DEPLOYMENTS, MERGE
from tests.support.problems.operator import Operator
from tests.support.volumes.operated import API_CONTROLLERS, CLAIM, REWIND, OperatedApp

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
RESTORE = "volume restore data --from latest --yes"


class SlowApp(OperatedApp):
    """New pods start only from ``starts_at`` on."""

    starts_at = 0.0

    def _is_usable(self):
        return trio.current_time() >= self.starts_at and super()._is_usable()

    async def delay_pods(self, seconds):
        self.starts_at = trio.current_time() + seconds
        await trio.sleep(seconds)
        self.annotate(self.claim, self.claim.metadata.annotations | {"wakes": "the nodes"})

    async def mount(self, claim):
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]
        patch = {"spec": {"template": {"spec": {"volumes": volumes}}}}
        await self.request("PATCH", f"{DEPLOYMENTS}/app", patch, content_type=MERGE)
        await trio.sleep(3)

    async def mounted(self):
        (volume,) = (await self.request("GET", f"{DEPLOYMENTS}/app"))["spec"]["template"]["spec"]["volumes"]
        return volume["persistentVolumeClaim"]["claimName"]


@pytest.fixture
async def world(nursery):
    world = SlowApp(nursery)
    world.serve(revisions=functools.partial(workload_revisions.answer, world.history))
    await world.start(API_CONTROLLERS)
    world.nodes.add_backup(("saved",))
    world.elect()
    return world


@pytest.fixture
async def operator(world, tmp_path, monkeypatch, autojump_clock):
    return Operator.of_api(world.deps, tmp_path, monkeypatch)


def words(result):
    return " ".join(result.output.split())


@pytest.mark.parametrize("command", [RESTORE, "volume move pvc/data --to w2 --stop-pods"])
async def test_success_means_that_the_restarted_pods_accept_requests(world, operator, autojump_clock, command):
    world.nursery.start_soon(world.delay_pods, 30)
    await operator.run(command)
    assert world.images == {"app:1"} and trio.current_time() >= world.starts_at + limits.RULES_SILENCE_SECONDS


async def test_restore_pauses_if_the_master_cannot_ask_the_nodes(world, operator, autojump_clock, monkeypatch):
    monkeypatch.delitem(route._DELEGATED, ("GET", "await-rules"))
    world.nursery.start_soon(world.delay_pods, 30)
    assert "error" not in await operator.run(RESTORE)
    assert trio.current_time() >= world.starts_at + limits.RULES_SILENCE_SECONDS


@pytest.mark.parametrize(("was_ready", "timeout", "exit_code"), [(True, "1m", 7), (False, "1m", 0), (True, "0", 0)])
async def test_restore_reports_pods_that_do_not_return(world, operator, autojump_clock, was_ready, timeout, exit_code):
    world.nursery.start_soon(world.delay_pods, 3_600)
    await trio.sleep(1)
    if not was_ready:
        world.remove_pods()
        await world.until(lambda: world.store.view().list(Pod))
    result = await operator.attempt(f"{RESTORE} --timeout {timeout}")
    assert (result.exit_code, world.data[0]) == (exit_code, "saved")
    assert ("is in place, but its pods are not ready" in words(result)) == (timeout != "0")


@pytest.mark.parametrize("command", ["rollout undo deploy/app", "rollback deploy/app --to-revision 2"])
async def test_rollback_needs_the_claims_of_its_revision(world, operator, autojump_clock, command):
    async def dashboard_refusal():
        plan = await world.call("GET", f"{REWIND}?to=revision/2&data=false")
        return plan.value["refusal" if plan.status == 200 else "message"]

    await world.mount("old")
    await world.mount("new")
    fix = "orchestr8 revert pvc/old -n default"
    refused = await operator.attempt(command)
    assert refused.exit_code == 4 and fix in words(refused) and fix in await dashboard_refusal()

    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await world.request("POST", CLAIMS, {"metadata": {"name": "old", "finalizers": ["a.test/b"]}, "spec": spec})
    assert await dashboard_refusal() == "" and (await operator.attempt(f"{command} --dry-run")).exit_code == 0
    await world.request("DELETE", f"{CLAIMS}/old")
    assert fix in words(await operator.attempt(command)) and fix in await dashboard_refusal()
    assert await world.mounted() == "new"


async def test_rollback_with_data_needs_the_claims_of_its_revision(world, operator, autojump_clock):
    await world.mount("old")
    await world.migrate()
    await world.mount("data")
    refused = await operator.attempt("rollback deploy/app --with-data --to-revision 2 --yes")
    assert refused.exit_code == 4 and "orchestr8 revert pvc/old -n default" in words(refused), refused.output
    assert world.images == {"app:2"}


async def test_scheduled_backup_does_not_follow_a_manual_one(world, autojump_clock):
    world.nodes.copy_seconds = 30
    world.nursery.start_soon(world.post, f"{CLAIM}/backups", {})
    await world.until(lambda: world.operations)
    world.annotate(world.claim, {})  # a scheduled backup is now due
    await trio.sleep(120)
    assert [params["isManual"] for _, method, params in world.nodes.calls if method == "backup.create"] == [True]
