"""Tests of automatic snapshots and rollback with data, with the real controllers and a fake node."""

from __future__ import annotations

import dataclasses
import json
import math
import re
from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest
import trio

from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectReference, with_metadata
from orchestr8.api.storage.volume import (
    BUSY,
    DIRECTORY_CREATED,
    DISK_PROVISIONER,
    PROVISIONED_BY,
    LocalVolumeSource,
    PersistentVolume,
)
from orchestr8.api.well_known import BEFORE_MIGRATION
from orchestr8.api.workloads.jobs import Job, JobCondition, JobStatus
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.cli.objects.operations import rewind
from orchestr8.compose.objects import SPEC_DIGEST
from orchestr8.errors import Unavailable
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.history.recorder import History
from orchestr8.master.storage.restore_points.automatic import snapshot_before_update
from orchestr8.util.clock import to_seconds
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from tests.support.apiserver.read_access import ANN, RBAC
from tests.support.history.cluster import MERGE, deployment
from tests.support.operations import lead
from tests.support.problems.advice import fixes
from tests.support.problems.operator import Operator
from tests.support.volumes import objects

APPS = "/apis/apps/v1/namespaces/default"
ROLLBACK = "/orchestr8/v1/rewind/default"
CLAIMS = ["pvc/a", "pvc/b"]
OPERATIONS = "/apis/ops.orchestr8.io/v1/namespaces/default/operations"


class FakeNode:
    """Volumes that each hold one value. ``faults`` maps (method, volume) to an error, or to None for a hang."""

    def __init__(self):
        self.data = {"a": "old", "b": "old"}
        self.snapshots = {"a": {}, "b": {}}
        self.faults = {}
        self.calls = []
        self.examples = []

    @asynccontextmanager
    async def open_stream(self, node, method, params):
        if "volume" not in params:
            raise Unavailable("this node knows only single volumes")

        async def receive():
            volume = params["volume"]
            self.calls.append(method)
            if (method, volume) in self.faults:
                if self.faults[method, volume] is None:
                    await trio.sleep_forever()
                raise self.faults.pop((method, volume))
            if method == "snapshot.list":
                return {"snapshots": [info for info, _ in self.snapshots[volume].values()]}
            if method == "snapshot.changes":
                return {"added": 0, "modified": 1, "deleted": 0, "complete": True, "examples": self.examples}
            if method == "snapshot.create":
                info = {**params, "createdAt": "2026-01-01T00:00:00Z"}
                self.snapshots[volume][params["id"]] = info, self.data[volume]
                return info
            if method == "snapshot.roll_back":
                self.data[volume] = self.snapshots[volume][params["id"]][1]
            return {}

        yield SimpleNamespace(receive=receive)

    def write(self, value):
        self.data = dict.fromkeys(self.data, value)


@pytest.fixture
async def node(live, nursery):
    """Run the Deployment db on the disk claims a and b. The claim plain has no snapshots."""
    fake, commit, clock = FakeNode(), live.store._commit, live.deps.clock
    live.store._commit = lambda txn: commit(msgspec.structs.replace(txn, unix_millis=clock.unix_millis()))
    history = History(live.store, clock, None)
    live.deps = dataclasses.replace(live.deps, sessions=fake, before_update=snapshot_before_update, history=history)
    live.handler = ApiHandler(live.deps)
    nursery.start_soon(lead, live.deps, math.inf)
    live.add_nodes("n1")
    for name in ("a", "b", "plain"):
        volume = objects.volume(name, on="n1")
        reference = ObjectReference(namespace="default", name=name, uid=f"claim-{name}")
        spec = change(volume.spec, host_path=None, local=LocalVolumeSource(path=f"/v/{name}"), claim_ref=reference)
        annotations = {PROVISIONED_BY: DISK_PROVISIONER, DIRECTORY_CREATED: "yes"} if name in fake.data else {}
        live.store.put(
            with_metadata(
                objects.claim(name, of="", volume=name), uid=f"claim-{name}", creation_timestamp=to_seconds(clock.now())
            )
        )
        live.store.put(with_metadata(change(volume, spec=spec), uid=f"volume-{name}", annotations=annotations))
    database = deployment("db", "db:1", replicas=1)
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in fake.data]
    database["spec"]["template"]["spec"]["volumes"] = volumes
    await live.create(database)
    return fake


async def set_image(live, workload, image, query=""):
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": image}]}}}}
    return await live.call("PATCH", f"{APPS}/{workload}{query}", patch, content_type=MERGE)


