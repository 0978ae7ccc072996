"""Tests of automatic snapshots and rollback with data, with the real controllers and a fake node."""

from __future__ import annotations

import dataclasses
import json
import math
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectReference, with_metadata
from orchestr8.api.operation import STORED_KIND
from orchestr8.api.storage.volume import BUSY, DISK_PROVISIONER, PROVISIONED_BY, LocalVolumeSource, PersistentVolume
from orchestr8.api.well_known import BEFORE_MIGRATION
from orchestr8.api.workloads.jobs import Job, JobCondition, JobStatus
from orchestr8.compose.objects import SPEC_DIGEST
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.storage.restore_points.automatic import snapshot_before_update
from orchestr8.store.command import Delete, Txn
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from tests.support.apiserver.read_access import ANN, RBAC
from tests.support.history.cluster import MERGE, deployment
from tests.support.operations import lead
from tests.support.problems.advice import fixes
from tests.support.problems.operator import Operator
from tests.support.volumes import objects

APPS = "/apis/apps/v1/namespaces/default"
ROLLBACK = "/orchestr8/v1/rollback/default"


class FakeNode:
    """Volumes that each hold one value. ``faults`` maps (method, volume) to an error, or to None for a hang."""

    def __init__(self):
        self.data = {"a": "old", "b": "old"}
        self.snapshots = {"a": {}, "b": {}}
        self.faults = {}
        self.calls = []

    @asynccontextmanager
    async def open_stream(self, node, method, params):
        if method == "snapshot.create_together":
            raise Unavailable("this node takes one snapshot at a time")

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
                return {"added": 0, "modified": 1, "deleted": 0, "complete": True, "examples": []}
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
    fake = FakeNode()
    live.deps = dataclasses.replace(live.deps, sessions=fake, before_update=snapshot_before_update)
    live.handler = ApiHandler(live.deps)
    nursery.start_soon(lead, live.deps, math.inf)
    live.add_nodes("n1")
    for name in ("a", "b", "plain"):
        volume = objects.volume(name, on="n1")
        reference = ObjectReference(namespace="default", name=name, uid=f"claim-{name}")
        spec = change(volume.spec, host_path=None, local=LocalVolumeSource(path=f"/v/{name}"), claim_ref=reference)
        annotations = {PROVISIONED_BY: DISK_PROVISIONER} if name in fake.data else {}
        live.store.put(with_metadata(objects.claim(name, of="", volume=name), uid=f"claim-{name}"))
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


