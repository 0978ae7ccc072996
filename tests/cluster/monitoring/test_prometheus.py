"""The real Prometheus, in a pod with a service account, finds what to scrape and answers kube-prometheus' queries."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.manifests import config_map, container, pod
from tests.cluster.monitoring.accounts import account
from tests.cluster.space import Object, Space

PROGRAMS = Path(__file__).resolve().parents[3] / ".tmp" / "prometheus" / "bin"
MIB = 2**20
PATHS = ("/metrics", "/metrics/cadvisor", "/metrics/resource")
# kube-prometheus' rights, and the list of nodes, which there its operator reads for it.
RIGHTS = (
    {"apiGroups": [""], "resources": ["nodes/metrics"], "verbs": ["get"]},
    {"nonResourceURLs": ["/metrics"], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["services", "endpoints", "pods"], "verbs": ["get", "list", "watch"]},
    {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list", "watch"]},
)
_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
_META = "__meta_kubernetes"


def _copy(source: str, target: str) -> Object:
    return {"source_labels": [source], "target_label": target}


def _keep(source: str, value: str) -> Object:
    return {"action": "keep", "source_labels": [source], "regex": value}


def _job(name: str, role: str, *relabelings: Object, namespace: str = "", **fields: object) -> Object:
    discovery = {"role": role, "namespaces": {"names": [namespace] if namespace else []}}
    return {"job_name": name, "kubernetes_sd_configs": [discovery], "relabel_configs": relabelings, **fields}


def _guarded(**tls: str) -> Object:
    trust = {"ca_file": f"{_ACCOUNT}/ca.crt", **tls}
    return {"scheme": "https", "bearer_token_file": f"{_ACCOUNT}/token", "tls_config": trust}


def _configuration(namespace: str) -> str:
    of_kubelets = (
        {"target_label": "job", "replacement": "kubelet"},
        _copy("__metrics_path__", "metrics_path"),
        _copy(f"{_META}_node_name", "node"),
    )
    of_pods = (_keep(f"{_META}_pod_container_port_name", "metrics"), _copy(f"{_META}_pod_label_app", "app"))
    of_masters = _keep(f"{_META}_service_name", "kubernetes")
    jobs = [
        *(_job(path, "node", *of_kubelets, metrics_path=path, **_guarded()) for path in PATHS),
        _job("pods", "pod", *of_pods, namespace=namespace, metrics_path="/metrics.txt"),
        _job("apiserver", "endpoints", of_masters, namespace="default", **_guarded(server_name="kubernetes")),
    ]
    return json.dumps({"global": {"scrape_interval": "5s"}, "scrape_configs": jobs})


@pytest.fixture(scope="module")
def prometheus(here: Space) -> Iterator[str]:
    """Run Prometheus on w2, and yield the path of its API. The program is mounted into busybox from the host."""
    assert PROGRAMS.exists(), "`make test-packages` installs it"
    server = container(
        "exec /programs/prometheus --config.file=/configuration/file --storage.tsdb.path=/tmp/data",
        readinessProbe={"httpGet": {"path": "/-/ready", "port": 9090}, "periodSeconds": 1, "timeoutSeconds": 10},
        volumeMounts=[{"name": name, "mountPath": f"/{name}"} for name in ("programs", "configuration")],
    )
    volumes = [
        {"name": "programs", "hostPath": {"path": str(PROGRAMS)}},
        {"name": "configuration", "configMap": {"name": "prometheus"}},
    ]
    on_w2 = {"kubernetes.io/hostname": "w2"}
    with account(here, "prometheus", *RIGHTS):
        here.create(
            config_map("prometheus", file=_configuration(here.name)),
            pod("prometheus", server, volumes=volumes, serviceAccountName="prometheus", nodeSelector=on_w2),
        )
        here.pod_when("prometheus", "is ready", is_live)
        yield here.path("Pod", "prometheus:9090", "proxy/api/v1")
        here.delete("Pod", "prometheus")


def _data(here: Space, path: str) -> Object:
    data: Object = here.api.request("GET", path, timeout_seconds=30)["data"]
    return data


@pytest.mark.program("Prometheus", "ran its main job", "in a pod: discovers and scrapes nodes, pods and masters")
def test_it_finds_and_scrapes_nodes_pods_and_masters(cluster: Cluster, here: Space, prometheus: str) -> None:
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
    log = cluster.kubectl("logs", "prometheus", "-n", here.name)
    assert "Using pod service account" in log and "Failed to watch" not in log


@pytest.mark.program("Prometheus", "ran its main job", "answers queries on use as kube-prometheus asks them")
def test_queries_as_those_of_kube_prometheus_have_answers(cluster: Cluster, here: Space, prometheus: str) -> None:
    def answers(query: str, holds: Callable[[float], bool]) -> None:
        path = f"{prometheus}/query?{urlencode({'query': query})}"
        until(
            f"{query} has one answer, the right one",
            lambda: [float(series["value"][1]) for series in _data(here, path)["result"]],
            holds=lambda values: len(values) == 1 and holds(values[0]),
            seconds=90,
            step=0.5,
        )

    shop = f'namespace="{here.name}", pod="shop"'
    cadvisor = f'job="kubelet", metrics_path="/metrics/cadvisor", {shop}'
    claim = f'job="kubelet", metrics_path="/metrics", namespace="{here.name}", persistentvolumeclaim="data"'
    by_container = "sum by (namespace, pod, container)"
    answers(f'{by_container} (irate(container_cpu_usage_seconds_total{{{cadvisor}, image!=""}}[5m]))', lambda n: n > 0)
    for series in (f'{cadvisor}, container!="", image!=""', f'metrics_path="/metrics/resource", {shop}'):
        answers(f"sum(container_memory_working_set_bytes{{{series}}})", lambda n: 20 * MIB < n < 40 * MIB)
    throttled, periods = (
        f'{by_container} (increase(container_cpu_cfs_{what}_total{{{cadvisor}, container!=""}}[5m]))'
        for what in ("throttled_periods", "periods")
    )
    answers(f"{throttled} / {periods}", lambda share: 0 < share <= 1)
    answers(f"sum by (pod) (rate(container_network_receive_bytes_total{{{cadvisor}}}[5m]))", lambda n: n > 0)
    available, capacity = (f"kubelet_volume_stats_{what}_bytes{{{claim}}}" for what in ("available", "capacity"))
    answers(f"{available} / {capacity}", lambda share: 0 < share < 1)
    answers('sum(kubelet_node_name{job="kubelet", metrics_path="/metrics"})', lambda n: n == len(cluster.workers))
    answers('shop_orders_total{app="shop"}', lambda n: n == 2)