async def migrate(live, node, kind="Deployment"):
    document = {**deployment("app", "app:1"), "kind": kind}
    if kind == "DaemonSet":
        del document["spec"]["replicas"]
    await live.create(document)
    workload = f"{kind.lower()}s/app"
    assert (await set_image(live, workload, "app:2")).warnings == []
    await live.rest(30)
    node.write("migrated")
    return workload


def route(workload):
    return f"{ROLLBACK}/{workload.replace('s/', '/')}"


def plan_path(workload, to="previous", include=CLAIMS):
    return f"{route(workload)}?to={to}&include={','.join(include)}"


async def roll_back(live, workload, to="previous", include=CLAIMS):
    plan = await live.request("GET", plan_path(workload, to, include))
    answer = await live.call("POST", route(workload), {"to": to, "include": include, "token": plan["token"]})
    return json.loads(answer.body.splitlines()[-1])


def images(live):
    return {pod.spec.containers[0].image for pod in live.pods() if pod.spec.node_name}


def locked(live):
    return [
        each.metadata.name for each in live.store.view().list(PersistentVolume) if BUSY in each.metadata.annotations
    ]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_rollback_restores_image_and_data_and_can_be_undone(live, node, autojump_clock, kind):
    workload = await migrate(live, node, kind)
    plan = await live.request("GET", plan_path(workload, include=()))
    assert [(each["name"], each["users"]) for each in plan["shared"]] == [(each, ["deployment/db"]) for each in CLAIMS]
    assert "no data would go back" in plan["refusal"] and "--include pvc/b" in plan["refusal"]
    assert "no data would go back" in (await roll_back(live, workload, include=[]))["error"]["message"]
    plan = await live.request("GET", plan_path(workload))
    assert [(each["claim"], each["files"]["modified"]) for each in plan["data"]] == [("a", 1), ("b", 1)]
    assert set(plan["restarted"]) == {f"{kind.lower()}/app", "deployment/db"}

    undo = (await roll_back(live, workload))["result"]["undoPoint"]
    assert "app:2" not in images(live)
    await live.rest(30)
    assert (images(live), node.data, locked(live)) == ({"app:1", "db:1"}, {"a": "old", "b": "old"}, [])

    assert "result" in await roll_back(live, workload, undo)
    await live.rest(30)
    assert (images(live), node.data) == ({"app:2", "db:1"}, {"a": "migrated", "b": "migrated"})


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_data_from_before_the_bad_image_is_the_default_after_a_plain_rollback(live, node, autojump_clock, kind):
    workload = await migrate(live, node, kind)
    await set_image(live, workload, "app:1")
    await live.rest(30)
    assert (await live.call("GET", route(workload), **ANN)).status == 403
    newer, older = (
        each["point"] for each in (await live.request("GET", route(workload)))["entries"] if "point" in each
    )
    assert (older["version"], older["change"]) == ("app:1", "the change to app:2")
    assert (older["isDefault"], newer["isDefault"]) == (True, False)

    undo = (await roll_back(live, workload))["result"]["undoPoint"]
    await live.rest(30)
    assert (images(live), node.data["a"]) == ({"app:1", "db:1"}, "old")
    assert (await live.call("GET", plan_path(workload))).status == 409
    for point, image, data in (
        (undo, "app:1", "migrated"),
        (newer["id"], "app:2", "migrated"),
        (older["id"], "app:1", "old"),
    ):
        await roll_back(live, workload, point)
        await live.rest(30)
        assert (images(live), node.data["a"]) == ({image, "db:1"}, data)


@pytest.mark.parametrize("job_fails", [False, True])
async def test_restore_point_is_from_before_the_migration(live, node, autojump_clock, job_fails):
    for name in ("app", "worker"):
        await live.create(deployment(name, f"{name}:1"))
    for value in ("now app:2 worker:2", None):
        patch = {"metadata": {"annotations": {BEFORE_MIGRATION: value}}}
        await live.call("PATCH", f"{APPS}/deployments/app", patch, content_type=MERGE)
    node.write("migrated")
    await live.rest(90)
    for name in () if job_fails else ("worker", "app"):
        await set_image(live, f"deployments/{name}", f"{name}:2")
        await live.rest(30)
    assert len(node.snapshots["a"]) == 1
    await roll_back(live, "deployments/app")
    await live.rest(30)
    assert "app:1" in images(live) and node.data == {"a": "old", "b": "old"}

    await set_image(live, "deployments/app", "app:2")
    assert len(node.snapshots["a"]) == 3, "the rollback and the next change each take their own"


