"""Tests of ServiceAccount tokens, both mounted in pods and created with kubectl."""

from __future__ import annotations

import json

import pytest

from tests.cluster.clients.objects import IMAGE
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import KUBECTL, Cluster

_SHOW = """
cd /var/run/secrets/kubernetes.io/serviceaccount
echo "https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT"; cat token; echo; cat ca.crt
"""
# Uses only the pod's server address, CA and token. It runs on the host, because masters do not accept busybox's TLS.
_WHO_AM_I = f"""
read server; read token; cat > /tmp/ca.crt
HOME=/tmp KUBECONFIG=/dev/null {KUBECTL} auth whoami -o json --server "$server" --token "$token" \
  --certificate-authority /tmp/ca.crt
"""


@pytest.mark.conformance(
    "Service Account Tokens Must AutoMount",
    "TokenRequestProjection should mount a projected volume with token using TokenRequest API.",
)
def test_a_pod_talks_to_the_api_as_its_service_account(kubectl: Program, shared_cluster: Cluster) -> None:
    kubectl("create", "serviceaccount", "robot")
    spec = {
        "serviceAccountName": "robot",
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "main", "image": IMAGE, "command": ["sh", "-c", "sleep 1000"]}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "speaks"}, "spec": spec}
    kubectl("apply", "-f", "-", stdin=json.dumps(pod))
    kubectl("wait", "pod/speaks", "--for=condition=Ready", "--timeout=50s")
    printed = kubectl.out("exec", "speaks", "--", "sh", "-c", _SHOW)
    who = shared_cluster.workers[0].run(["sh", "-c", _WHO_AM_I], input=f"{printed}\n").stdout
    user = json.loads(who)["status"]["userInfo"]
    assert user["username"] == f"system:serviceaccount:{kubectl.namespace}:robot"


def test_token_is_valid_until_its_account_is_deleted(kubectl: Program) -> None:
    kubectl("create", "serviceaccount", "robot")
    token = kubectl.out("create", "token", "robot", "--duration=10m")
    assert "gitVersion" in kubectl.out("get", "--raw", "/version", f"--token={token}")
    kubectl("delete", "serviceaccount", "robot")
    assert "Unauthorized" in kubectl("get", "--raw", "/version", f"--token={token}", code=1).stderr
