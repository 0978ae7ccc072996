"""A pod and a Service with servers for tests of port forwarding."""

from __future__ import annotations

import json

from tests.cluster.clients.objects import IMAGE
from tests.cluster.clients.programs import Program

# The first server listens only on the pod's localhost. The second echoes its input and then closes.
SERVERS = """
mkdir /tmp/www; cd /tmp/www; echo hello >index.html
dd if=/dev/urandom of=big bs=1M count=8 2>/dev/null; sha256sum big | cut -d' ' -f1 >sum
httpd -p 127.0.0.1:9090 -h /tmp/www
{ until netstat -ltn | grep -q :9091; do :; done; touch /tmp/serving; } &
while true; do nc -l -p 9091 -e cat; done
"""


def start(kubectl: Program) -> None:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", SERVERS],
        "ports": [{"name": "web", "containerPort": 9090}],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/tmp/serving"]}, "periodSeconds": 1},
    }
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "p", "labels": {"app": "p"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    }
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "s"},
        "spec": {"selector": {"app": "p"}, "ports": [{"port": 80, "targetPort": "web"}]},
    }
    kubectl("apply", "-f", "-", stdin=json.dumps(pod) + "\n---\n" + json.dumps(service))
    kubectl("wait", "--for=condition=Ready", "pod/p", "--timeout=40s")