async def test_compose_job_that_a_rollback_has_undone_counts_as_changed(live, node, autojump_clock):
    def complete(name, application="db"):
        spec = {"suspend": True, "template": {"spec": {"containers": [{"name": "a", "image": "a"}]}}}
        job = codec.from_builtins("Job", {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
        done = JobStatus(
            completion_time=live.deps.clock.now(), conditions=(JobCondition(type="Complete", status="True"),)
        )
        live.store.put(
            with_metadata(
                change(job, status=done),
                uid=name,
                annotations={SPEC_DIGEST: "digest"},
                labels={APPLICATION_LABEL: application},
            )
        )

    complete("seed")
    await live.rest(30)
    workload, labels = "deployments/db", {"metadata": {"labels": {APPLICATION_LABEL: "db"}}}
    await live.call("PATCH", f"{APPS}/{workload}", labels, content_type=MERGE)
    await set_image(live, workload, "db:2")
    await live.rest(30)
    complete("migration")
    complete("neighbour", "blog")
    assert "result" in await roll_back(live, workload, include=[])
    jobs = live.store.view().list(Job, "default")
    assert [each.metadata.name for each in jobs if each.metadata.annotations[SPEC_DIGEST] == "digest"] == [
        "neighbour",
        "seed",
    ]
    entries = (await live.request("GET", f"{APPS}/{workload}"))["metadata"]["managedFields"]
    assert [each["manager"] for each in entries if '"f:image"' in json.dumps(each)] == ["orchestr8-rollback"]


async def test_workloads_of_one_apply_share_the_snapshot_from_before_the_first_migration(live, node, autojump_clock):
    await live.create(deployment("jobs", "jobs:1"))
    await migrate(live, node)
    await set_image(live, "deployments/jobs", "jobs:2")
    await live.rest(30)
    assert len(node.snapshots["a"]) == 1
    plan = await live.request("GET", plan_path("deployments/jobs"))
    assert "pvc/a also goes back for deployment/db, whose version stays" in plan["warnings"]
    assert "result" in await roll_back(live, "deployments/jobs")
    assert node.data == {"a": "old", "b": "old"}


async def test_silent_node_delays_the_change_and_causes_a_warning_and_an_event(live, node, autojump_clock):
    await live.create(deployment("app", "app:1"))
    node.faults["snapshot.create", "b"] = None
    answer = await set_image(live, "deployments/app", "app:2")
    assert answer.status == 200
    assert "node n1 did not respond within 15 s" in answer.warnings[0]
    assert "SnapshotFailed" in {each.reason for each in live.store.view().list(Event)}
    await live.rest(30)
    refusal = await live.call("GET", plan_path("deployments/app"))
    assert refusal.status == 409 and b"claim b has no snapshot or backup" in refusal.body


@pytest.mark.parametrize("method", ["snapshot.create", "snapshot.roll_back"])
async def test_failure_on_one_volume_changes_nothing(live, node, autojump_clock, method):
    workload = await migrate(live, node)
    node.faults[method, "b"] = VolumeFailed("the disk is full")
    assert "the disk is full" in (await roll_back(live, workload))["error"]["message"]
    await live.rest(30)
    assert (images(live), node.data, locked(live)) == ({"app:2", "db:1"}, {"a": "migrated", "b": "migrated"}, [])


async def start_stuck_rollback(live, node, workload):
    """Start a rollback that can neither finish nor undo itself, and disconnect."""
    node.faults["snapshot.roll_back", "b"] = None
    with trio.move_on_after(300):
        await roll_back(live, workload)


async def test_rollback_stays_locked_until_it_can_undo_itself(live, node, autojump_clock):
    workload = await migrate(live, node)
    await start_stuck_rollback(live, node, workload)
    assert (locked(live), images(live)) == (["b"], set())
    (operation,) = operations_in(live.store.view())
    await live.call("PATCH", f"{OPERATIONS}/{operation.name}", {"spec": {"cancel": True}}, content_type=MERGE)
    await live.rest(60)
    assert images(live) == set(), "the node still does not answer, so the data may be half replaced"
    node.faults.clear()
    await live.rest(300)
    assert (images(live), node.data, locked(live)) == ({"app:2", "db:1"}, {"a": "migrated", "b": "migrated"}, [])


async def test_rollback_needs_both_permissions_and_the_confirmed_plan(live, node, autojump_clock):
    workload = await migrate(live, node)
    path, body = plan_path(workload), {"include": CLAIMS}
    for group, resource, verb in (("apps", "deployments", "patch"), ("", "persistentvolumeclaims", "delete")):
        assert (await live.call("GET", path, **ANN)).status == 403
        name = {"name": verb}
        rules = [{"apiGroups": [group], "resources": [resource], "verbs": [verb]}]
        await live.request("POST", f"{RBAC}/roles", {"metadata": name, "rules": rules})
        binding = {"metadata": name, "roleRef": {"kind": "Role", **name}, "subjects": [{"kind": "User", "name": "ann"}]}
        await live.request("POST", f"{RBAC}/rolebindings", binding)
    token = (await live.request("GET", path, **ANN))["token"]
    assert b"have changed" in (await live.call("POST", route(workload), body | {"token": "stale"}, **ANN)).body
    assert (await live.call("GET", plan_path(workload, "revision/2"))).status == 404
    assert node.data["a"] == "migrated"
    await live.call("POST", route(workload), body | {"token": token}, **ANN)
    assert node.data["a"] == "old"


@fixes("VolumeRollbackUnfinished")
async def test_advice_finishes_an_interrupted_rollback(live, node, autojump_clock, tmp_path, monkeypatch):
    """Version 0.3.0 had rolled back one of the two volumes, and has left its record on both."""
    await live.rest(30)
    await set_image(live, "deployments/db", "db:2")
    node.data["b"], (point,) = "migrated", node.snapshots["a"]
    record = {"workload": "deployment/db", "revision": 1, "fingerprint": "", "snapshot": point, "undoRevision": 2}
    record |= {"undoSnapshot": "", "startedAt": live.deps.clock.now().isoformat(), "storeRevision": 1}
    lock = {BUSY: "9999-01-01T00:00:00+00:00 rollback-of-deployment/db-1", "orchestr8.io/rollback": json.dumps(record)}
    for volume in (each for each in live.store.view().list(PersistentVolume) if each.metadata.name in node.data):
        live.store.put(with_metadata(volume, annotations=volume.metadata.annotations | lock))
    await live.rest(900)
    assert locked(live) == ["a", "b"]
    operator = Operator.of_api(live.deps, tmp_path, monkeypatch)
    problem = await operator.problem("VolumeRollbackUnfinished")
    await operator.follow(problem, **{"--to-point": "--yes --to-point"})
    await operator.until_healthy()
    assert node.data == {"a": "old", "b": "old"}


WITH_DATA = "deploy/app --with-data"
INCLUDES = "--include pvc/a --include pvc/b"


@pytest.mark.parametrize("command", ["rollback", "rollout undo"])
async def test_without_a_terminal_the_command_needs_yes(live, node, autojump_clock, tmp_path, monkeypatch, command):
    await migrate(live, node)
    operator = Operator.of_api(live.deps, tmp_path, monkeypatch)
    refused = await operator.attempt(f"{command} {WITH_DATA} {INCLUDES}", "y\n")
    assert refused.exit_code == 2 and "add --yes" in refused.stderr
    assert "Claim a is restored from a snapshot" in refused.stdout and "1 modified, 0 added" in refused.stdout
    assert not operations_in(live.store.view())
    done = await operator.attempt(f"{command} {WITH_DATA} {INCLUDES} --yes")
    assert (done.exit_code, node.data) == (0, {"a": "old", "b": "old"})
    (undo,) = re.findall(r"To undo this rollback: orchestr8 (.*)", done.output)
    await operator.run(f"{undo} --yes")
    assert node.data == {"a": "migrated", "b": "migrated"}


async def test_only_the_prompt_confirms_a_shared_part(live, node, autojump_clock, tmp_path, monkeypatch):
    await migrate(live, node)
    operator = Operator.of_api(live.deps, tmp_path, monkeypatch)
    monkeypatch.setattr(rewind, "has_terminal", lambda: True)
    refused = await operator.attempt(f"rollback {WITH_DATA} --yes", "y\n" * 3)
    assert refused.exit_code != 0 and "--include pvc/a" in " ".join(refused.stderr.split())
    assert not operations_in(live.store.view())
    asked = await operator.run(f"rollback {WITH_DATA}", "y\nn\ny\n")
    assert "pvc/a is also used by deployment/db" in asked and "pvc/b is left as it is" in asked
    assert node.data == {"a": "old", "b": "migrated"}


async def test_plan_escapes_the_names_of_files(live, node, autojump_clock, tmp_path, monkeypatch):
    await migrate(live, node)
    node.examples = [["added", "x\n\x1b[2J"]]
    text = await Operator.of_api(live.deps, tmp_path, monkeypatch).run(f"rollback {WITH_DATA} {INCLUDES} --dry-run")
    assert r"'x\n\x1b[2J'" in text and not operations_in(live.store.view())
