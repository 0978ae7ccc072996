"""Tests of releases with the real API server, controllers and operations, on modelled nodes and a virtual clock."""

from __future__ import annotations

import json

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.network.service import Service
from orchestr8.api.operation import NOTE, POD_LOG, RELEASE, REWIND, WARNING
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.backup_policy import ENABLED
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import rollback_patch
from orchestr8.applications.followers import FOLLOWS, derived_template
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.master.apiserver.admission import running_operations
from orchestr8.master.applications import facts, route
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.network.request_holds import expects_pod
from orchestr8.master.explain.applications import explain_application
from orchestr8.master.operations import route as operations_route
from orchestr8.master.past import route as rewind_route
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.storage.restore_points import notes
from tests.support.history.cluster import DEPLOYMENTS, MERGE, deployment
from tests.support.volumes.operated import API_CONTROLLERS, OPERATIONS, OperatedApp

SHOP, REWIND_SHOP = f"{DEPLOYMENTS}/shop", "/orchestr8/v1/rewind/default/deployment/shop"
WITH_DATA = f"{REWIND_SHOP}?to=previous"
STRATEGIC = "application/strategic-merge-patch+json"
VOLUME = {"volume": {"path": "/data", "storageClass": "disk"}}


class ReleasedShop(OperatedApp):
    """A pod of the image "shop:bad" never starts, nor do those with a label in ``held``. Commands run until told."""

    def __init__(self, nursery):
        super().__init__(nursery)
        self.held = set()
        self.serve(
            **{"app-releases": route.answer, "operations": operations_route.answer, "rewind": rewind_route.answer}
        )

    async def _run_pods(self):
        while True:
            for pod in self.store.view().list(Pod):
                is_held = not self._is_command(pod) and pod.spec.containers[0].image == "shop:bad"
                is_held = is_held or self.is_locked or self.held & set(pod.metadata.labels.values())
                if pod.metadata.deletion_timestamp is not None:
                    # Commands ignore SIGTERM, and the timestamp is the end of the grace period.
                    if pod not in self.commands or pod.metadata.deletion_timestamp <= self.deps.clock.now():
                        self.remove("Pod", "default", pod.metadata.name)
                elif not pod.spec.node_name and not is_held:
                    self._start(pod)
            await trio.sleep(0.25)

    def _start(self, pod):
        now = self.deps.clock.now().replace(microsecond=0)
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": now}],
            "containerStatuses": [{"name": "shop", "ready": True, "state": {"running": {"startedAt": now}}}],
        }
        document = codec.to_builtins(pod)
        self.write(document | {"spec": document["spec"] | {"nodeName": "w1"}, "status": status}, "Pod")

    @property
    def commands(self):
        return [each for each in self.store.view().list(Pod) if self._is_command(each)]

    @staticmethod
    def _is_command(pod):
        return "-release-" in pod.metadata.name

    @property
    def shop(self):
        return self.store.view().get(Deployment, "default", "shop")

    async def release(self, image, command="", **application):
        body = {"application": {"name": "shop", "image": image, "port": 80, **application}, "releaseCommand": command}
        body["source"] = {"image": image}
        response = await self.call("POST", "/orchestr8/v1/app-releases/default", body | {"timeoutSeconds": 20})
        return [json.loads(each) for each in response.body.splitlines()]

    async def release_with_data(self, image):
        """Release the shop with a claim that has snapshots but no backups, and play its provisioner."""
        await self.release(image, **VOLUME)
        (claim,) = (each for each in self.store.view().list(PersistentVolumeClaim) if each.metadata.name != "data")
        self.provision(with_metadata(claim, annotations=claim.metadata.annotations | {ENABLED: "false"}))

    async def start_release(self, *arguments, **application):
        """Return a function that waits for the lines of the response."""
        send, receive = trio.open_memory_channel(1)

        async def run():
            await send.send(await self.release(*arguments, **application))

        self.nursery.start_soon(run)
        await self.until(lambda: any(each.status.committed and not each.is_finished for each in self.operations))
        return receive.receive

    async def start_migration(self, image, **application):
        finished = await self.start_release(image, "migrate", **application)
        await self.until(lambda: any(each.status.phase == "Running" for each in self.commands))
        return finished

    def end_command(self, phase):
        (pod,) = self.commands
        self.store.put(change(pod, status=change(pod.status, phase=phase)))

    async def cancel(self):
        (running,) = (each for each in self.operations if not each.is_finished)
        await self.post(f"/orchestr8/v1/operations/default/{running.name}/cancel", {})

    async def set_color(self):
        container = {"name": "shop", "env": [{"name": "COLOR", "value": "red"}]}
        patch = {"spec": {"template": {"spec": {"containers": [container]}}}}
        await self.request("PATCH", SHOP, patch, content_type=STRATEGIC)

    def container(self):
        container = self.shop.spec.template.spec.containers[0]
        return container.image, [each.name for each in container.env]

    def revisions(self):
        return notes.revisions_of(self.store.view(), self.shop)

    async def roll_back(self, number):
        _, patch = rollback_patch(await self.request("GET", SHOP), self.revisions()[number])
        return await self.call("PATCH", SHOP, patch, content_type="application/json-patch+json")

    async def add_worker(self):
        worker, template = deployment("worker", replicas=1), derived_template(await self.request("GET", SHOP), "worker")
        worker["metadata"]["labels"] = {FOLLOWS: "shop"}
        worker["spec"]["template"] = template | {"metadata": template["metadata"] | {"labels": {"app": "worker"}}}
        await self.request("POST", DEPLOYMENTS, worker)
        await self.until(lambda: self.store.view().get(Deployment, "default", "worker").status.available_replicas)


