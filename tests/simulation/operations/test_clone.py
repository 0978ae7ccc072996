"""Clones with the real API server, controllers and operations, on modelled nodes and a virtual clock."""

from __future__ import annotations

import itertools
import json
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.fields import change
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import ISOLATION_POLICY
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.clones import record, route
from orchestr8.master.storage.provisioning import volume_binding
from tests.support.history.cluster import BOB, DEPLOYMENTS, deployment
from tests.support.problems.operator import Operator
from tests.support.volumes.operated import API_CONTROLLERS, VOLUME, OperatedApp

CLONE, RBAC = "/orchestr8/v1/clones/default", "/apis/rbac.authorization.k8s.io/v1"
REQUEST = {"copy": "test", "waitSeconds": 0}
SECRET = {"metadata": {"name": "key"}, "stringData": {"key": "hunter2"}}


class ClonedApp(OperatedApp):
    async def _run_pods(self):
        """No pod runs, so production's data stays the same."""

    def in_copy(self, kind):
        return {each.metadata.name: each for each in self.store.view().list(kind, "test")}

    async def clone(self, **how):
        """Return the lines of the response."""
        self.elect()
        return (await self.call("POST", CLONE, REQUEST, **how)).body.decode()

    async def allow_everywhere(self, verbs, resources):
        name = f"bob-{resources[0]}"
        rules = [{"apiGroups": ["*"], "verbs": verbs, "resources": resources}]
        binding = {"roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [{"kind": "User", "name": "bob"}]}
        await self.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": name}, "rules": rules})
        await self.request("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": name}, **binding})


@asynccontextmanager
async def production(*controllers):
    async with trio.open_nursery() as nursery:
        world = ClonedApp(nursery)
        world.serve(clones=route.answer)
        await world.request("POST", "/api/v1/namespaces", {"metadata": {"name": "kube-system"}})
        await world.start((volume_binding.NAME, *controllers))
        await world.request("POST", "/api/v1/namespaces/default/secrets", SECRET)
        yield world
        nursery.cancel_scope.cancel()


async def clone_with_leader_change(step):
    """Return whether the clone has reached the step."""
    async with production("resourcequota-controller") as world:
        steps = itertools.count(1)

        def on_step():
            if world.in_copy(Deployment):
                assert ISOLATION_POLICY in world.in_copy(NetworkPolicy) and len(world.nodes.data) == 2
            if next(steps) == step:
                world.elect(2)

        quota = {"metadata": {"name": "full"}, "spec": {"hard": {"secrets": "1"}}}
        await world.request("POST", "/api/v1/namespaces/default/resourcequotas", quota)
        world.on_step = on_step
        response = await world.clone()
        assert "result" in json.loads(response.splitlines()[-1]), response
        is_reached = next(steps) > step
        await trio.sleep(10)  # the next leader must neither repeat nor remove it
        volume = world.in_copy(PersistentVolumeClaim)["data"].spec.volume_name
        assert world.nodes.data == {("w1", VOLUME): ("original",), ("w1", volume): ("original",)}
        assert len(world.store.view().list(PersistentVolume)) == 2 and not world.is_locked
        assert list(world.in_copy(Deployment)) == ["app"] and list(world.in_copy(Secret)) == ["key"]
        assert record.find_copy(world.store.view(), "test").is_complete
    return is_reached


async def test_next_leader_finishes_the_clone_after_any_step(autojump_clock):
    for step in itertools.count(1):
        try:
            if not await clone_with_leader_change(step):
                break
        except BaseException as error:
            error.add_note(f"the leader changed at step {step}")
            raise
    assert step > 12


