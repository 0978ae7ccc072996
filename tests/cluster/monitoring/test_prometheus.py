"""Tests of a real Prometheus in a pod: target discovery, scraping and the queries of kube-prometheus."""

from __future__ import annotations

import itertools
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
import yaml

from tests.cluster.api import is_live, until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.manifests import config_map, container, pod
from tests.cluster.monitoring.accounts import account
from tests.cluster.space import Object, Space
from tests.support.metrics.endpoint import PROMTOOL

ROOT = Path(__file__).resolve().parents[3]
PROGRAMS = ROOT / ".tmp" / "prometheus" / "bin"
MIB = 2**20
PATHS = ("/metrics", "/metrics/cadvisor", "/metrics/resource")
EXAMPLE = {each["kind"]: each for each in yaml.safe_load_all((ROOT / "docs/examples/prometheus.yaml").read_text())}
_META = "__meta_kubernetes"


def _configuration(namespace: str) -> str:
    """Return the documented configuration, with shorter intervals and two more jobs."""
    documented = yaml.safe_load(EXAMPLE["ConfigMap"]["data"]["prometheus.yml"])
    pods_job = {
        "job_name": "pods",
        "metrics_path": "/metrics.txt",
        "kubernetes_sd_configs": [{"role": "pod", "namespaces": {"names": [namespace]}}],
        "relabel_configs": [
            {"action": "keep", "source_labels": [f"{_META}_pod_container_port_name"], "regex": "metrics"},
            {"source_labels": [f"{_META}_pod_label_app"], "target_label": "app"},
        ],
    }
    jobs = documented["scrape_configs"]
    jobs += [jobs[-1] | {"job_name": "resource", "metrics_path": "/metrics/resource"}, pods_job]
    return json.dumps(documented | {"global": {"scrape_interval": "5s", "evaluation_interval": "5s"}})


@pytest.fixture(scope="module")
def prometheus(shared_cluster: Cluster, here: Space) -> Iterator[str]:
    """Run Prometheus on w2, and yield the path of its API. The program is mounted into busybox from the host."""
    assert PROGRAMS.exists(), "`make test-packages` installs it"
    server = container(
        "exec /programs/prometheus --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/tmp/data",
        readinessProbe={"httpGet": {"path": "/-/ready", "port": 9090}, "periodSeconds": 1, "timeoutSeconds": 10},
        volumeMounts=[
            {"name": "programs", "mountPath": "/programs"},
            {"name": "configuration", "mountPath": "/etc/prometheus"},
        ],
    )
    volumes = [
        {"name": "programs", "hostPath": {"path": str(PROGRAMS)}},
        {"name": "configuration", "configMap": {"name": "prometheus"}},
    ]
    on_w2 = {"kubernetes.io/hostname": "w2"}
    files = {
        "prometheus.yml": _configuration(here.name),
        "orchestr8-rules.yaml": shared_cluster.cli("monitoring", "rules"),
    }
    with account(here, "prometheus", *EXAMPLE["ClusterRole"]["rules"]):
        here.create(
            config_map("prometheus", **files),
            pod("prometheus", server, volumes=volumes, serviceAccountName="prometheus", nodeSelector=on_w2),
        )
        here.pod_when("prometheus", "is ready", is_live)
        yield here.path("Pod", "prometheus:9090", "proxy/api/v1")
        here.delete("Pod", "prometheus")


def _data(here: Space, path: str) -> Object:
    data: Object = here.api.request("GET", path, timeout_seconds=30)["data"]
    return data


@pytest.mark.program("Prometheus", "ran its main job", "in a pod: discovers and scrapes nodes, pods and masters")
def test_discovers_and_scrapes_nodes_pods_and_masters(cluster: Cluster, here: Space, prometheus: str) -> None:
    wanted = {
        *(f"https://{worker.ip}:10250{path}" for worker in cluster.workers for path in PATHS),
        *(f"https://{master.ip}:{API_PORT}/metrics" for master in cluster.masters),
        f"http://{here.get('Pod', 'shop')['status']['podIP']}:8080/metrics.txt",
    }
    until(
        "every target is up",
        lambda: {
            target["scrapeUrl"]: target["lastError"] or target["health"]
            for target in _data(here, f"{prometheus}/targets")["activeTargets"]
        },
        holds=lambda health: health == dict.fromkeys(wanted, "up"),
        seconds=90,
        step=0.5,
    )
    for path in PATHS:
        text = cluster.kubectl("get", "--raw", f"/api/v1/nodes/w1/proxy{path}")
        checked = subprocess.run(
            [PROMTOOL, "check", "metrics"], input=text, capture_output=True, text=True, check=False
        )
        findings = [
            line for line in checked.stderr.splitlines() if not line.startswith("kubelet_evictions ")
        ]  # the linter rejects this name, which is the kubelet's
        assert "# TYPE" in text and findings == []
    log = cluster.kubectl("logs", "prometheus", "-n", here.name)
    assert "Using pod service account" in log and "Failed to watch" not in log


