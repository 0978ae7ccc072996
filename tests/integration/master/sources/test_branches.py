"""A source that follows an application's branch on a real git server. The tests decide how each release ends."""

from __future__ import annotations

import pytest

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import FAILED, SUCCEEDED, ReleaseParameters
from orchestr8.applications.objects import DeployOptions, application_objects, https_ingress
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.compose.convert import convert
from orchestr8.compose.objects import labels
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.master.applications import route
from orchestr8.master.notifications.decide import OPEN_AFTER, next_notice
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.sources import record
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.master.state.batches import put
from orchestr8.master.state.concealment import reveal
from orchestr8.store.command import Txn
from tests.support.sources import SOURCES

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


class Shop:
    def __init__(self, leader):
        self.leader, self.api, self.webhook = leader, leader.api, ""
        self.api.deps.routes["app-releases"] = route.answer
        key = {"key": RecoveryKey(bytes(32)).text().encode()}
        self.api.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))

    @property
    def releases(self):
        return record.read(self.api.store.view(), record.key_of("default", "shop")).application.releases

    def operation(self, age=0):
        return find_operation(self.api.store.view(), "default", self.releases[age].operation)

    def requested(self):
        view, parameters = self.api.store.view(), ReleaseParameters(**self.operation().spec.parameters)
        return reveal(view, parameters.request, ReleaseRequest).application, reveal(
            view, parameters.checkout, GitCheckout
        )

    async def deploy(self, location=None, build=None, compose=None, **application):
        body = {
            "location": {"url": self.leader.repository.url, "everySeconds": 3600, **(location or {})},
            "build": build or {},
            "compose": compose,
            "release": {"application": {"name": "shop", "image": "", **application}},
        }
        source = await self.api.request("PUT", "/orchestr8/v1/app-releases/default/shop", body)
        self.webhook = source.get("webhook", self.webhook)
        await self.leader.finished()
        return source

    async def wake(self):
        await self.api.request("POST", self.webhook)
        return await self.leader.finished()

    async def push(self):
        commit = self.leader.repository.commit({})
        await self.wake()
        return commit

    def set_status(self, **fields):
        self.api.store.commit(Txn("", (), (put(self.operation().with_status(**fields).obj),)))

    async def finish(self, phase):
        if phase == SUCCEEDED and not (await self.api.request("GET", DEPLOYMENTS))["items"]:
            await self.api.request("POST", DEPLOYMENTS, application_objects(DeployOptions(name="shop", image="v1"))[0])
        self.set_status(phase=phase, message="it crashed" * (phase == FAILED), result={"image": "v1"})
        await self.leader.until(lambda: self.releases[0].phase == phase)


@pytest.fixture
async def shop(leader):
    return Shop(leader)


async def test_commit_is_released_without_a_webhook(shop):
    await shop.deploy({"everySeconds": limits.SOURCE_EVERY_SECONDS_MIN})
    commit = shop.leader.repository.commit({})
    await shop.leader.until(lambda: shop.releases[0].commit == commit)
    assert shop.requested()[1].commit == commit


async def test_newer_commit_cancels_a_build_but_not_a_committed_release(shop):
    await shop.deploy(host="shop.example.org")
    await shop.push()
    assert shop.operation(1).spec.cancel and shop.requested()[0].host == "shop.example.org"
    shop.set_status(committed=True)
    commit = await shop.push()
    assert not shop.operation(1).spec.cancel and shop.requested()[1].commit == commit


async def test_failed_release_is_a_problem_and_is_repeated_only_on_request(shop):
    await shop.deploy()
    await shop.finish(FAILED)
    shop.leader.begin_term()
    await shop.wake()
    assert len(shop.releases) == 1
    await shop.leader.sync()
    await shop.leader.sync()
    assert len(shop.releases) == 2 and not shop.operation().spec.cancel
    (problem,) = shop.leader.problems()
    assert problem.cause == f"the release of commit {shop.releases[0].commit[:7]} failed: it crashed"
    alert = next_notice(NotificationRecord(), {problem.id: problem}, {}, shop.api.deps.clock.now() + OPEN_AFTER)
    assert list(alert.opened.values()) == [problem]
    await shop.finish(SUCCEEDED)
    assert not shop.leader.problems()


async def test_options_last_until_a_release_succeeds_and_build_options_for_good(shop):
    await shop.deploy({"branch": "main", "path": "web"}, {"args": {"A": "hunter2"}}, env={"X": "1"})
    repeated = await shop.deploy(replicas=2)
    application, checkout = shop.requested()
    assert (application.env, application.replicas, "webhook" in repeated) == ({"X": "1"}, 2, False)
    assert "hunter2" not in str(shop.api.store.view().list(ConfigMap)) + str(repeated)
    await shop.finish(FAILED)
    await shop.deploy(env={"Y": "2"})
    await shop.finish(FAILED)
    await shop.push()
    assert shop.requested()[0].env == {"X": "1", "Y": "2"}, "nothing is deployed yet"
    await shop.finish(SUCCEEDED)
    await shop.deploy(env={"X": "bad"})
    await shop.finish(FAILED)
    await shop.deploy(env={"Y": "3"})
    assert shop.requested()[0].env == {"Y": "3"}
    await shop.finish(SUCCEEDED)
    await shop.push()
    application, checkout = shop.requested()
    assert application.env == {} and application.replicas is None
    assert (checkout.spec.branch, checkout.spec.path, checkout.build.args) == ("main", "web", {"A": "hunter2"})
    await shop.deploy({"path": ""}, {"args": {}})
    assert (shop.requested()[1].spec.path, shop.requested()[1].build.args) == ("", {})