async def test_clone_names_what_it_leaves_out(autojump_clock):
    async with production(*API_CONTROLLERS) as world:
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        spec = {"group": "s3.example.org", "scope": "Namespaced", "names": {"plural": "buckets", "kind": "Bucket"}}
        definition = {"metadata": {"name": "buckets.s3.example.org"}, "spec": spec | {"versions": [version]}}
        await world.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        await trio.sleep(1)
        buckets = "/apis/s3.example.org/v1/namespaces/{}/buckets"
        owner = {"apiVersion": "s3.example.org/v1", "kind": "Bucket"}
        bucket = await world.request("POST", buckets.format("default"), owner | {"metadata": {"name": "photos"}})
        owner |= {"name": "photos", "uid": bucket["metadata"]["uid"], "controller": True}
        for metadata in (
            {"name": "gateway", "ownerReferences": [owner]},
            {"name": "mailer", "annotations": {"orchestr8.io/skip-clone": "true"}},
        ):
            await world.request("POST", DEPLOYMENTS, deployment() | {"metadata": metadata})
        job = deployment()["spec"]["template"]
        job["spec"]["restartPolicy"] = "Never"
        body = {"metadata": {"name": "import"}, "spec": {"template": job}}
        await world.request("POST", "/apis/batch/v1/namespaces/default/jobs", body)
        await world.clone()
        assert sorted(each.text for each in world.operations[0].status.output) == [
            "buckets.s3.example.org (photos) are not copied: they could act on production or on external resources",
            "deployment/gateway is not copied: it belongs to the custom resource bucket/photos",
            "deployment/mailer is not copied: it has the annotation orchestr8.io/skip-clone",
            "jobs.batch (import) are not copied: they would run again",
        ]
        assert list(world.in_copy(Deployment)) == ["app"]
        assert not (await world.request("GET", buckets.format("test")))["items"]


@pytest.mark.parametrize(
    ("role", "may_fill", "words"),
    [
        ("view", True, "forbidden"),
        ("admin", False, "The incomplete copy test was deleted"),
        ("admin", True, '{"result":'),
    ],
)
async def test_user_gains_no_access_through_a_clone(autojump_clock, role, may_fill, words):
    async with production(*API_CONTROLLERS, "namespace-controller", "garbage-collector") as world:
        await world.grant("bob", role, "default")
        await world.allow_everywhere(["create", "delete"], ["namespaces"])
        await world.allow_everywhere(["create"], ["operations", "pods"])
        if may_fill:
            kinds = ["secrets", "deployments", "networkpolicies", "persistentvolumeclaims"]
            await world.allow_everywhere(["create"], kinds)
        response = await world.clone(who=BOB)
        assert words in response and ("secrets" in response) == (role == "view"), response
        is_copied = role == "admin" and may_fill
        assert (world.store.view().get(Namespace, "", "test") is not None) == is_copied
        assert list(world.in_copy(Secret)) == ["key"] * is_copied
        # His binding in production is not copied, so he cannot keep its Secrets after losing it.
        assert (await world.call("GET", "/api/v1/namespaces/test/secrets/key", who=BOB)).status == 403


async def test_clone_succeeds_only_after_the_services_lead_to_its_pods(autojump_clock):
    async def start_pod():
        nonlocal ready_at
        await world.until(lambda: world.in_copy(Pod))
        await trio.sleep(5)
        (pod,), ready_at = world.in_copy(Pod).values(), trio.current_time()
        ready = PodCondition(type="Ready", status="True", last_transition_time=world.deps.clock.now())
        world.store.put(change(pod, status=change(pod.status, phase="Running", conditions=(ready,))))

    async with production(*API_CONTROLLERS) as world:
        ready_at = None
        world.nursery.start_soon(start_pod)
        world.nursery.start_soon(world.post, CLONE, {"copy": "test"})
        world.elect()
        await world.until(lambda: (copy := record.find_copy(world.store.view(), "test")) and copy.is_complete)
        assert trio.current_time() >= ready_at + limits.RULES_SILENCE_SECONDS


async def test_clone_from_backup_waits_for_a_first_backup_that_is_due(autojump_clock):
    async with production(*API_CONTROLLERS) as world:
        world.annotate(world.claim, {})
        world.nodes.copy_seconds = 30
        world.elect()
        assert "result" in await world.post(CLONE, REQUEST | {"fromBackup": True})
        volume = world.in_copy(PersistentVolumeClaim)["data"].spec.volume_name
        assert world.nodes.data["w1", volume] == ("original",)


@pytest.mark.parametrize(
    ("arguments", "ending"),
    [
        ("default default", "a clone never overwrites one: choose another name"),
        (
            "default test --from-backup",
            "next: orchestr8 volume backup data -n default # then clone again; or omit --from-backup",
        ),
    ],
)
async def test_failure_ends_with_advice_that_helps(autojump_clock, tmp_path, monkeypatch, arguments, ending):
    async with production(*API_CONTROLLERS, "namespace-controller", "garbage-collector") as world:
        world.elect()
        result = await Operator.of_api(world.deps, tmp_path, monkeypatch).attempt(f"clone {arguments}")
        assert result.exit_code and " ".join(result.output.split()).endswith(ending), result.output
