"""Tests of when a restore point is taken and what it covers, with the real controllers and a fake node."""

from __future__ import annotations

import dataclasses
import itertools
import math
from collections import defaultdict
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.cluster.node import Node, NodeSystemInfo
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.storage.volume import DISK_PROVISIONER, PROVISIONED_BY, LocalVolumeSource
from orchestr8.api.well_known import BEFORE_MIGRATION
from orchestr8.applications.boundary import Scope
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.storage.restore_points.automatic import snapshot_before_update
from orchestr8.master.storage.restore_points.claims import claims_of_point
from tests.support.history.cluster import DEPLOYMENTS, MERGE, deployment
from tests.support.volumes import objects

SHOP, BLOG = {APPLICATION_LABEL: "shop"}, {APPLICATION_LABEL: "blog"}


class FakeNode:
    """``faults`` maps (method, volume) to an error, or to None for a hang. A group leaves such a volume out.

    ``steps`` lists the node and the number of each step of a group that has ended, and ``delays`` maps them to seconds.
    """

    def __init__(self):
        self.snapshots, self.faults, self.calls = defaultdict(dict), {}, []
        self.steps, self.delays = [], {}

    @asynccontextmanager
    async def open_stream(self, node, method, params):
        async def receive():
            if method == "anonymous_volume.list":
                return []
            if method == "snapshot.create_together":
                return await run_step(next(numbers))
            volume = params["volume"]
            self.calls.append(method)
            if (method, volume) in self.faults:
                if self.faults[method, volume] is None:
                    await trio.sleep_forever()
                raise self.faults.pop((method, volume))
            if method == "snapshot.list":
                return {"snapshots": list(self.snapshots[volume].values())}
            return self._create(params)

        async def run_step(number):
            await trio.sleep(self.delays.get((node, number), 0))
            self.steps.append((node, number))
            sound = [each for each in params["snapshots"] if ("snapshot.create", each["volume"]) not in self.faults]
            return {"taken": [self._create(each)["volume"] for each in sound if number == 4]}

        numbers = itertools.count(1)
        yield SimpleNamespace(receive=receive, send=AsyncMock())

    def _create(self, request):
        info = {**request, "createdAt": "2026-01-01T00:00:00Z"}
        return self.snapshots[request["volume"]].setdefault(request["id"], info)

    @property
    def points(self):
        """Return the note and the volumes of each restore point, oldest first."""
        found = {}
        for volume, snapshots in sorted(self.snapshots.items()):
            for point, info in snapshots.items():
                found.setdefault(point, SimpleNamespace(note=info["note"], volumes=[])).volumes.append(volume)
        return sorted(found.values(), key=lambda each: each.note.get("order") or each.note["time"])


def add_claim(live, name, labels=None):
    volume = objects.volume(name, on="n2" if name == "common-db" else "n1")
    reference = ObjectReference(namespace="default", name=name, uid=f"claim-{name}")
    spec = change(volume.spec, host_path=None, local=LocalVolumeSource(path=f"/v/{name}"), claim_ref=reference)
    annotations = {PROVISIONED_BY: DISK_PROVISIONER}
    live.store.put(with_metadata(objects.claim(name, of="", volume=name), uid=f"claim-{name}", labels=labels or {}))
    live.store.put(with_metadata(change(volume, spec=spec), uid=f"volume-{name}", annotations=annotations))


def workload(name, labels, *, claims=(), databases=(), version=1):
    document = deployment(name, f"{name}:{version}", replicas=1)
    document["metadata"]["labels"] = labels
    pod = document["spec"]["template"]["spec"]
    pod["volumes"] = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    pod["containers"][0]["envFrom"] = [{"secretRef": {"name": each}} for each in databases]
    return document


async def add_database(live, name):
    labels = {DATABASE_LABEL: name}
    add_claim(live, name, labels)
    live.store.put(Secret(metadata=ObjectMeta(name=name, namespace="default", labels=labels)))
    await live.create(workload(name, labels, claims=[name], databases=[name]))


@pytest.fixture
async def node(live):
    """Run the applications shop and blog, which share a database, and the plain Deployments web and redis."""
    fake = FakeNode()
    live.deps = dataclasses.replace(live.deps, sessions=fake, before_update=snapshot_before_update)
    live.handler = ApiHandler(live.deps)
    live.add_nodes("n1", "n2")
    claims = {"shop-files": SHOP, "shop-old": SHOP, "blog-files": BLOG, "redis": {}, "loose": {}}
    for name, labels in claims.items():
        add_claim(live, name, labels)
    for name in ("shop-db", "common-db", "lone-db"):
        await add_database(live, name)
    await live.create(
        workload("shop", SHOP, claims=["shop-files"], databases=["shop-db", "common-db"]),
        workload("jobs", SHOP),
        workload("blog", BLOG, claims=["blog-files"], databases=["common-db"]),
        workload("web", {}),
        workload("redis", {}, claims=["redis"]),
    )
    return fake


def events(live, reason):
    return [each.message for each in live.store.view().list(Event) if each.reason == reason]


async def set_image(live, name, image, query=""):
    path = f"{DEPLOYMENTS}/{name}"
    document = await live.request("GET", path)
    document["spec"]["template"]["spec"]["containers"][0]["image"] = image
    answer = await live.call("PUT", path + query, document)
    await live.rest(5)
    return answer