async def test_deleted_application_is_not_recreated_without_its_options(shop):
    await shop.deploy()
    await shop.finish(SUCCEEDED)
    await shop.api.request("DELETE", f"{DEPLOYMENTS}/shop")
    await shop.push()
    assert len(shop.releases) == 1 and "deployment shop was deleted" in shop.leader.problems()[0].cause


async def test_missing_branch_is_reported_with_the_command_that_corrects_it(shop):
    await shop.deploy({"branch": "mian"})
    (problem,) = shop.leader.problems()
    assert "no branch or tag mian" in problem.cause and problem.remedy.startswith("orchestr8 deploy")
    assert not shop.releases


async def test_sources_of_applications_and_of_manifests_do_not_replace_each_other(shop):
    await shop.deploy()
    stored = shop.api.store.view().get(ConfigMap, *record.key_of("default", "shop")[1:])
    assert list(stored.data) == ["source.v3.json"]
    with pytest.raises(AssertionError, match="releases an application"):
        await shop.leader.add()
    with pytest.raises(AssertionError, match="already follows"):
        await shop.deploy({"path": "admin"}, isNameImplied=True)
    await shop.api.request("DELETE", f"{SOURCES}/default/shop")
    await shop.leader.add()
    with pytest.raises(AssertionError, match="already applies manifests"):
        await shop.deploy()


async def test_only_a_requested_sync_repeats_the_release_command(shop):
    repeats = []
    for action in (shop.deploy, shop.leader.sync, shop.push, shop.deploy):
        await action()
        repeats.append(shop.requested()[1].repeats_command)
        await shop.finish(SUCCEEDED)
    assert repeats == [False, True, False, False]


def service_deployment(image):
    return convert(load_pasted("shop", f"services: {{web: {{image: {image}}}}}", ""), NO_BIND_SOURCES).objects[-1]


async def test_project_keeps_its_variables_and_files_for_later_commits(shop):
    await shop.deploy(compose={"files": ["live.yaml"]}, env={"A": "1", "B": "1"}, envFile={"C": "1"}, host="a.test")
    await shop.api.request("POST", DEPLOYMENTS, service_deployment("v1"))
    await shop.finish(SUCCEEDED)
    await shop.deploy(compose={"profiles": ["jobs"]}, env={"B": "2"})
    await shop.finish(SUCCEEDED)
    await shop.push()
    application, checkout = shop.requested()
    assert (application.env, application.env_file, application.host) == ({"A": "1", "B": "2"}, {"C": "1"}, "")
    assert (checkout.compose.files, checkout.compose.profiles) == (("live.yaml",), ("jobs",))
    with pytest.raises(AssertionError, match="--replicas does not apply to a Compose file"):
        await shop.deploy(replicas=2)
    with pytest.raises(AssertionError, match="cannot become a single container"):
        await shop.deploy(build={"dockerfile": "Dockerfile"})
    ingress = https_ingress("shop-ingress", "default", "a.test", 80, labels("shop"))
    await shop.api.request("POST", "/apis/networking.k8s.io/v1/namespaces/default/ingresses", ingress)
    with pytest.raises(AssertionError, match="from other Compose files"):
        await shop.deploy(compose={"files": ["admin.yaml"]}, host="b.test", isNameImplied=True)


async def test_source_notices_that_its_project_was_changed_or_deleted(shop):
    async def is_overridden():
        return (await shop.api.request("GET", SOURCES))["items"][0]["application"]["isOverridden"]

    await shop.deploy()
    await shop.api.request("POST", DEPLOYMENTS, service_deployment("v2"))
    await shop.finish(SUCCEEDED)
    assert not await is_overridden()
    await shop.api.request("PUT", f"{DEPLOYMENTS}/web", service_deployment("v1"))
    assert await is_overridden()
    await shop.api.request("DELETE", f"{DEPLOYMENTS}/web")
    await shop.push()
    assert len(shop.releases) == 1 and "project shop was deleted" in shop.leader.problems()[0].cause


async def test_container_does_not_become_a_project(shop):
    await shop.deploy()
    await shop.finish(SUCCEEDED)
    with pytest.raises(AssertionError, match="cannot become a Compose project"):
        await shop.deploy(compose={"files": ["compose.yaml"]})


async def test_user_name_in_the_url_is_not_stored(shop):
    url = shop.leader.repository.url
    source = await shop.deploy({"url": url.replace("//", "//t0ken@")})
    assert source["spec"]["url"] == url and "t0ken" not in str(shop.requested())
