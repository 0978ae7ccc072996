"""Each way of breaking an application shows in its health, with its cause, and ends with its repair."""

from __future__ import annotations

import base64
import datetime as dt
import json
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.cli.output.failures import TIMED_OUT
from orchestr8.master.applications.site_checks import _SiteChecker
from orchestr8.master.state.application_members import find_application
from orchestr8.pki import ca, certificates
from orchestr8.worker.agent.host.volumes.base import FreeSpace
from tests.simulation.combinations import descriptions
from tests.simulation.combinations.programs import BUG, DATABASE
from tests.simulation.combinations.run import owned_cluster
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import Site, volume_of
from tests.support.problems.advice import fixes

SHOP, WIKI = Site("shop", "default", has_volume=True), Site("wiki", "default", has_volume=False)
BREAK_SECONDS, REPAIR_SECONDS = 90, 30


class Sites:
    """The shop, which the tests break, and its neighbour. ``respond`` handles the requests of ``broken``."""

    def __init__(self, owner):
        self.owner, self.cluster, self.respond, self.checks = owner, owner.cluster, None, 0
        self.broken, handle = "shop", owner.programs.handle

        async def handle_or_fail(app, write):
            self.checks += not write
            outcome = await self.respond(write) if self.respond and app.version.app == self.broken else None
            return outcome or await handle(app, write)

        owner.programs.handle = handle_or_fail

    def status(self, name="shop"):
        return find_application(self.cluster.view, "default", name).status

    def describe(self, name="shop"):
        return f"{name} is {self.status(name).health}: {self.status(name).message}"

    async def problems(self):
        listed = json.loads((await self.cluster.attempt("status -o json")).stdout)["problems"]
        return [each for each in listed if each["outage"] or each["subject"]["kind"] == "application"]

    async def becomes(self, health, reason, cause):
        """Every report must name the cause in time."""

        def is_reported():
            status = self.status()
            return (status.health, status.reason) == (health, reason) and cause in status.message

        assert await self.owner.wait_until(is_reported, BREAK_SECONDS), self.describe()
        assert (self.status().ready.status, self.status().ready.reason) == ("False", reason)
        (problem,) = [each for each in await self.problems() if each["hurts"] == "application default/shop"]
        assert (problem["reason"], problem["outage"]) == (reason, health == "Down") and cause in problem["cause"]
        explained = json.loads((await self.cluster.attempt("why app/shop -o json")).stdout)
        assert f"is {health.lower()}" in explained["state"] and problem["id"] in str(explained["problems"])
        labels = f'application="shop",health="{health}",namespace="default",reason="{reason}"'
        metrics = await self.cluster.run("get --raw /metrics?objects=true")
        assert f"orchestr8_application_health{{{labels}}} 1" in metrics

    async def recovers(self):
        assert await self.owner.wait_until(lambda: self.status().health == "Healthy", REPAIR_SECONDS), self.describe()
        assert self.status().ready.status == "True" and not await self.problems()

    @asynccontextmanager
    async def without_alarm(self, *names):
        async def watch():
            while True:
                assert all(not self.status(each).remedy for each in names), "; ".join(map(self.describe, names))
                await trio.sleep(0.5)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            yield
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def two_sites(tmp_path, masters=1, workers=2):
    async with owned_cluster(Scenario(1, 20, ()), tmp_path, masters, workers) as owner:
        await owner.cluster.run(f"database create postgres {DATABASE} --version 15 --storage-class disk")
        for site in (SHOP, WIKI):
            line = descriptions.deploy_command(owner.images, site, owner.images.new_version(site.app))
            await owner.cluster.run(f"{line} {descriptions.first_options(site)}")
        await owner.cluster.run("wait app --all --for condition=Ready")
        yield Sites(owner)


def responding(outcome):
    async def respond(write):
        return outcome

    return respond


async def hang(write):
    await trio.sleep(3600)