@pytest.mark.parametrize(
    ("name", "scope", "volumes", "revisions"),
    [
        ("jobs", "app/shop", "common-db shop-db shop-files shop-old", "common-db jobs shop shop-db"),
        ("blog", "app/blog", "blog-files common-db", "blog common-db"),
        ("common-db", "database/common-db", "common-db", "common-db"),
        ("web", "deployment/web", "lone-db loose redis", "redis web"),
    ],
)
async def test_point_covers_only_the_scope(live, node, autojump_clock, name, scope, volumes, revisions):
    assert (await set_image(live, name, "new")).warnings == []
    (point,) = node.points
    assert (point.note["scope"], point.volumes) == (scope, volumes.split())
    assert point.volumes == claims_of_point(live.store.view(), "default", Scope(*scope.split("/")))
    assert sorted(point.note["revisions"].split()) == sorted(f"deployment/{each}=1" for each in revisions.split())
    assert len(point.note["images"].split()) == (2 if name in ("jobs", "web") else 1)


async def test_point_covers_a_database_that_the_new_version_is_first_to_use(live, node, autojump_clock):
    document = workload("blog", BLOG, databases=["lone-db"], version=2)
    await live.request("PUT", f"{DEPLOYMENTS}/blog", document)
    assert [each.volumes for each in node.points] == [["blog-files", "common-db", "lone-db"]]


@pytest.mark.parametrize(
    ("names", "scopes"),
    [
        ("shop jobs", ["app/shop"]),
        ("web redis", ["deployment/web"]),
        ("shop blog jobs", ["app/shop", "app/blog"]),
        ("shop common-db jobs", ["app/shop", "database/common-db", "app/shop"]),
        ("shop web", ["app/shop", "deployment/web"]),
    ],
)
async def test_point_is_shared_within_an_application_or_among_plain_ones(live, node, autojump_clock, names, scopes):
    for name in names.split():
        await set_image(live, name, "new")
    assert [each.note["scope"] for each in node.points] == scopes


async def test_point_from_before_a_migration_serves_its_images_despite_a_neighbour(live, node, autojump_clock):
    for value in ("now shop:2 jobs:2", None):
        patch = {"metadata": {"annotations": {BEFORE_MIGRATION: value}}}
        await live.call("PATCH", f"{DEPLOYMENTS}/shop", patch, content_type=MERGE)
    await live.rest(90)
    for name in ("blog", "jobs", "shop"):
        await set_image(live, name, f"{name}:2")
    assert [each.note["scope"] for each in node.points] == ["app/shop", "app/blog"]

    await set_image(live, "shop", "shop:3")
    assert "deployment/jobs=2" in node.points[2].note["revisions"].split()


async def test_only_a_stored_image_change_takes_snapshots(live, node, autojump_clock):
    assert (await set_image(live, "shop", "shop:2", "?dryRun=All")).status == 200
    assert (await set_image(live, "shop", "")).status == 422
    await live.request("PATCH", f"{DEPLOYMENTS}/shop", {"spec": {"replicas": 0}}, content_type=MERGE)
    await live.create(deployment("app", "app:1"), namespace="other")
    patch = {"spec": deployment("app", "app:2")["spec"]}
    await live.request("PATCH", "/apis/apps/v1/namespaces/other/deployments/app", patch, content_type=MERGE)
    assert node.calls == []


async def test_silent_node_delays_the_change_and_causes_a_warning_and_an_event(live, node, autojump_clock):
    node.faults["snapshot.create", "blog-files"] = None
    answer = await set_image(live, "blog", "blog:2")
    assert answer.status == 200
    assert "blog-files" in answer.warnings[0] and "node n1 did not respond within 15 s" in answer.warnings[0]
    assert events(live, "SnapshotFailed") and not events(live, "SnapshotsApart")


async def test_snapshot_is_requested_again_after_a_lost_connection(live, node, autojump_clock):
    node.faults["snapshot.create", "blog-files"] = Unavailable("n1 has closed the connection")
    assert (await set_image(live, "blog", "blog:2")).warnings == []
    assert [each.volumes for each in node.points] == [["blog-files", "common-db"]]
    assert "claim blog-files" in events(live, "SnapshotsApart")[0]


async def test_nodes_keep_step_and_a_single_volume_needs_no_pause(live, node, autojump_clock):
    await set_image(live, "shop-db", "new")
    assert (node.steps, node.calls.count("snapshot.create")) == ([], 1)
    node.delays["n2", 2] = 10  # a long sync is not part of the pause
    await set_image(live, "blog", "new")
    assert node.steps == [(name, number) for number in (1, 2, 3, 4) for name in ("n1", "n2")]
    assert (node.calls.count("snapshot.create"), events(live, "SnapshotsApart")) == (1, [])


@pytest.mark.parametrize(
    ("step", "seconds", "reason"),
    [(2, math.inf, "not ready within 15 s"), (3, 4, "longer than a pause of 3 s"), (0, 0, "n2 must run 0.4.0")],
)
async def test_point_that_cannot_be_one_instant_is_taken_and_says_so(live, node, autojump_clock, step, seconds, reason):
    node.delays["n2", step] = seconds
    if not step:
        old = live.store.view().get(Node, "", "n2")
        live.store.put(change(old, status=change(old.status, node_info=NodeSystemInfo(kubelet_version="v0.3.0"))))
    assert (await set_image(live, "blog", "new")).warnings == []
    assert [each.volumes for each in node.points] == [["blog-files", "common-db"]]
    assert reason in events(live, "SnapshotsApart")[0]
