"""Operations look at the sites before they report, and `status` shows a site that one of them has left down."""

from __future__ import annotations

import json
import re

import pytest
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.operation import STORED_KIND
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases import upgrade
from orchestr8.applications.databases.objects import CONTAINER
from orchestr8.master.controllers import Moment
from orchestr8.master.databases.upgrade import _Upgrade
from orchestr8.master.notifications.decide import next_notice
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.operations.controller import KEPT_FOR, decide
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.storage.access.lock_steps import put_step
from orchestr8.problems import by_id
from orchestr8.store.command import Key
from tests.simulation.combinations.descriptions import deploy
from tests.simulation.combinations.discards import Discard
from tests.support.problems.advice import fixes


async def outages(owner):
    problems = json.loads((await owner.cluster.attempt("status -o json")).stdout)["problems"]
    return [each for each in problems if each["reason"] == "SiteDown"]


@fixes("SiteDown")
@pytest.mark.parametrize("app", ["shop", "wiki"])
def test_bad_migration_is_an_outage_until_the_printed_command_has_run(perform, app):
    async def story(owner):
        cluster = owner.cluster
        report = await cluster.fail(deploy(owner, app, "500", "breaks"))
        assert f"The site {app}.default.test is down: it responds with 500" in report and "running" not in report[-300:]
        for kind in ("app", "deploy"):
            assert '"SiteDown"' in await cluster.run(f"why {kind}/{app} -o json")
        assert '"SiteDown"' not in await cluster.run("why deploy/db -o json")
        move = f"volume move {owner.claim('db')} --class local --stop-pods"
        for line in (move, "database upgrade db --to 16"):
            assert "would lose the restore point that repairs it" in await cluster.fail(line)
        await trio.sleep(60)
        (problem,) = await outages(owner)
        assert (problem["severity"], problem["outage"]) == ("failure", True) and problem["remedy"].split()[0] in report
        now = owner.world.clock.now()
        notice = next_notice(NotificationRecord(), by_id(state_problems(cluster.view, now)), {}, now)
        assert problem["id"] in notice.opened
        expired = decide(cluster.view, Key(STORED_KIND, "default", ""), Moment(now + KEPT_FOR, 0)).writes
        assert expired and not any(each.obj.metadata.name in problem["cause"] for each in expired)

        (command,) = re.findall(r"To repair it: orchestr8 (rollback [^#]+)#", report)
        assert command in problem["remedy"]
        assert "down" not in (await cluster.attempt(f"{command} --yes")).output
        await trio.sleep(6)  # the status is cached
        assert not await outages(owner)

    perform(story)


def test_second_bad_release_stays_one_outage_which_a_new_leader_ends(perform):
    async def story(owner):
        cluster = owner.cluster
        reports = [await cluster.fail(deploy(owner, "shop", "500", "breaks")) for _ in range(2)]
        assert len({re.search(r"--to-point (auto\S+)", each)[1] for each in reports}) == 1
        await cluster.kill_leader()
        await cluster.restart_masters()
        await trio.sleep(10)
        assert len(await outages(owner)) == 1
        server = next(each for each in owner.programs.listeners() if each.spec.name == CONTAINER)
        server.append(owner.version("shop").column_line)  # a repair without any operation
        await trio.sleep(20)
        assert not await outages(owner)

    perform(story, "; 300s kill-leader 5")


def test_restore_that_breaks_a_site_fails_and_a_deploy_repairs_it(perform):
    async def story(owner):
        cluster = owner.cluster
        await cluster.run(deploy(owner, "wiki", migration="adds"))
        owner.discards.append(Discard("db", set()))
        report = await cluster.fail(f"volume restore {owner.claim('db')} --from latest --yes")
        assert re.findall(r"The site (\S+) is down", report) == ["wiki.default.test"] and "--from ENTRY" in report
        await trio.sleep(6)
        assert [each["hurts"] for each in await outages(owner)] == ["ingress default/wiki"]
        moved = await cluster.attempt(f"volume move {owner.claim('db')} --class local --stop-pods")
        assert moved.exit_code == 0 and "wiki.default.test is still down" in moved.output
        await cluster.run(deploy(owner, "wiki"))
        await trio.sleep(6)
        assert not await outages(owner)

    perform(story, "; 300s back-up shop")


def test_upgrade_refuses_a_cordon_and_keeps_a_claim_that_is_in_use_again(perform, monkeypatch):
    async def open_and_switch_back(self):
        """Stand in for a write that gets past the admission which protects the Deployment."""

        def switch_back(view):
            live = codec.to_builtins(view.get(Deployment, "default", "db"))
            return put_step([codec.from_builtins("Deployment", upgrade.serving(live, self._state.old))])

        await admit_clients(self)
        await propose_steps(self._run.deps, switch_back)

    async def story(owner):
        cluster, node = owner.cluster, owner.node("db")
        await cluster.run(f"cordon {node}")
        assert f"orchestr8 uncordon {node}" in await cluster.fail("database upgrade db --to 16")
        await cluster.run(f"uncordon {node}")
        owner.discards.append(Discard("db", set()))
        assert "were both kept" in await cluster.fail("database upgrade db --to 16", 4)
        assert owner.has_claim("db-postgres15") and owner.has_claim("db-postgres16")

    admit_clients = _Upgrade._open
    monkeypatch.setattr(_Upgrade, "_open", open_and_switch_back)
    perform(story)


def test_reboot_of_another_host_waits_for_an_upgrade(perform):
    """A host that returns has no lease yet, so its proxy would forward requests to the stopped database."""

    async def story(owner):
        cluster, (other,) = owner.cluster, owner.world.workers.keys() - {owner.node("db")}
        upgrading = cluster.start("database upgrade db --to 16")
        await owner.wait_for_writes(3)
        assert "Waiting for operation databaseupgrade-" in (await cluster.attempt(f"drain {other} --reboot")).output
        assert (await upgrading.result()).exit_code == 0

    perform(story)