@pytest.fixture
async def world(nursery, monkeypatch):
    async def print_log(session, source, title, tail_lines):
        session.run.print(NOTE, title)

    async def inspect_images(session, requests):
        return dict.fromkeys(requests, ImageReport())

    monkeypatch.setattr(ReleaseSession, "print_log", print_log)
    monkeypatch.setattr(facts, "inspect_images", inspect_images)
    world = ReleasedShop(nursery)
    await world.start(API_CONTROLLERS)
    world.elect()
    return world


def printed(lines, kind):
    return [text for line in lines for _, own, text in line.get("output", ()) if own == kind]


async def test_stopped_site_names_its_release_and_returns_soon_after_a_cancellation(world, autojump_clock):
    def problems():
        found = state_problems(world.store.view(), world.deps.clock.now())
        return [each for each in found if each.reason == "StoppedByRelease"]

    await world.release("shop:1", **VOLUME)
    finished = await world.start_migration("shop:2")
    (problem,), (name,) = problems(), (each.name for each in world.operations if not each.is_finished)
    assert problem.outage and problem.hurts == "deployment default/shop" and name in problem.summary
    assert expects_pod(world.store.view(), world.store.view().get(Service, "default", "shop")), "requests are held"
    for each in (world.shop, world.store.view().get(Service, "default", "shop")):
        text = explain_application(world.store.view(), each, [problem], world.deps.clock.now())["text"]
        assert "stopped for a release" in text and text.count(f"rollout cancel {name}") == 1

    world.nursery.start_soon(world.cancel)
    await world.until(lambda: world.commands[0].metadata.deletion_timestamp)
    assert world.commands[0].metadata.deletion_grace_period_seconds == 3
    await world.until(lambda: world.shop.spec.replicas)
    assert not world.commands, "the new pod would wait for the volume"
    assert "running again" in (await finished())[-1]["error"]["message"] and not problems()


async def test_more_workers_than_a_procfile_allows_are_refused(world, autojump_clock):
    workers = [{"name": f"w{number}", "replicas": 0} for number in range(21)]
    (refusal,) = await world.release("shop:1", edit={"workers": workers})
    assert refusal["message"] == "application.edit.workers: must have at most 20 items, like a Procfile"
    assert not world.operations


async def test_master_refuses_a_rollback_during_a_release(world, autojump_clock):
    await world.release("shop:1")
    await world.release("shop:2")
    finished = await world.start_migration("shop:1")
    for refused in (await world.roll_back(1), await world.call("GET", WITH_DATA)):
        assert refused.status == 409 and b"orchestr8 rollout cancel release-shop-" in refused.body
    world.end_command("Succeeded")
    assert "result" in (await finished())[-1] and world.container()[0] == "shop:1"
    assert (await world.roll_back(2)).status == 200


async def test_release_waits_for_a_rollback_with_data(world, autojump_clock):
    await world.release_with_data("shop:1")
    await world.release("shop:2")
    phases = set()
    await world.request(
        "POST", OPERATIONS, {"metadata": {"name": "back"}, "spec": {"type": REWIND, "target": "deployment/shop"}}
    )
    await world.until(lambda: any(each.spec.type == REWIND and each.status.committed for each in world.operations), 20)
    world.on_step = lambda: phases.add(
        frozenset(each.spec.type for each in world.operations if each.status.committed and not each.is_finished)
    )
    assert "result" in (await world.release("shop:3"))[-1] and world.container()[0] == "shop:3"
    assert {REWIND} in phases and {REWIND, RELEASE} not in phases
    assert {each.status.phase for each in world.operations} == {"Succeeded"}


