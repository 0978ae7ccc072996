"""Tests of the API server's pod and Service proxy, with kubectl, the Python client and ``kubectl proxy``."""

# The client's type hints are looser than what the API guarantees.
# mypy: disable-error-code="no-untyped-call"

from __future__ import annotations

import hashlib
import json

import pytest
from kubernetes import client, config

from tests.cluster.clients.objects import IMAGE, service
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.streams.forwarded import page
from tests.support.cluster.clients.kubectl_proxy import PROXY

# The server on port 9090 listens only on the pod's localhost.
SERVERS = """
mkdir /tmp/www; cd /tmp/www; echo '<a href="/big">big</a>' >index.html
dd if=/dev/urandom of=big bs=1M count=8 2>/dev/null; sha256sum big | cut -d' ' -f1 >sum
httpd -p 127.0.0.1:9090 -h /tmp/www
exec httpd -f -p 8080 -h /tmp/www
"""


@pytest.mark.conformance("Proxy through apiserver to a Service")
@pytest.mark.three_masters
def test_pod_and_service_proxy_work_through_any_master(cluster: Cluster, kubectl: Program) -> None:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", SERVERS],
        "ports": [{"containerPort": 8080}],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    }
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    }
    kubectl("apply", "-f", "-", stdin=json.dumps(pod) + "\n---\n" + json.dumps(service()))
    kubectl("wait", "--for=condition=Ready", "pod/web", "--timeout=40s")
    kubectl("wait", "--for=jsonpath={.subsets[0].addresses}", "endpoints/web", "--timeout=20s")

    here = f"/api/v1/namespaces/{kubectl.namespace}"
    for master in cluster.masters:  # the pod's worker is connected to only one of them
        for where in (f"{here}/pods/web/proxy", f"{here}/services/web:80/proxy"):
            html = kubectl.out(f"--server=https://{master.ip}:6443", "get", "--raw", f"{where}/")
            assert html == f'<a href="{where}/big">big</a>'

    with config.new_client_from_config(str(kubectl.kubeconfig)) as api:
        core = client.CoreV1Api(api)
        assert "/big" in core.connect_get_namespaced_pod_proxy("web", kubectl.namespace)
        wanted = core.connect_get_namespaced_pod_proxy_with_path("web:8080", kubectl.namespace, "sum").strip()

    with kubectl.running("proxy", "--port=0") as process:
        assert process.stdout is not None
        match = PROXY.match(process.stdout.readline())
        assert match
        assert hashlib.sha256(page(int(match[1]), f"{here}/pods/web/proxy/big")).hexdigest() == wanted

    refused = kubectl("get", "--raw", f"{here}/pods/web:9090/proxy/", code=1).stderr
    assert "Connection refused" in refused
