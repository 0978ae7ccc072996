"""Tests of which code real masters load, and when. With PYTHONVERBOSE, Python logs every import."""

from __future__ import annotations

import re

from orchestr8.master.first_use import BY_KIND, deferred_modules
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.manifests import deployment, stateful_set

MASTERS = ("m1", "m2", "m3")
APPS, CORE = "/apis/apps/v1/namespaces/default", "/api/v1/namespaces/default"
CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
}
BACKEND = {"service": {"name": "web", "port": {"number": 80}}}
RULE = {"host": "web.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": BACKEND}]}}
INGRESS = {"metadata": {"name": "web"}, "spec": {"rules": [RULE]}}


def loaded_modules(cluster: Cluster, master: str) -> set[str]:
    log = (cluster.lab.directory / f"{master}-master.log").read_text()
    return set(re.findall(r"import '(orchestr8\.[\w.]+)'", log))


def deploy(cluster: Cluster, name: str) -> None:
    """Create a Deployment, and wait until the controllers and the scheduler have handled it."""
    cluster.api.request("POST", f"{APPS}/deployments", deployment(name, replicas=1))
    until(
        "the pod is unschedulable",
        lambda: [pod for pod in cluster.api.items(f"{CORE}/pods") if pod["metadata"]["name"].startswith(name)],
        holds=lambda pods: any(pod["status"].get("conditions") for pod in pods),
    )


def test_masters_load_only_used_features_and_a_new_leader_loads_nothing(lab_of: MakeLab) -> None:
    with lab_of(*MASTERS) as lab, Cluster(lab, MASTERS, ()) as cluster:
        cluster.programs = {name: ["env", "PYTHONVERBOSE=1", ORCHESTR8] for name in MASTERS}
        cluster.start_masters()
        deploy(cluster, "before")
        for name in MASTERS:
            assert loaded_modules(cluster, name).intersection(deferred_modules()) == set()

        cluster.api.request("POST", f"{APPS}/statefulsets", stateful_set("db", replicas=1))
        cluster.api.request("POST", f"{CORE}/persistentvolumeclaims", CLAIM)
        cluster.api.request("POST", "/apis/networking.k8s.io/v1/namespaces/default/ingresses", INGRESS)
        used = {"StatefulSet", "PersistentVolumeClaim", "Ingress"}
        wanted = {f"orchestr8.{name}" for kinds, names in BY_KIND.items() if used.intersection(kinds) for name in names}
        before = until(
            "every master has loaded the code for these kinds",
            lambda: {name: loaded_modules(cluster, name) for name in MASTERS},
            holds=lambda loaded: all(wanted <= each for each in loaded.values()),
        )

        old = cluster.leader()
        cluster.kill(old, "master")
        new = until("another master leads", cluster.leader, holds=lambda name: name != old)
        deploy(cluster, "after")
        assert loaded_modules(cluster, new) - before[new] == set()
