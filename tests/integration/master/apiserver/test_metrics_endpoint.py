"""Tests of a master's /metrics: the metric names of kube-apiserver and kube-state-metrics, and authorization."""

from __future__ import annotations

import dataclasses
import subprocess

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.master.apiserver import request_metrics
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.metrics.object_series import MAX_SAMPLES_PER_OBJECT
from orchestr8.master.metrics.objects import WRITERS, write_object
from orchestr8.problems import RecentStatus
from orchestr8.util.exposition import Exposition
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.local_api import Api
from tests.support.metrics.endpoint import POD, PROMTOOL, samples
from tests.support.problems.listing import EARLIER, NOW, condition, made
from tests.support.problems.shared import RBAC

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def values(found, metric, **labels):
    return [each.value for each in found if each.name == metric and labels.items() <= each.labels.items()]


def text_of(*objects):
    series = Exposition("a test")
    for each in objects:
        write_object(series, each)
    return series.text()


def led_by(api, leader):
    async def recent():
        return RecentStatus(NOW, {"answeredBy": "m1", "leader": leader, "quorum": bool(leader)}, {})

    api.handler = ApiHandler(dataclasses.replace(api.deps, recent_status_fn=recent))


async def scraped(api, query="", **how):
    return samples((await api.call("GET", f"/metrics{query}", **how)).body)


@pytest.mark.parametrize(
    ("obj", "metric", "labels", "value"),
    [
        (POD, "pod_info", {"pod": "web", "namespace": "shop", "uid": "uid-web", "created_by_kind": "Deployment"}, 1),
        (POD, "pod_created", {}, NOW.timestamp() - 300),
        (POD, "pod_status_phase", {"phase": "Running"}, 1),
        (POD, "pod_status_phase", {"phase": "Pending"}, 0),
        (POD, "pod_status_ready", {"condition": "false"}, 1),
        (POD, "pod_container_status_restarts_total", {"container": "c"}, 4),
        (POD, "pod_container_status_waiting_reason", {"reason": "CrashLoopBackOff"}, 1),
        (POD, "pod_container_status_last_terminated_reason", {"reason": "OOMKilled"}, 1),
        (POD, "pod_container_resource_requests", {"resource": "cpu", "unit": "core", "node": "w1"}, 0.25),
        (POD, "pod_container_resource_requests", {"resource": "memory", "unit": "byte"}, 1024),
        (POD, "pod_spec_volumes_persistentvolumeclaims_info", {"persistentvolumeclaim": "web-data"}, 1),
        (
            made("Node", status={"allocatable": {"ephemeral-storage": "1k", "cpu": "no number"}}),
            "node_status_allocatable",
            {"node": "web", "resource": "ephemeral_storage", "unit": "byte"},
            1000,
        ),
        (
            made("Deployment", spec={"replicas": 10, "strategy": {"rollingUpdate": {"maxSurge": "25%"}}}),
            "deployment_spec_strategy_rollingupdate_max_surge",
            {"deployment": "web"},
            3,
        ),
        (
            made("Job", status={"failed": 3, "conditions": [condition("Failed", "True", reason="DeadlineExceeded")]}),
            "job_status_failed",
            {"job_name": "web", "reason": "DeadlineExceeded"},
            1,
        ),
        (
            made("CronJob", spec={"schedule": "@hourly"}, status={"lastScheduleTime": EARLIER}),
            "cronjob_next_schedule_time",
            {},
            NOW.timestamp(),
        ),
        (
            made("ResourceQuota", status={"used": {"pods": "2"}}),
            "resourcequota",
            {"resource": "pods", "type": "used"},
            2,
        ),
        (made("Secret", type='a"\\\nb'), "secret_type", {"type": 'a"\\\nb'}, 1),
    ],
)
def test_an_object_has_its_series(obj, metric, labels, value):
    assert values(samples(text_of(obj)), f"kube_{metric}", **labels) == [value]


def test_one_object_has_a_bounded_number_of_series():
    many = {"ports": [{"port": n} for n in range(300)], "addresses": [{"ip": f"10.0.0.{n}"} for n in range(250)]}
    assert text_of(made("Endpoints", subsets=[many])).count(b"\nkube_") == MAX_SAMPLES_PER_OBJECT