@pytest.mark.parametrize("options", [{}, VOLUME], ids=["rolling", "stopped"])
@pytest.mark.parametrize(
    ("image", "phase", "expected"),
    [("shop:2", "Succeeded", "shop:2"), ("shop:2", "Failed", "shop:1"), ("shop:bad", "Succeeded", "shop:1")],
)
async def test_change_by_another_client_during_the_command_is_kept(
    world, autojump_clock, options, image, phase, expected
):
    await world.release("shop:1", **options)
    finished = await world.start_migration(image)
    await world.set_color()
    await trio.sleep(2)
    world.end_command(phase)
    assert ("result" in (await finished())[-1]) == (expected == image)
    assert world.container() == (expected, ["COLOR"]) and world.shop.status.available_replicas == 1


async def test_change_that_passes_admission_during_the_rollout_ends_the_release(world, autojump_clock, monkeypatch):
    await world.release("shop:1")
    finished = await world.start_release("shop:bad")
    await world.until(lambda: len(world.revisions()) == 2)
    with monkeypatch.context() as patched:
        patched.setattr(running_operations, "check_edit", lambda *arguments: None)
        await world.set_color()
    assert "another client changed" in (await finished())[-1]["error"]["message"]
    assert world.container() == ("shop:bad", ["COLOR"])


async def test_failure_marks_its_revision_and_names_the_values_that_pods_lack(world, autojump_clock):
    secrets = "/api/v1/namespaces/default/secrets"
    await world.request("POST", secrets, {"metadata": {"name": "db"}, "stringData": {"PASSWORD": "one"}})
    await world.release("shop:1", envSecrets=["db"], envFile={"TOKEN": "one"})
    assert not [each for each in printed(await world.release("shop:bad"), WARNING) if "values" in each]
    assert {number: each.outcome for number, each in world.revisions().items()} == {2: "failed", 3: ""}

    await world.request("PATCH", f"{secrets}/db", {"stringData": {"PASSWORD": "two"}}, content_type=MERGE)
    warnings = "\n".join(printed(await world.release("shop:bad", envFile={"TOKEN": "two"}), WARNING))
    assert "do not have the new values of secret db yet" in warnings and "secret variables were not applied" in warnings
    await world.roll_back(2)
    await world.until(lambda: 2 not in world.revisions())
    assert [each.outcome for each in world.revisions().values() if each.is_current] == [""]


async def test_release_waits_for_its_worker_and_a_rollback_plan_counts_on_it(world, autojump_clock):
    await world.release_with_data("shop:1")
    await world.add_worker()
    world.held = {"worker"}
    finished = await world.start_release("shop:2")
    await world.until(lambda: any(each.status.step == "starting worker" for each in world.operations))
    world.held = set()
    assert "result" in (await finished())[-1] and world.images == {"app:1", "shop:2"}
    plan = await world.request("GET", WITH_DATA)
    assert "deployment/worker" in plan["restarted"] and any("deployment/worker" in each for each in plan["changes"])

    world.held = {"worker"}
    assert "worker did not start" in (await world.release("shop:3"))[-1]["error"]["message"]
    worker = world.store.view().get(Deployment, "default", "worker")
    assert world.container()[0] == worker.spec.template.spec.containers[0].image == "shop:2"


async def test_progress_is_limited_and_never_reports_a_finished_step(world, autojump_clock, monkeypatch):
    async def print_log(session, source, title, tail_lines):
        for number in range(1_000):
            session.run.print(POD_LOG, f"{number} {'x' * 5_000}")
            await session.pause(f"step {number}", 0.005)

    await world.release("shop:1")
    monkeypatch.setattr(ReleaseSession, "print_log", print_log)
    finished = await world.start_migration("shop:2")
    world.end_command("Succeeded")
    lines = await finished()
    assert 4 <= sum(each.get("step", "").startswith("step ") for each in lines) <= 12
    assert max(len(json.dumps(each)) for each in lines) < 40_000 and printed(lines, POD_LOG)[-1].startswith("999 ")
    rolled_out = next(index for index, each in enumerate(lines) if "rolled out" in str(each))
    assert not any(each.get("step", "").startswith("starting") for each in lines[rolled_out:])


async def test_env_file_that_is_read_again_does_not_discard_an_edit(world, autojump_clock):
    async def token_after(**application):
        warnings = printed(await world.release("shop:1", **application), WARNING)
        (source,) = world.shop.spec.template.spec.containers[0].env_from
        secret = world.store.view().get(Secret, "default", source.secret_ref.name)
        return secret.data["TOKEN"], any("--env-file /shop/.env" in each for each in warnings)

    named = {"envFilePaths": ["/shop/.env"]}
    implied = named | {"isEnvFileImplied": True}
    await token_after(envFile={"TOKEN": "one"}, **named)
    assert await token_after(envFile={"TOKEN": "two"}, **implied) == (b"two", False)
    await token_after(secretEnv={"TOKEN": "edited"})
    assert await token_after(envFile={"TOKEN": "two"}, **implied) == (b"edited", True)
    assert await token_after(envFile={"TOKEN": "two"}, **named) == (b"two", False)


