"""Tests of less common kubectl commands: apply --prune, replace --force, autoscale and proxy."""

from __future__ import annotations

import http.client
import json

from tests.cluster.clients.objects import ROOT_CA, Object, config_map, deployment, service
from tests.cluster.clients.programs import Program
from tests.support.cluster.clients.kubectl_proxy import PROXY


def _of_set(name: str) -> Object:
    created = config_map(name, a="1")
    return {**created, "metadata": {"name": name, "labels": {"set": "one"}}}


def test_apply_prunes_objects_dropped_from_the_files(kubectl: Program) -> None:
    kubectl("create", "-f", "-", stdin=json.dumps(_of_set("by-hand")))
    prune = ("apply", "--prune", "-l", "set=one", "-f", "-")
    kubectl(*prune, stdin=json.dumps(_of_set("a")) + "\n---\n" + json.dumps(_of_set("b")))
    assert "configmap/a pruned" in kubectl(*prune, stdin=json.dumps(_of_set("b"))).stdout
    assert kubectl.out("get", "cm", "-o", "name").splitlines() == ["configmap/b", "configmap/by-hand", ROOT_CA]


def test_force_replace_recreates_the_object(kubectl: Program) -> None:
    uid = ("get", "service", "web", "-o", "jsonpath={.metadata.uid}")
    kubectl("create", "-f", "-", stdin=json.dumps(service()))
    before = kubectl.out(*uid)
    kubectl("replace", "--force", "-f", "-", stdin=json.dumps(service()))
    assert kubectl.out(*uid) != before


def test_autoscale_creates_an_hpa(kubectl: Program) -> None:
    kubectl("create", "-f", "-", stdin=json.dumps(deployment(replicas=0)))
    kubectl("autoscale", "deployment", "web", "--min=2", "--max=3", "--cpu=50%")
    assert kubectl.out("get", "hpa", "--no-headers").split()[:2] == ["web", "Deployment/web"]


def test_proxy_serves_the_api_without_credentials(kubectl: Program) -> None:
    path = f"/api/v1/namespaces/{kubectl.namespace}"
    with kubectl.running("proxy", "--port=0") as process:
        assert process.stdout is not None
        result = PROXY.match(process.stdout.readline())
        assert result
        connection = http.client.HTTPConnection("127.0.0.1", int(result[1]), timeout=20)
        connection.request("GET", path)
        answer = json.loads(connection.getresponse().read())
        connection.close()
    assert answer["metadata"]["name"] == kubectl.namespace
    assert json.loads(kubectl.out("get", "--raw", path))["metadata"]["uid"] == answer["metadata"]["uid"]