@pytest.mark.program("promtool", "ran its main job", "validates the output of a master's /metrics")
async def test_promtool_accepts_the_metrics_of_every_kind():
    api = Api()
    led_by(api, "m1")
    for name in WRITERS:
        api.store.put(with_metadata(codec.from_builtins(name, GOOD[name]), creation_timestamp=NOW))
    await api.request("GET", CONFIG_MAPS)
    text = (await api.call("GET", "/metrics")).body
    assert len({each.name for each in samples(text) if each.name.endswith("_created")}) == len(WRITERS)
    checked = subprocess.run([PROMTOOL, "check", "metrics"], input=text, capture_output=True, check=False)
    assert (checked.returncode, checked.stdout + checked.stderr) == (0, b"")


async def test_only_the_leader_exports_object_metrics_by_default():
    api = Api()
    for leader, query, count in (("m1", "", 2), ("m2", "", 0), (None, "", 0), ("m2", "?objects=true", 2)):
        led_by(api, leader)
        assert len(values(await scraped(api, query), "kube_namespace_status_phase", phase="Active")) == count
    led_by(api, "m1")
    assert not values(await scraped(api, "?objects=false"), "kube_namespace_status_phase")


async def test_object_metrics_require_list_permission():
    api = Api()
    led_by(api, "m1")
    await api.request("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "bank"}})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:monitoring"}
    binding = {"metadata": {"name": "ann"}, "roleRef": role, "subjects": [{"kind": "User", "name": "ann"}]}
    await api.request("POST", f"{RBAC}/clusterrolebindings", binding)

    async def visible_metrics(**how):
        found = await scraped(api, **how)
        return [
            bool(values(found, each))
            for each in ("orchestr8_is_leader", "kube_namespace_status_phase", "kube_secret_info")
        ]

    assert await visible_metrics() == [True, True, True]
    assert await visible_metrics(impersonate_user="vera", impersonate_group="orchestr8:viewers") == [True, True, False]
    assert await visible_metrics(impersonate_user="ann") == [True, False, False]


async def test_requests_are_counted_with_the_labels_of_kube_apiserver(monkeypatch):
    api = Api()
    await api.request("POST", f"{CONFIG_MAPS}?dryRun=All", {"metadata": {"name": "a"}})
    applied = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
    await api.request("PATCH", f"{CONFIG_MAPS}/a?fieldManager=t", applied, content_type="application/apply-patch+yaml")
    for path in (f"{CONFIG_MAPS}/none", f"{CONFIG_MAPS}/none", CONFIG_MAPS, "/apis/apps/v1/deployments", "/no/such"):
        await api.call("GET", path)
    await api.ask("GET", f"{CONFIG_MAPS}?watch=true")
    monkeypatch.setattr(request_metrics, "_MAX_KEYS", 1)
    await api.call("GET", "/api/v1/pods")
    found = await scraped(api)
    names = ("verb", "code", "dry_run", "group", "resource", "scope")
    assert {tuple(e.labels[n] for n in names): e.value for e in found if e.name == "apiserver_request_total"} == {
        ("POST", "201", "All", "", "configmaps", "resource"): 1,
        ("APPLY", "201", "", "", "configmaps", "resource"): 1,
        ("GET", "404", "", "", "configmaps", "resource"): 2,
        ("LIST", "200", "", "", "configmaps", "namespace"): 1,
        ("LIST", "200", "", "apps", "deployments", "cluster"): 1,
        ("WATCH", "200", "", "", "configmaps", "namespace"): 1,
        ("GET", "404", "", "", "", ""): 1,
        ("LIST", "200", "", "", "", ""): 1,
    }
    of_gets = {"verb": "GET", "resource": "configmaps"}
    assert values(found, "apiserver_request_duration_seconds_bucket", **of_gets, le="60") == [2]
    assert values(found, "apiserver_request_sli_duration_seconds_count", **of_gets) == [2]
    assert values(found, "orchestr8_api_requests_total", method="GET", code="404") == [3]
    assert values(found, "apiserver_storage_objects", resource="configmaps") == [1]
