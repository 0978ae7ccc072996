"""Tests that an export imports whole and stays editable, although it holds objects that newer rules reject."""

from __future__ import annotations

import functools
from contextlib import asynccontextmanager

import pytest
import trio
import yaml

from orchestr8.api import kinds
from orchestr8.api.core.events import Event
from orchestr8.api.pods.pod import Pod
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.controller_registry import run_controllers
from tests.releases import fixture_path
from tests.support.api.valid_objects import changed_json
from tests.support.apiserver.admission.controller_pods import Beating
from tests.support.apiserver.every_kind import path_of
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.versions.crontabs import CRONTABS, GROUP, definition, version
from tests.support.cli.history import typed
from tests.support.history.cluster import BOB, MERGE, HistoryApi, establish_definitions

POD = "spec.template.spec"
DANGLING = [{"name": "gone", "devicePath": "/dev/a"}]
UNBOUNDED = {"rule": "self.all(a, self.all(b, a == b || a != b))"}
SCHEMA = {
    "type": "object",
    "properties": {
        "tags": {"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [UNBOUNDED]},
        "size": {"type": "integer", "maximum": 5},
    },
}


def changed(kind, name, path, value):
    document = {"apiVersion": kinds.by_name(kind).api_version, "kind": kind, **changed_json(kind, path, value)}
    return {**document, "metadata": {**document["metadata"], "name": name, "uid": name}}


@asynccontextmanager
async def cluster(directory):
    api = HistoryApi()
    directory.mkdir()
    async with kubectl_for(api, directory) as served, trio.open_nursery() as nursery:
        nursery.start_soon(establish_definitions, api)
        yield api, served.kubeconfig()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("release", ["175e209e", "961f5a10"])
async def test_objects_that_newer_rules_reject_import_and_run_and_stay_editable(release, tmp_path):
    file = fixture_path(release, "newer-rules.yaml")
    text = file.read_text()
    stored = [each for each in yaml.safe_load_all(text) if each and each["kind"] not in ("CronTab", "Namespace")]
    async with cluster(tmp_path / "target") as (api, kubeconfig):
        cli, revision = functools.partial(typed, kubeconfig=kubeconfig), api.store.revision
        rejected = await cli("import -", stdin=text.partition("\n")[2], code=9)  # without the line that marks an export
        assert f"{len(stored) + 1} objects of" in rejected
        for broken in (text.replace("size: 9", "size: nine"), text.replace("replicas: 1", "replicas: -1")):
            await cli("import -", stdin=broken, code=9)
        assert api.store.revision == revision

        output = await cli(f"import {file}")
        assert f"{len(stored) + 1} created" in output and "imported despite a newer rule: spec.size" in output
        assert "0 created, 0 configured" in await cli(f"import {file}")
        paths = [f"{path_of(each['kind'])}/{each['metadata']['name']}" for each in stored]
        for path in (*paths, f"{CRONTABS}/c"):
            await api.request("PATCH", path, {"metadata": {"labels": {"edited": "yes"}}}, content_type=MERGE)
        await api.request(
            "PATCH", f"{path_of('Deployment')}/searches", {"spec": {"minReadySeconds": 1}}, content_type=MERGE
        )
        await api.request(
            "PATCH",
            f"{path_of('CustomResourceDefinition')}/crontabs.{GROUP}",
            {"spec": {"names": {"shortNames": ["tab"]}}},
            content_type=MERGE,
        )
        await api.request("PATCH", f"{CRONTABS}/c", {"spec": {"tags": ["a"]}}, content_type=MERGE)
        await _wait_for_pods(api, {"searches", "claims", "sourceless", "devices", "device"})


async def _wait_for_pods(api, prefixes):
    """Run the controllers until each workload has a pod. An unexpected error in any controller fails the test."""
    admit = OwnWriteAdmission(api.deps).admit_plan
    async with trio.open_nursery() as nursery, api.store.watch(api.store.revision) as changes:
        nursery.start_soon(
            run_controllers, api.store, api.store, api.deps.clock, api.deps.names, Beating(), None, admit
        )
        with trio.fail_after(60):
            while {pod.metadata.name.partition("-")[0] for pod in api.store.view().list(Pod)} != prefixes:
                await anext(changes)
                assert not [each.message for each in api.store.view().list(Event) if each.reason == "FailedCreate"]
        nursery.cancel_scope.cancel()


async def test_import_is_no_way_around_validation_or_admission():
    api, path = HistoryApi(), f"{path_of('Pod')}?import=true&dryRun=All"
    pod = changed("Pod", "device", "spec.containers[0].volumeDevices", DANGLING)
    await api.grant("bob", "cluster-admin", "default")  # full access, but only in one namespace
    assert (await api.call("POST", path, pod, who=BOB)).status == 422
    assert (await api.call("POST", path.replace("import=true&", ""), pod)).status == 422
    assert (await api.call("POST", path, pod)).status == 201
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await api.request("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": labels}}, content_type=MERGE)
    assert (await api.call("POST", path, pod)).status == 403


async def test_import_tolerates_limits_and_reserved_ports_that_are_newer_than_an_object():
    api = HistoryApi()
    labelled = {"metadata": {"name": "many", "labels": {f"k{number}": "" for number in range(5_001)}}}
    on_api_port = changed("Pod", "api", "spec.containers[0].ports", [{"containerPort": 1, "hostPort": 6443}])
    for kind, body, status in (("ConfigMap", labelled, 422), ("Pod", on_api_port, 403)):
        assert (await api.call("POST", path_of(kind), body)).status == status
        imported = await api.call("POST", f"{path_of(kind)}?import=true", body)
        assert imported.status == 201 and "imported despite a newer rule" in imported.warnings[0]


@pytest.mark.parametrize(("expression", "status"), [("VALUE.missing == 1", 201), ("VALUE +", 422), ("missing(1)", 422)])
async def test_import_tolerates_a_type_error_but_no_expression_that_cannot_run(expression, status):
    crd = definition(
        version(spec={**SCHEMA, "x-kubernetes-validations": [{"rule": expression.replace("VALUE", "self")}]})
    )
    checks = [{"expression": expression.replace("VALUE", "request")}]
    for body in (crd, changed("ValidatingAdmissionPolicy", "p", "spec.validations", checks)):
        api, path = HistoryApi(), path_of(body["kind"])
        assert (await api.call("POST", path, body)).status == 422
        assert (await api.call("POST", f"{path}?import=true", body)).status == status