async def roll_back(live, workload, revision=0, point=""):
    plan = await live.request("GET", f"{ROLLBACK}/{workload}?revision={revision}&point={point}")
    body = {"revision": revision, "token": plan["token"], **({"point": point} if point else {})}
    answer = await live.call("POST", f"{ROLLBACK}/{workload}", body)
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
    plan = await live.request("GET", f"{ROLLBACK}/{workload}")
    assert [each["name"] for each in plan["claims"]] == ["a", "b"]
    assert list(plan["skipped"]) == ["plain"]
    assert set(plan["restarted"]) == {f"{kind.lower()}/app", "deployment/db"}

    assert (await roll_back(live, workload))["result"].items() >= {"revision": 1, "undoRevision": 2}.items()
    assert "app:2" not in images(live)  # at the moment when the database may start again
    await live.rest(30)
    assert (images(live), node.data, locked(live)) == ({"app:1", "db:1"}, {"a": "old", "b": "old"}, [])

    assert "result" in await roll_back(live, workload, 2)
    await live.rest(30)
    assert (images(live), node.data) == ({"app:2", "db:1"}, {"a": "migrated", "b": "migrated"})


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_data_from_before_the_bad_image_is_the_default_after_a_plain_rollback(live, node, autojump_clock, kind):
    workload = await migrate(live, node, kind)
    await set_image(live, workload, "app:1")
    await live.rest(30)
    path = f"/orchestr8/v1/restore-points/default/{workload}"
    assert (await live.call("GET", path, **ANN)).status == 403
    newer, older = (await live.request("GET", path))["points"]
    assert (older["images"], older["change"], older["claims"]) == (["app:1"], "the change to app:2", ["a", "b"])
    assert (older["isDefault"], newer["isDefault"]) == (True, False)

    undo = (await roll_back(live, workload))["result"]["undoPoint"]
    await live.rest(30)
    assert (images(live), node.data["a"]) == ({"app:1", "db:1"}, "old")
    assert (await live.call("GET", f"{ROLLBACK}/{workload}")).status == 409
    for point, image, data in (
        (undo, "app:1", "migrated"),
        (newer["id"], "app:2", "migrated"),
        (older["id"], "app:1", "old"),
    ):
        await roll_back(live, workload, point=point)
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
    def complete(name):
        spec = {"suspend": True, "template": {"spec": {"containers": [{"name": "a", "image": "a"}]}}}
        job = codec.from_builtins("Job", {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
        done = JobStatus(
            completion_time=live.deps.clock.now(), conditions=(JobCondition(type="Complete", status="True"),)
        )
        live.store.put(with_metadata(change(job, status=done), uid=name, annotations={SPEC_DIGEST: "digest"}))

    complete("seed")
    await live.rest(30)
    workload = await migrate(live, node)
    complete("migration")
    await roll_back(live, workload)
    jobs = live.store.view().list(Job, "default")
    assert [each.metadata.name for each in jobs if each.metadata.annotations[SPEC_DIGEST] == "digest"] == ["seed"]
    entries = (await live.request("GET", f"{APPS}/{workload}"))["metadata"]["managedFields"]
    assert [each["manager"] for each in entries if '"f:image"' in json.dumps(each)] == ["orchestr8-rollback"]


async def test_rollback_of_the_current_revision_keeps_its_point_when_it_is_retried(live, node, autojump_clock):
    workload = await migrate(live, node)
    await set_image(live, workload, "app:1")
    await live.rest(30)
    refusals = [Unavailable("no leader")]

    def refuse_commit(txn):
        has_undo_snapshot = len(node.snapshots["a"]) == 3
        is_commit = has_undo_snapshot and any(each.key.kind == "PersistentVolume" for each in txn.writes)
        return refusals.pop() if is_commit and refusals else None

    live.store.refuse = refuse_commit
    assert "result" in await roll_back(live, workload)
    assert (refusals, len(node.snapshots["a"]), node.data["a"]) == ([], 4, "old")


async def test_workloads_of_one_apply_share_the_snapshot_from_before_the_first_migration(live, node, autojump_clock):
    await live.create(deployment("jobs", "jobs:1"))
    await migrate(live, node)
    await set_image(live, "deployments/jobs", "jobs:2")
    await live.rest(30)
    assert len(node.snapshots["a"]) == 1
    assert (await live.request("GET", f"{ROLLBACK}/deployments/jobs"))["newerImages"] == ["deployment/app"]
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
    assert "b" in (await live.request("GET", f"{ROLLBACK}/deployments/app"))["skipped"]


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
    assert locked(live) == ["a", "b"]
    assert "db:1" not in images(live)
    assert (await live.call("GET", f"{ROLLBACK}/deployments/db")).status == 409
    node.faults.clear()
    assert "data and template are unchanged" in (await roll_back(live, workload))["error"]["message"]  # it attaches
    await live.rest(30)
    assert (images(live), node.data, locked(live)) == ({"app:2", "db:1"}, {"a": "migrated", "b": "migrated"}, [])


async def test_rollback_needs_both_permissions_and_the_confirmed_plan(live, node, autojump_clock):
    path = f"{ROLLBACK}/{await migrate(live, node)}"
    for group, resource, verb in (("apps", "deployments", "patch"), ("", "persistentvolumeclaims", "delete")):
        assert (await live.call("GET", path, **ANN)).status == 403
        name = {"name": verb}
        rules = [{"apiGroups": [group], "resources": [resource], "verbs": [verb]}]
        await live.request("POST", f"{RBAC}/roles", {"metadata": name, "rules": rules})
        binding = {"metadata": name, "roleRef": {"kind": "Role", **name}, "subjects": [{"kind": "User", "name": "ann"}]}
        await live.request("POST", f"{RBAC}/rolebindings", binding)
    token = (await live.request("GET", path, **ANN))["token"]
    assert (await live.call("POST", path, {"revision": 0, "token": "stale"}, **ANN)).status == 409
    assert (await live.call("GET", f"{path}?revision=2")).status == 404
    assert node.data["a"] == "migrated"
    await live.call("POST", path, {"revision": 0, "token": token}, **ANN)
    assert node.data["a"] == "old"


@fixes("VolumeRollbackUnfinished")
async def test_advice_finishes_an_interrupted_rollback(live, node, autojump_clock, tmp_path, monkeypatch):
    workload = await migrate(live, node)
    await start_stuck_rollback(live, node, workload)
    # Without its operation, the lock of a volume that may come from a backup is left to the administrator.
    (operation,) = live.store.view().stored_list(STORED_KIND)
    live.store.commit(Txn("", (), (Delete(operation.key),)))
    monkeypatch.setattr(limits, "RESTORE_REVISIONS", 200)
    for number in range(100):  # the volumes' own revisions are recent, so only the record shows the distance
        for volume in live.store.view().list(PersistentVolume):
            live.store.put(with_metadata(volume, labels={"rewritten": str(number)}))
    node.faults.clear()
    await live.rest(300)
    assert locked(live) == ["a", "b"]
    operator = Operator.of_api(live.deps, tmp_path, monkeypatch)
    problem = await operator.problem("VolumeRollbackUnfinished")
    await operator.follow(problem, **{"--with-data": "--with-data --yes"})
    await operator.until_healthy()
    assert node.data == {"a": "old", "b": "old"}
