"""Tests of the leader's image backups and of their problems, with fake nodes."""

from __future__ import annotations

import dataclasses
import datetime as dt
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import NotFound
from orchestr8.master.cluster_backups.images import IMAGE_JOBS
from orchestr8.master.cluster_backups.target_copies import recovery_digest
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.master.status.problems.loaded_images import loaded_image_problems
from orchestr8.master.volume_rules import image_backups as rules
from tests.support.apiserver.local_api import Api
from tests.support.operations import lead
from tests.support.problems.listing import made
from tests.support.problems.volumes import TARGET, node
from tests.support.store.build import filled

NOW = dt.datetime(2026, 11, 24, tzinfo=dt.UTC)
BUILT = "localhost/shop/web:0123456789abcdef"
FEATURES = (RESTIC_FEATURE,)


def image(digest, name=BUILT, **states):
    spec = {"names": [name], "blobs": [{"digest": digest, "sizeBytes": 5}, {"digest": "layer", "sizeBytes": 5}]}
    nodes = [{"node": each, "state": state} for each, state in states.items()]
    return made("LoadedImage", digest, {"namespace": ""}, spec=spec, status={"nodes": nodes})


def template(name):
    return {"template": {"spec": {"containers": [{"name": "web", "image": name}]}}}


def cron_job(name=BUILT):
    return made("CronJob", "nightly", spec={"jobTemplate": {"spec": template(name)}})


class World:
    """A cluster with a target, whose node w1 is of an earlier release. It also plays the nodes."""

    def __init__(self, *objects):
        api = Api()
        self.store, self.deps = api.store, dataclasses.replace(api.deps, sessions=self)
        metadata = ObjectMeta(name=KEY_NAME, namespace="kube-system")
        key = Secret(metadata=metadata, data={"key": RecoveryKey(bytes(32)).text().encode()})
        for each in (key, TARGET, node("w1", features=()), node("w2", features=FEATURES), *objects):
            self.store.put(each)
        self.calls, self.error = [], None

    async def lead(self, seconds=4):
        await lead(self.deps, seconds, [IMAGE_JOBS])

    def problems(self):
        return [(each.reason, each.cause) for each in loaded_image_problems(self.store.view(), NOW)]

    @asynccontextmanager
    async def open_stream(self, name, method, params):
        async def receive():
            await trio.lowlevel.checkpoint()
            if self.error:
                raise self.error
            return [] if method.endswith("prune") else {}

        self.calls.append((name, method.rpartition(".")[2], *(each["digest"] for each in params.get("blobs", ())[:1])))
        yield SimpleNamespace(receive=receive)


async def test_images_of_workloads_and_revisions_are_backed_up_once_by_a_capable_node(autojump_clock):
    on_both = {"w1": "Loaded", "w2": "Loaded"}
    images = [image(each, f"docker.io/library/{each}:1", **on_both) for each in ("earlier", "job", "unused")]
    world = World(*images, cron_job("job:1"), made("ReplicaSet", "web", spec=template("earlier:1")))
    digest = recovery_digest(world.store.view())
    assert [reason for reason, _ in world.problems()] == ["ImageNotBackedUp"] * 2
    await world.lead(60)
    assert sorted(world.calls) == [("w2", "create", "earlier"), ("w2", "create", "job")]
    assert world.problems() == []
    assert recovery_digest(world.store.view()) != digest, "the target needs a state that knows the images"


async def test_image_is_restored_only_once_no_ready_node_has_it(autojump_clock):
    world = World(image("a", w1="Loaded", w2="Fetching"), cron_job())
    await world.lead()
    assert world.calls == []
    world.store.put(node("w1", "Unknown"))
    assert [reason for reason, _ in world.problems()] == ["ImageRestoring"]
    await world.lead()
    assert world.calls == [("w2", "restore", "a")]


async def test_failed_restore_is_reported_and_retried_with_backoff(autojump_clock):
    world = World(image("a", w1="Fetching", w2="Fetching"), cron_job())
    world.error = NotFound("the target has no backup of it")
    await world.lead(60)
    assert len(world.calls) == 4
    cause = "no ready node has the image: node w2 cannot restore the image: the target has no backup of it"
    assert world.problems() == [("ImageMissing", cause)]


async def test_backup_that_the_target_has_lost_is_made_again(autojump_clock, monkeypatch):
    world = World(image("a", w2="Loaded"), cron_job())
    await world.lead()
    tomorrow = world.deps.clock.now() + dt.timedelta(days=1)
    monkeypatch.setattr(type(world.deps.clock), "now", lambda clock: tomorrow)
    await world.lead()
    assert world.calls == [("w2", "create", "a"), ("w2", "prune"), ("w2", "create", "a")]


def test_backup_expires_some_time_after_its_last_use():
    ages = {"used": 30, "recent": 13, "expired": 15}
    states = {name: rules.ImageBackupState(last_used=NOW - dt.timedelta(days=days)) for name, days in ages.items()}
    view = filled(image("used"), cron_job()).view()
    kept = rules.without_expired(view, rules.ImageBackupRecord(images=states), NOW, NOW - rules.KEEP_UNUSED).images
    assert kept == {"used": rules.ImageBackupState(last_used=NOW), "recent": states["recent"]}


@pytest.mark.parametrize("objects", [(), (image("a", w1="Fetching"),)], ids=["deleted", "on no node"])
def test_pod_with_a_missing_built_image_is_told_to_deploy_again(objects):
    waiting = {"reason": "ImagePullBackOff", "message": "pinging container registry localhost"}
    status = {"phase": "Pending", "containerStatuses": [{"name": "web", "state": {"waiting": waiting}}]}
    pod = made("Pod", "web", spec={**template(BUILT)["template"]["spec"], "nodeName": "w1"}, status=status)
    problem = pod_problem(filled(node("w1"), pod, *objects).view(), pod, NOW)
    assert problem.cause.startswith(f"container web: the image {BUILT} is missing: ")
    assert problem.remedy.startswith("orchestr8 deploy DIRECTORY --name web -n shop  # builds it again")