async def test_a_quiet_site_that_fails_or_hangs_is_down(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites, sites.without_alarm("wiki"):
        for respond, cause in ((responding(BUG), "responds with 500"), (hang, "does not respond within 10 s")):
            checks = sites.checks
            await sites.owner.wait_until(lambda checks=checks: sites.checks > checks)
            sites.respond = respond
            await sites.becomes("Down", "SiteDown", f"the site {SHOP.host} {cause}")
            await sites.cluster.fail("wait app/shop --for condition=Ready --timeout 1s", TIMED_OUT)
            revision = sites.cluster.view.revision
            await trio.sleep(60)
            assert sites.cluster.view.revision == revision
            sites.respond = None
            await sites.recovers()


async def test_a_site_that_hangs_during_a_long_release_is_reported(tmp_path, autojump_clock):
    async def migrate_for_ever(command):
        await command.terminated.wait()
        return 1

    async with two_sites(tmp_path) as sites:
        sites.owner.programs._migrate = migrate_for_ever
        version = sites.owner.images.new_version("wiki")
        deploying = sites.cluster.start(descriptions.deploy_command(sites.owner.images, WIKI, version))
        async with sites.without_alarm("wiki"):
            await trio.sleep(70)
        sites.broken, sites.respond = "wiki", hang
        assert await sites.owner.wait_until(lambda: sites.status("wiki").remedy, BREAK_SECONDS + HOLD_SECONDS_MAX)
        (problem,) = await sites.problems()
        assert (sites.status("wiki").health, problem["reason"], problem["outage"]) == ("Releasing", "SiteDown", True)
        assert "wiki.default.test may be down" in " ".join((await deploying.result()).output.split())


async def test_real_requests_that_fail_count_although_the_front_page_answers(tmp_path, autojump_clock):
    async def fail_writes(write):
        return BUG if write else None

    async def fail_some(write):
        return BUG if write.endswith(("0", "3", "6")) else None

    async with two_sites(tmp_path) as sites, sites.without_alarm("wiki"):
        sites.owner.add_site(Site("shop", "default", has_volume=True))
        for respond, health in ((fail_writes, "Down"), (fail_some, "Degraded")):
            sites.respond = respond
            await sites.becomes(health, "HighErrorRate", "of its requests")
            assert sites.status().remedy.startswith("orchestr8 logs app/shop -n default --requests --status 5xx")
            sites.respond = None
            await sites.recovers()
        async with sites.without_alarm("shop"):
            sites.respond = fail_writes
            await trio.sleep(10)
            sites.respond = None
            await trio.sleep(70)


@fixes("DatabaseMissing")
async def test_a_stopped_or_deleted_database_is_the_cause(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        await sites.cluster.run("scale deploy/db --replicas 0")
        await sites.becomes("Down", "DatabaseUnavailable", "its database db is scaled to 0 replicas, and the site")
        command = "scale deploy/db --replicas 1 -n default"
        for line, count in (("status", 2), ("why app/shop", 1), ("why deploy/shop", 1)):  # the wiki needs it too
            printed = " ".join((await sites.cluster.attempt(line)).output.split())
            assert printed.count(command) == count and "fix the new pods" not in printed, printed
        await sites.cluster.run(command)
        await sites.recovers()
        assert (await sites.cluster.attempt("database delete db --yes")).exit_code == 0
        await sites.becomes("Down", "DatabaseMissing", "its database db does not exist")
        command = "database create postgres db -n default --deleted-data restore --version 15"
        assert sites.status().remedy == f"orchestr8 {command}"
        for line in ("why app/shop", "why deploy/shop", "deploy --image registry.test/shop:v0 -e A=1"):
            printed = " ".join((await sites.cluster.attempt(line)).output.split())
            assert printed.count("database create") == printed.count(command) == 1, printed
        result = await sites.cluster.attempt(command)
        assert result.exit_code == 0, result.output
        await sites.recovers()


async def test_ready_returns_only_after_the_restart_and_a_passed_check(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        cluster, sites.respond = sites.cluster, responding("200")  # a front page that needs no database
        (old,) = cluster.pods("shop-")
        assert (await cluster.attempt("database delete db --yes")).exit_code == 0
        await sites.becomes("Degraded", "DatabaseMissing", "its database db does not exist")
        cluster.start(sites.status().remedy.removeprefix("orchestr8 "))
        await cluster.run("wait app/shop --for condition=Ready --timeout 120s")
        (new,) = cluster.pods("shop-")
        assert new.is_ready and new.metadata.uid != old.metadata.uid

        await cluster.run("scale deploy/db --replicas 0")
        await sites.becomes("Degraded", "DatabaseUnavailable", "is scaled to 0")
        await trio.sleep(10)
        sites.respond = hang
        await cluster.run("scale deploy/db --replicas 1")
        await cluster.fail("wait app/shop --for condition=Ready --timeout 120s", TIMED_OUT)
        await sites.becomes("Down", "SiteDown", "does not respond")
        sites.respond = None
        await sites.recovers()


async def test_one_out_of_memory_kill_is_mentioned(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        (pod,) = sites.cluster.pods("shop-")
        container = pod.status.container_statuses[0].container_id.partition("://")[2]
        sites.owner.world.workers[pod.spec.node_name].runtime.kill(container, oom=True)
        await trio.sleep(30)
        await sites.recovers()
        for line in ("why app/shop", "why deploy/shop", "describe app shop"):
            printed = " ".join((await sites.cluster.attempt(line)).output.split())
            assert printed.count(f"pod {pod.metadata.name} ran out of memory at") == 1, printed


async def test_a_rollback_that_is_waited_for_checks_the_site(tmp_path, autojump_clock):
    async def load(write):
        await trio.sleep_until(loaded_at)

    async with two_sites(tmp_path) as sites:
        cluster, sites.broken = sites.cluster, "wiki"
        await cluster.run("set env deploy/wiki A=1")
        await cluster.run("rollout status deploy/wiki")
        loaded_at, sites.respond = trio.current_time() + 40, load
        await cluster.run("rollback app/wiki --to-revision 1 --wait")
        assert trio.current_time() >= loaded_at
        sites.respond = responding(BUG)
        printed = await cluster.fail("rollback app/wiki --to-revision 2 --wait")
        assert f"stays rolled back, but the site {WIKI.host} responds with 500" in printed
        assert "A=1" in await cluster.run("set env deploy/wiki --list")


async def test_a_wrong_target_port_is_named_and_a_deploy_corrects_it(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        cluster, programs = sites.cluster, sites.owner.programs
        connect = programs.connect

        def connect_unless_closed(worker, address):
            ports = (e.port for each in worker.kernel.ports if each.cluster_ip == address for e in each.backends)
            return None if 81 in ports else connect(worker, address)

        programs.connect = connect_unless_closed
        patch = json.dumps([{"op": "replace", "path": "/spec/ports/0/targetPort", "value": 81}])
        await cluster.run(f"patch service shop --type json -p '{patch}'")
        cause = "service/shop has the targetPort 81, but its pods declare only port "
        assert cause in " ".join((await cluster.attempt("why service/shop")).output.split())
        await sites.becomes("Down", "SiteDown", cause)
        assert "service/shop configured" in await cluster.run(descriptions.deploy(sites.owner, "shop"))
        await sites.recovers()


@pytest.mark.parametrize(("seconds", "is_released"), [(40, True), (3600, False)])
async def test_a_release_waits_for_a_slow_first_response(tmp_path, autojump_clock, seconds, is_released):
    async with two_sites(tmp_path) as sites:
        version, handle = sites.owner.images.new_version("wiki"), sites.owner.programs.handle

        async def handle_slowly(app, write):
            await trio.sleep(seconds if app.version == version else 0)
            return await handle(app, write)

        sites.owner.programs.handle = handle_slowly
        result = await sites.cluster.attempt(descriptions.deploy_command(sites.owner.images, WIKI, version))
        assert (result.exit_code == 0, "gets no response" in result.output) == (is_released, True), result.output


@pytest.mark.parametrize("flaw", ["500", "hang"])
async def test_a_failed_first_release_is_down_from_its_failure_on(tmp_path, autojump_clock, flaw):
    async with owned_cluster(Scenario(1, 20, ()), tmp_path, 1) as owner:
        sites, cluster = Sites(owner), owner.cluster
        await cluster.run(f"database create postgres {DATABASE} --version 15 --storage-class disk")
        line = descriptions.deploy_command(owner.images, WIKI, owner.images.new_version("wiki", flaw))
        await cluster.fail(
            f"{line} {descriptions.first_options(WIKI)} --timeout 40s", 1 if flaw == "500" else TIMED_OUT
        )
        failed_at = owner.world.clock.now()
        assert await owner.wait_until(lambda: sites.status("wiki").health != "Releasing")
        assert not await owner.wait_until(lambda: sites.status("wiki").health != "Down", 100), sites.describe("wiki")
        problems = json.loads((await cluster.attempt("why app/wiki -o json")).stdout)["problems"]
        (since,) = [each["since"] for each in problems if each["reason"] == "ReleaseFailed"]
        assert abs(dt.datetime.fromisoformat(since) - failed_at) < dt.timedelta(seconds=3)


async def test_a_certificate_for_another_name_or_an_expired_one(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites, sites.without_alarm("wiki"):
        cluster, now = sites.cluster, sites.owner.world.clock.now()
        name = cluster.view.get(Ingress, "default", "shop").spec.tls[0].secret_name
        for host, days, cause in (("other.test", 1, "for another host name"), (SHOP.host, 800, "has expired")):
            issued, key = now - dt.timedelta(days=days), ca.new_key()
            subject = certificates.CertificateSubject(host, "", serves=True, addresses=(host,))
            chain = certificates.issue(ca.create(issued), key.public_key(), subject, issued)
            files = {"tls.crt": chain, "tls.key": ca.key_to_pem(key)}
            data = {file: base64.b64encode(content).decode() for file, content in files.items()}
            patch = json.dumps({"metadata": {"annotations": None, "labels": None}, "data": data})
            await cluster.run(f"patch secret {name} --type merge -p '{patch}'")
            await sites.becomes("Down", "CertificateInvalid", cause)
            await cluster.run(f"delete secret {name}")
            await sites.recovers()


async def test_a_full_volume(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites, sites.without_alarm("wiki"):
        volumes = sites.owner.world.workers[sites.owner.node("shop")].host.volumes
        name, measure = volume_of(sites.cluster, "default", "shop").metadata.name, volumes.free_space
        space = FreeSpace(64 << 20, 0)

        async def measure_the_shop(names):
            return (await measure(names))[0], {name: space} if name in names else {}

        volumes.free_space = measure_the_shop
        await sites.becomes("Degraded", "VolumeFull", "the volume of claim shop-data is full")
        space = FreeSpace(64 << 20, 60 << 20)
        await sites.recovers()


async def test_a_full_disk_under_a_volume_that_is_a_directory(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites, sites.without_alarm("wiki"):
        await sites.cluster.run("volume move shop-data --class local --stop-pods")
        host = sites.owner.world.workers[sites.owner.node("shop")].host
        host.volume_disk_available_bytes = 1 << 20
        cause = "the volume of claim shop-data is full, because its node has too little free disk space"
        await sites.becomes("Degraded", "VolumeFull", cause)
        assert "too little free disk space" in (await sites.cluster.attempt("why pvc/shop-data")).output
        host.volume_disk_available_bytes = 1 << 30
        await sites.recovers()


async def test_a_dead_host_is_the_cause_and_its_pods_do_not_count_as_running(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        cluster, node = sites.cluster, sites.owner.node("db")
        await sites.owner.world.workers[node].lose_power()
        await sites.becomes("Down", "DatabaseUnavailable", f"node {node}")
        listed = json.loads(await cluster.run("get --raw /orchestr8/v1/problems"))["problems"]
        causes = {each["hurts"]: each["causedBy"] for each in listed}
        assert causes["application default/shop"] in {each["id"] for each in listed if "Node" in each["reason"]}
        counts = json.loads((await cluster.attempt("status -o json")).stdout)["pods"]
        alive = [e for e in cluster.pods("", None) if e.spec.node_name != node and e.status.phase == "Running"]
        assert counts["Running"] == len(alive) and counts["Unknown"]
        await sites.owner.world.workers[node].start()
        await sites.recovers()


@pytest.mark.parametrize("hangs", [False, True], ids=["503", "hang"])
async def test_one_broken_proxy_among_many_degrades_the_sites(tmp_path, autojump_clock, hangs):
    async def fail_on_one(proxy, host, *arguments, **options):
        asked.append(proxy)
        if proxy is not broken:
            return await request(proxy, host, *arguments, **options)
        return await hang("") if hangs else "503"

    async with two_sites(tmp_path, workers=6) as sites:
        proxies, asked, broken = sites.owner.proxies, [], None
        request, proxies.request = proxies.request, fail_on_one
        await trio.sleep(120)
        assert len(proxies.running()) == 6 and len(asked) <= 2 * (2 + 6)
        broken = asked[-1]  # its next turn is the furthest away
        cause = f"{'does not respond within 10 s' if hangs else 'responds with 503'} on node {broken.worker.name}"
        found = await sites.owner.wait_until(lambda: cause in sites.describe() + sites.describe("wiki"), BREAK_SECONDS)
        assert found, sites.describe()
        await sites.becomes("Degraded", "SiteDown", cause)
        assert await sites.owner.wait_until(lambda: cause in sites.describe("wiki"), BREAK_SECONDS)
        broken = None
        assert await sites.owner.wait_until(lambda: sites.status("wiki").health == "Healthy", REPAIR_SECONDS)
        await sites.recovers()


async def test_a_new_leader_neither_forgets_a_failure_nor_invents_one(tmp_path, autojump_clock):
    async with two_sites(tmp_path, masters=3) as sites, sites.without_alarm("wiki"):
        sites.respond = hang
        await sites.becomes("Down", "SiteDown", "does not respond")
        before = sites.status()
        await sites.cluster.kill_leader()
        await sites.cluster.restart_masters()
        assert not await sites.owner.wait_until(lambda: sites.status() != before, 70)
        await sites.cluster.kill_leader()
        sites.respond = None
        await sites.cluster.restart_masters()
        await sites.recovers()


@pytest.mark.slow
async def test_unusual_front_pages_and_planned_work_raise_no_alarm(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites, sites.without_alarm("shop", "wiki"):
        cluster, owner = sites.cluster, sites.owner
        for status in ("401", "403", "404", "302"):
            sites.respond = responding(status)
            await trio.sleep(80)
        sites.respond = None
        await cluster.run("scale deploy/wiki --replicas 0")
        await trio.sleep(90)
        assert (sites.status("wiki").health, sites.status("wiki").ready.status) == ("Stopped", "False")
        await cluster.run("scale deploy/wiki --replicas 2")
        (other,) = owner.world.workers.keys() - {owner.node("db")}
        owner.programs.copy_seconds = 40
        cluster.storage.slow_down(80)
        for line in (
            "rollout restart deploy/shop",
            descriptions.deploy(owner, "shop"),
            "database upgrade db --to 16",
            f"volume move {owner.claim('shop')} --class local --stop-pods",
            f"drain {other} --reboot",
        ):
            result = await cluster.attempt(line)
            assert result.exit_code == 0, result.output
            await trio.sleep(20)
        await sites.recovers()


@pytest.mark.slow
async def test_an_undisturbed_hour_checks_every_minute_and_writes_nothing(tmp_path, autojump_clock, monkeypatch):
    async with two_sites(tmp_path) as sites:
        await trio.sleep(60)
        of_proxies, check_proxy = [], _SiteChecker._check_proxy
        monkeypatch.setattr(_SiteChecker, "_check_proxy", lambda *each: of_proxies.append(1) or check_proxy(*each))
        view, checks = sites.cluster.view, sites.checks
        before = [each.obj for each in view.stored_list("Application.ops.orchestr8.io")], view.revision
        await trio.sleep(3600)
        view = sites.cluster.view
        assert [each.obj for each in view.stored_list("Application.ops.orchestr8.io")] == before[0]
        assert {e.key.kind for e in view.changes_since(before[1], 1000)} <= {"Event"}  # those of the setup expire
        assert 118 <= sites.checks - checks - len(of_proxies) <= 122 and len(of_proxies) <= 120
        assert not await sites.problems()


async def test_ready_is_never_true_for_an_earlier_spec(tmp_path, autojump_clock):
    async with two_sites(tmp_path) as sites:
        cluster, images = sites.cluster, sites.owner.images
        for flaw, exit_code in (("crash", TIMED_OUT), ("", 0)):
            spec = json.dumps({"spec": {"source": {"image": images.publish(images.new_version("wiki", flaw))}}})
            edited = json.loads(await cluster.run(f"patch app wiki --type merge -p '{spec}' -o json"))
            (ready,) = edited["status"]["conditions"]
            assert (ready["status"], ready["observedGeneration"]) == ("False", edited["metadata"]["generation"])
            waited = await cluster.attempt("wait app/wiki --for condition=Ready --timeout 120s")
            status = sites.status("wiki")
            assert (waited.exit_code, status.health) == (exit_code, "Healthy")
            assert status.ready.reason == ("ReleaseFailed" if flaw else "Healthy")