@pytest.mark.program("Prometheus", "ran its main job", "answers the resource usage queries of kube-prometheus")
def test_kube_prometheus_queries_return_data(cluster: Cluster, here: Space, prometheus: str) -> None:
    def expect_value(query: str, holds: Callable[[float], bool]) -> None:
        path = f"{prometheus}/query?{urlencode({'query': query})}"
        until(
            f"{query} returns one series with the expected value",
            lambda: [float(series["value"][1]) for series in _data(here, path)["result"]],
            holds=lambda values: len(values) == 1 and holds(values[0]),
            seconds=90,
            step=0.5,
        )

    shop = f'namespace="{here.name}", pod="shop"'
    cadvisor = f'job="kubelet", metrics_path="/metrics/cadvisor", {shop}'
    claim = f'job="kubelet", metrics_path="/metrics", namespace="{here.name}", persistentvolumeclaim="data"'
    by_container = "sum by (namespace, pod, container)"
    expect_value(
        f'{by_container} (irate(container_cpu_usage_seconds_total{{{cadvisor}, image!=""}}[5m]))', lambda n: n > 0
    )
    for series in (f'{cadvisor}, container!="", image!=""', f'metrics_path="/metrics/resource", {shop}'):
        expect_value(f"sum(container_memory_working_set_bytes{{{series}}})", lambda n: 20 * MIB < n < 40 * MIB)
    throttled, periods = (
        f'{by_container} (increase(container_cpu_cfs_{what}_total{{{cadvisor}, container!=""}}[5m]))'
        for what in ("throttled_periods", "periods")
    )
    expect_value(f"{throttled} / {periods}", lambda share: 0 < share <= 1)
    expect_value(f"sum by (pod) (rate(container_network_receive_bytes_total{{{cadvisor}}}[5m]))", lambda n: n > 0)
    available, capacity = (f"kubelet_volume_stats_{what}_bytes{{{claim}}}" for what in ("available", "capacity"))
    expect_value(f"{available} / {capacity}", lambda share: 0 < share < 1)
    expect_value('sum(kubelet_node_name{job="kubelet", metrics_path="/metrics"})', lambda n: n == len(cluster.workers))
    expect_value('shop_orders_total{app="shop"}', lambda n: n == 2)
    state_labels = f'job="kube-state-metrics", {shop}'
    expect_value(f'kube_pod_container_resource_limits{{{state_labels}, resource="memory"}}', lambda n: n == 64 * MIB)
    expect_value('count(kube_node_info{job="kube-state-metrics"})', lambda n: n == len(cluster.workers))
    expect_value(
        'sum(apiserver_request_total{job="apiserver", verb="POST", resource="pods", code="201"})', lambda n: n >= 2
    )


@pytest.mark.program(
    "Prometheus", "ran its main job", "evaluates the alert rules and the queries of the Grafana dashboard"
)
def test_alert_rules_evaluate_and_dashboard_queries_return_data(cluster: Cluster, here: Space, prometheus: str) -> None:
    board = json.loads(cluster.cli("monitoring", "grafana"))
    queries = [target["expr"] for panel in board["panels"] for target in panel.get("targets", ())]
    queries = [each.replace("$namespace", ".+").replace("$__rate_interval", "1m") for each in queries]

    def is_empty(query: str) -> bool:
        found = _data(here, f"{prometheus}/query?{urlencode({'query': query})}")["result"]
        return all(series["value"][1] == "NaN" for series in found)

    def without_data() -> list[str]:
        # Write something, because an idle cluster has no fsync latency to report.
        here.patch("Pod", "shop", {"metadata": {"annotations": {"poll": str(next(polls))}}})
        return list(filter(is_empty, queries))

    polls = itertools.count()
    assert len(queries) > 20
    until(
        "every query has data",
        without_data,
        holds=lambda empty: not empty,
        seconds=90,
        step=0.5,
    )
    rules = until(
        "every rule has been evaluated",
        lambda: [rule for group in _data(here, f"{prometheus}/rules")["groups"] for rule in group["rules"]],
        holds=lambda rules: [rule["health"] for rule in rules] == ["ok"] * 23,
        seconds=90,
        step=0.5,
    )
    assert [rule["name"] for rule in rules if rule["state"] == "firing"] == []
    # These have samples only if something is wrong, or if a Job or Deployment exists.
    rare = {
        "orchestr8_volume_backup_age_seconds",  # needs a backup target
        "orchestr8_volume_replication_state",  # needs DRBD
        "orchestr8_volume_failover_at_risk",  # needs DRBD
        "orchestr8_volume_unavailable",
        "orchestr8_problem",
        "kube_pod_container_status_waiting_reason",
        "kube_job_failed",
        "kube_deployment_status_condition",
    }
    named = set(re.findall(r"\b(?:orchestr8|kube|kubelet|apiserver)_\w+", " ".join(rule["query"] for rule in rules)))
    assert named - rare <= set(_data(here, f"{prometheus}/label/__name__/values"))