async def migrated(world, image, phase="Succeeded", command="migrate", **application):
    finished = await world.start_release(image, command, **application)
    await world.until(lambda: any(each.status.phase == "Running" for each in world.commands))
    world.end_command(phase)
    return await finished()


async def test_rollback_keeps_the_options_of_later_deploys_and_names_the_lost_ones(world, autojump_clock):
    def token():
        (source,) = world.shop.spec.template.spec.containers[0].env_from
        return world.store.view().get(Secret, "default", source.secret_ref.name).data["TOKEN"]

    async def roll_back(number):
        response = await world.roll_back(number)  # the same patch as kubectl's
        await world.until(lambda: number not in world.revisions())
        return response.warnings

    named = {"envFilePaths": ["/shop/.env"]}
    implied = named | {"isEnvFileImplied": True}
    await world.release("shop:1")
    await migrated(world, "shop:2", envFile={"TOKEN": "two"}, env={"COLOR": "red"}, healthPath="/up", **named)
    (warning,) = await roll_back(1)
    assert warning.endswith('if you need them: -e COLOR, --health-path /up"')
    assert "/shop/.env" in world.shop.metadata.annotations["orchestr8.io/env-files"]
    await migrated(world, "shop:3", command=None, envFile={"TOKEN": "three"}, **implied)
    assert token() == b"three"

    await world.release("shop:4", command="")
    assert await roll_back(2) == [] and token() == b"two"
    assert RELEASE_COMMAND not in world.shop.metadata.annotations
    await world.release("shop:5", command=None, envFile={"TOKEN": "five"}, **implied)
    assert token() == b"five", "the restored values are not an edit"


@pytest.mark.parametrize(("image", "phase"), [("shop:2", "Failed"), ("shop:2", "Succeeded"), ("shop:bad", "Succeeded")])
async def test_default_point_precedes_the_first_command_of_the_image(world, autojump_clock, image, phase):
    await world.release_with_data("shop:1")
    await migrated(world, image, "Failed")
    first = (await world.request("GET", WITH_DATA))["at"]
    await migrated(world, image, phase)
    plan = await world.request("GET", WITH_DATA)
    assert plan["at"] == first and plan["laterPoint"]


async def test_worker_has_left_the_newer_image_when_the_restored_data_is_unlocked(world, autojump_clock):
    await world.release_with_data("shop:1")
    await world.add_worker()
    await migrated(world, "shop:2", env={"COLOR": "red"})
    response = await world.call("POST", *await world.confirmed_rewind(REWIND_SHOP))
    lines = [json.loads(each) for each in response.body.splitlines()]
    assert "result" in lines[-1] and "-e COLOR" in printed(lines, WARNING)[0]
    assert "shop:2" not in {each.spec.containers[0].image for each in world.store.view().list(Pod)}
    assert world.shop.metadata.annotations[RELEASE_COMMAND] == "migrate"
    await world.until(lambda: world.store.view().get(Deployment, "default", "worker").status.available_replicas)
    assert "shop:2" not in world.images


async def test_failed_first_release_says_that_its_options_are_kept(world, autojump_clock):
    kept = "The next deploy keeps these options"
    assert kept not in str(await world.release("shop:1", envSecrets=["keys"]))  # a refusal
    assert kept in (await migrated(world, "shop:1", "Failed"))[-1]["error"]["message"]
    assert kept in printed(await world.release("shop:1", envSecrets=["keys"]), WARNING)[-1]
    assert "secret keys" in (await world.release("shop:1"))[-1]["error"]["message"]
    await world.call("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "keys"}})
    assert kept in (await migrated(world, "shop:1", "Failed"))[-1]["error"]["message"]
    message = (await world.release("shop:bad"))[-1]["error"]["message"]
    assert kept not in message and "none is running yet" in message


async def test_timeout_shows_the_result_of_a_startup_probe(world, autojump_clock):
    finished = await world.start_release("shop:bad", healthPath="/nope")

    def held():
        return [each for each in world.store.view().list(Pod) if each.spec.containers[0].image == "shop:bad"]

    await world.until(held)
    (pod,), result = held(), "Startup probe has not passed yet: status 404"
    document = codec.to_builtins(pod)
    status = {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "False"}],
        "containerStatuses": [{"name": "shop", "ready": False, "state": {"running": {}}}],
    }
    world.write(document | {"spec": document["spec"] | {"nodeName": "w1"}, "status": status}, "Pod")
    about = ObjectReference(uid=pod.metadata.uid, field_path="spec.containers{shop}")
    metadata = ObjectMeta(name="probe", namespace="default")
    world.store.put(Event(metadata=metadata, involved_object=about, type="Normal", reason="Unhealthy", message=result))
    assert result in (await finished())[-1]["error"]["message"]
