"""Tests that the change history is on every master, survives a master's failure and can restore objects."""

import json

import pytest
import yaml

from orchestr8.api.kinds import by_name
from orchestr8.client.resources import Resource
from orchestr8.manifests.export import built_in_kind
from tests.cluster import manifests
from tests.cluster.api import until
from tests.cluster.space import space as new_space

_CLAIM = "PersistentVolumeClaim"


def is_bound(claim):
    return claim["status"]["phase"] == "Bound"


@pytest.fixture
def space(cluster):
    with new_space(cluster.api, "history") as namespace:
        yield namespace
    cluster.cli("delete", "persistentvolume/history", "--ignore-not-found")


@pytest.mark.three_masters
def test_deleted_namespace_is_restored_while_the_deleting_master_is_down(cluster, space):
    at = {host.name: cluster.api.at(host.ip) for host in cluster.masters}
    victim = min(set(at) - {cluster.leader()})
    timeline = f"/orchestr8/v1/history/timeline?namespace={space.name}&limit=1000"

    def read_timeline():
        return [f"{each['reason']}: {each['message']}" for each in cluster.api.get(timeline)["entries"]]

    probe = {"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 1}
    failing = manifests.container("trap 'exit 7' TERM; sleep 1000 & wait", livenessProbe=probe)
    space.create(
        manifests.config_map("precious", recipe="42"), manifests.deployment("web", replicas=1, containers=[failing])
    )
    expected = ("Placed: scheduled on w", "Unhealthy: Liveness probe failed", "exited with code 7")
    until(  # the worker reports events and statuses separately
        f"the timeline contains {expected}",
        read_timeline,
        holds=lambda lines: all(text in str(lines) for text in expected),
        seconds=60,
    )
    assert "exited with code 7" in cluster.cli("timeline", "deploy/web", "-n", space.name)

    exported = list(yaml.safe_load_all(cluster.cli("export", "-")))
    own = [each["kind"] for each in exported if each["metadata"].get("namespace") == space.name]
    assert own == ["ConfigMap", "Deployment"]
    for each in exported:  # objects that the cluster creates itself have no field managers
        if each["metadata"].get("namespace", "kube-system") == "kube-system" and built_in_kind(each):
            kind = by_name(each["kind"])
            resource = Resource(kind.group, kind.version, kind.plural, kind.kind, kind.namespaced)
            live = cluster.api.get(resource.path("kube-system", each["metadata"]["name"]))
            assert live["metadata"].get("managedFields"), each

    size = {"storage": "1Gi"}
    fitting = {"accessModes": ["ReadWriteOnce"], "storageClassName": "history"}
    volume = {"metadata": {"name": "history"}, "spec": {**fitting, "capacity": size, "hostPath": {"path": "/kept"}}}
    cluster.api.request("POST", "/api/v1/persistentvolumes", volume)
    space.create({"kind": _CLAIM, "metadata": {"name": "data"}, "spec": {**fitting, "resources": {"requests": size}}})
    space.when(_CLAIM, "data", "is bound", is_bound)

    at[victim].request("DELETE", f"/api/v1/namespaces/{space.name}", timeout_seconds=30)
    audit = ("audit", f"namespace/{space.name}", "--verb", "delete", "-o", "json")
    entries = until("the deletion is in the audit log", lambda: json.loads(cluster.cli(*audit))["entries"], holds=bool)
    assert [each["master"] for each in entries] == [victim]
    cluster.kill(victim, "master")
    survivor = at[min(set(at) - {victim})]
    until(
        "the namespace is gone",
        lambda: [each["metadata"]["name"] for each in survivor.items("/api/v1/namespaces")],
        holds=lambda names: space.name not in names,
        seconds=60,
    )
    assert "configmap/precious restored" in cluster.cli("revert", f"namespace/{space.name}", "--yes")
    space.delete("Deployment", "web")
    assert space.get("ConfigMap", "precious")["data"] == {"recipe": "42"}
    assert space.when(_CLAIM, "data", "is bound again", is_bound)["spec"]["volumeName"] == "history"
    searched = survivor.request("GET", "/orchestr8/v1/audit", timeout_seconds=30)["masters"]
    problems = {each["name"]: each["problem"] for each in searched}
    assert problems == {**dict.fromkeys(at, ""), victim: "it is not responding"}

    cluster.start_master(victim)
    cluster.wait_masters()
    newest = survivor.request("GET", timeline, timeout_seconds=30)["revision"]
    page = f"{timeline}&before={newest}"
    first, *others = (api.request("GET", page, timeout_seconds=30)["entries"] for api in at.values())
    assert others == [first, first]
    assert [(each["reason"], each["author"], each["message"]) for each in first if each["name"] == "precious"] == [
        ("Created", "kubernetes-admin", ""),
        ("Deleted", "kubernetes-admin", f"with namespace {space.name}"),
        ("Created", "kubernetes-admin", ""),
    ]
